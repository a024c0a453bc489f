//! Builds a backlog for paused services, measures accepting and listing at several depths, then delivers the
//! messages.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use hyper::{Method, Uri};
use message_hub_client::source;
use serde::Serialize;

use super::histogram::{Latencies, Quantiles};
use super::report::format_quantiles;
use super::steady::{clients, failure_reason};
use super::{Error, FileSystem, Harness, IdempotencyKeys, Load, Operation, SteadyOptions};

/// The backlog grows in rounds of this length.
const ROUND_DURATION: Duration = Duration::from_millis(100);
/// Rounds in a row without an accepted message that end the measurement.
const MAX_EMPTY_ROUNDS: u32 = 100;
/// Number of pages requested from each node at each depth.
const PAGES: u32 = 50;
/// How long to wait for a page.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);

/// How a backlog is measured.
#[derive(Clone, Copy, Debug)]
pub struct BacklogOptions {
    /// Number of waiting messages at which the measurement ends.
    pub up_to: u64,
    /// Number of messages between two measurements of the accept rate.
    pub step: u64,
    /// How long each of these measurements takes.
    pub probe: Duration,
    /// Number of concurrent clients.
    pub clients: usize,
    /// Approximate size of each message's content, in bytes.
    pub content_bytes: usize,
    /// How long to wait for further deliveries after the last one.
    pub idle_timeout: Duration,
}

/// What was measured at one depth.
#[derive(Clone, Debug, Serialize)]
pub struct Step {
    /// Number of waiting messages at that time.
    pub depth: u64,
    /// Messages accepted a second, one a request.
    pub accepted_per_s: f64,
    /// From request to answer.
    pub accept: Quantiles,
    /// The same for a page of the waiting messages of one service.
    pub page: Quantiles,
}

/// What a backlog did to the nodes.
#[derive(Clone, Debug, Serialize)]
pub struct BacklogReport {
    /// `backlog`.
    pub subject: &'static str,
    /// How many nodes.
    pub nodes: usize,
    /// The measurements at each depth.
    pub steps: Vec<Step>,
    /// Messages accepted in total.
    pub accepted: u64,
    /// Messages delivered a second after the services were resumed, until the last one arrived.
    pub delivered_per_s: f64,
    /// Messages accepted that never arrived.
    pub lost: u64,
    /// Arrivals beyond the first.
    pub duplicated: u64,
    /// Requests without a 2xx, by reason.
    pub failures: BTreeMap<String, u64>,
    /// The file system of the nodes' data.
    pub file_system: Option<FileSystem>,
}

impl BacklogReport {
    /// The lines of the table.
    #[must_use]
    pub fn lines(&self) -> Vec<(String, String)> {
        let mut lines =
            vec![("subject".to_owned(), "backlog".to_owned()), ("nodes".to_owned(), self.nodes.to_string())];
        for step in &self.steps {
            let value =
                format!("{:.0}/s, p50/p95/p99/max {}", step.accepted_per_s, format_quantiles(&step.accept));
            lines.push((format!("accepted with {} waiting", step.depth), value));
            lines.push((
                "  a page listed".to_owned(),
                format!("p50/p95/p99/max {}", format_quantiles(&step.page)),
            ));
        }
        lines.push(("delivered/s afterwards".to_owned(), format!("{:.0}", self.delivered_per_s)));
        lines.push(("accepted".to_owned(), self.accepted.to_string()));
        lines.push(("lost".to_owned(), self.lost.to_string()));
        lines.push(("duplicated".to_owned(), self.duplicated.to_string()));
        for (reason, count) in &self.failures {
            lines.push(("failed".to_owned(), format!("{count} x {reason}")));
        }
        lines
    }
}

/// Runs the measurement; `progress` gets progress messages. The services of the harness must be paused.
///
/// # Errors
/// When nothing is accepted any more.
pub async fn run(
    harness: &Harness,
    options: &BacklogOptions,
    progress: &dyn Fn(&str),
) -> Result<BacklogReport, Error> {
    let operation = |operation| SteadyOptions {
        operation,
        clients: options.clients,
        duration: options.probe,
        warm_up: Duration::ZERO,
        rate: None,
        content_bytes: options.content_bytes,
        keys: IdempotencyKeys::Sdk,
        deliver: false,
        idle_timeout: options.idle_timeout,
        lose_one: false,
    };
    let mut singles = clients(harness, &operation(Operation::Messages))?;
    let mut batches = clients(harness, &operation(Operation::Batch(100)))?;
    let mut steps = Vec::new();
    let mut failures = BTreeMap::new();
    let mut depth = 0;
    let mut empty = 0;
    loop {
        let measured = Load { duration: options.probe, rate: None }.run(&mut singles).await?;
        let seconds = measured.elapsed.as_secs_f64().max(f64::EPSILON);
        let accepted_per_s = measured.units as f64 / seconds;
        progress(&format!("{depth} messages wait: {accepted_per_s:.0} accepted a second"));
        merge_failures(&mut failures, measured.failures);
        let page = measure_listing(harness, &mut failures).await?;
        steps.push(Step { depth, accepted_per_s, accept: measured.latency, page });
        depth += measured.units;
        if depth >= options.up_to {
            break;
        }
        let next = options.up_to.min(depth + options.step.max(1));
        while depth < next {
            let filled = Load { duration: ROUND_DURATION, rate: None }.run(&mut batches).await?;
            merge_failures(&mut failures, filled.failures);
            depth += filled.units;
            empty = if filled.units == 0 { empty + 1 } else { 0 };
            if empty > MAX_EMPTY_ROUNDS {
                return Err(Error::Timeout(format!(
                    "nothing is accepted any more with {depth} messages waiting"
                )));
            }
        }
    }
    progress("delivering them");
    let began = source::instant();
    harness.set_delivery(true).await?;
    harness.ledger.wait_settled(options.idle_timeout).await;
    let seconds = began.elapsed().as_secs_f64().max(f64::EPSILON);
    let totals = harness.ledger.lock().totals();
    // If messages are missing, the last `idle_timeout` period was spent waiting for them.
    let waited = if totals.missing() > 0 { options.idle_timeout.as_secs_f64() } else { 0.0 };
    Ok(BacklogReport {
        subject: "backlog",
        nodes: harness.nodes(),
        steps,
        accepted: totals.accepted,
        delivered_per_s: totals.delivered as f64 / (seconds - waited).max(f64::EPSILON),
        lost: totals.missing(),
        duplicated: totals.duplicates,
        failures,
        file_system: harness.file_system.clone(),
    })
}

/// Measures how long each node takes to list the first page of a service's waiting messages.
async fn measure_listing(
    harness: &Harness,
    failures: &mut BTreeMap<String, u64>,
) -> Result<Quantiles, Error> {
    let target = harness.targets.first().map(String::as_str).unwrap_or_default();
    let path = format!("/api/v1/messages?target_service={target}&status=pending&limit=50");
    let path: Uri = path.parse().map_err(|error| Error::Usage(format!("{path}: {error}")))?;
    let mut connections = harness.connections(harness.nodes())?;
    let mut latencies = Latencies::new()?;
    for _ in 0..PAGES {
        for connection in &mut connections {
            let began = source::instant();
            match connection.request(Method::GET, &path, None, Bytes::new(), REQUEST_TIMEOUT).await {
                Ok(reply) if reply.status.is_success() => latencies.record(began.elapsed()),
                Ok(reply) => *failures.entry(failure_reason(&reply)).or_default() += 1,
                Err(words) => *failures.entry(words).or_default() += 1,
            }
        }
    }
    Ok(latencies.quantiles())
}

pub fn merge_failures(all: &mut BTreeMap<String, u64>, new: BTreeMap<String, u64>) {
    for (reason, count) in new {
        *all.entry(reason).or_default() += count;
    }
}
