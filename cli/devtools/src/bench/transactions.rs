//! Measures the hub's own cost of transactions: each is begun, prepared and committed in one call, with
//! participants that do nothing.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use hub_core::transaction::Outcome;
use hub_types::transaction::{DecidedView, ParticipantInput, TransactionInput};
use hyper::{Method, Uri};
use message_hub_client::source;
use parking_lot::Mutex;
use serde::Serialize;
use serde_json::json;

use super::branches::BranchLedger;
use super::connection::HttpResponse;
use super::harness::parse_name;
use super::histogram::{Latencies, Quantiles};
use super::report::{format_load, format_quantiles};
use super::steady::{REQUEST_TIMEOUT, failure_reason};
use super::{Connection, Error, FileSystem, Harness, IdempotencyKeys, Load, LoadClient, NodeUsage};

/// How transactions are measured. Each target of the harness is a branch of each of them.
#[derive(Clone, Copy, Debug)]
pub struct TransactionsOptions {
    /// Number of concurrent clients.
    pub clients: usize,
    /// Duration of the measurement.
    pub duration: Duration,
    /// Duration of the warm-up before it, which does not count.
    pub warm_up: Duration,
    /// Transactions a second, all clients together; as fast as possible if `None`.
    pub rate: Option<f64>,
    /// How long to wait for further calls to participants after the last one.
    pub idle_timeout: Duration,
    /// Self-check: one commit is lost on purpose.
    pub lose_one: bool,
}

/// The cost of transactions, and whether each took effect completely or not at all.
#[derive(Clone, Debug, Serialize)]
pub struct TransactionsReport {
    /// `transactions`.
    pub subject: &'static str,
    /// How many nodes.
    pub nodes: usize,
    /// Number of concurrent clients.
    pub clients: usize,
    /// Participants of each transaction.
    pub branches: usize,
    /// The requested rate a second; as fast as possible if absent.
    pub rate: Option<f64>,
    /// Duration of the measurement, in seconds.
    pub seconds: f64,
    /// Transactions committed a second.
    pub committed_per_s: f64,
    /// From request to answer.
    pub call: Quantiles,
    /// The same, without the time that the slowest participant took to vote.
    pub overhead: Quantiles,
    /// Log entries of the control group for each transaction.
    pub entries_per_transaction: Option<f64>,
    /// Transactions committed, including the warm-up.
    pub committed: u64,
    /// Transactions committed without a call to every participant.
    pub lost: u64,
    /// Transactions committed at one participant, but not at another or not for the caller.
    pub half_done: u64,
    /// Transactions committed although their caller got no answer.
    pub unanswered: u64,
    /// Requests without a 2xx, by reason.
    pub failures: BTreeMap<String, u64>,
    /// Bytes written to disk by all nodes together, for each transaction.
    pub written_bytes_per_transaction: Option<f64>,
    /// The usage of each node, if the cluster is our own.
    pub node_usage: Vec<NodeUsage>,
    /// The file system of the nodes' data; absent if the cluster is not our own.
    pub file_system: Option<FileSystem>,
    /// Processors of this machine.
    pub processors: usize,
}

impl TransactionsReport {
    /// The lines of the table.
    #[must_use]
    pub fn lines(&self) -> Vec<(String, String)> {
        let mut lines = Vec::new();
        let mut line = |name: &str, value: String| lines.push((name.to_owned(), value));
        line("subject", format!("{} of {} branches", self.subject, self.branches));
        line("load", format_load(self.nodes, self.clients, self.rate, self.seconds));
        line("committed/s", format!("{:.0}", self.committed_per_s));
        line("call p50/p95/p99/max", format_quantiles(&self.call));
        line("without the slowest vote p50/p95/p99/max", format_quantiles(&self.overhead));
        if let Some(entries) = self.entries_per_transaction {
            line("log entries a transaction", format!("{entries:.2}"));
        }
        line("committed", self.committed.to_string());
        line("lost", self.lost.to_string());
        line("half done", self.half_done.to_string());
        if self.unanswered > 0 {
            line("committed without an answer", self.unanswered.to_string());
        }
        for (reason, count) in &self.failures {
            line("failed", format!("{count} x {reason}"));
        }
        if let Some(bytes) = self.written_bytes_per_transaction {
            line("bytes written a transaction", format!("{bytes:.0}"));
        }
        for usage in &self.node_usage {
            line(&format!("node {}", usage.node), usage.to_string());
        }
        if let Some(fs) = &self.file_system {
            line("file system", fs.to_string());
        }
        line("processors", self.processors.to_string());
        lines
    }
}

/// Runs the measurement; `progress` gets progress messages.
///
/// # Errors
/// When the measurement cannot be made; lost commits are not an error but part of the report.
pub async fn run(
    harness: &Harness,
    options: &TransactionsOptions,
    progress: &dyn Fn(&str),
) -> Result<TransactionsReport, Error> {
    let overhead = Arc::new(Mutex::new(Latencies::new()?));
    let mut clients = clients(harness, options, &overhead)?;
    if !options.warm_up.is_zero() {
        progress("warming up");
        Load { duration: options.warm_up, rate: options.rate }.run(&mut clients).await?;
    }
    overhead.lock().clear();
    if options.lose_one {
        harness.branches().lose_one();
    }
    let before = harness.usage();
    let entries_before = last_log_index(harness).await?;
    progress(&format!("measuring for {:.0} s", options.duration.as_secs_f64()));
    let outcome = Load { duration: options.duration, rate: options.rate }.run(&mut clients).await?;
    let seconds = outcome.elapsed.as_secs_f64().max(f64::EPSILON);
    progress("waiting for the last participants");
    let agreement = harness.branches().wait_settled(branch_count(harness), options.idle_timeout).await;
    let entries = last_log_index(harness).await?.saturating_sub(entries_before);
    let node_usage = harness.used_since(&before).await;
    let written: u64 = node_usage.iter().map(|usage| usage.written_bytes).sum();
    let per_transaction = |sum: u64| (outcome.units > 0).then(|| sum as f64 / outcome.units as f64);
    let overhead = overhead.lock().quantiles();
    Ok(TransactionsReport {
        subject: "transactions",
        nodes: harness.nodes(),
        clients: options.clients,
        branches: harness.targets.len(),
        rate: options.rate,
        seconds,
        committed_per_s: outcome.units as f64 / seconds,
        call: outcome.latency,
        overhead,
        entries_per_transaction: per_transaction(entries),
        committed: agreement.committed,
        lost: agreement.lost,
        half_done: agreement.half_done,
        unanswered: agreement.unanswered,
        failures: outcome.failures,
        written_bytes_per_transaction: per_transaction(written).filter(|_| !node_usage.is_empty()),
        node_usage,
        file_system: harness.file_system.clone(),
        processors: std::thread::available_parallelism().map_or(1, usize::from),
    })
}

fn branch_count(harness: &Harness) -> u32 {
    u32::try_from(harness.targets.len()).unwrap_or(u32::MAX)
}

/// The index of the last entry in the log of the control group.
async fn last_log_index(harness: &Harness) -> Result<u64, Error> {
    Ok(harness.view().await?.groups.control.last_log_index)
}

fn clients(
    harness: &Harness,
    options: &TransactionsOptions,
    overhead: &Arc<Mutex<Latencies>>,
) -> Result<Vec<Client>, Error> {
    let path = "/api/v1/transactions?mode=one_shot";
    let path: Uri = path.parse().map_err(|error| Error::Usage(format!("{path}: {error}")))?;
    let participants = harness
        .targets
        .iter()
        .map(|target| parse_name(target).map(ParticipantInput::new))
        .collect::<Result<_, _>>()?;
    let body =
        Bytes::from(json!(TransactionInput { participants, ..TransactionInput::default() }).to_string());
    let client = |connection| Client {
        connection,
        path: path.clone(),
        body: body.clone(),
        ledger: Arc::clone(harness.branches()),
        overhead: Arc::clone(overhead),
    };
    Ok(harness.connections(options.clients)?.into_iter().map(client).collect())
}

struct Client {
    connection: Connection,
    path: Uri,
    body: Bytes,
    ledger: Arc<BranchLedger>,
    overhead: Arc<Mutex<Latencies>>,
}

impl LoadClient for Client {
    async fn send(&mut self) -> Result<u64, String> {
        let began = source::instant();
        let body = self.body.clone();
        let key = IdempotencyKeys::Sdk.header()?;
        let reply =
            self.connection.request(Method::POST, &self.path, key.as_ref(), body, REQUEST_TIMEOUT).await?;
        let took = began.elapsed();
        let decided = parse_decision(&reply)?;
        let is_committed = decided.outcome == Outcome::Committed.into_str();
        let outcome = if is_committed { Outcome::Committed } else { Outcome::Aborted };
        let slowest = self.ledger.record_outcome(decided.id.as_u128(), outcome);
        let overhead = took.saturating_sub(slowest);
        self.overhead.lock().record(overhead);
        Ok(1)
    }
}

fn parse_decision(reply: &HttpResponse) -> Result<DecidedView, String> {
    if !reply.status.is_success() {
        return Err(failure_reason(reply));
    }
    serde_json::from_slice(&reply.body).map_err(|_| "a 2xx answer that could not be parsed".to_owned())
}
