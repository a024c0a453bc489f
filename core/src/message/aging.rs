//! Priority aging among the waiting messages of one target. Higher priorities go first, but every message
//! rises by one priority for each [`AGING_INTERVAL`] that it has waited: so none waits for ever, however many
//! others come after it.
//!
//! Stores keep the messages of each priority in the order in which they became due. The first message of each
//! priority is therefore enough to decide, and a backlog is never sorted.

use std::cmp::Reverse;
use std::time::Duration;

use super::Priority;
use crate::time::Timestamp;

/// How long a message waits before it rises by one priority. A full backlog is usually gone sooner, so its
/// messages do not get in the way of urgent ones.
pub const AGING_INTERVAL: Duration = Duration::from_secs(600);

/// Messages of one priority, by the time at which they became due.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PriorityRange {
    pub priority: Priority,
    /// From this time on.
    pub from: Timestamp,
    /// Up to this time, which is not part of the range.
    pub until: Timestamp,
}

/// The ranges to take the messages that are due `now` from, in this order. `first` says when the first
/// waiting message of each priority became due. No message is in two ranges. With an `aging_interval` of
/// zero, priorities are strict.
#[must_use]
pub fn priority_ranges(
    first: &[(Priority, Timestamp)],
    aging_interval: Duration,
    now: Timestamp,
) -> Vec<PriorityRange> {
    const STEP: Duration = Duration::from_millis(1);
    let head_start = |priority: Priority| aging_interval * u32::from(priority.get());
    // A message has the place that it would have if it had become due earlier, by its head start.
    let place =
        |(priority, due): &(Priority, Timestamp)| (due.minus(head_start(*priority)), Reverse(*priority));
    let mut heads: Vec<_> = first.iter().map(place).collect();
    if aging_interval.is_zero() {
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
        let next = heads.get(at + 1).filter(|_| !aging_interval.is_zero());
        // Up to the place of the first message that comes next.
        let until = next.map_or(end, |(place, _)| place.plus(head_start(priority)).plus(STEP).min(end));
        turns.push(PriorityRange { priority, from: beginning, until });
        if until < end {
            rest.push(PriorityRange { priority, from: until, until: end });
        }
    }
    rest.sort_unstable_by_key(|range| Reverse(range.priority));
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
    fn order(mut messages: Vec<(u8, i64)>, aging_interval: Duration) -> Vec<(u8, i64)> {
        let mut taken = Vec::new();
        while !messages.is_empty() {
            let mut first = std::collections::BTreeMap::new();
            for (level, minute) in &messages {
                let due = first.entry(priority(*level)).or_insert_with(|| at(*minute));
                *due = (*due).min(at(*minute));
            }
            let first: Vec<_> = first.into_iter().collect();
            let ranges = priority_ranges(&first, aging_interval, at(1_000));
            let inside = |range: &PriorityRange, (level, minute): &(u8, i64)| {
                range.priority == priority(*level) && (range.from..range.until).contains(&at(*minute))
            };
            for message in &messages {
                assert_eq!(ranges.iter().filter(|range| inside(range, message)).count(), 1);
            }
            let next = ranges.iter().find_map(|range| {
                let of_stretch = messages.iter().filter(|message| inside(range, message));
                of_stretch.min_by_key(|(_, minute)| *minute).copied()
            });
            let next = next.unwrap();
            messages.swap_remove(messages.iter().position(|message| *message == next).unwrap());
            taken.push(next);
        }
        taken
    }

    #[test]
    fn a_message_that_has_waited_long_overtakes_higher_priorities() {
        let messages = vec![(9, 100), (4, 51), (4, 48), (0, 12), (0, 7), (9, 99)];
        let strict = [(9, 99), (9, 100), (4, 48), (4, 51), (0, 7), (0, 12)];
        assert_eq!(order(messages.clone(), Duration::ZERO), strict);
        let fair = [(0, 7), (4, 48), (9, 99), (9, 100), (4, 51), (0, 12)];
        assert_eq!(order(messages, AGING_INTERVAL), fair);
    }

    #[test]
    fn a_batch_takes_the_oldest_message_of_each_aged_priority_first() {
        let first = [(0, 7), (4, 48), (9, 99)].map(|(level, minute)| (priority(level), at(minute)));
        let levels = |aging_interval| {
            let ranges = priority_ranges(&first, aging_interval, at(100));
            ranges.iter().map(|range| range.priority.get()).collect::<Vec<_>>()
        };
        // Messages of a lower priority that came after the first of the next priority wait for the others.
        assert_eq!(levels(AGING_INTERVAL), [0, 4, 9, 4, 0]);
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
            prop_assert_eq!(order(messages, AGING_INTERVAL), sorted);
        }
    }
}
