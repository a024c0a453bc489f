//! The backlog and the dead letters of each service, as metrics of the whole cluster. Only the leader shows
//! them, so that nothing is counted twice.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use hub_core::backlog::Backlog;
use hub_core::id::ServiceName;
use hub_core::message::BlockedKeyCount;
use hub_core::port::{Clock, ConsumerQueue, MessageStore, StoreError};
use parking_lot::Mutex;
use prometheus::core::{Collector, Desc};
use prometheus::proto::MetricFamily;
use prometheus::{Gauge, GaugeVec, IntGaugeVec, Opts};
use tokio::sync::watch;

use super::StateReceiver;
use super::failure_log::log_failure;
use super::labels::{Labels, OTHERS};
use crate::control_port::LeaderView;
use crate::lifecycle::{ShutdownTokens, Worker};

/// How often the store is queried.
const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// The idle time after a query is this many times as long as the query took, within the two limits.
const IDLE_FACTOR: u32 = 20;
/// The longest interval: one slow query must not hide what waits.
const MAX_POLL_INTERVAL: Duration = Duration::from_secs(30);
/// Maximum number of services with a label of their own.
const MAX_LABELS: usize = 1_000;

/// The ports of the gauges.
pub struct Ports {
    pub store: Arc<dyn MessageStore>,
    /// Their ordering keys.
    pub queue: Arc<dyn ConsumerQueue>,
    /// The leadership of the group that reports for the cluster.
    pub leadership: watch::Receiver<LeaderView>,
    pub control_state: StateReceiver,
    /// The source of time.
    pub clock: Arc<dyn Clock>,
    /// Where metrics are registered.
    pub metrics: prometheus::Registry,
}

impl Ports {
    /// Registers the metrics.
    ///
    /// # Errors
    /// They are registered already.
    pub fn build(self) -> Result<BacklogGauges, prometheus::Error> {
        let gauges = Arc::new(Gauges::new()?);
        self.metrics.register(Box::new(GaugeCollector(Arc::clone(&gauges))))?;
        Ok(BacklogGauges { ports: self, gauges, labels: Labels::new(MAX_LABELS) })
    }
}

/// Keeps the gauges up to date while this node leads.
pub struct BacklogGauges {
    ports: Ports,
    gauges: Arc<Gauges>,
    labels: Labels,
}

impl BacklogGauges {
    /// Keeps showing the store's reports.
    async fn poll(&self) {
        loop {
            let started = self.ports.clock.instant();
            match self.read().await {
                Ok(counts) => self.gauges.set(&counts),
                Err(error) => {
                    log_failure!(%error, "the backlogs are not shown: the store does not answer");
                    self.gauges.clear();
                }
            }
            let took = self.ports.clock.instant().saturating_duration_since(started);
            tokio::time::sleep(poll_interval(took)).await;
        }
    }

    async fn read(&self) -> Result<BTreeMap<String, Counts>, StoreError> {
        let backlogs = self.ports.store.backlogs().await?;
        let waits = self.ports.store.head_wait_times().await?;
        let state = self.ports.control_state.borrow().clone();
        let mut counts =
            sum_by_label(&self.labels, &backlogs, &waits, |service| state.services.contains_key(service));

        for BlockedKeyCount { target, keys, .. } in self.ports.queue.blocked_key_counts().await? {
            counts.entry(self.labels.label(&target).to_owned()).or_default().blocked_keys += keys;
        }

        let mut idle: BTreeSet<_> = state.services.keys().collect();
        for (service, backlog) in backlogs.iter().filter(|(_, backlog)| backlog.depth > 0) {
            let may_have_more = backlog.depth > backlog.in_flight && !state.withholds_messages(service);
            let due =
                if may_have_more { self.ports.store.count_due(service).await? } else { backlog.in_flight };
            counts.entry(self.labels.label(service).to_owned()).or_default().due += due;
            idle.remove(service);
        }

        // An autoscaler needs a zero for a service that has never had a message. This takes no label from a
        // busy one.
        for service in idle.into_iter().take(MAX_LABELS) {
            counts
                .entry(service.to_string())
                .or_insert_with(|| Counts { is_unused: true, ..Counts::default() });
        }
        Ok(counts)
    }
}

#[async_trait]
impl Worker for BacklogGauges {
    /// Runs until `tokens.soft` is cancelled.
    async fn run(self, tokens: ShutdownTokens) {
        let mut leadership = self.ports.leadership.clone();
        loop {
            let leads = leadership.borrow_and_update().leadership.ready;
            tokio::select! {
                () = tokens.soft.cancelled() => break,
                changed = leadership.wait_for(|view| view.leadership.ready != leads) => if changed.is_err() {
                    break;
                },
                () = self.poll(), if leads => {}
            }
            self.gauges.clear();
        }
        self.gauges.clear();
    }
}

fn poll_interval(took: Duration) -> Duration {
    (took * IDLE_FACTOR).clamp(POLL_INTERVAL, MAX_POLL_INTERVAL)
}

/// The values under one label.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
struct Counts {
    open: u64,
    due: u64,
    dead: u64,
    blocked_keys: u64,
    oldest_due: Duration,
    /// Such a service has only the gauge of due messages.
    is_unused: bool,
}

/// The counts by label. The one for all others is always there, so that the metrics exist as long as there is
/// a leader.
fn sum_by_label(
    labels: &Labels,
    backlogs: &[(ServiceName, Backlog)],
    waits: &[(ServiceName, Duration)],
    registered: impl Fn(&ServiceName) -> bool,
) -> BTreeMap<String, Counts> {
    let waits: BTreeMap<_, _> = waits.iter().map(|(service, wait)| (service, *wait)).collect();
    let reports = |backlog: &Backlog| backlog.depth > 0 || backlog.dead_letters > 0;
    let busy = backlogs.iter().filter(|(_, backlog)| reports(backlog)).map(|(service, _)| service);
    let busy: BTreeSet<_> = busy.collect();
    labels.retain(|service| registered(service) || busy.contains(service));
    let mut counts = BTreeMap::from([(OTHERS.to_owned(), Counts::default())]);
    for (service, backlog) in backlogs {
        if !busy.contains(service) && !labels.contains(service) {
            continue;
        }
        let count = counts.entry(labels.label(service).to_owned()).or_default();
        count.open += backlog.depth;
        count.dead += backlog.dead_letters;
        count.oldest_due = count.oldest_due.max(waits.get(service).copied().unwrap_or_default());
    }
    counts
}

/// The gauges, which change all at once.
struct Gauges {
    open: IntGaugeVec,
    due: IntGaugeVec,
    dead: IntGaugeVec,
    blocked_keys: IntGaugeVec,
    oldest_due: GaugeVec,
    update_lock: Mutex<()>,
}

impl Gauges {
    fn new() -> Result<Self, prometheus::Error> {
        let opts = |name: &str, help: &str| Opts::new(name, format!("{help}; reported only by the leader"));
        let by_service = ["service"];
        Ok(Self {
            open: IntGaugeVec::new(
                opts(
                    "hub_service_backlog_messages",
                    "Open messages (waiting, retrying or being delivered), by service",
                ),
                &by_service,
            )?,
            due: IntGaugeVec::new(
                opts("hub_service_due_messages", "Messages that workers have, or could take now, by service"),
                &by_service,
            )?,
            dead: IntGaugeVec::new(
                opts("hub_service_dead_letters", "Dead letters (messages that were given up), by service"),
                &by_service,
            )?,
            blocked_keys: IntGaugeVec::new(
                opts(
                    "hub_service_blocked_keys",
                    "Ordering keys behind a dead letter, or for over a minute behind a lease or retries, by service",
                ),
                &by_service,
            )?,
            oldest_due: GaugeVec::new(
                opts(
                    "hub_service_oldest_due_seconds",
                    "Time that the oldest due message has waited, in seconds, by service; 0 if none is due",
                ),
                &by_service,
            )?,
            update_lock: Mutex::default(),
        })
    }

    fn clear(&self) {
        self.set(&BTreeMap::new());
    }

    fn set(&self, counts: &BTreeMap<String, Counts>) {
        let _guard = self.update_lock.lock();
        self.open.reset();
        self.due.reset();
        self.dead.reset();
        self.blocked_keys.reset();
        self.oldest_due.reset();
        let whole = |count: u64| i64::try_from(count).unwrap_or(i64::MAX);
        for (service, count) in counts {
            let label = [service.as_str()];
            self.due.with_label_values(&label).set(whole(count.due));
            if count.is_unused {
                continue;
            }

            self.open.with_label_values(&label).set(whole(count.open));
            self.dead.with_label_values(&label).set(whole(count.dead));
            self.blocked_keys.with_label_values(&label).set(whole(count.blocked_keys));
            let oldest: Gauge = self.oldest_due.with_label_values(&label);
            oldest.set(count.oldest_due.as_secs_f64());
        }
    }
}

/// Exports the gauges to Prometheus.
struct GaugeCollector(Arc<Gauges>);

impl Collector for GaugeCollector {
    fn desc(&self) -> Vec<&Desc> {
        [
            self.0.open.desc(),
            self.0.due.desc(),
            self.0.dead.desc(),
            self.0.blocked_keys.desc(),
            self.0.oldest_due.desc(),
        ]
        .concat()
    }

    fn collect(&self) -> Vec<MetricFamily> {
        let _guard = self.0.update_lock.lock();
        [
            self.0.open.collect(),
            self.0.due.collect(),
            self.0.dead.collect(),
            self.0.blocked_keys.collect(),
            self.0.oldest_due.collect(),
        ]
        .concat()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn backlog(service: &str, depth: u64, dead_letters: u64) -> (ServiceName, Backlog) {
        (service.parse().unwrap(), Backlog { depth, dead_letters, ..Backlog::default() })
    }

    fn counts(open: u64, dead: u64, seconds: u64) -> Counts {
        Counts { open, dead, oldest_due: Duration::from_secs(seconds), ..Counts::default() }
    }

    #[test]
    fn the_first_services_that_have_something_to_report_are_named_and_the_others_add_up() {
        let labels = Labels::new(2);
        let waits = |seconds: &[(&str, u64)]| -> Vec<(ServiceName, Duration)> {
            let wait = |(service, wait): &(&str, u64)| (service.parse().unwrap(), Duration::from_secs(*wait));
            seconds.iter().map(wait).collect()
        };
        let all = [
            backlog("a", 1, 0),
            backlog("b", 0, 0),
            backlog("c", 0, 2),
            backlog("d", 3, 1),
            backlog("e", 4, 0),
        ];
        let found = sum_by_label(&labels, &all, &waits(&[("a", 7), ("d", 5), ("e", 9)]), |_| true);
        let expected = [("(others)", counts(7, 1, 9)), ("a", counts(1, 0, 7)), ("c", counts(0, 2, 0))];
        assert_eq!(found, expected.map(|(service, counts)| (service.to_owned(), counts)).into());

        // A service that has a name keeps it, at zero, as long as it is registered.
        let all = [backlog("a", 0, 0), backlog("c", 0, 0), backlog("d", 3, 1)];
        let found = sum_by_label(&labels, &all, &[], |service| service.as_str() != "c");
        let expected = [("(others)", counts(0, 0, 0)), ("a", counts(0, 0, 0)), ("d", counts(3, 1, 0))];
        assert_eq!(found, expected.map(|(service, counts)| (service.to_owned(), counts)).into());
    }

    #[test]
    fn a_slow_query_is_repeated_later_but_soon() {
        let pauses = [10, 500, 8_000].map(|took| poll_interval(Duration::from_millis(took)).as_secs());
        assert_eq!(pauses, [5, 10, 30]);
    }

    #[test]
    fn nothing_is_shown_unless_this_node_leads() {
        let registry = prometheus::Registry::new();
        let gauges = Arc::new(Gauges::new().unwrap());
        registry.register(Box::new(GaugeCollector(Arc::clone(&gauges)))).unwrap();
        assert!(registry.gather().is_empty());
        gauges.set(&sum_by_label(&Labels::new(1), &[], &[], |_| true));
        let text = prometheus::TextEncoder::new().encode_to_string(&registry.gather()).unwrap();
        assert!(text.contains("hub_service_backlog_messages{service=\"(others)\"} 0"), "{text}");
        gauges.clear();
        assert!(registry.gather().is_empty());
    }
}
