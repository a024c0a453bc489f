//! Whether each group has a leader with a majority, as a metric.

use prometheus::core::{Collector, Desc};
use prometheus::proto::MetricFamily;
use prometheus::{IntGaugeVec, Opts};

use super::handles::GroupHandles;

/// Reads the state whenever metrics are collected.
pub struct QuorumCollector {
    groups: GroupHandles,
    lost: IntGaugeVec,
}

impl QuorumCollector {
    /// Creates the metric for these groups.
    ///
    /// # Errors
    /// Never in practice: the name is valid.
    pub fn new(groups: GroupHandles) -> Result<Self, prometheus::Error> {
        let lost = IntGaugeVec::new(
            Opts::new(
                "hub_raft_majority_lost",
                "1 if this node knows no leader that a majority confirms, 0 otherwise",
            ),
            &["group"],
        )?;
        Ok(Self { groups, lost })
    }
}

impl Collector for QuorumCollector {
    fn desc(&self) -> Vec<&Desc> {
        self.lost.desc()
    }

    fn collect(&self) -> Vec<MetricFamily> {
        for handle in self.groups.iter() {
            let lost = handle.admin.has_lost_majority();
            self.lost.with_label_values(&[handle.group.into_str()]).set(i64::from(lost));
        }
        self.lost.collect()
    }
}
