//! The last reports of relays, and what they say about each service's outbox. A relay may report to another
//! node each time.

use std::collections::{BTreeMap, HashMap};
use std::time::{Duration, Instant};

use hub_types::enums::OutboxStatus;
use hub_types::relay::RelayReportInput;
use serde::{Deserialize, Serialize};

use crate::id::ServiceName;

/// A row that waits for this long, or a relay that fails for this long, needs an operator.
pub const STUCK_AFTER: Duration = Duration::from_secs(60);
/// A relay reports every few seconds. This leaves time for its restart.
const SILENT_AFTER: Duration = Duration::from_secs(45);

/// While other tables of its service are relayed, a table without a relay shows for this long. It may be gone
/// with its replica.
const LOST_TABLE_RETENTION: Duration = Duration::from_secs(3_600);

const MAX_SERVICES: usize = 1_000;
const MAX_RELAYS_PER_SERVICE: usize = 100;

/// A report, as one node passes it to another.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AgedRelayReport {
    service: ServiceName,
    age: Duration,
    report: RelayReportInput,
}

impl AgedRelayReport {
    fn is_live(&self) -> bool {
        !self.report.stopped && self.age < SILENT_AFTER
    }
}

/// The reports that this node has got, the newest of each service last.
#[derive(Default)]
pub(super) struct RelayReports(HashMap<ServiceName, Vec<(Instant, RelayReportInput)>>);

impl RelayReports {
    pub(super) fn record(&mut self, service: ServiceName, report: RelayReportInput, now: Instant) {
        if self.0.len() >= MAX_SERVICES && !self.0.contains_key(&service) {
            let oldest = self.0.iter().min_by_key(|(_, reports)| reports.last().map(|(at, _)| *at));
            if let Some(oldest) = oldest.map(|(name, _)| name.clone()) {
                self.0.remove(&oldest);
            }
        }

        // A stop stays, because an earlier report of the same relay can arrive after it.
        let reports = self.0.entry(service).or_default();
        reports.retain(|(at, old)| {
            let retention = if old.table_id == report.table_id { SILENT_AFTER } else { LOST_TABLE_RETENTION };
            now < *at + retention && (old.stopped || old.relay_id != report.relay_id)
        });
        if reports.len() >= MAX_RELAYS_PER_SERVICE {
            reports.remove(0);
        }
        reports.push((now, report));
    }

    pub(super) fn aged(&self, now: Instant) -> Vec<AgedRelayReport> {
        let mut aged = Vec::new();
        for (service, reports) in &self.0 {
            aged.extend(reports.iter().map(|(at, report)| AgedRelayReport {
                service: service.clone(),
                age: now.saturating_duration_since(*at),
                report: report.clone(),
            }));
        }
        aged
    }
}

/// The outbox of one service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outbox {
    /// The worst that holds.
    pub status: OutboxStatus,
    /// How many relays run.
    pub relays: usize,
    /// The report that the status rests on.
    pub report: RelayReportInput,
    pub age: Duration,
    /// Another service whose relay reads the same table.
    pub shared_with: Option<ServiceName>,
}

impl Outbox {
    /// Whether rows may stay unsent until somebody acts.
    pub const fn needs_operator(&self) -> bool {
        !matches!(self.status, OutboxStatus::Working | OutboxStatus::Stopped)
    }
}

/// The outboxes of the whole cluster.
#[derive(Debug, Default)]
pub struct Outboxes {
    /// The last report of each relay.
    relays: BTreeMap<ServiceName, Vec<AgedRelayReport>>,
    /// The services that have a live relay at each table of each server.
    readers: HashMap<(String, Option<String>), Vec<ServiceName>>,
    complete_for: Duration,
}

impl Outboxes {
    /// `reports` are those of all nodes. None is missing that is younger than `complete_for`.
    pub fn new(mut reports: Vec<AgedRelayReport>, complete_for: Duration) -> Self {
        reports.sort_by_cached_key(|one| {
            (one.service.clone(), one.report.relay_id.clone(), !one.report.stopped, one.age)
        });
        reports
            .dedup_by(|one, kept| one.service == kept.service && one.report.relay_id == kept.report.relay_id);

        let mut outboxes = Self { complete_for, ..Self::default() };
        for one in reports {
            if let Some(table) = one.report.table_id.clone().filter(|_| one.is_live() && !one.report.bridge) {
                outboxes
                    .readers
                    .entry((table, one.report.server_id.clone()))
                    .or_default()
                    .push(one.service.clone());
            }
            outboxes.relays.entry(one.service.clone()).or_default().push(one);
        }
        outboxes
    }

    /// Another service whose relay reads the table of this report.
    pub fn shared_with(&self, service: &ServiceName, report: &RelayReportInput) -> Option<&ServiceName> {
        self.readers
            .get(&(report.table_id.clone()?, report.server_id.clone()))?
            .iter()
            .find(|reader| *reader != service)
    }

    /// `None` if nothing is known about it.
    pub fn get(&self, service: &ServiceName) -> Option<Outbox> {
        let relays = self.relays.get(service)?;
        let statuses = relays.iter().filter_map(|relay| Some((self.status(relay, relays)?, relay)));
        let (status, relay) = statuses
            .max_by_key(|(status, relay)| (rank(*status), relay.report.oldest_seconds, relay.report.rows))?;

        Some(Outbox {
            status,
            relays: relays.iter().filter(|relay| relay.is_live()).count(),
            report: relay.report.clone(),
            age: relay.age,
            shared_with: self.shared_with(service, &relay.report).cloned(),
        })
    }

    pub fn iter(&self) -> impl Iterator<Item = (&ServiceName, Outbox)> {
        self.relays.keys().filter_map(|service| Some((service, self.get(service)?)))
    }

    /// What one of a service's `relays` says; `None` if its report no longer counts.
    fn status(&self, relay: &AgedRelayReport, relays: &[AgedRelayReport]) -> Option<OutboxStatus> {
        let report = &relay.report;
        let is_long = |seconds: u32| u64::from(seconds) >= STUCK_AFTER.as_secs();
        if relay.is_live() {
            return Some(if is_long(report.failing_seconds) {
                OutboxStatus::Failing
            } else if self.shared_with(&relay.service, report).is_some() {
                OutboxStatus::Shared
            } else if report.unretried_rows > 0 || is_long(report.oldest_seconds) {
                OutboxStatus::Stuck
            } else {
                OutboxStatus::Working
            });
        }

        let needs_same_table = report.table_id.is_some() && relay.age < LOST_TABLE_RETENTION;
        let is_successor = |other: &AgedRelayReport| {
            (other.is_live() || other.age < relay.age)
                && (!needs_same_table || other.report.table_id == report.table_id)
        };
        // A node that has restarted since then may have had a later report.
        if relay.age > self.complete_for || relays.iter().any(is_successor) {
            return None;
        }

        Some(match report.stopped {
            false => OutboxStatus::Silent,
            true if report.refused_rows > 0 || is_long(report.oldest_seconds) => OutboxStatus::Stuck,
            true => OutboxStatus::Stopped,
        })
    }
}

/// A service has the status with the highest rank.
const fn rank(status: OutboxStatus) -> u8 {
    match status {
        OutboxStatus::Stopped => 0,
        OutboxStatus::Working => 1,
        OutboxStatus::Stuck => 2,
        OutboxStatus::Shared => 3,
        OutboxStatus::Failing => 4,
        OutboxStatus::Silent => 5,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn running(relay: &str, seconds_ago: u64) -> AgedRelayReport {
        AgedRelayReport {
            service: "shop".parse().unwrap(),
            age: Duration::from_secs(seconds_ago),
            report: RelayReportInput {
                relay_id: relay.to_owned(),
                table_id: Some("t".to_owned()),
                ..RelayReportInput::default()
            },
        }
    }

    fn stopped(relay: &str, seconds_ago: u64) -> AgedRelayReport {
        let mut one = running(relay, seconds_ago);
        one.report.stopped = true;
        one
    }

    /// In a cluster whose last node has started ten minutes ago.
    fn status(reports: &[AgedRelayReport]) -> Option<OutboxStatus> {
        Some(Outboxes::new(reports.to_vec(), Duration::from_secs(600)).get(&"shop".parse().unwrap())?.status)
    }

    #[test]
    fn an_outbox_is_silent_only_if_all_relays_are_and_the_last_has_not_stopped_cleanly() {
        assert_eq!(status(&[running("a", 100), running("b", 5)]), Some(OutboxStatus::Working));
        assert_eq!(status(&[running("a", 100), stopped("b", 200)]), Some(OutboxStatus::Silent));
        assert_eq!(status(&[running("a", 200), stopped("b", 100)]), Some(OutboxStatus::Stopped));
    }

    #[test]
    fn a_report_that_arrives_after_the_stop_of_its_relay_does_not_count() {
        assert_eq!(status(&[running("a", 99), stopped("a", 100)]), Some(OutboxStatus::Stopped));
    }

    #[test]
    fn the_relay_of_another_table_does_not_hide_a_silent_one() {
        let mut other = running("b", 5);
        other.report.table_id = Some("other".to_owned());

        assert_eq!(status(&[running("a", 100), other.clone()]), Some(OutboxStatus::Silent));
        assert_eq!(status(&[stopped("a", 100), other]), Some(OutboxStatus::Working));
    }

    #[test]
    fn an_outbox_stays_stuck_when_its_relay_stops() {
        let mut last = stopped("a", 100);
        last.report.refused_rows = 1;

        assert_eq!(status(&[last]), Some(OutboxStatus::Stuck));
    }

    #[test]
    fn a_row_that_gets_no_retry_needs_an_operator_at_once() {
        let mut relay = running("a", 1);
        relay.report.refused_rows = 1;
        assert_eq!(status(&[relay.clone()]), Some(OutboxStatus::Working));

        relay.report.unretried_rows = 1;
        assert_eq!(status(&[relay]), Some(OutboxStatus::Stuck));
    }

    #[test]
    fn a_restart_of_any_node_forgets_a_silent_relay() {
        assert_eq!(status(&[running("a", 601)]), None);
    }

    #[test]
    fn only_the_newest_report_of_a_relay_counts() {
        let mut stuck = running("a", 10);
        stuck.report.oldest_seconds = 60;

        assert_eq!(status(&[stuck.clone(), running("b", 5)]), Some(OutboxStatus::Stuck));
        assert_eq!(status(&[stuck, running("a", 5)]), Some(OutboxStatus::Working));
    }

    #[test]
    fn a_table_is_shared_while_a_relay_of_another_service_runs() {
        let of_blog = |report| AgedRelayReport { service: "blog".parse().unwrap(), ..report };

        assert_eq!(status(&[running("a", 1), of_blog(running("b", 1))]), Some(OutboxStatus::Shared));
        assert_eq!(status(&[running("a", 1), of_blog(stopped("b", 1))]), Some(OutboxStatus::Working));
    }

    #[test]
    fn a_node_keeps_a_bounded_number_of_services_and_relays() {
        #[expect(clippy::disallowed_methods, reason = "any instant serves")]
        let now = Instant::now();
        let mut reports = RelayReports::default();

        for number in 0..2 * MAX_SERVICES {
            reports.record(format!("s{number}").parse().unwrap(), running("a", 0).report, now);
        }
        for number in 0..2 * MAX_RELAYS_PER_SERVICE {
            reports.record("shop".parse().unwrap(), running(&number.to_string(), 0).report, now);
        }

        assert_eq!(reports.aged(now).len(), MAX_SERVICES - 1 + MAX_RELAYS_PER_SERVICE);
    }
}
