//! Whose turn it is among the waiting messages of one target. Higher priorities go first, but every message rises by one priority
//! for each [`LIFT`] that it has waited: so none waits for ever, however many others come after it.
//!
//! Stores keep the messages of each priority in the order in which they became due. The first message of each priority is
//! therefore enough to decide, and a backlog is never sorted.

use std::cmp::Reverse;
use std::time::Duration;

use super::Priority;
use crate::time::Timestamp;

/// How long a message waits before it rises by one priority. A full backlog is usually gone sooner, so its messages do not get in
/// the way of urgent ones.
pub const LIFT: Duration = Duration::from_secs(600);

/// Messages of one priority, by the time at which they became due.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stretch {
    /// Their priority.
    pub priority: Priority,
    /// From this time on.
    pub from: Timestamp,
    /// Up to this time, which is not part of the stretch.
    pub until: Timestamp,
}

/// The stretches to take the messages that are due `now` from, in this order. `first` says when the first waiting message of each
/// priority became due. No message is in two stretches. Without a `lift`, priorities are strict.
#[must_use]
pub fn turns(first: &[(Priority, Timestamp)], lift: Duration, now: Timestamp) -> Vec<Stretch> {
    const STEP: Duration = Duration::from_millis(1);
    let head_start = |priority: Priority| lift * u32::from(priority.get());
    // A message has the place that it would have if it had become due earlier, by its head start.
    let place =
        |(priority, due): &(Priority, Timestamp)| (due.minus(head_start(*priority)), Reverse(*priority));
    let mut heads: Vec<_> = first.iter().map(place).collect();
    if lift.is_zero() {
        heads.sort_unstable_by_key(|(_, priority)| *priority);
    } else {
        heads.sort_unstable();
    }
    let beginning = Timestamp::from_millis(i64::MIN);
    let end = now.plus(STEP);
    let mut turns = Vec::new();
    let mut rest = Vec::new();
    for (at, (_, Reverse(priority))) in heads.iter().enumerate() {
        let priority = *priority;
        let next = heads.get(at + 1).filter(|_| !lift.is_zero());
        // Up to the place of the first message that comes next.
        let until = next.map_or(end, |(place, _)| place.plus(head_start(priority)).plus(STEP).min(end));
        turns.push(Stretch { priority, from: beginning, until });
        if until < end {
            rest.push(Stretch { priority, from: until, until: end });
        }
    }
    rest.sort_unstable_by_key(|stretch| Reverse(stretch.priority));
    turns.extend(rest);
    turns
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn priority(value: u8) -> Priority {
        Priority::new(value).unwrap()
    }

    fn at(minute: i64) -> Timestamp {
        Timestamp::from_millis(1_800_000_000_000 + minute * 60_000)
    }

    /// The order in which these messages are taken, one at a time.
    fn order(mut messages: Vec<(u8, i64)>, lift: Duration) -> Vec<(u8, i64)> {
        let mut taken = Vec::new();
        while !messages.is_empty() {
            let mut first = std::collections::BTreeMap::new();
            for (level, minute) in &messages {
                let due = first.entry(priority(*level)).or_insert_with(|| at(*minute));
                *due = (*due).min(at(*minute));
            }
            let first: Vec<_> = first.into_iter().collect();
            let stretches = turns(&first, lift, at(1_000));
            let inside = |stretch: &Stretch, (level, minute): &(u8, i64)| {
                stretch.priority == priority(*level) && (stretch.from..stretch.until).contains(&at(*minute))
            };
            for message in &messages {
                assert_eq!(stretches.iter().filter(|stretch| inside(stretch, message)).count(), 1);
            }
            let next = stretches.iter().find_map(|stretch| {
                let of_stretch = messages.iter().filter(|message| inside(stretch, message));
                of_stretch.min_by_key(|(_, minute)| *minute).copied()
            });
            let next = next.unwrap();
            messages.swap_remove(messages.iter().position(|message| *message == next).unwrap());
            taken.push(next);
        }
        taken
    }

    #[test]
    fn what_waited_long_enough_overtakes() {
        let messages = vec![(9, 100), (4, 51), (4, 48), (0, 12), (0, 7), (9, 99)];
        let strict = [(9, 99), (9, 100), (4, 48), (4, 51), (0, 7), (0, 12)];
        assert_eq!(order(messages.clone(), Duration::ZERO), strict);
        let fair = [(0, 7), (4, 48), (9, 99), (9, 100), (4, 51), (0, 12)];
        assert_eq!(order(messages, LIFT), fair);
    }

    #[test]
    fn in_one_go_the_first_of_each_priority_has_its_turn() {
        let first = [(0, 7), (4, 48), (9, 99)].map(|(level, minute)| (priority(level), at(minute)));
        let levels = |lift| {
            let stretches = turns(&first, lift, at(100));
            stretches.iter().map(|stretch| stretch.priority.get()).collect::<Vec<_>>()
        };
        // Messages of a lower priority that came after the first of the next priority wait for the others.
        assert_eq!(levels(LIFT), [0, 4, 9, 4, 0]);
        assert_eq!(levels(Duration::ZERO), [9, 4, 0]);
    }

    proptest! {
        #[test]
        fn taken_one_by_one_the_order_is_that_of_lifted_priorities(
            messages in prop::collection::vec((0_u8..10, -200_i64..200), 0..40),
        ) {
            let mut sorted = messages.clone();
            sorted.sort_unstable_by_key(|(level, minute)| {
                (minute - 10 * i64::from(*level), Reverse(*level))
            });
            prop_assert_eq!(order(messages, LIFT), sorted);
        }
    }
}
