//! Messages that the broker has delivered to this node and that are not acknowledged yet: waiting to be claimed, or claimed.
//! Pure logic; the caller supplies the time.
//!
//! A message waits on the shelf of its target until the dispatcher wants it; then it is held until its attempt is settled. It
//! can be acknowledged only over the connection that delivered it: a new connection delivers it again.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::{Duration, Instant};

use hub_core::delivery::Claim;
use hub_core::id::{MessageId, ServiceName};
use hub_core::message::{LIFT, Priority};
use hub_core::time::Timestamp;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;

/// Maximum number of unacknowledged letters of one target's consumer on one node.
pub(super) const MOST_PREFETCHED: u16 = 200;

/// Identifies one delivery by the broker: its number on one connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Tag {
    /// The number of the connection within this process.
    pub(super) epoch: u64,
    /// The number of the delivery.
    pub(super) number: u64,
}

/// A message's place on a shelf. Places sort in order of delivery. Priority is only a head start, so no message waits
/// forever.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Place {
    start: i64,
    priority: Reverse<Priority>,
    /// The message. Ids sort by creation time.
    pub(super) id: MessageId,
}

impl Place {
    /// The place of a message.
    pub(super) fn new(priority: Priority, id: MessageId) -> Self {
        let head_start = LIFT.as_millis() as i64 * i64::from(priority.get());
        Self { start: id.made_at_ms() - head_start, priority: Reverse(priority), id }
    }
}

/// The messages of one target on this node.
#[derive(Debug, Default)]
struct Shelf {
    waiting: BTreeMap<Place, Tag>,
    /// When messages began to wait without any being taken.
    untouched: Option<Instant>,
    /// Number of claimed messages that are not settled.
    held: u32,
    /// The prefetch of its consumer; `None` if the target should not be consumed.
    wish: Option<u16>,
}

impl Shelf {
    fn is_idle(&self) -> bool {
        self.waiting.is_empty() && self.held == 0 && self.wish.is_none()
    }
}

/// A claimed message.
#[derive(Debug)]
struct Held {
    target: ServiceName,
    attempt: u32,
    tag: Option<Tag>,
    lease_end: Timestamp,
}

#[derive(Debug, Default)]
struct State {
    epoch: u64,
    shelves: HashMap<ServiceName, Shelf>,
    held: HashMap<MessageId, Held>,
    /// Targets whose wish changed since it was last read.
    changed: BTreeSet<ServiceName>,
}

/// Messages of one target that this node does not want.
#[derive(Debug)]
pub(super) struct Unwanted {
    /// The target.
    pub(super) target: ServiceName,
    /// The messages.
    pub(super) ids: Vec<MessageId>,
    /// The deliveries to acknowledge.
    pub(super) tags: Vec<Tag>,
}

/// The shelves of all targets.
#[derive(Debug)]
pub(super) struct Shelves {
    least_prefetched: u16,
    state: Mutex<State>,
    /// Wakes the consumers when a wish has changed.
    pub(super) wishes_changed: Notify,
}

impl Shelves {
    /// Creates empty shelves, with the minimum prefetch of a consumer.
    pub(super) fn new(least_prefetched: u16) -> Self {
        let least_prefetched = least_prefetched.clamp(1, MOST_PREFETCHED);
        Self { least_prefetched, state: Mutex::default(), wishes_changed: Notify::new() }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Starts a new connection and returns its number. Waiting messages are delivered again over it, and nothing can be
    /// acknowledged over the old one.
    pub(super) fn renew(&self) -> u64 {
        let mut state = self.state();
        state.epoch += 1;
        for shelf in state.shelves.values_mut() {
            shelf.waiting.clear();
            shelf.untouched = None;
        }
        for held in state.held.values_mut() {
            held.tag = None;
        }
        state.shelves.retain(|_, shelf| !shelf.is_idle());
        let wished = state.shelves.iter().filter(|(_, shelf)| shelf.wish.is_some());
        state.changed = wished.map(|(target, _)| target.clone()).collect();
        state.epoch
    }

    /// Adds a delivered message. If it was already waiting, returns the tag to acknowledge at once.
    pub(super) fn arrive(&self, target: &ServiceName, place: Place, tag: Tag, now: Instant) -> Option<Tag> {
        let mut state = self.state();
        let shelf = state.shelves.entry(target.clone()).or_default();
        shelf.untouched.get_or_insert(now);
        shelf.waiting.insert(place, tag)
    }

    /// Takes the first messages. Records that the target is wanted, and how many messages it can use at a time.
    pub(super) fn take(&self, target: &ServiceName, count: u32, now: Instant) -> Vec<(Place, Tag)> {
        let mut state = self.state();
        let State { shelves, changed, .. } = &mut *state;
        let shelf = shelves.entry(target.clone()).or_default();
        // Twice as many as can be in progress, so that none has to wait for a round trip to the broker.
        let wish = count.saturating_add(shelf.held).saturating_mul(2);
        let wish = u16::try_from(wish).unwrap_or(u16::MAX).clamp(self.least_prefetched, MOST_PREFETCHED);
        if shelf.wish.is_none_or(|old| old < wish) {
            shelf.wish = Some(wish);
            changed.insert(target.clone());
            self.wishes_changed.notify_one();
        }
        let mut taken = Vec::new();
        while taken.len() < count as usize {
            let Some(first) = shelf.waiting.pop_first() else { break };
            taken.push(first);
        }
        shelf.untouched = (!shelf.waiting.is_empty()).then_some(now);
        taken
    }

    /// Puts back a message that was taken but not claimed, unless the connection has changed. If the same message has arrived
    /// again meanwhile, returns the tag to acknowledge.
    pub(super) fn put_back(
        &self,
        target: &ServiceName,
        (place, tag): (Place, Tag),
        now: Instant,
    ) -> Option<Tag> {
        let is_old = tag.epoch != self.state().epoch;
        if is_old { None } else { self.arrive(target, place, tag, now) }
    }

    /// Records that a taken message was claimed. Returns the tag of an earlier, lapsed claim on the same message, to
    /// acknowledge it. A message that was claimed past the broker has no `tag`.
    pub(super) fn hold(&self, claim: &Claim, target: &ServiceName, tag: Option<Tag>) -> Option<Tag> {
        let mut state = self.state();
        let tag = tag.filter(|tag| tag.epoch == state.epoch);
        let held = Held { target: target.clone(), attempt: claim.attempt, tag, lease_end: claim.lease_end };
        let old = state.held.insert(claim.message, held);
        if old.is_none() {
            state.shelves.entry(target.clone()).or_default().held += 1;
        }
        old.and_then(|old| old.tag)
    }

    /// Records that an attempt has ended. Returns its target and the tag to acknowledge; `None` for a claim that lapsed and
    /// was removed or replaced.
    pub(super) fn release(&self, claim: &Claim) -> Option<(ServiceName, Option<Tag>)> {
        let mut state = self.state();
        state.held.get(&claim.message).filter(|held| held.attempt == claim.attempt)?;
        let held = state.held.remove(&claim.message)?;
        state.let_go(&held.target);
        Some((held.target, held.tag))
    }

    /// Removes claims that lapsed by `now`, and returns their tags: their messages are published again from their rows.
    pub(super) fn lapsed(&self, now: Timestamp) -> Vec<Tag> {
        let mut state = self.state();
        let lapsed: Vec<Held> =
            state.held.extract_if(|_, held| held.lease_end <= now).map(|(_, held)| held).collect();
        for held in &lapsed {
            state.let_go(&held.target);
        }
        lapsed.into_iter().filter_map(|held| held.tag).collect()
    }

    /// Stops consuming the target for now. Its waiting messages are [`Self::unwanted`] at once.
    pub(super) fn leave(&self, target: &ServiceName) {
        let mut state = self.state();
        let State { shelves, changed, .. } = &mut *state;
        let Some(shelf) = shelves.get_mut(target) else { return };
        let wished = shelf.wish.take().is_some();
        if wished {
            changed.insert(target.clone());
        }
        if wished || !shelf.waiting.is_empty() {
            self.wishes_changed.notify_one();
        }
    }

    /// Takes the waiting messages of all targets that are not wanted, or from which nothing was taken for `patience`, and
    /// stops consuming them: they are held back or paused, or this node has no slots for them.
    pub(super) fn unwanted(&self, now: Instant, patience: Duration) -> Vec<Unwanted> {
        let mut state = self.state();
        let State { shelves, changed, .. } = &mut *state;
        let mut all = Vec::new();
        for (target, shelf) in shelves.iter_mut() {
            let Some(since) = shelf.untouched else { continue };
            if shelf.wish.is_some() && now.saturating_duration_since(since) < patience {
                continue;
            }
            let waiting = std::mem::take(&mut shelf.waiting);
            shelf.untouched = None;
            if shelf.wish.take().is_some() {
                changed.insert(target.clone());
            }
            let (places, tags): (Vec<_>, Vec<_>) = waiting.into_iter().unzip();
            let ids = places.into_iter().map(|place: Place| place.id).collect();
            all.push(Unwanted { target: target.clone(), ids, tags });
        }
        shelves.retain(|_, shelf| !shelf.is_idle());
        all
    }

    /// The wishes that changed since the last call.
    pub(super) fn changed(&self) -> Vec<(ServiceName, Option<u16>)> {
        let mut state = self.state();
        let changed = std::mem::take(&mut state.changed);
        let wish = |target: &ServiceName| state.shelves.get(target).and_then(|shelf| shelf.wish);
        changed.into_iter().map(|target| (target.clone(), wish(&target))).collect()
    }

    /// Marks a wish to be checked again, because its consumer is gone.
    pub(super) fn look_again(&self, target: &ServiceName) {
        self.state().changed.insert(target.clone());
    }

    /// The targets to consume on this node.
    pub(super) fn wished(&self) -> Vec<ServiceName> {
        let state = self.state();
        let wished = state.shelves.iter().filter(|(_, shelf)| shelf.wish.is_some());
        wished.map(|(target, _)| target.clone()).collect()
    }

    /// Whether to consume the target on this node.
    pub(super) fn is_wished(&self, target: &ServiceName) -> bool {
        self.state().shelves.get(target).is_some_and(|shelf| shelf.wish.is_some())
    }

    /// How many messages of the target may share a letter: a part of the prefetch, less the messages that wait here. When
    /// messages pile up, this is one, because a queue counts and limits its letters, not its messages.
    pub(super) fn together(&self, target: &ServiceName) -> usize {
        let state = self.state();
        let shelf = state.shelves.get(target);
        let share = shelf.map_or(0, |shelf| usize::from(shelf.wish.unwrap_or(0) / 4));
        share.saturating_sub(shelf.map_or(0, |shelf| shelf.waiting.len())).max(1)
    }

    /// Number of waiting messages of the target.
    pub(super) fn waiting(&self, target: &ServiceName) -> u32 {
        let state = self.state();
        state.shelves.get(target).map_or(0, |shelf| u32::try_from(shelf.waiting.len()).unwrap_or(u32::MAX))
    }

    /// Number of waiting messages, and of held ones.
    pub(super) fn counts(&self) -> (usize, usize) {
        let state = self.state();
        (state.shelves.values().map(|shelf| shelf.waiting.len()).sum(), state.held.len())
    }
}

impl State {
    fn let_go(&mut self, target: &ServiceName) {
        if let Some(shelf) = self.shelves.get_mut(target) {
            shelf.held = shelf.held.saturating_sub(1);
            if shelf.is_idle() {
                self.shelves.remove(target);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    #[expect(clippy::disallowed_methods, reason = "any moment will do")]
    fn start() -> Instant {
        Instant::now()
    }

    fn place(priority: u8, id: u128) -> Place {
        Place::new(Priority::new(priority).unwrap(), MessageId(Uuid::from_u128(id)))
    }

    fn claim(message: MessageId, attempt: u32) -> Claim {
        let lease_end = Timestamp::from_millis(100);
        Claim { message, owner: hub_core::id::NodeId(1), term: 0, attempt, lease_end }
    }

    fn ids(taken: &[(Place, Tag)]) -> Vec<u128> {
        taken.iter().map(|(place, _)| place.id.0.as_u128()).collect()
    }

    #[test]
    fn the_first_in_line_is_taken_first() {
        let shelves = Shelves::new(1);
        let now = start();
        let epoch = shelves.renew();
        let target: ServiceName = "a".parse().unwrap();
        for (number, (priority, id)) in [(4, 3), (9, 4), (4, 2), (0, 1)].into_iter().enumerate() {
            let tag = Tag { epoch, number: number as u64 };
            assert_eq!(shelves.arrive(&target, place(priority, id), tag, now), None);
        }
        let twice = Tag { epoch, number: 9 };
        assert_eq!(shelves.arrive(&target, place(0, 1), twice, now), Some(Tag { epoch, number: 3 }));
        assert_eq!(ids(&shelves.take(&target, 2, now)), [4, 2]);
        assert_eq!(ids(&shelves.take(&target, 5, now)), [3, 1]);
    }

    #[test]
    fn none_waits_for_ever() {
        // Ids begin with their time in milliseconds.
        let minute = |at: u128| (at * 60_000) << 80;
        let [lowest, usual, highest] = [place(0, minute(0)), place(4, minute(41)), place(9, minute(41))];
        assert!(highest < lowest && lowest < usual);
    }

    #[test]
    fn a_wish_grows_with_what_can_be_used_and_is_told_once() {
        let shelves = Shelves::new(1);
        let now = start();
        let target: ServiceName = "a".parse().unwrap();
        assert!(shelves.take(&target, 10, now).is_empty());
        assert_eq!(shelves.changed(), [(target.clone(), Some(20))]);
        assert!(shelves.take(&target, 3, now).is_empty());
        assert!(shelves.changed().is_empty());
        shelves.take(&target, 1_000, now);
        assert_eq!(shelves.changed(), [(target.clone(), Some(MOST_PREFETCHED))]);
        shelves.renew();
        assert_eq!(shelves.changed(), [(target, Some(MOST_PREFETCHED))], "after a new connection");
    }

    #[test]
    fn messages_travel_together_while_they_do_not_pile_up() {
        let shelves = Shelves::new(1);
        let now = start();
        let epoch = shelves.renew();
        let target: ServiceName = "a".parse().unwrap();
        assert_eq!(shelves.together(&target), 1, "it is not consumed here");
        shelves.take(&target, 20, now);
        assert_eq!(shelves.together(&target), 10);
        for number in 1..=9 {
            shelves.arrive(&target, place(4, number.into()), Tag { epoch, number }, now);
        }
        assert_eq!(shelves.together(&target), 1);
    }

    #[test]
    fn messages_that_nobody_takes_are_returned_and_their_consumer_ends() {
        let shelves = Shelves::new(1);
        let now = start();
        let epoch = shelves.renew();
        let target: ServiceName = "a".parse().unwrap();
        shelves.take(&target, 1, now);
        shelves.changed();
        shelves.arrive(&target, place(4, 1), Tag { epoch, number: 1 }, now);
        let patience = Duration::from_secs(15);
        assert!(shelves.unwanted(now + patience / 2, patience).is_empty());
        let unwanted = shelves.unwanted(now + patience, patience);
        assert_eq!((unwanted.len(), unwanted[0].ids.len(), unwanted[0].tags.len()), (1, 1, 1));
        assert_eq!(shelves.changed(), [(target.clone(), None)]);
        assert!(!shelves.is_wished(&target) && shelves.state().shelves.is_empty());
    }

    #[test]
    fn leaving_a_queue_returns_its_messages_and_any_that_still_arrive() {
        let shelves = Shelves::new(1);
        let now = start();
        let epoch = shelves.renew();
        let left: ServiceName = "left".parse().unwrap();
        let kept: ServiceName = "kept".parse().unwrap();
        let arrive = |target, number| {
            shelves.arrive(target, place(4, u128::from(number)), Tag { epoch, number }, now);
        };
        let goes_back = || -> Vec<_> {
            let unwanted = shelves.unwanted(now, Duration::from_secs(15)).into_iter();
            unwanted
                .map(|one| (one.target, one.tags.iter().map(|tag| tag.number).collect::<Vec<_>>()))
                .collect()
        };
        for (target, first) in [(&left, 1), (&kept, 3)] {
            shelves.take(target, 1, now);
            arrive(target, first);
            arrive(target, first + 1);
        }
        shelves.changed();
        assert!(goes_back().is_empty());
        shelves.leave(&left);
        assert_eq!(shelves.changed(), [(left.clone(), None)]);
        assert_eq!(goes_back(), [(left.clone(), vec![1, 2])]);
        // It was in transit when the consumer ended.
        arrive(&left, 5);
        assert_eq!(goes_back(), [(left.clone(), vec![5])]);
        shelves.leave(&left);
        assert!(shelves.changed().is_empty() && !shelves.is_wished(&left));
        assert_eq!(shelves.waiting(&kept), 2);
    }

    #[test]
    fn nothing_is_acknowledged_by_another_connection() {
        let shelves = Shelves::new(1);
        let now = start();
        let epoch = shelves.renew();
        let target: ServiceName = "a".parse().unwrap();
        for number in 1..=3 {
            shelves.arrive(&target, place(4, u128::from(number)), Tag { epoch, number }, now);
        }
        let mut taken = shelves.take(&target, 3, now);
        let third = taken.pop().unwrap();
        let second = taken.pop().unwrap();
        let first = taken.pop().unwrap();
        let claim_1 = claim(first.0.id, 1);
        let claim_2 = claim(second.0.id, 1);
        shelves.hold(&claim_1, &target, Some(first.1));
        shelves.hold(&claim_2, &target, Some(second.1));
        assert_eq!(shelves.release(&claim_2), Some((target.clone(), Some(second.1))));
        shelves.renew();
        assert_eq!(shelves.put_back(&target, third, now), None);
        assert_eq!(shelves.waiting(&target), 0);
        assert_eq!(shelves.release(&claim(first.0.id, 2)), None, "another attempt");
        assert_eq!(shelves.release(&claim_1), Some((target, None)));
        assert_eq!(shelves.release(&claim_1), None);
    }

    #[test]
    fn a_claim_that_lapsed_is_acknowledged() {
        let shelves = Shelves::new(1);
        let now = start();
        let epoch = shelves.renew();
        let target: ServiceName = "a".parse().unwrap();
        let tag = Tag { epoch, number: 1 };
        shelves.arrive(&target, place(4, 1), tag, now);
        let taken = shelves.take(&target, 1, now);
        shelves.hold(&claim(taken[0].0.id, 1), &target, Some(tag));
        assert!(shelves.lapsed(Timestamp::from_millis(99)).is_empty());
        assert_eq!(shelves.counts(), (0, 1));
        assert_eq!(shelves.lapsed(Timestamp::from_millis(100)), [tag]);
        assert_eq!(shelves.counts(), (0, 0));
    }
}
