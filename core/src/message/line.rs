//! Chooses the place of each new message in the line of its target, so that a sender with a large backlog does not hold up the
//! others.
//!
//! Stores hand out waiting messages of one priority in the order in which they became due. Usually a new message stands at the
//! end. If its sender has fewer messages in the line than the others, it counts as due earlier and so stands further ahead: the
//! first one at the head of the line, and each further one an average gap behind the one before. This is start-time fair
//! queueing, with due times as the virtual time. The messages of one sender keep their order.
//!
//! All of this is an estimate from what passes through one node. It decides about the order only, so it may be lost.

use std::collections::HashMap;
use std::time::Duration;

use crate::id::ServiceName;
use crate::time::Timestamp;

/// While the head of a line has waited less than this, a place further ahead would gain nothing.
const SHORT: Duration = Duration::from_millis(50);
/// How long a line without new messages is assumed to be unchanged, and how long senders without a line are remembered.
const BELIEVED: Duration = Duration::from_secs(10);

/// The messages that wait for a target.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Line {
    /// When the first one became due.
    pub first: Timestamp,
    /// How many there are.
    pub waiting: u64,
}

/// The lines of all targets, and where each sender's last message stands in them.
#[derive(Debug)]
pub struct Lines {
    /// The senders of messages that were already waiting at this time are unknown.
    since: Timestamp,
    targets: HashMap<ServiceName, Target>,
}

#[derive(Debug)]
struct Target {
    line: Option<Measured>,
    measured_at: Timestamp,
    /// Whether a message has joined the line since.
    moved: bool,
    /// The place of each sender's last message, in microseconds since the Unix epoch.
    last: HashMap<ServiceName, i64>,
}

/// A line in virtual time, in microseconds.
#[derive(Clone, Copy, Debug)]
struct Measured {
    first: i64,
    middle: i64,
    gap: i64,
}

const fn micros(time: Timestamp) -> i64 {
    time.as_millis().saturating_mul(1_000)
}

impl Lines {
    /// Begins without knowing any sender.
    #[must_use]
    pub fn new(now: Timestamp) -> Self {
        Self { since: now, targets: HashMap::new() }
    }

    /// The targets whose lines should be [measured](Self::measure) again.
    #[must_use]
    pub fn moved(&self, now: Timestamp) -> Vec<ServiceName> {
        let is_old = |target: &Target| target.moved || now.since(target.measured_at) >= BELIEVED;
        self.targets.iter().filter(|(_, target)| is_old(target)).map(|(name, _)| name.clone()).collect()
    }

    /// Notes how long the line of a target is; `None` if nothing waits for it.
    pub fn measure(&mut self, name: &ServiceName, line: Option<Line>, now: Timestamp) {
        let Some(target) = self.targets.get_mut(name) else { return };
        let line = line.filter(|line| line.first >= self.since && now.since(line.first) >= SHORT);
        let oldest = line.map_or_else(|| now.minus(BELIEVED), |line| line.first);
        target.last.retain(|_, place| *place >= micros(oldest));
        let end = target.last.values().copied().max();
        target.line = line.zip(end).map(|(line, end)| Measured::new(line, end));
        (target.measured_at, target.moved) = (now, false);
        if target.last.is_empty() {
            self.targets.remove(name);
        }
    }

    /// The place of a message that begins to wait `now`, as the time at which it counts as due. `None` means the end of the line.
    pub fn place(&mut self, target: &ServiceName, sender: &ServiceName, now: Timestamp) -> Option<Timestamp> {
        let target = self.targets.entry(target.clone()).or_insert_with(|| Target {
            line: None,
            measured_at: now,
            moved: true,
            last: HashMap::new(),
        });
        target.moved = true;
        let end = micros(now);
        let last = target.last.get(sender).copied();
        let has_others = target.last.len() > usize::from(last.is_some());
        let ahead = target.line.filter(|_| has_others).map(|line| match last {
            Some(last) => line.first.max(last.saturating_add(line.gap)),
            None => line.first,
        });
        let place = ahead.filter(|place| *place < end);
        target.last.insert(sender.clone(), place.unwrap_or(end));
        place.map(|place| Timestamp::from_millis(place.div_euclid(1_000)))
    }

    /// Whether this sender has little in the line of a target, compared with others.
    #[must_use]
    pub fn has_little(&self, target: &ServiceName, sender: &ServiceName) -> bool {
        let Some(target) = self.targets.get(target) else { return false };
        let Some(line) = target.line else { return false };
        target.last.get(sender).is_none_or(|last| *last < line.middle)
    }
}

impl Measured {
    /// `end` is the place of the last message.
    fn new(line: Line, end: i64) -> Self {
        let first = micros(line.first);
        let span = end.saturating_sub(first).max(0);
        let gap = span / i64::try_from(line.waiting).unwrap_or(i64::MAX).max(1);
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
        let mut lines = Lines::new(at(0));
        let mut sent = [0.0; N];
        let mut waiting: BTreeSet<(Timestamp, u64, usize, i64)> = BTreeSet::new();
        let mut outcomes: [Outcome; N] = std::array::from_fn(|_| Outcome::default());
        let mut id = 0;
        let mut last = [0; N];
        for now in 0..millis {
            if now % 250 == 0 {
                let first =
                    waiting.first().map(|(due, ..)| Line { first: *due, waiting: waiting.len() as u64 });
                lines.measure(&target, first, at(now));
            }
            for (number, sender) in senders.iter().enumerate() {
                sent[number] += rates[number];
                while sent[number] >= 1.0 {
                    sent[number] -= 1.0;
                    id += 1;
                    let due = lines.place(&target, sender, at(now)).unwrap_or_else(|| at(now));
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
        let mut lines = Lines::new(at(0));
        let target = service("target");
        let sender = service("sender");
        for now in 1..2_000 {
            assert_eq!(lines.place(&target, &sender, at(now)), None);
            lines.measure(&target, Some(Line { first: at(1), waiting: now.unsigned_abs() }), at(now));
        }
        assert!(!lines.has_little(&target, &sender));
        assert!(lines.has_little(&target, &service("other")));
        assert_eq!(lines.place(&target, &service("other"), at(2_000)), Some(at(1)));
    }

    #[test]
    fn a_line_that_began_before_is_left_alone() {
        let mut lines = Lines::new(at(100));
        let target = service("target");
        for (first, sender, place) in [(0, "one", None), (99, "other", None), (100, "third", Some(at(100)))] {
            lines.place(&target, &service("first"), at(500));
            lines.measure(&target, Some(Line { first: at(first), waiting: 1_000 }), at(500));
            assert_eq!(lines.place(&target, &service(sender), at(500)), place);
        }
    }

    #[test]
    fn a_line_is_measured_when_it_moves_and_forgotten_when_it_ends() {
        let mut lines = Lines::new(at(0));
        let target = service("target");
        lines.place(&target, &service("sender"), at(0));
        assert_eq!(lines.moved(at(1)), std::slice::from_ref(&target));
        lines.measure(&target, None, at(1));
        assert!(lines.moved(at(2)).is_empty());
        assert_eq!(lines.moved(at(10_001)), std::slice::from_ref(&target));
        lines.measure(&target, None, at(10_001));
        assert!(lines.targets.is_empty());
    }
}
