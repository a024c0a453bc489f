//! The work that a node has refused lately, by sender and error code.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

use crate::error::Code;

/// How long a refusal counts as recent.
pub const REFUSAL_WINDOW: Duration = Duration::from_secs(600);
/// Refusals within this time leave the window together.
const BUCKET_WIDTH: Duration = Duration::from_secs(30);
/// Most pairs of a sender and a code. Further senders count as [`RefusedSender::Others`].
const MAX_PAIRS: usize = 500;
const MAX_REASON_BYTES: usize = 300;

/// Whose work was refused.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RefusedSender {
    /// A service, or the subject of a token that names none.
    Named(String),
    /// The senders for whose names there is no room.
    Others,
    /// Callers that nobody has given any rights. This can be anyone who reaches the port.
    Unknown,
}

impl RefusedSender {
    /// Its label in metrics.
    pub fn as_str(&self) -> &str {
        match self {
            Self::Named(name) => name,
            Self::Others => "(others)",
            Self::Unknown => "(unknown)",
        }
    }
}

/// The refusals of one sender with one code.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RefusalCount {
    pub sender: RefusedSender,
    /// The number of the error code.
    pub code: u16,
    /// Those within [`REFUSAL_WINDOW`].
    pub recent: u64,
    /// All since the last window without any.
    pub total: u64,
    /// How long ago the first of these was.
    pub first_age: Duration,
    /// How long ago the last was.
    pub last_age: Duration,
    /// Why the last was refused.
    pub reason: String,
}

impl RefusalCount {
    /// Adds up the counts of several nodes.
    pub fn sum(counts: impl IntoIterator<Item = Self>) -> Vec<Self> {
        let mut sums: BTreeMap<_, Self> = BTreeMap::new();
        for count in counts {
            sums.entry((count.sender.clone(), count.code))
                .and_modify(|sum| sum.merge(&count))
                .or_insert(count);
        }
        sums.into_values().collect()
    }

    fn merge(&mut self, other: &Self) {
        self.recent += other.recent;
        self.total += other.total;
        self.first_age = self.first_age.max(other.first_age);

        if other.last_age < self.last_age {
            self.last_age = other.last_age;
            self.reason.clone_from(&other.reason);
        }
    }
}

/// A node's refusals, in bounded memory.
#[derive(Debug, Default)]
pub(super) struct RefusalTable(BTreeMap<(RefusedSender, Code), RefusalSeries>);

#[derive(Debug)]
struct RefusalSeries {
    first: Instant,
    last: Instant,
    total: u64,
    /// The start and the count of each bucket, the oldest first.
    buckets: VecDeque<(Instant, u64)>,
    reason: String,
}

impl RefusalSeries {
    const fn new(now: Instant) -> Self {
        Self { first: now, last: now, total: 0, buckets: VecDeque::new(), reason: String::new() }
    }

    fn expire(&mut self, now: Instant) {
        self.buckets.retain(|(start, _)| now.saturating_duration_since(*start) < REFUSAL_WINDOW);
    }
}

impl RefusalTable {
    pub(super) fn record(
        &mut self,
        sender: RefusedSender,
        code: Code,
        count: u64,
        reason: &str,
        now: Instant,
    ) {
        // Unknown callers must stay apart from the others, which can raise an alert.
        let mut key = (sender, code);
        if self.0.len() >= MAX_PAIRS && key.0 != RefusedSender::Unknown && !self.0.contains_key(&key) {
            key.0 = RefusedSender::Others;
        }

        let series = self.0.entry(key).or_insert_with(|| RefusalSeries::new(now));
        series.last = now;
        series.total += count;
        reason.split_at(reason.floor_char_boundary(MAX_REASON_BYTES)).0.clone_into(&mut series.reason);

        match series.buckets.back_mut() {
            Some((start, sum)) if now.saturating_duration_since(*start) < BUCKET_WIDTH => *sum += count,
            _ => {
                series.expire(now);
                series.buckets.push_back((now, count));
            }
        }
    }

    /// The pairs with recent refusals. Forgets the others, which makes room for new names.
    pub(super) fn counts(&mut self, now: Instant) -> Vec<RefusalCount> {
        self.0.retain(|_, series| {
            series.expire(now);
            !series.buckets.is_empty()
        });

        let counts = self.0.iter().map(|((sender, code), series)| RefusalCount {
            sender: sender.clone(),
            code: code.0,
            recent: series.buckets.iter().map(|(_, count)| count).sum(),
            total: series.total,
            first_age: now.saturating_duration_since(series.first),
            last_age: now.saturating_duration_since(series.last),
            reason: series.reason.clone(),
        });
        counts.collect()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::LazyLock;

    use super::*;
    use crate::error::code;

    fn minute(number: u64) -> Instant {
        #[expect(clippy::disallowed_methods, reason = "any moment will do")]
        static START: LazyLock<Instant> = LazyLock::new(Instant::now);
        *START + Duration::from_secs(60 * number)
    }

    fn refused_at(minutes: &[u64], reason: &str) -> RefusalTable {
        let mut table = RefusalTable::default();
        for number in minutes {
            table.record(RefusedSender::Named("shop".into()), code::SCOPE, 1, reason, minute(*number));
        }
        table
    }

    #[test]
    fn a_refusal_is_recent_for_ten_minutes() {
        let mut table = refused_at(&[0, 0, 5], "");
        let mut at = |number| table.counts(minute(number)).pop().map(|count| (count.recent, count.total));

        assert_eq!([at(9), at(10), at(15)], [Some((3, 3)), Some((1, 3)), None]);
    }

    #[test]
    fn the_sum_of_nodes_has_the_first_time_and_the_last_reason() {
        let nodes = [refused_at(&[2], "old"), refused_at(&[4], "new"), refused_at(&[1, 3], "old")];

        let sums = RefusalCount::sum(nodes.into_iter().flat_map(|mut node| node.counts(minute(5))));

        let [sum] = sums.as_slice() else { panic!("{sums:?}") };
        assert_eq!(
            (sum.recent, sum.first_age.as_secs(), sum.last_age.as_secs(), &*sum.reason),
            (4, 240, 60, "new")
        );
    }

    #[test]
    fn a_million_names_are_counted_in_bounded_memory() {
        let mut table = RefusalTable::default();
        let reason = "€".repeat(1_000);
        for number in 0..1_000_000 {
            table.record(RefusedSender::Named(number.to_string()), code::SCOPE, 1, &reason, minute(0));
        }
        table.record(RefusedSender::Unknown, code::SCOPE, 1, &reason, minute(0));

        let counts = table.counts(minute(0));

        let unnamed: Vec<_> =
            counts[MAX_PAIRS..].iter().map(|count| (count.sender.as_str(), count.recent)).collect();
        assert_eq!(unnamed, [("(others)", 999_500), ("(unknown)", 1)]);
        assert!(counts.iter().all(|count| count.reason.len() == MAX_REASON_BYTES));
    }
}
