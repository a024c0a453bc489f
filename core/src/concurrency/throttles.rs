//! Tells the throttled calls that a lower limit avoids from stray ones.
//!
//! A service that responds with `Retry-After` gets no calls for that time, so one call too many costs far
//! more than its share. The share alone therefore cannot tell the two apart, but a lower limit can: it ends
//! the first kind, and not the second.

use std::time::Duration;

use crate::time::Timestamp;

/// Each throttled call pauses the service, so the limit does not grow for this long after one.
const THROTTLE_HOLD: Duration = Duration::from_secs(30);
/// Throttled calls are stray once this many have come at a lower load than the one before, for each node:
/// the calls of the others, too, cause a few of those.
const STRAY_AFTER: u32 = 3;

/// What the throttled calls of one service have shown.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ThrottleDetector {
    hold_until: Option<Timestamp>,
    /// The load of the last one.
    last_load: u16,
    /// How many have come at a lower load than the one before.
    unavoided: u32,
    are_stray: bool,
}

impl ThrottleDetector {
    /// Records a throttled call that began at this load.
    pub(super) fn record(&mut self, load: u16, nodes: u16, now: Timestamp) {
        self.unavoided = self.unavoided.saturating_add(u32::from(load < self.last_load));
        self.are_stray = self.unavoided >= STRAY_AFTER * u32::from(nodes.max(1));
        self.last_load = load;
        self.hold_until = Some(now.plus(THROTTLE_HOLD));
    }

    /// Records that so many calls were refused that the load must be the cause.
    pub(super) fn confirm(&mut self) {
        *self = Self { hold_until: self.hold_until, ..Self::default() };
    }

    /// Whether they come whatever the load is.
    pub(super) const fn are_stray(&self) -> bool {
        self.are_stray
    }

    /// Whether the limit must not grow now.
    pub(super) fn holds(&self, now: Timestamp) -> bool {
        !self.are_stray && self.hold_until.is_some_and(|until| now < until)
    }
}
