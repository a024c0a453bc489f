//! Whether anybody polls for the messages of a pull service, from what each node remembers.

use std::collections::HashMap;
use std::time::Duration;

use hub_core::backlog::Backlog;
use hub_core::id::ServiceName;
use hub_core::port::{NodeStatus, PeerQueryError};
use hub_core::registry::{DeliveryMode, Service};
use hub_core::stats::NodeReport;
use hub_core::time::Timestamp;

/// A consumer may rest for this long between two polls.
const MAX_POLL_GAP: Duration = Duration::from_secs(30);
/// A poll that began long ago may still be waiting. It takes a due message well within this time.
const MIN_WAIT: Duration = Duration::from_secs(5);

/// The last polls in the whole cluster.
#[derive(Debug, Default)]
pub(crate) struct Polls {
    now: Timestamp,
    last: HashMap<ServiceName, Timestamp>,
    /// Earlier polls may be forgotten: a node has started or stopped then.
    known_since: Timestamp,
    /// Whether a live node has not said who polls it.
    has_gap: bool,
}

impl Polls {
    /// From the report of each node.
    pub(crate) fn of(
        nodes: &[NodeStatus],
        reports: &[Result<NodeReport, PeerQueryError>],
        now: Timestamp,
    ) -> Self {
        let mut polls = Self { now, ..Self::default() };
        for (node, report) in nodes.iter().zip(reports) {
            match report {
                Ok(report) => polls.add(report.uptime, report.traffic.poll_ages.as_ref()),
                Err(_) if node.live => polls.has_gap = true,
                Err(_) => polls.forget_before(node.last_seen_ago.unwrap_or_default()),
            }
        }
        polls
    }

    fn add(&mut self, uptime: Duration, ages: Option<&HashMap<ServiceName, Duration>>) {
        self.forget_before(uptime);
        self.has_gap |= ages.is_none();

        for (service, age) in ages.into_iter().flatten() {
            let last = self.last.entry(service.clone()).or_default();
            *last = self.now.minus(*age).max(*last);
        }
    }

    fn forget_before(&mut self, age: Duration) {
        self.known_since = self.known_since.max(self.now.minus(age));
    }

    /// When a consumer of the service last began a poll.
    pub(crate) fn last(&self, service: &ServiceName) -> Option<Timestamp> {
        self.last.get(service).copied()
    }

    /// Whether a consumer of the service has just polled.
    pub(crate) fn is_polled(&self, service: &ServiceName) -> bool {
        self.last.get(service).is_some_and(|last| self.now.since(*last) <= MAX_POLL_GAP)
    }

    /// Since when nobody has polled, if the service's messages wait for that reason. `wait` is that of its
    /// first due message.
    pub(crate) fn unpolled_since(
        &self,
        service: &Service,
        backlog: &Backlog,
        wait: Duration,
    ) -> Option<Timestamp> {
        let waits = service.delivery.mode == DeliveryMode::Pull && !service.paused && wait >= MIN_WAIT;

        // A consumer that holds a message is busy, and polls when it is done.
        if !waits || backlog.in_flight > 0 || self.has_gap || self.is_polled(&service.name) {
            return None;
        }

        let last = self.last.get(&service.name).copied().unwrap_or(service.created_at);
        Some(last.max(self.known_since))
    }
}

#[cfg(test)]
mod tests {
    use hub_core::registry::CheckKind;

    use super::*;
    use crate::v1::tests::{at, with_stock};

    /// Since when nobody has polled `stock`, 600 seconds after its registration. Each node has its uptime,
    /// and the age of its last poll, in seconds.
    fn unpolled_since(nodes: &[(u64, Option<u64>)], in_flight: u64, has_old_node: bool) -> Option<Timestamp> {
        let name: ServiceName = "stock".parse().unwrap();
        let mut stock = Service::clone(&with_stock(CheckKind::None, Vec::new()).services[&name]);
        stock.delivery.mode = DeliveryMode::Pull;

        let mut polls = Polls { now: at(600), ..Polls::default() };
        for (uptime, age) in nodes {
            let ages: HashMap<_, _> =
                age.iter().map(|age| (name.clone(), Duration::from_secs(*age))).collect();
            polls.add(Duration::from_secs(*uptime), Some(&ages));
        }
        if has_old_node {
            polls.add(Duration::from_secs(900), None);
        }

        polls.unpolled_since(&stock, &Backlog { in_flight, ..Backlog::default() }, Duration::from_secs(60))
    }

    #[test]
    fn the_silence_begins_with_the_last_poll_at_any_node() {
        assert_eq!(unpolled_since(&[(900, Some(100)), (900, Some(300))], 0, false), Some(at(500)));
        assert_eq!(unpolled_since(&[(900, None)], 0, false), Some(at(0)), "it has never been polled");
        assert_eq!(unpolled_since(&[(900, Some(300)), (50, None)], 0, false), Some(at(550)), "a restart");
    }

    #[test]
    fn a_consumer_that_polls_or_works_or_may_do_so_is_not_missing() {
        assert_eq!(unpolled_since(&[(900, None), (900, Some(3))], 0, false), None);
        assert_eq!(unpolled_since(&[(900, Some(100))], 1, false), None);
        assert_eq!(unpolled_since(&[(900, None)], 0, true), None);
    }
}
