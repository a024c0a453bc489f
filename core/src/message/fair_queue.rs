//! Chooses the position of each new message in the queue of its target, so that a sender with a large backlog does not hold up
//! the others.
//!
//! Stores hand out waiting messages of one priority in the order in which they became due. Usually a new message stands at the
//! end. If its sender has fewer messages in the queue than the others, it counts as due earlier and so stands further ahead: the
//! first one at the head of the queue, and each further one an average gap behind the one before. This is start-time fair
//! queueing, with due times as the virtual time. The messages of one sender keep their order.
//!
//! All of this is an estimate from what passes through one node. It decides about the order only, so it may be lost.

use std::collections::HashMap;
use std::time::Duration;

use crate::id::ServiceName;
use crate::time::Timestamp;

/// While the head of a queue has waited less than this, a position further ahead would gain nothing.
const MIN_HEAD_WAIT: Duration = Duration::from_millis(50);
/// How long a queue without new messages is assumed to be unchanged, and how long senders without a queue are remembered.
const STATS_TTL: Duration = Duration::from_secs(10);
/// A light sender has less than this fraction of what the heaviest has in a backlog.
const SMALL_SHARE_DIVISOR: u64 = 4;

/// The messages that wait for a target.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QueueStats {
    /// When the first one became or becomes due; [`Timestamp::MAX`] if all are behind the heads of ordering keys.
    pub head_due_at: Timestamp,
    /// How many there are.
    pub waiting: u64,
}

/// The queues of all targets, and where each sender's last message stands in them.
#[derive(Debug)]
pub struct FairQueue {
    /// The senders of messages that were already waiting at this time are unknown.
    since: Timestamp,
    targets: HashMap<ServiceName, TargetQueue>,
}

#[derive(Debug)]
struct TargetQueue {
    queue: Option<VirtualQueue>,
    measured_at: Timestamp,
    /// Whether a message has joined the queue since.
    dirty: bool,
    /// The position of each sender's last message, in microseconds since the Unix epoch.
    last_by_sender: HashMap<ServiceName, i64>,
    /// About how many of the waiting messages each sender has sent, including those behind the heads of ordering keys.
    shares: HashMap<ServiceName, u64>,
    /// How many were waiting at `measured_at`.
    waiting: u64,
}

impl TargetQueue {
    fn update_shares(&mut self, stats: Option<QueueStats>) {
        let waiting = stats.map_or(0, |stats| stats.waiting);
        let known: u64 = self.shares.values().sum();
        self.waiting = waiting;

        if known > waiting {
            self.shares.values_mut().for_each(|share| *share = share.saturating_mul(waiting) / known);
            self.shares.retain(|_, share| *share > 0);
        }
    }

    fn has_small_share(&self, sender: &ServiceName) -> bool {
        // Otherwise, most of the backlog is older than this queue, or newer than its measurement.
        let known: u64 = self.shares.values().sum();
        let is_reliable = known.abs_diff(self.waiting) <= self.waiting / 2;

        let largest = self.shares.values().copied().max().unwrap_or(0);
        is_reliable && self.shares.get(sender).unwrap_or(&0) * SMALL_SHARE_DIVISOR < largest
    }
}

/// A queue in virtual time, in microseconds.
#[derive(Clone, Copy, Debug)]
struct VirtualQueue {
    first: i64,
    middle: i64,
    gap: i64,
}

const fn micros(time: Timestamp) -> i64 {
    time.as_millis().saturating_mul(1_000)
}

impl FairQueue {
    /// Begins without knowing any sender.
    #[must_use]
    pub fn new(now: Timestamp) -> Self {
        Self { since: now, targets: HashMap::new() }
    }

    /// The targets whose queues should be [measured](Self::update_stats) again.
    #[must_use]
    pub fn stale_targets(&self, now: Timestamp) -> Vec<ServiceName> {
        let is_old = |target: &TargetQueue| target.dirty || now.since(target.measured_at) >= STATS_TTL;
        self.targets.iter().filter(|(_, target)| is_old(target)).map(|(name, _)| name.clone()).collect()
    }

    /// Notes how long the queue of a target is; `None` if nothing waits for it.
    pub fn update_stats(&mut self, name: &ServiceName, queue: Option<QueueStats>, now: Timestamp) {
        let Some(target) = self.targets.get_mut(name) else { return };
        target.update_shares(queue);

        let queue = queue
            .filter(|queue| queue.head_due_at >= self.since && now.since(queue.head_due_at) >= MIN_HEAD_WAIT);
        let oldest = queue.map_or_else(|| now.minus(STATS_TTL), |queue| queue.head_due_at);
        target.last_by_sender.retain(|_, place| *place >= micros(oldest));
        let end = target.last_by_sender.values().copied().max();
        target.queue = queue.zip(end).map(|(queue, end)| VirtualQueue::new(queue, end));
        (target.measured_at, target.dirty) = (now, false);
        if target.last_by_sender.is_empty() && target.shares.is_empty() {
            self.targets.remove(name);
        }
    }

    /// The position of a message that begins to wait `now`, as the time at which it counts as due. `None` means the end of the
    /// queue.
    pub fn virtual_time(
        &mut self,
        target: &ServiceName,
        sender: &ServiceName,
        now: Timestamp,
    ) -> Option<Timestamp> {
        let target = self.targets.entry(target.clone()).or_insert_with(|| TargetQueue {
            queue: None,
            measured_at: now,
            dirty: true,
            last_by_sender: HashMap::new(),
            shares: HashMap::new(),
            waiting: 0,
        });
        target.dirty = true;
        *target.shares.entry(sender.clone()).or_default() += 1;

        let end = micros(now);
        let last = target.last_by_sender.get(sender).copied();
        let has_others = target.last_by_sender.len() > usize::from(last.is_some());
        let ahead = target.queue.filter(|_| has_others).map(|queue| match last {
            Some(last) => queue.first.max(last.saturating_add(queue.gap)),
            None => queue.first,
        });
        let place = ahead.filter(|place| *place < end);
        target.last_by_sender.insert(sender.clone(), place.unwrap_or(end));
        place.map(|place| Timestamp::from_millis(place.div_euclid(1_000)))
    }

    /// Whether this sender has little in the queue of a target, compared with others.
    #[must_use]
    pub fn is_light_sender(&self, target: &ServiceName, sender: &ServiceName) -> bool {
        let Some(target) = self.targets.get(target) else { return false };
        let is_in_front =
            |queue: VirtualQueue| target.last_by_sender.get(sender).is_none_or(|last| *last < queue.middle);
        target.queue.is_some_and(is_in_front) || target.has_small_share(sender)
    }
}

impl VirtualQueue {
    /// `end` is the position of the last message.
    fn new(queue: QueueStats, end: i64) -> Self {
        let first = micros(queue.head_due_at);
        let span = end.saturating_sub(first).max(0);
        let gap = span / i64::try_from(queue.waiting).unwrap_or(i64::MAX).max(1);
        Self { first, middle: first.saturating_add(span / 2), gap: gap.max(1) }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn service(name: &str) -> ServiceName {
        name.parse().unwrap()
    }

    fn at(millis: i64) -> Timestamp {
        Timestamp::from_millis(1_800_000_000_000 + millis)
    }

    /// What happened to the messages of one sender.
    #[derive(Debug, Default)]
    struct Outcome {
        delivered: usize,
        /// In the last second.
        longest_wait: i64,
    }

    /// Lets each sender send at its rate for `millis` milliseconds, while the target takes `taken` messages a millisecond. Rates
    /// are in messages a millisecond. Checks that the messages of one sender never overtake each other.
    fn run<const N: usize>(rates: [f64; N], taken: usize, millis: i64) -> [Outcome; N] {
        let target = service("target");
        let senders: [ServiceName; N] = std::array::from_fn(|number| service(&format!("sender-{number}")));
        let mut queues = FairQueue::new(at(0));
        let mut sent = [0.0; N];
        let mut waiting: BTreeSet<(Timestamp, u64, usize, i64)> = BTreeSet::new();
        let mut outcomes: [Outcome; N] = std::array::from_fn(|_| Outcome::default());
        let mut id = 0;
        let mut last = [0; N];
        for now in 0..millis {
            if now % 250 == 0 {
                let first = waiting
                    .first()
                    .map(|(due, ..)| QueueStats { head_due_at: *due, waiting: waiting.len() as u64 });
                queues.update_stats(&target, first, at(now));
            }
            for (number, sender) in senders.iter().enumerate() {
                sent[number] += rates[number];
                while sent[number] >= 1.0 {
                    sent[number] -= 1.0;
                    id += 1;
                    let due = queues.virtual_time(&target, sender, at(now)).unwrap_or_else(|| at(now));
                    waiting.insert((due, id, number, now));
                }
            }
            for _ in 0..taken {
                let Some((_, id, number, since)) = waiting.pop_first() else { break };
                assert!(id > last[number], "a message of sender {number} overtook another one");
                last[number] = id;
                outcomes[number].delivered += 1;
                if now >= millis - 1_000 {
                    outcomes[number].longest_wait = outcomes[number].longest_wait.max(now - since);
                }
            }
        }
        outcomes
    }

    #[test]
    fn a_blocked_key_leaves_other_senders_their_room() {
        let [target, heavy, light]: [ServiceName; 3] =
            ["ledger", "import", "shop"].map(|name| name.parse().unwrap());
        let mut queue = FairQueue::new(at(0));
        for sender in [&heavy; 98].into_iter().chain([&light; 2]) {
            queue.virtual_time(&target, sender, at(1));
        }

        queue.update_stats(
            &target,
            Some(QueueStats { head_due_at: Timestamp::MAX, waiting: 99 }),
            at(3_600_000),
        );

        assert!(queue.is_light_sender(&target, &light));
        assert!(!queue.is_light_sender(&target, &heavy));

        // Its own message is now the only one that is due.
        queue.virtual_time(&target, &light, at(3_600_001));
        queue.update_stats(
            &target,
            Some(QueueStats { head_due_at: at(3_600_001), waiting: 100 }),
            at(3_604_000),
        );
        assert!(queue.is_light_sender(&target, &light));
    }

    #[test]
    fn who_sends_little_does_not_wait_behind_who_sends_much() {
        let [much, little] = run([5.0, 0.01], 2, 10_000);
        assert!(much.longest_wait > 5_000, "{much:?}");
        assert!(little.delivered >= 99 && little.longest_wait <= 5, "{little:?}");
    }

    #[test]
    fn four_times_as_many_messages_get_no_larger_share() {
        let [one, other, little] = run([20.0, 5.0, 0.5], 4, 60_000);
        let ratio = one.delivered as f64 / other.delivered as f64;
        assert!((0.5..1.1).contains(&ratio), "{one:?} {other:?}");
        assert!(little.delivered > 29_900, "{little:?}");
    }

    #[test]
    fn a_lone_sender_stands_at_the_end() {
        let mut queues = FairQueue::new(at(0));
        let target = service("target");
        let sender = service("sender");
        for now in 1..2_000 {
            assert_eq!(queues.virtual_time(&target, &sender, at(now)), None);
            queues.update_stats(
                &target,
                Some(QueueStats { head_due_at: at(1), waiting: now.unsigned_abs() }),
                at(now),
            );
        }
        assert!(!queues.is_light_sender(&target, &sender));
        assert!(queues.is_light_sender(&target, &service("other")));
        assert_eq!(queues.virtual_time(&target, &service("other"), at(2_000)), Some(at(1)));
    }

    #[test]
    fn a_line_that_began_before_is_left_alone() {
        let mut queues = FairQueue::new(at(100));
        let target = service("target");
        for (first, sender, place) in [(0, "one", None), (99, "other", None), (100, "third", Some(at(100)))] {
            queues.virtual_time(&target, &service("first"), at(500));
            queues.update_stats(
                &target,
                Some(QueueStats { head_due_at: at(first), waiting: 1_000 }),
                at(500),
            );
            assert_eq!(queues.virtual_time(&target, &service(sender), at(500)), place);
        }
    }

    #[test]
    fn a_line_is_measured_when_it_moves_and_forgotten_when_it_ends() {
        let mut queues = FairQueue::new(at(0));
        let target = service("target");
        queues.virtual_time(&target, &service("sender"), at(0));
        assert_eq!(queues.stale_targets(at(1)), std::slice::from_ref(&target));
        queues.update_stats(&target, None, at(1));
        assert!(queues.stale_targets(at(2)).is_empty());
        assert_eq!(queues.stale_targets(at(10_001)), std::slice::from_ref(&target));
        queues.update_stats(&target, None, at(10_001));
        assert!(queues.targets.is_empty());
    }
}
