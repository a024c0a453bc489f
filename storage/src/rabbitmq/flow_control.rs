//! Estimates how many messages of each target are in the broker, and so whether there is room for more. Pure
//! logic.
//!
//! For each target it knows the queue's depth at the last check, and what it has published and consumed
//! since. This is an estimate, because other nodes do the same at the same time, and the queue counts
//! envelopes, each of which may contain several ids. The queue itself has the same limit, in envelopes, and
//! refuses the excess.

use std::collections::{BTreeSet, HashMap};

use hub_core::id::ServiceName;
use parking_lot::Mutex;

/// The estimate for one queue.
#[derive(Debug, Default)]
struct Window {
    /// Estimated number of ids in the queue.
    queued: u32,
    /// Ids to be published that are not known to be in the queue yet.
    pending: u32,
}

impl Window {
    const fn total(&self) -> u32 {
        self.queued.saturating_add(self.pending)
    }
}

#[derive(Debug, Default)]
struct State {
    windows: HashMap<ServiceName, Window>,
    /// Targets that have, or may have, parked rows.
    parked: BTreeSet<ServiceName>,
    /// Whether the broker accepts messages.
    open: bool,
}

/// The windows of all targets.
#[derive(Debug)]
pub(super) struct FlowControl {
    limit: u32,
    state: Mutex<State>,
}

impl FlowControl {
    /// Allows about `limit` ids of a target in the broker. Closed at first.
    pub(super) fn new(limit: u32) -> Self {
        Self { limit, state: Mutex::default() }
    }

    /// Allows or stops publishing for all targets, depending on whether the broker can be reached and accepts
    /// messages.
    pub(super) fn set_open(&self, open: bool) {
        self.state.lock().open = open;
    }

    /// Whether the broker accepts messages.
    pub(super) fn is_open(&self) -> bool {
        self.state.lock().open
    }

    /// Reserves room for one message, if there is any. While older messages are parked, half of the room is
    /// reserved for them.
    pub(super) fn try_reserve(&self, target: &ServiceName) -> bool {
        let mut state = self.state.lock();
        if !state.open {
            return false;
        }
        let limit = if state.parked.contains(target) { self.limit / 2 } else { self.limit };
        if let Some(window) = state.windows.get_mut(target) {
            let fits = window.total() < limit;
            window.pending += u32::from(fits);
            return fits;
        }
        let fits = limit > 0;
        if fits {
            state.windows.insert(target.clone(), Window { queued: 0, pending: 1 });
        }
        fits
    }

    /// Reserves room for `count` messages, even above the limit, because their rows are already marked as
    /// being published.
    pub(super) fn force_reserve(&self, target: &ServiceName, count: u32) {
        let mut state = self.state.lock();
        let window = state.windows.entry(target.clone()).or_default();
        window.pending = window.pending.saturating_add(count);
    }

    /// The number of messages for which there is room now.
    pub(super) fn capacity(&self, target: &ServiceName) -> u32 {
        let state = self.state.lock();
        if !state.open {
            return 0;
        }
        self.limit.saturating_sub(state.windows.get(target).map_or(0, Window::total))
    }

    /// Moves `count` messages from pending to queued.
    pub(super) fn on_confirmed(&self, target: &ServiceName, count: u32) {
        if let Some(window) = self.state.lock().windows.get_mut(target) {
            window.pending = window.pending.saturating_sub(count);
            window.queued = window.queued.saturating_add(count);
        }
    }

    /// Removes `count` pending messages that will not reach the queue.
    pub(super) fn cancel(&self, target: &ServiceName, count: u32) {
        if let Some(window) = self.state.lock().windows.get_mut(target) {
            window.pending = window.pending.saturating_sub(count);
        }
    }

    /// Handles `count` pending messages that the queue refused because it is full. The caller must park them.
    pub(super) fn on_rejected(&self, target: &ServiceName, count: u32) {
        let mut state = self.state.lock();
        if let Some(window) = state.windows.get_mut(target) {
            window.pending = window.pending.saturating_sub(count);
            window.queued = self.limit;
        }
    }

    /// Records that this node has consumed `count` messages.
    pub(super) fn on_consumed(&self, target: &ServiceName, count: u32) {
        if let Some(window) = self.state.lock().windows.get_mut(target) {
            window.queued = window.queued.saturating_sub(count);
        }
    }

    /// Updates the estimate with the queue's actual depth. It may include messages that are still pending
    /// here. Counting them twice would park messages for which there is room, so they are subtracted; if
    /// there is no room, the queue refuses them.
    pub(super) fn set_depth(&self, target: &ServiceName, depth: u32) {
        let mut state = self.state.lock();
        match state.windows.get_mut(target) {
            Some(window) => {
                window.queued = depth.saturating_sub(window.pending);
                if window.total() == 0 && !state.parked.contains(target) {
                    state.windows.remove(target);
                }
            }
            None if depth > 0 => {
                state.windows.insert(target.clone(), Window { queued: depth, pending: 0 });
            }
            None => {}
        }
    }

    /// Records that the target has parked rows.
    pub(super) fn mark_parked(&self, target: &ServiceName) {
        self.state.lock().parked.insert(target.clone());
    }

    /// Records that the target has no parked rows left.
    pub(super) fn clear_parked(&self, target: &ServiceName) {
        self.state.lock().parked.remove(target);
    }

    /// Whether the target has, or may have, parked rows.
    pub(super) fn has_parked(&self, target: &ServiceName) -> bool {
        self.state.lock().parked.contains(target)
    }

    /// Targets that have, or may have, parked rows.
    pub(super) fn parked_targets(&self) -> Vec<ServiceName> {
        self.state.lock().parked.iter().cloned().collect()
    }

    /// Targets whose window seems more than half full, so that the queue should be checked again.
    pub(super) fn congested_targets(&self) -> Vec<ServiceName> {
        let state = self.state.lock();
        let congested = state.windows.iter().filter(|(_, window)| window.total() > self.limit / 2);
        congested.map(|(target, _)| target.clone()).collect()
    }

    /// Discards everything known about the queues, because the connection is lost.
    pub(super) fn reset_depths(&self) {
        let mut state = self.state.lock();
        state.open = false;
        for window in state.windows.values_mut() {
            window.queued = 0;
        }
        state.windows.retain(|_, window| window.pending > 0);
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn name(text: &str) -> ServiceName {
        text.parse().unwrap()
    }

    #[test]
    fn nothing_is_reserved_while_publishing_is_paused() {
        let flow = FlowControl::new(2);
        assert!(!flow.try_reserve(&name("a")));
        assert_eq!(flow.capacity(&name("a")), 0);
        flow.set_open(true);
        assert!(flow.try_reserve(&name("a")));
    }

    #[test]
    fn a_full_window_admits_nothing_until_messages_are_consumed_or_the_depth_is_read() {
        let flow = FlowControl::new(2);
        let a = name("a");
        flow.set_open(true);
        assert!(flow.try_reserve(&a) && flow.try_reserve(&a) && !flow.try_reserve(&a));
        assert!(flow.try_reserve(&name("b")));
        flow.on_confirmed(&a, 1);
        assert!(!flow.try_reserve(&a));
        assert_eq!(flow.congested_targets(), std::slice::from_ref(&a));
        flow.on_consumed(&a, 1);
        assert!(flow.try_reserve(&a) && !flow.try_reserve(&a));
        flow.on_confirmed(&a, 2);
        flow.set_depth(&a, 0);
        assert_eq!(flow.capacity(&a), 2);
    }

    #[test]
    fn new_messages_leave_room_in_the_window_for_parked_ones() {
        let flow = FlowControl::new(4);
        let a = name("a");
        flow.set_open(true);
        flow.mark_parked(&a);
        assert!(flow.try_reserve(&a) && flow.try_reserve(&a) && !flow.try_reserve(&a));
        assert_eq!(flow.capacity(&a), 2);
        flow.clear_parked(&a);
        assert!(flow.try_reserve(&a) && flow.try_reserve(&a) && !flow.try_reserve(&a));
    }

    #[test]
    fn a_refusal_fills_the_window() {
        let flow = FlowControl::new(5);
        let a = name("a");
        flow.set_open(true);
        assert!(flow.try_reserve(&a));
        flow.on_rejected(&a, 1);
        assert!(!flow.try_reserve(&a));
        flow.set_depth(&a, 4);
        assert!(flow.try_reserve(&a));
    }

    #[test]
    fn a_new_connection_starts_without_known_queue_depths() {
        let flow = FlowControl::new(1);
        let a = name("a");
        flow.set_open(true);
        assert!(flow.try_reserve(&a));
        flow.on_confirmed(&a, 1);
        flow.reset_depths();
        assert!(!flow.is_open() && flow.congested_targets().is_empty());
        flow.set_open(true);
        assert!(flow.try_reserve(&a));
    }

    proptest! {
        /// In any sequence of events, flow control admits no more than fit besides those pending and queued.
        #[test]
        fn flow_control_never_admits_more_than_its_window(ops in prop::collection::vec((0..5_u8, 0..8_u32), 0..200)) {
            let flow = FlowControl::new(6);
            let a = name("a");
            flow.set_open(true);
            let mut pending = 0_u32;
            let mut queued = 0_u32;
            for (op, number) in ops {
                match op {
                    0 => {
                        let fits = pending + queued < 6;
                        prop_assert_eq!(flow.try_reserve(&a), fits);
                        pending += u32::from(fits);
                    }
                    1 if pending > 0 => {
                        flow.on_confirmed(&a, 1);
                        (pending, queued) = (pending - 1, queued + 1);
                    }
                    2 if pending > 0 => {
                        flow.cancel(&a, 1);
                        pending -= 1;
                    }
                    3 if queued > 0 => {
                        flow.on_consumed(&a, 1);
                        queued -= 1;
                    }
                    4 => {
                        flow.set_depth(&a, number);
                        queued = number.saturating_sub(pending);
                    }
                    _ => {}
                }
                prop_assert_eq!(flow.capacity(&a), 6_u32.saturating_sub(pending + queued));
            }
        }
    }
}
