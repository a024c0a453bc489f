//! The metrics that a comparison takes from the result of a measurement.

use std::time::Duration;

use hub_devtools::bench::{
    BacklogReport, FailoverReport, IsolationReport, NodeUsage, Report, TransactionsReport,
};

/// The result of one measurement of one program.
pub(super) enum Measurement {
    Steady(Report),
    Transactions(TransactionsReport),
    Failover(FailoverReport),
    Backlog(BacklogReport),
    Isolation(IsolationReport),
    /// What the nodes used, and in which time.
    Idle(Vec<NodeUsage>, Duration),
}

impl Measurement {
    /// Accepted messages that never arrived, and transactions that were lost or half done.
    pub(super) const fn lost(&self) -> u64 {
        match self {
            Self::Steady(report) => report.lost,
            Self::Transactions(report) => report.lost + report.half_done,
            Self::Failover(report) => report.lost,
            Self::Backlog(report) => report.lost,
            Self::Isolation(report) => report.lost,
            Self::Idle(..) => 0,
        }
    }
}

/// One line of the table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Metric {
    /// Accepted or done a second.
    Rate,
    /// Delivered a second.
    Delivered,
    /// From the request to its answer.
    AcceptP99,
    /// From the answer to the arrival.
    DeliveryP95,
    /// Written to disk for each message, by all nodes together.
    Bytes,
    /// The time without a committed write.
    GapP50,
    GapMax,
    /// The rate with a backlog, as a share of the rate without one.
    RateKept,
    /// The time to list a page of a backlog.
    PageP95,
    /// From the answer to the arrival at the other targets, before and while one hangs.
    OthersBefore,
    OthersDuring,
    /// Resident memory of the first node.
    Memory,
    /// Its share of one processor.
    Processor,
}

impl Metric {
    /// What follows the name of the trial, and the unit.
    pub(super) const fn label(self) -> (&'static str, &'static str) {
        match self {
            Self::Rate => ("", "/s"),
            Self::Delivered => (", delivered", "/s"),
            Self::AcceptP99 => (", answered, p99", "ms"),
            Self::DeliveryP95 => (", then delivered, p95", "ms"),
            Self::Bytes => (", written for each", "bytes"),
            Self::GapP50 => (", p50", "ms"),
            Self::GapMax => (", longest", "ms"),
            Self::RateKept => (", share of the rate without it", "%"),
            Self::PageP95 => (", a page listed, p95", "ms"),
            Self::OthersBefore => (", the others' p99 before", "ms"),
            Self::OthersDuring => (", the others' p99 meanwhile", "ms"),
            Self::Memory => (", memory", "MB"),
            Self::Processor => (", processor", "%"),
        }
    }

    /// Its value; `None` if the result does not have it.
    pub(super) fn value(self, measured: &Measurement) -> Option<f64> {
        match (measured, self) {
            (Measurement::Steady(report), Self::Rate) => Some(report.accepted_per_s),
            (Measurement::Steady(report), Self::Delivered) => report.delivered_per_s,
            (Measurement::Steady(report), Self::AcceptP99) => Some(report.accept.p99_ms),
            (Measurement::Steady(report), Self::DeliveryP95) => Some(report.delivery.as_ref()?.p95_ms),
            (Measurement::Steady(report), Self::Bytes) => report.written_bytes_per_message,
            (Measurement::Transactions(report), Self::Rate) => Some(report.committed_per_s),
            (Measurement::Failover(report), Self::GapP50) => Some(report.gap.p50_ms),
            (Measurement::Failover(report), Self::GapMax) => Some(report.gap.max_ms),
            (Measurement::Backlog(report), Self::Delivered) => Some(report.delivered_per_s),
            (Measurement::Backlog(report), Self::PageP95) => Some(report.steps.last()?.page.p95_ms),
            (Measurement::Backlog(report), Self::RateKept) => match report.steps.as_slice() {
                [empty, .., full] => Some(100.0 * full.accepted_per_s / empty.accepted_per_s),
                _ => None,
            },
            (Measurement::Isolation(report), Self::OthersBefore) => Some(report.all_well.p99_ms),
            (Measurement::Isolation(report), Self::OthersDuring) => Some(report.one_hangs.p99_ms),
            (Measurement::Idle(nodes, _), Self::Memory) => Some(nodes.first()?.rss_bytes as f64 / 1e6),
            (Measurement::Idle(nodes, time), Self::Processor) => {
                Some(100.0 * nodes.first()?.cpu_s / time.as_secs_f64())
            }
            _ => None,
        }
    }
}
