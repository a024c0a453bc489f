//! The checks of `/readyz`, as metrics.

use std::sync::Arc;

use hub_core::port::{CheckStatus, ClusterControl};
use parking_lot::Mutex;
use prometheus::core::{Collector, Desc};
use prometheus::proto::MetricFamily;
use prometheus::{IntGaugeVec, Opts};

/// Runs every check whenever metrics are collected.
pub struct ReadinessCollector {
    cluster: Arc<dyn ClusterControl>,
    status: IntGaugeVec,
    /// One reader at a time.
    collect_lock: Mutex<()>,
}

impl ReadinessCollector {
    /// For this node.
    ///
    /// # Errors
    /// Never in practice: the name is legal.
    pub fn new(cluster: Arc<dyn ClusterControl>) -> Result<Self, prometheus::Error> {
        let status = IntGaugeVec::new(
            Opts::new(
                "hub_check_status",
                "Status of each check behind /readyz: 0 ok, 1 degraded, 2 failing; a failing check takes the node out of traffic",
            ),
            &["check"],
        )?;
        Ok(Self { cluster, status, collect_lock: Mutex::default() })
    }
}

const fn gauge_value(status: CheckStatus) -> i64 {
    match status {
        CheckStatus::Ok => 0,
        CheckStatus::Degraded => 1,
        CheckStatus::Failing => 2,
    }
}

impl Collector for ReadinessCollector {
    fn desc(&self) -> Vec<&Desc> {
        self.status.desc()
    }

    fn collect(&self) -> Vec<MetricFamily> {
        let _reading = self.collect_lock.lock();
        self.status.reset();
        for check in self.cluster.readiness().checks {
            self.status.with_label_values(&[check.name]).set(gauge_value(check.status));
        }
        self.status.collect()
    }
}
