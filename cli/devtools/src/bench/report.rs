//! The report of a measurement.

use std::collections::BTreeMap;

use serde::Serialize;

use super::{FileSystem, IdempotencyKeys, Quantiles};
use crate::pluralize;

/// What one node used during the measurement.
#[derive(Clone, Debug, Serialize)]
pub struct NodeUsage {
    /// The node, counted from 1.
    pub node: usize,
    /// The groups that it led at the end.
    pub leads: Vec<String>,
    /// Seconds of processor time.
    pub cpu_s: f64,
    /// Bytes of memory at the end.
    pub rss_bytes: u64,
    /// Bytes it caused to be written to disk.
    pub written_bytes: u64,
}

/// The report of a measurement.
#[derive(Clone, Debug, Serialize)]
pub struct Report {
    /// What was measured.
    pub subject: String,
    /// How many nodes.
    pub nodes: usize,
    /// Number of concurrent clients.
    pub clients: usize,
    /// The requested rate a second; as fast as possible if absent.
    pub rate: Option<f64>,
    /// Whether deliveries were on; absent if no messages were sent.
    pub deliver: Option<bool>,
    /// The form of the idempotency keys; absent if no messages were sent.
    pub idempotency_keys: Option<IdempotencyKeys>,
    /// Duration of the measurement, in seconds.
    pub seconds: f64,
    /// Messages accepted, or other operations done, a second.
    pub accepted_per_s: f64,
    /// Messages that arrived, a second, over the same time.
    pub delivered_per_s: Option<f64>,
    /// From request to answer.
    pub accept: Quantiles,
    /// From answer to arrival.
    pub delivery: Option<Quantiles>,
    /// Time from the end to the arrival of the last message, in seconds.
    pub drain_s: Option<f64>,
    /// Messages accepted, including the warm-up.
    pub accepted: u64,
    /// Messages that arrived at least once, or (with deliveries off) were found in the store.
    pub delivered: u64,
    /// Messages accepted that neither arrived nor were found.
    pub lost: u64,
    /// Arrivals beyond the first.
    pub duplicated: u64,
    /// Messages that arrived although their sender got no answer.
    pub unanswered: u64,
    /// The first ids that did not arrive, and what the store says about them.
    pub missing: Vec<String>,
    /// Requests without a 2xx, by reason.
    pub failures: BTreeMap<String, u64>,
    /// Bytes written to disk by all nodes together, for each accepted message (or operation).
    pub written_bytes_per_message: Option<f64>,
    /// The usage of each node, if the cluster is our own and the system counts it.
    pub node_usage: Vec<NodeUsage>,
    /// Seconds of processor time used by the generator and the receiver; absent if the system does not count
    /// them.
    pub generator_cpu_s: Option<f64>,
    /// The file system of the nodes' data; absent if the cluster is not our own, or the system does not name
    /// it.
    pub file_system: Option<FileSystem>,
    /// Processors of this machine.
    pub processors: usize,
}

impl Report {
    /// The lines of the table: a name and a value each.
    #[must_use]
    pub fn lines(&self) -> Vec<(String, String)> {
        let mut lines = Vec::new();
        let mut line = |name: &str, value: String| lines.push((name.to_owned(), value));
        line("subject", self.subject.clone());
        line("load", format_load(self.nodes, self.clients, self.rate, self.seconds));
        if let Some(deliver) = self.deliver {
            line("deliveries", if deliver { "on" } else { "off" }.to_owned());
        }
        if let Some(keys) = self.idempotency_keys {
            line("idempotency keys", keys.describe().to_owned());
        }
        line(
            if self.deliver.is_some() { "accepted/s" } else { "done/s" },
            format!("{:.0}", self.accepted_per_s),
        );
        if let Some(rate) = self.delivered_per_s {
            line("delivered/s", format!("{rate:.0}"));
        }
        line("accept p50/p95/p99/max", format_quantiles(&self.accept));
        if let Some(delivery) = &self.delivery {
            line("accept to delivered p50/p95/p99/max", format_quantiles(delivery));
        }
        if let Some(drain) = self.drain_s {
            line("last arrival after the end", format!("{drain:.2} s"));
        }
        line("accepted", self.accepted.to_string());
        if let Some(deliver) = self.deliver {
            line(if deliver { "delivered" } else { "found in the store" }, self.delivered.to_string());
            line("lost", self.lost.to_string());
            line("duplicated", self.duplicated.to_string());
        }
        for missing in &self.missing {
            line("did not arrive", missing.clone());
        }
        if self.unanswered > 0 {
            line("arrived without an answer", self.unanswered.to_string());
        }
        for (reason, count) in &self.failures {
            line("failed", format!("{count} x {reason}"));
        }
        if let Some(bytes) = self.written_bytes_per_message {
            line("bytes written a message", format!("{bytes:.0}"));
        }
        for usage in &self.node_usage {
            line(&format!("node {}", usage.node), usage.to_string());
        }
        if let Some(seconds) = self.generator_cpu_s {
            line("generator and receiver", format!("{seconds:.1} s CPU"));
        }
        if let Some(fs) = &self.file_system {
            line("file system", fs.to_string());
        }
        line("processors", self.processors.to_string());
        lines
    }
}

impl std::fmt::Display for NodeUsage {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let mib = |bytes: u64| bytes as f64 / f64::from(1 << 20);
        let rss = mib(self.rss_bytes);
        let written = mib(self.written_bytes);
        write!(f, "{:.1} s CPU, {rss:.0} MiB memory, {written:.1} MiB written", self.cpu_s)?;
        if !self.leads.is_empty() {
            write!(f, ", leads {}", self.leads.join(" and "))?;
        }
        Ok(())
    }
}

/// Formats the load for a table.
pub(super) fn format_load(nodes: usize, clients: usize, rate: Option<f64>, seconds: f64) -> String {
    let rate = rate.map_or_else(|| "closed loop".to_owned(), |rate| format!("{rate:.0}/s asked"));
    format!("{}, {}, {rate}, {seconds:.1} s", pluralize(nodes, "node"), pluralize(clients, "client"))
}

/// Formats quantiles for a table, in milliseconds.
pub(super) fn format_quantiles(times: &Quantiles) -> String {
    format!("{:.2} / {:.2} / {:.2} / {:.2} ms", times.p50_ms, times.p95_ms, times.p99_ms, times.max_ms)
}
