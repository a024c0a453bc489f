//! The Prometheus metrics of a group.

use openraft::async_runtime::watch::WatchReceiver;
use openraft::type_config::alias::WatchReceiverOf;
use parking_lot::Mutex;
use prometheus::core::{Collector, Desc};
use prometheus::proto::MetricFamily;
use prometheus::{
    Histogram, HistogramOpts, IntCounter, IntGauge, IntGaugeVec, Opts, Registry,
    register_histogram_with_registry, register_int_counter_with_registry, register_int_gauge_with_registry,
};

use crate::type_config::{C, LogId, Metrics};

const SIZE_BUCKETS: &[f64] = &[1.0, 2.0, 5.0, 10.0, 20.0, 50.0, 100.0, 200.0, 500.0, 1_000.0];
const SECONDS_BUCKETS: &[f64] =
    &[0.000_5, 0.001, 0.002, 0.005, 0.01, 0.02, 0.05, 0.1, 0.2, 0.5, 1.0, 2.0, 5.0, 10.0];

/// The collectors of one group, all labelled with its name as `group`.
#[derive(Debug)]
pub(crate) struct GroupMetrics {
    pub(crate) leader_changes: IntCounter,
    pub(crate) failovers: IntCounter,
    pub(crate) waiting: IntGauge,
    pub(crate) entry_commands: Histogram,
    pub(crate) apply_batch: Histogram,
    pub(crate) proposal_seconds: Histogram,
    pub(crate) log_sync_seconds: Histogram,
    pub(crate) skipped: IntCounter,
    pub(crate) unknown_outcomes: IntCounter,
    pub(crate) snapshots_installed: IntCounter,
    pub(crate) snapshots_sent: IntCounter,
    pub(crate) replica_checks: IntCounter,
    pub(crate) replicas_differ: IntGauge,
}

impl GroupMetrics {
    pub(crate) fn register(registry: &Registry, group: &str) -> prometheus::Result<Self> {
        let opts = |name: &str, help: &str| Opts::new(name, help).const_label("group", group);
        let histogram_opts = |name: &str, help: &str, buckets: &[f64]| {
            HistogramOpts::from(opts(name, help)).buckets(buckets.to_vec())
        };

        Ok(Self {
            leader_changes: register_int_counter_with_registry!(
                opts("hub_raft_leader_changes_total", "Leader changes seen by this node"),
                registry
            )?,
            failovers: register_int_counter_with_registry!(
                opts(
                    "hub_raft_failovers_total",
                    "Elections that this node has won without a leadership transfer"
                ),
                registry
            )?,
            waiting: register_int_gauge_with_registry!(
                opts(
                    "hub_raft_proposals_waiting",
                    "Writes proposed by this node that still wait for a result"
                ),
                registry
            )?,
            entry_commands: register_histogram_with_registry!(
                histogram_opts("hub_raft_entry_commands", "Commands per log entry", SIZE_BUCKETS),
                registry
            )?,
            apply_batch: register_histogram_with_registry!(
                histogram_opts("hub_raft_apply_batch_entries", "Log entries applied per batch", SIZE_BUCKETS),
                registry
            )?,
            proposal_seconds: register_histogram_with_registry!(
                histogram_opts(
                    "hub_raft_proposal_seconds",
                    "Time from proposing a write until its result, in seconds",
                    SECONDS_BUCKETS
                ),
                registry
            )?,
            log_sync_seconds: register_histogram_with_registry!(
                histogram_opts(
                    "hub_raft_log_sync_seconds",
                    "Duration of a log sync to disk, in seconds",
                    SECONDS_BUCKETS
                ),
                registry
            )?,
            skipped: register_int_counter_with_registry!(
                opts(
                    "hub_raft_skipped_entries_total",
                    "Unknown commands skipped because they are marked as safe to skip"
                ),
                registry
            )?,
            unknown_outcomes: register_int_counter_with_registry!(
                opts(
                    "hub_raft_unknown_outcomes_total",
                    "Writes proposed by this node whose outcome is unknown"
                ),
                registry
            )?,
            snapshots_installed: register_int_counter_with_registry!(
                opts("hub_raft_snapshots_installed_total", "Snapshots received and installed"),
                registry
            )?,
            snapshots_sent: register_int_counter_with_registry!(
                opts("hub_raft_snapshots_sent_total", "Snapshots sent to followers"),
                registry
            )?,
            replica_checks: register_int_counter_with_registry!(
                opts(
                    "hub_raft_replica_checks_total",
                    "Comparisons of this node's replica with another at the same index"
                ),
                registry
            )?,
            replicas_differ: register_int_gauge_with_registry!(
                opts(
                    "hub_raft_replicas_differ",
                    "1 while this node's replica differs from another, and no majority agrees with it"
                ),
                registry
            )?,
        })
    }
}

/// Metrics that are read from openraft on each scrape.
pub(crate) struct LiveMetrics {
    raft: WatchReceiverOf<C, Metrics>,
    term: IntGauge,
    is_leader: IntGauge,
    last_log_index: IntGauge,
    committed_index: IntGauge,
    applied_index: IntGauge,
    snapshot_index: IntGauge,
    purged_index: IntGauge,
    follower_lag: IntGaugeVec,
    /// Allows one scrape at a time.
    scrape_lock: Mutex<()>,
}

impl LiveMetrics {
    pub(crate) fn new(raft: WatchReceiverOf<C, Metrics>, group: &str) -> prometheus::Result<Self> {
        let gauge = |name: &str, help: &str| {
            IntGauge::with_opts(Opts::new(format!("hub_raft_{name}"), help).const_label("group", group))
        };
        Ok(Self {
            raft,
            term: gauge("term", "Current Raft term")?,
            is_leader: gauge("is_leader", "1 if this node leads the group, 0 otherwise")?,
            last_log_index: gauge("last_log_index", "Index of the last entry in the log")?,
            committed_index: gauge("committed_index", "Index of the last entry known to be committed")?,
            applied_index: gauge("applied_index", "Index of the last entry applied")?,
            snapshot_index: gauge("snapshot_index", "Index of the last entry in a durable checkpoint")?,
            purged_index: gauge("purged_index", "Index of the last entry deleted from the log")?,
            follower_lag: IntGaugeVec::new(
                Opts::new(
                    "hub_raft_follower_lag_entries",
                    "Log entries not yet known to be on a member, by follower; reported only by the leader",
                )
                .const_label("group", group),
                &["follower"],
            )?,
            scrape_lock: Mutex::default(),
        })
    }

    fn gauges(&self) -> [&IntGauge; 7] {
        [
            &self.term,
            &self.is_leader,
            &self.last_log_index,
            &self.committed_index,
            &self.applied_index,
            &self.snapshot_index,
            &self.purged_index,
        ]
    }

    fn refresh(&self) {
        let set = |gauge: &IntGauge, value: u64| gauge.set(i64::try_from(value).unwrap_or(i64::MAX));
        let index = |id: &Option<LogId>| id.as_ref().map_or(0, LogId::index);

        let metrics = self.raft.borrow_watched();
        set(&self.term, metrics.current_term);
        set(&self.is_leader, u64::from(metrics.state.is_leader()));
        set(&self.last_log_index, metrics.last_log_index.unwrap_or(0));
        set(&self.committed_index, index(&metrics.local_committed));
        set(&self.applied_index, index(&metrics.last_applied));
        set(&self.snapshot_index, index(&metrics.snapshot));
        set(&self.purged_index, index(&metrics.purged));
        self.follower_lag.reset();
        let last = metrics.last_log_index.unwrap_or(0);
        for (node, matched) in metrics.replication.iter().flatten() {
            let lag = self.follower_lag.with_label_values(&[node.to_string()]);
            set(&lag, last.saturating_sub(index(matched)));
        }
    }
}

impl Collector for LiveMetrics {
    fn desc(&self) -> Vec<&Desc> {
        let lag = self.follower_lag.desc();
        self.gauges().into_iter().flat_map(Collector::desc).chain(lag).collect()
    }

    fn collect(&self) -> Vec<MetricFamily> {
        let _reading = self.scrape_lock.lock();
        self.refresh();
        let lag = self.follower_lag.collect();
        self.gauges().into_iter().flat_map(Collector::collect).chain(lag).collect()
    }
}
