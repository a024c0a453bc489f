//! Messages that the broker has delivered to this node and that are not acknowledged yet: waiting to be
//! claimed, or claimed. Pure logic; the caller supplies the time.
//!
//! A message waits in the prefetch buffer of its target until the dispatcher wants it; then it is held until
//! its attempt is settled. It can be acknowledged only over the connection that delivered it: a new
//! connection delivers it again.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::{Duration, Instant};

use hub_core::delivery::Claim;
use hub_core::id::{MessageId, ServiceName};
use hub_core::message::{AGING_INTERVAL, Priority};
use hub_core::time::Timestamp;
use parking_lot::Mutex;
use tokio::sync::Notify;

/// Maximum number of unacknowledged envelopes of one target's consumer on one node.
pub(super) const MAX_PREFETCH: u16 = 16_384;
/// Each change of the prefetch replaces the consumer. So above this, it is a power of two.
const EXACT_PREFETCH: u16 = 200;

/// Identifies one delivery by the broker: its number on one connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct AckTag {
    /// The number of the connection within this process.
    pub(super) epoch: u64,
    /// The number of the delivery.
    pub(super) number: u64,
}

/// A message's position in a buffer. Keys sort in order of delivery. Priority is only a head start, so no
/// message waits forever.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct BufferKey {
    start: i64,
    priority: Reverse<Priority>,
    /// The message. Ids sort by creation time.
    pub(super) id: MessageId,
}

impl BufferKey {
    /// The place of a message.
    pub(super) fn new(priority: Priority, id: MessageId) -> Self {
        let head_start = AGING_INTERVAL.as_millis() as i64 * i64::from(priority.get());
        Self { start: id.timestamp_ms() - head_start, priority: Reverse(priority), id }
    }
}

/// The messages of one target on this node.
#[derive(Debug, Default)]
struct PrefetchBuffer {
    waiting: BTreeMap<BufferKey, AckTag>,
    /// When messages began to wait without any being taken.
    idle_since: Option<Instant>,
    /// Number of claimed messages that are not settled.
    claimed: u32,
    /// The prefetch of its consumer; `None` if the target should not be consumed.
    desired_prefetch: Option<u16>,
}

impl PrefetchBuffer {
    fn is_idle(&self) -> bool {
        self.waiting.is_empty() && self.claimed == 0 && self.desired_prefetch.is_none()
    }
}

#[derive(Debug)]
struct ClaimedMessage {
    target: ServiceName,
    attempt: u32,
    tag: Option<AckTag>,
    lease_end: Timestamp,
}

#[derive(Debug, Default)]
struct State {
    epoch: u64,
    buffers: HashMap<ServiceName, PrefetchBuffer>,
    claimed: HashMap<MessageId, ClaimedMessage>,
    /// Targets whose demand changed since it was last read.
    changed: BTreeSet<ServiceName>,
}

/// Messages of one target that this node does not want.
#[derive(Debug)]
pub(super) struct Evicted {
    pub(super) target: ServiceName,
    pub(super) ids: Vec<MessageId>,
    /// The deliveries to acknowledge.
    pub(super) tags: Vec<AckTag>,
}

/// The prefetch buffers of all targets.
#[derive(Debug)]
pub(super) struct PrefetchBuffers {
    min_prefetch: u16,
    state: Mutex<State>,
    /// Wakes the consumers when a target's demand has changed.
    pub(super) demand_changed: Notify,
}

impl PrefetchBuffers {
    /// Creates empty prefetch buffers, with the minimum prefetch of a consumer.
    pub(super) fn new(min_prefetch: u16) -> Self {
        let min_prefetch = min_prefetch.clamp(1, MAX_PREFETCH);
        Self { min_prefetch, state: Mutex::default(), demand_changed: Notify::new() }
    }

    /// Starts a new connection and returns its number. Waiting messages are delivered again over it, and
    /// nothing can be acknowledged over the old one.
    pub(super) fn next_epoch(&self) -> u64 {
        let mut state = self.state.lock();
        state.epoch += 1;
        for buffer in state.buffers.values_mut() {
            buffer.waiting.clear();
            buffer.idle_since = None;
        }
        for held in state.claimed.values_mut() {
            held.tag = None;
        }
        state.buffers.retain(|_, buffer| !buffer.is_idle());
        let subscribed = state.buffers.iter().filter(|(_, buffer)| buffer.desired_prefetch.is_some());
        state.changed = subscribed.map(|(target, _)| target.clone()).collect();
        state.epoch
    }

    /// Adds a delivered message. If it was already waiting, returns the tag to acknowledge at once.
    pub(super) fn push(
        &self,
        target: &ServiceName,
        key: BufferKey,
        tag: AckTag,
        now: Instant,
    ) -> Option<AckTag> {
        let mut state = self.state.lock();
        let buffer = state.buffers.entry(target.clone()).or_default();
        buffer.idle_since.get_or_insert(now);
        buffer.waiting.insert(key, tag)
    }

    /// Takes the first messages. Records that the target is wanted, and how many messages it can use at a
    /// time.
    pub(super) fn take(&self, target: &ServiceName, count: u32, now: Instant) -> Vec<(BufferKey, AckTag)> {
        let mut state = self.state.lock();
        let State { buffers, changed, .. } = &mut *state;
        let buffer = buffers.entry(target.clone()).or_default();
        // Twice as many as can be in progress, so that none has to wait for a round trip to the broker.
        let desired = count.saturating_add(buffer.claimed).saturating_mul(2);
        let desired = u16::try_from(desired).unwrap_or(u16::MAX).clamp(self.min_prefetch, MAX_PREFETCH);
        let desired = if desired > EXACT_PREFETCH { desired.next_power_of_two() } else { desired };
        // A node whose limit has fallen must not keep thousands of messages from the others.
        if buffer
            .desired_prefetch
            .is_none_or(|old| old < desired || old / 8 >= desired.max(EXACT_PREFETCH / 2))
        {
            buffer.desired_prefetch = Some(desired);
            changed.insert(target.clone());
            self.demand_changed.notify_one();
        }
        let mut taken = Vec::new();
        while taken.len() < count as usize {
            let Some(first) = buffer.waiting.pop_first() else { break };
            taken.push(first);
        }
        buffer.idle_since = (!buffer.waiting.is_empty()).then_some(now);
        taken
    }

    /// Puts back a message that was taken but not claimed, unless the connection has changed. If the same
    /// message has arrived again meanwhile, returns the tag to acknowledge.
    pub(super) fn put_back(
        &self,
        target: &ServiceName,
        (key, tag): (BufferKey, AckTag),
        now: Instant,
    ) -> Option<AckTag> {
        let is_old = tag.epoch != self.state.lock().epoch;
        if is_old { None } else { self.push(target, key, tag, now) }
    }

    /// Records that a taken message was claimed. Returns the tag of an earlier, expired claim on the same
    /// message, to acknowledge it. A message that was claimed past the broker has no `tag`.
    pub(super) fn mark_claimed(
        &self,
        claim: &Claim,
        target: &ServiceName,
        tag: Option<AckTag>,
    ) -> Option<AckTag> {
        let mut state = self.state.lock();
        let tag = tag.filter(|tag| tag.epoch == state.epoch);
        let held = ClaimedMessage {
            target: target.clone(),
            attempt: claim.attempt,
            tag,
            lease_end: claim.lease_end,
        };
        let old = state.claimed.insert(claim.message, held);
        if old.is_none() {
            state.buffers.entry(target.clone()).or_default().claimed += 1;
        }
        old.and_then(|old| old.tag)
    }

    /// Records that an attempt has ended. Returns its target and the tag to acknowledge; `None` for a claim
    /// that expired and was removed or replaced.
    pub(super) fn release(&self, claim: &Claim) -> Option<(ServiceName, Option<AckTag>)> {
        let mut state = self.state.lock();
        state.claimed.get(&claim.message).filter(|held| held.attempt == claim.attempt)?;
        let held = state.claimed.remove(&claim.message)?;
        state.decrement_claimed(&held.target);
        Some((held.target, held.tag))
    }

    /// Removes claims that expired by `now`, and returns their tags: their messages are published again from
    /// their rows.
    pub(super) fn remove_expired(&self, now: Timestamp) -> Vec<AckTag> {
        let mut state = self.state.lock();
        let lapsed: Vec<ClaimedMessage> =
            state.claimed.extract_if(|_, held| held.lease_end <= now).map(|(_, held)| held).collect();
        for held in &lapsed {
            state.decrement_claimed(&held.target);
        }
        lapsed.into_iter().filter_map(|held| held.tag).collect()
    }

    /// Stops consuming the target for now. Its waiting messages are [`Self::evict_idle`] at once.
    pub(super) fn unsubscribe(&self, target: &ServiceName) {
        let mut state = self.state.lock();
        let State { buffers, changed, .. } = &mut *state;
        let Some(buffer) = buffers.get_mut(target) else { return };
        let subscribed = buffer.desired_prefetch.take().is_some();
        if subscribed {
            changed.insert(target.clone());
        }
        if subscribed || !buffer.waiting.is_empty() {
            self.demand_changed.notify_one();
        }
    }

    /// Takes the waiting messages of all targets that are not wanted, or from which nothing was taken for
    /// `idle_timeout`, and stops consuming them: they are held back or paused, or this node has no slots for
    /// them.
    pub(super) fn evict_idle(&self, now: Instant, idle_timeout: Duration) -> Vec<Evicted> {
        let mut state = self.state.lock();
        let State { buffers, changed, .. } = &mut *state;
        let mut all = Vec::new();
        for (target, buffer) in buffers.iter_mut() {
            let Some(since) = buffer.idle_since else { continue };
            if buffer.desired_prefetch.is_some() && now.saturating_duration_since(since) < idle_timeout {
                continue;
            }
            let waiting = std::mem::take(&mut buffer.waiting);
            buffer.idle_since = None;
            if buffer.desired_prefetch.take().is_some() {
                changed.insert(target.clone());
            }
            let (keys, tags): (Vec<_>, Vec<_>) = waiting.into_iter().unzip();
            let ids = keys.into_iter().map(|key: BufferKey| key.id).collect();
            all.push(Evicted { target: target.clone(), ids, tags });
        }
        buffers.retain(|_, buffer| !buffer.is_idle());
        all
    }

    /// The desired prefetches that changed since the last call.
    pub(super) fn take_demand_changes(&self) -> Vec<(ServiceName, Option<u16>)> {
        let mut state = self.state.lock();
        let changed = std::mem::take(&mut state.changed);
        let desired =
            |target: &ServiceName| state.buffers.get(target).and_then(|buffer| buffer.desired_prefetch);
        changed.into_iter().map(|target| (target.clone(), desired(&target))).collect()
    }

    /// Marks a target's demand to be checked again, because its consumer is gone.
    pub(super) fn mark_changed(&self, target: &ServiceName) {
        self.state.lock().changed.insert(target.clone());
    }

    /// The targets to consume on this node.
    pub(super) fn subscribed_targets(&self) -> Vec<ServiceName> {
        let state = self.state.lock();
        let subscribed = state.buffers.iter().filter(|(_, buffer)| buffer.desired_prefetch.is_some());
        subscribed.map(|(target, _)| target.clone()).collect()
    }

    /// Whether to consume the target on this node.
    pub(super) fn is_subscribed(&self, target: &ServiceName) -> bool {
        self.state.lock().buffers.get(target).is_some_and(|buffer| buffer.desired_prefetch.is_some())
    }

    /// How many messages of the target may share an envelope: a part of the prefetch, less the messages that
    /// wait here. When messages pile up, this is one, because a queue counts and limits its envelopes, not
    /// its messages.
    pub(super) fn max_batch_size(&self, target: &ServiceName) -> usize {
        let state = self.state.lock();
        let buffer = state.buffers.get(target);
        let share = buffer
            .map_or(0, |buffer| usize::from(buffer.desired_prefetch.unwrap_or(0).min(EXACT_PREFETCH) / 4));
        share.saturating_sub(buffer.map_or(0, |buffer| buffer.waiting.len())).max(1)
    }

    /// Number of waiting messages of the target.
    pub(super) fn waiting(&self, target: &ServiceName) -> u32 {
        let state = self.state.lock();
        state.buffers.get(target).map_or(0, |buffer| u32::try_from(buffer.waiting.len()).unwrap_or(u32::MAX))
    }

    /// Number of waiting messages, and of held ones.
    pub(super) fn counts(&self) -> (usize, usize) {
        let state = self.state.lock();
        (state.buffers.values().map(|buffer| buffer.waiting.len()).sum(), state.claimed.len())
    }
}

impl State {
    fn decrement_claimed(&mut self, target: &ServiceName) {
        if let Some(buffer) = self.buffers.get_mut(target) {
            buffer.claimed = buffer.claimed.saturating_sub(1);
            if buffer.is_idle() {
                self.buffers.remove(target);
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

    fn buffer_key(priority: u8, id: u128) -> BufferKey {
        BufferKey::new(Priority::new(priority).unwrap(), MessageId(Uuid::from_u128(id)))
    }

    fn claim(message: MessageId, attempt: u32) -> Claim {
        let lease_end = Timestamp::from_millis(100);
        Claim { message, owner: hub_core::id::NodeId(1), term: 0, attempt, lease_end }
    }

    fn ids(taken: &[(BufferKey, AckTag)]) -> Vec<u128> {
        taken.iter().map(|(key, _)| key.id.0.as_u128()).collect()
    }

    #[test]
    fn prefetched_messages_are_taken_by_priority_and_then_by_age() {
        let buffers = PrefetchBuffers::new(1);
        let now = start();
        let epoch = buffers.next_epoch();
        let target: ServiceName = "a".parse().unwrap();
        for (number, (priority, id)) in [(4, 3), (9, 4), (4, 2), (0, 1)].into_iter().enumerate() {
            let tag = AckTag { epoch, number: number as u64 };
            assert_eq!(buffers.push(&target, buffer_key(priority, id), tag, now), None);
        }
        let duplicate = AckTag { epoch, number: 9 };
        assert_eq!(
            buffers.push(&target, buffer_key(0, 1), duplicate, now),
            Some(AckTag { epoch, number: 3 })
        );
        assert_eq!(ids(&buffers.take(&target, 2, now)), [4, 2]);
        assert_eq!(ids(&buffers.take(&target, 5, now)), [3, 1]);
    }

    #[test]
    fn an_old_message_of_low_priority_goes_before_newer_ones() {
        // Ids begin with their time in milliseconds.
        let minute = |at: u128| (at * 60_000) << 80;
        let [lowest, usual, highest] =
            [buffer_key(0, minute(0)), buffer_key(4, minute(41)), buffer_key(9, minute(41))];
        assert!(highest < lowest && lowest < usual);
    }

    #[test]
    fn the_prefetch_demand_follows_the_free_slots_and_each_change_is_reported_once() {
        let buffers = PrefetchBuffers::new(1);
        let now = start();
        let target: ServiceName = "a".parse().unwrap();
        assert!(buffers.take(&target, 10, now).is_empty());
        assert_eq!(buffers.take_demand_changes(), [(target.clone(), Some(20))]);
        assert!(buffers.take(&target, 3, now).is_empty());
        assert!(buffers.take_demand_changes().is_empty());
        buffers.take(&target, 1_000, now);
        assert_eq!(buffers.take_demand_changes(), [(target.clone(), Some(2_048))]);
        buffers.take(&target, 10, now);
        assert_eq!(buffers.take_demand_changes(), [(target.clone(), Some(20))], "after the limit has fallen");
        buffers.take(&target, 10_000, now);
        assert_eq!(buffers.take_demand_changes(), [(target.clone(), Some(MAX_PREFETCH))]);
        buffers.next_epoch();
        assert_eq!(buffers.take_demand_changes(), [(target, Some(MAX_PREFETCH))], "after a new connection");
    }

    #[test]
    fn messages_are_published_in_batches_only_while_they_do_not_pile_up() {
        let buffers = PrefetchBuffers::new(1);
        let now = start();
        let epoch = buffers.next_epoch();
        let target: ServiceName = "a".parse().unwrap();
        assert_eq!(buffers.max_batch_size(&target), 1, "it is not consumed here");
        buffers.take(&target, 20, now);
        assert_eq!(buffers.max_batch_size(&target), 10);
        for number in 1..=9 {
            buffers.push(&target, buffer_key(4, number.into()), AckTag { epoch, number }, now);
        }
        assert_eq!(buffers.max_batch_size(&target), 1);
    }

    #[test]
    fn messages_that_nobody_takes_are_returned_and_their_consumer_ends() {
        let buffers = PrefetchBuffers::new(1);
        let now = start();
        let epoch = buffers.next_epoch();
        let target: ServiceName = "a".parse().unwrap();
        buffers.take(&target, 1, now);
        buffers.take_demand_changes();
        buffers.push(&target, buffer_key(4, 1), AckTag { epoch, number: 1 }, now);
        let idle_timeout = Duration::from_secs(15);
        assert!(buffers.evict_idle(now + idle_timeout / 2, idle_timeout).is_empty());
        let evicted = buffers.evict_idle(now + idle_timeout, idle_timeout);
        assert_eq!((evicted.len(), evicted[0].ids.len(), evicted[0].tags.len()), (1, 1, 1));
        assert_eq!(buffers.take_demand_changes(), [(target.clone(), None)]);
        assert!(!buffers.is_subscribed(&target) && buffers.state.lock().buffers.is_empty());
    }

    #[test]
    fn leaving_a_queue_returns_its_messages_and_any_that_still_arrive() {
        let buffers = PrefetchBuffers::new(1);
        let now = start();
        let epoch = buffers.next_epoch();
        let left: ServiceName = "left".parse().unwrap();
        let kept: ServiceName = "kept".parse().unwrap();
        let arrive = |target, number| {
            buffers.push(target, buffer_key(4, u128::from(number)), AckTag { epoch, number }, now);
        };
        let goes_back = || -> Vec<_> {
            let evicted = buffers.evict_idle(now, Duration::from_secs(15)).into_iter();
            evicted
                .map(|one| (one.target, one.tags.iter().map(|tag| tag.number).collect::<Vec<_>>()))
                .collect()
        };
        for (target, first) in [(&left, 1), (&kept, 3)] {
            buffers.take(target, 1, now);
            arrive(target, first);
            arrive(target, first + 1);
        }
        buffers.take_demand_changes();
        assert!(goes_back().is_empty());
        buffers.unsubscribe(&left);
        assert_eq!(buffers.take_demand_changes(), [(left.clone(), None)]);
        assert_eq!(goes_back(), [(left.clone(), vec![1, 2])]);
        // It was in transit when the consumer ended.
        arrive(&left, 5);
        assert_eq!(goes_back(), [(left.clone(), vec![5])]);
        buffers.unsubscribe(&left);
        assert!(buffers.take_demand_changes().is_empty() && !buffers.is_subscribed(&left));
        assert_eq!(buffers.waiting(&kept), 2);
    }

    #[test]
    fn nothing_is_acknowledged_by_another_connection() {
        let buffers = PrefetchBuffers::new(1);
        let now = start();
        let epoch = buffers.next_epoch();
        let target: ServiceName = "a".parse().unwrap();
        for number in 1..=3 {
            buffers.push(&target, buffer_key(4, u128::from(number)), AckTag { epoch, number }, now);
        }
        let mut taken = buffers.take(&target, 3, now);
        let third = taken.pop().unwrap();
        let second = taken.pop().unwrap();
        let first = taken.pop().unwrap();
        let claim_1 = claim(first.0.id, 1);
        let claim_2 = claim(second.0.id, 1);
        buffers.mark_claimed(&claim_1, &target, Some(first.1));
        buffers.mark_claimed(&claim_2, &target, Some(second.1));
        assert_eq!(buffers.release(&claim_2), Some((target.clone(), Some(second.1))));
        buffers.next_epoch();
        assert_eq!(buffers.put_back(&target, third, now), None);
        assert_eq!(buffers.waiting(&target), 0);
        assert_eq!(buffers.release(&claim(first.0.id, 2)), None, "another attempt");
        assert_eq!(buffers.release(&claim_1), Some((target, None)));
        assert_eq!(buffers.release(&claim_1), None);
    }

    #[test]
    fn the_broker_entry_of_an_expired_claim_is_acknowledged() {
        let buffers = PrefetchBuffers::new(1);
        let now = start();
        let epoch = buffers.next_epoch();
        let target: ServiceName = "a".parse().unwrap();
        let tag = AckTag { epoch, number: 1 };
        buffers.push(&target, buffer_key(4, 1), tag, now);
        let taken = buffers.take(&target, 1, now);
        buffers.mark_claimed(&claim(taken[0].0.id, 1), &target, Some(tag));
        assert!(buffers.remove_expired(Timestamp::from_millis(99)).is_empty());
        assert_eq!(buffers.counts(), (0, 1));
        assert_eq!(buffers.remove_expired(Timestamp::from_millis(100)), [tag]);
        assert_eq!(buffers.counts(), (0, 0));
    }
}
