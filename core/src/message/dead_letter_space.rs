//! Tracks the bytes that the dead letters of each service take, and finds the services that fill the limit on
//! them. Pure: the caller reads the store.
//!
//! The stores count dead letters, but must read them all to add up their bytes. So between two measurements,
//! a service's bytes follow its count.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::id::ServiceName;
use crate::time::Timestamp;

/// A service counts as failing for this long after its last new dead letter. While its messages are refused,
/// nothing else would show whether it still fails.
const FAILING_PERIOD: Duration = Duration::from_secs(5 * 60);

/// The dead letters of one service.
#[derive(Clone, Copy, Debug, Default)]
struct Usage {
    count: u64,
    /// When the count last rose.
    grew_at: Option<Timestamp>,
    /// The count and the bytes at the last measurement.
    measured_count: u64,
    measured_bytes: u64,
    /// Whether the count has changed since then.
    has_changed: bool,
}

impl Usage {
    fn bytes(&self) -> u64 {
        let scaled = u128::from(self.measured_bytes) * u128::from(self.count);
        scaled.checked_div(self.measured_count.into()).map_or(0, |bytes| bytes.try_into().unwrap_or(u64::MAX))
    }

    /// Whether the measurement says little about the present dead letters.
    const fn is_outdated(&self) -> bool {
        self.count / 2 >= self.measured_count || self.count <= self.measured_count / 2
    }
}

/// What a node knows of all dead letters.
#[derive(Debug, Default)]
pub struct DeadLetterSpace {
    /// The services that have any; `None` before the first counts.
    services: Option<BTreeMap<ServiceName, Usage>>,
}

/// How full the limit on the bytes of dead letters is.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct DeadLetterLoad {
    /// The share of the limit that they take; may exceed 1.
    pub ratio: f64,
    /// The service whose dead letters take the most.
    pub heaviest: Option<ServiceName>,
    /// Once the limit is reached, the services that take more than their share of it, and whether each is
    /// failing: whether its messages still become dead letters.
    pub excessive: BTreeMap<ServiceName, bool>,
}

impl DeadLetterSpace {
    /// Takes the number of dead letters of every service.
    pub fn record_counts(&mut self, counts: impl IntoIterator<Item = (ServiceName, u64)>, now: Timestamp) {
        let before = self.services.take();
        let update = |(service, count): (ServiceName, u64)| {
            let mut usage = match &before {
                Some(before) => before.get(&service).copied().unwrap_or_default(),
                // Those that were there at the start may be old.
                None => Usage { count, ..Usage::default() },
            };
            if count > usage.count {
                usage.grew_at = Some(now);
            }
            usage.has_changed |= count != usage.count;
            (service, Usage { count, ..usage })
        };
        self.services = Some(counts.into_iter().filter(|(_, count)| *count > 0).map(update).collect());
    }

    /// The services whose count has doubled or halved since they were measured, and with `all_changed` those
    /// whose count has changed at all.
    #[must_use]
    pub fn to_measure(&self, all_changed: bool) -> Vec<ServiceName> {
        let services = self.services.iter().flatten();
        let stale = services.filter(|(_, usage)| usage.is_outdated() || (all_changed && usage.has_changed));
        stale.map(|(service, _)| service.clone()).collect()
    }

    /// Takes the measured bytes of a service's dead letters.
    pub fn record_bytes(&mut self, service: &ServiceName, bytes: u64) {
        if let Some(usage) = self.services.as_mut().and_then(|services| services.get_mut(service)) {
            *usage =
                Usage { measured_count: usage.count, measured_bytes: bytes, has_changed: false, ..*usage };
        }
    }

    /// Compares the dead letters with a limit above zero.
    ///
    /// All services have equal shares of it, and what a light one does not use goes to the others. So the
    /// heaviest exceeds its share as soon as the limit is reached, and two failing services cannot take turns
    /// at being the lighter one.
    #[must_use]
    pub fn load(&self, limit: u64, now: Timestamp) -> DeadLetterLoad {
        let mut lightest_first: Vec<_> = self.services.iter().flatten().collect();
        lightest_first.sort_by_key(|(_, usage)| usage.bytes());

        let mut excessive = BTreeMap::new();
        let mut free = limit;
        for (&(service, usage), left) in lightest_first.iter().zip((1..=lightest_first.len() as u64).rev()) {
            if excessive.is_empty() && usage.bytes().saturating_mul(left) < free {
                free -= usage.bytes();
            } else {
                let is_failing = usage.grew_at.is_some_and(|at| now.since(at) < FAILING_PERIOD);
                excessive.insert(service.clone(), is_failing);
            }
        }

        let total: f64 = lightest_first.iter().map(|(_, usage)| usage.bytes() as f64).sum();
        let heaviest = lightest_first.last().map(|(service, _)| (*service).clone());
        DeadLetterLoad { ratio: total / limit as f64, heaviest, excessive }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: Timestamp = Timestamp::EPOCH;

    fn name(text: &str) -> ServiceName {
        text.parse().unwrap()
    }

    fn count(space: &mut DeadLetterSpace, counts: &[(&str, u64)]) {
        space.record_counts(counts.iter().map(|(service, count)| (name(service), *count)), START);
    }

    /// These numbers of dead letters, of ten bytes each, were there at the start.
    fn space(counts: &[(&str, u64)]) -> DeadLetterSpace {
        let mut space = DeadLetterSpace::default();
        count(&mut space, counts);
        counts.iter().for_each(|(service, count)| space.record_bytes(&name(service), count * 10));
        space
    }

    fn excessive(space: &DeadLetterSpace, limit: u64) -> Vec<String> {
        space.load(limit, START).excessive.keys().map(ToString::to_string).collect()
    }

    #[test]
    fn the_heaviest_service_exceeds_its_share_once_the_limit_is_reached() {
        let space = space(&[("heavy", 7), ("light", 1), ("medium", 2)]);

        assert_eq!(excessive(&space, 101), [""; 0]);
        assert_eq!(excessive(&space, 100), ["heavy"]);
        let load = space.load(200, START);
        assert_eq!((load.ratio, load.heaviest), (0.5, Some(name("heavy"))));
    }

    #[test]
    fn a_service_cannot_grow_without_bound_behind_a_heavier_one() {
        assert_eq!(excessive(&space(&[("first", 50), ("second", 4), ("third", 1)]), 100), ["first"]);
        assert_eq!(
            excessive(&space(&[("first", 50), ("second", 5), ("third", 1)]), 100),
            ["first", "second"]
        );
    }

    #[test]
    fn a_service_is_failing_for_a_while_after_each_new_dead_letter() {
        let mut space = space(&[("stock", 20)]);
        let is_failing =
            |space: &DeadLetterSpace, after| space.load(100, START.plus(after)).excessive[&name("stock")];
        assert!(!is_failing(&space, Duration::ZERO), "those at the start may be old");

        count(&mut space, &[("stock", 19)]);
        assert!(!is_failing(&space, Duration::ZERO), "one was discarded");

        count(&mut space, &[("stock", 20)]);
        assert!(is_failing(&space, FAILING_PERIOD - Duration::from_millis(1)));
        assert!(!is_failing(&space, FAILING_PERIOD));
    }

    #[test]
    fn bytes_follow_the_count_until_they_are_measured_again() {
        let mut space = space(&[("idle", 1), ("stock", 8)]);
        assert_eq!(space.to_measure(true), []);

        count(&mut space, &[("idle", 1), ("stock", 9)]);
        assert_eq!(excessive(&space, 100), ["stock"]);
        assert_eq!((space.to_measure(false), space.to_measure(true)), (vec![], vec![name("stock")]));

        space.record_bytes(&name("stock"), 81);
        assert_eq!(excessive(&space, 100), [""; 0]);
        assert_eq!(space.to_measure(true), []);
    }

    #[test]
    fn a_new_service_and_one_whose_count_has_doubled_or_halved_are_measured_at_once() {
        let mut space = space(&[("doubled", 8), ("gone", 8), ("halved", 8), ("steady", 8)]);

        count(&mut space, &[("doubled", 16), ("gone", 0), ("halved", 4), ("new", 1), ("steady", 15)]);

        assert_eq!(space.to_measure(false), ["doubled", "halved", "new"].map(name));
    }
}
