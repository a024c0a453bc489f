//! Whether each group has a leader with a majority, as a metric.

use prometheus::core::{Collector, Desc};
use prometheus::proto::MetricFamily;
use prometheus::{IntGaugeVec, Opts};

use super::led::LedGroups;

/// Reads the state whenever metrics are collected.
pub struct Majorities {
    groups: LedGroups,
    lost: IntGaugeVec,
}

impl Majorities {
    /// Creates the metric for these groups.
    ///
    /// # Errors
    /// Never in practice: the name is valid.
    pub fn new(groups: LedGroups) -> Result<Self, prometheus::Error> {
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

impl Collector for Majorities {
    fn desc(&self) -> Vec<&Desc> {
        self.lost.desc()
    }

    fn collect(&self) -> Vec<MetricFamily> {
        for led in self.groups.iter() {
            let lost = led.steered.has_lost_majority();
            self.lost.with_label_values(&[led.group.as_str()]).set(i64::from(lost));
        }
        self.lost.collect()
    }
}
