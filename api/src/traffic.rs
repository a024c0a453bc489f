//! Messages accepted and delivered in each minute of the last hour, as one node has seen the store's
//! counters.

use std::collections::VecDeque;

use hub_core::backlog::Backlog;
use hub_core::id::ServiceName;
use hub_core::time::Timestamp;
use hub_types::overview::MinuteView;
use parking_lot::Mutex;

/// Samples for an hour, each a minute after the one before.
const MAX_SAMPLES: usize = 61;

/// The store's counters over all services.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Totals {
    /// Messages accepted since the store was created.
    pub(crate) accepted: u64,
    /// Messages delivered since then.
    pub(crate) delivered: u64,
}

impl Totals {
    /// Adds up the counters.
    pub(crate) fn of(backlogs: &[(ServiceName, Backlog)]) -> Self {
        let sum = |part: fn(&Backlog) -> u64| backlogs.iter().map(|(_, backlog)| part(backlog)).sum();
        Self {
            accepted: sum(|backlog| backlog.accepted_total),
            delivered: sum(|backlog| backlog.delivered_total),
        }
    }
}

/// The newest samples of the counters.
#[derive(Debug, Default)]
pub(crate) struct Traffic(Mutex<VecDeque<(Timestamp, Totals)>>);

impl Traffic {
    /// Adds a sample.
    pub(crate) fn record(&self, at: Timestamp, backlogs: &[(ServiceName, Backlog)]) {
        let mut samples = self.0.lock();
        if samples.len() == MAX_SAMPLES {
            samples.pop_front();
        }
        samples.push_back((at, Totals::of(backlogs)));
    }

    /// The traffic between the samples.
    pub(crate) fn minutes(&self) -> Vec<MinuteView> {
        let samples = self.0.lock();
        let pairs = samples.iter().zip(samples.iter().skip(1));
        // Counters fall when the service that they belong to is forgotten.
        let view = |((_, before), (at, now)): (&(Timestamp, Totals), &(Timestamp, Totals))| MinuteView {
            at: *at,
            accepted: now.accepted.saturating_sub(before.accepted),
            delivered: now.delivered.saturating_sub(before.delivered),
        };
        pairs.map(view).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_hour_of_traffic_is_kept() {
        let traffic = Traffic::default();
        let service: ServiceName = "orders".parse().unwrap();
        for minute in 0..100_u32 {
            let counted = u64::from(minute) * 10;
            let backlog =
                Backlog { accepted_total: counted, delivered_total: counted / 2, ..Backlog::default() };
            traffic.record(Timestamp::from_millis(i64::from(minute) * 60_000), &[(service.clone(), backlog)]);
        }
        let minutes = traffic.minutes();
        assert_eq!(minutes.len(), 60);
        assert!(minutes.iter().all(|minute| (minute.accepted, minute.delivered) == (10, 5)));
        assert_eq!(minutes.last().unwrap().at, Timestamp::from_millis(99 * 60_000));
    }
}
