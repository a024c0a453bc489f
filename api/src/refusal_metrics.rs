//! Exports a node's refusals. The series come from the table that the overview reads, and so share its
//! bounds.

use hub_core::error::Code;
use hub_core::stats::Recorder;
use parking_lot::Mutex;
use prometheus::core::{Collector, Desc};
use prometheus::proto::MetricFamily;
use prometheus::{IntCounterVec, IntGaugeVec, Opts};

pub(crate) struct RefusalCollector {
    /// Locked during a scrape, which fills the two vectors anew.
    stats: Mutex<Recorder>,
    total: IntCounterVec,
    /// `increase` misses what a counter has at its first scrape, and that can be a whole batch.
    recent: IntGaugeVec,
}

impl RefusalCollector {
    pub(crate) fn new(stats: Recorder) -> Result<Self, prometheus::Error> {
        let labels = ["sender", "code"];
        let total = Opts::new("hub_refusals_total", "Refused calls and messages, by sender and error code");
        let recent =
            Opts::new("hub_recent_refusals", "Refusals in the last ten minutes, by sender and error code");

        Ok(Self {
            stats: Mutex::new(stats),
            total: IntCounterVec::new(total, &labels)?,
            recent: IntGaugeVec::new(recent, &labels)?,
        })
    }
}

impl Collector for RefusalCollector {
    fn desc(&self) -> Vec<&Desc> {
        [self.total.desc(), self.recent.desc()].concat()
    }

    fn collect(&self) -> Vec<MetricFamily> {
        let stats = self.stats.lock();
        self.total.reset();
        self.recent.reset();

        for count in stats.refusals() {
            let labels = [count.sender.as_str(), &Code(count.code).to_string()];
            self.total.with_label_values(&labels).inc_by(count.total);
            self.recent.with_label_values(&labels).add(count.recent.cast_signed());
        }
        [self.total.collect(), self.recent.collect()].concat()
    }
}
