//! Measures whether a hanging target slows down the others. Runs the same load twice: with all targets
//! healthy, and with one that receives messages but does not answer.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use message_hub_client::source;
use serde::Serialize;
use tokio::sync::watch;

use super::histogram::{self, Quantiles};
use super::report::format_quantiles;
use super::steady::{Client, clients};
use super::{
    Error, FileSystem, Harness, IdempotencyKeys, Load, Operation, Receiver, SharedLedger, SteadyOptions,
};

/// The target that hangs in the second half.
const HANGING_TARGET: &str = "bench-hangs";

/// How isolation is measured.
#[derive(Clone, Copy, Debug)]
pub struct IsolationOptions {
    /// Number of concurrent clients; each of them sends to one target.
    pub clients: usize,
    /// Requests a second, all clients together.
    pub rate: f64,
    /// Number of rounds of each kind; the result is the median of their quantiles.
    pub rounds: usize,
    /// How long a round is.
    pub round: Duration,
    /// Approximate size of each message's content, in bytes.
    pub content_bytes: usize,
    /// Address of this machine under which the nodes reach the target that hangs.
    pub receiver: IpAddr,
    /// How long to wait for further deliveries after the last one.
    pub idle_timeout: Duration,
}

/// The effect of a hanging target on the others.
#[derive(Clone, Debug, Serialize)]
pub struct IsolationReport {
    /// `isolation`.
    pub subject: &'static str,
    /// How many nodes.
    pub nodes: usize,
    /// How many targets, including the one that hangs.
    pub targets: usize,
    /// Requests a second, all targets together.
    pub rate: f64,
    /// From answer to arrival at the others while all are healthy: the median round.
    pub all_well: Quantiles,
    /// The same while one hangs.
    pub one_hangs: Quantiles,
    /// Change of the others' 99th percentile.
    pub p99_moved_percent: f64,
    /// From request to answer while all are healthy, and while one hangs.
    pub accept: [Quantiles; 2],
    /// Deliveries to the target that hung, answered or not, while it hung.
    pub tried: u64,
    /// Time from its recovery to its last message.
    pub caught_up_s: Option<f64>,
    /// Messages accepted in total.
    pub accepted: u64,
    /// Messages accepted that never arrived.
    pub lost: u64,
    /// Arrivals beyond the first.
    pub duplicated: u64,
    /// Requests without a 2xx, by reason.
    pub failures: BTreeMap<String, u64>,
    /// The file system of the nodes' data.
    pub file_system: Option<FileSystem>,
}

impl IsolationReport {
    /// The lines of the table.
    #[must_use]
    pub fn lines(&self) -> Vec<(String, String)> {
        let mut lines = Vec::new();
        let mut line = |name: &str, value: String| lines.push((name.to_owned(), value));
        line("subject", self.subject.to_owned());
        line("nodes", self.nodes.to_string());
        line("load", format!("{} messages/s to {} targets", self.rate, self.targets));
        line("to delivered, all well, p50/p95/p99/max", format_quantiles(&self.all_well));
        line("to delivered, one hangs, p50/p95/p99/max", format_quantiles(&self.one_hangs));
        line("p99 of the others moved by", format!("{:+.1} %", self.p99_moved_percent));
        let [well, hangs] = &self.accept;
        line("accept, all well, p50/p95/p99/max", format_quantiles(well));
        line("accept, one hangs, p50/p95/p99/max", format_quantiles(hangs));
        line("tried at the one that hung", self.tried.to_string());
        if let Some(seconds) = self.caught_up_s {
            line("it caught up after", format!("{seconds:.1} s"));
        }
        line("accepted", self.accepted.to_string());
        line("lost", self.lost.to_string());
        line("duplicated", self.duplicated.to_string());
        for (reason, count) in &self.failures {
            line("failed", format!("{count} x {reason}"));
        }
        lines
    }
}

/// Runs the measurement; `progress` gets progress messages. All targets of the harness stay healthy; one more
/// is registered that hangs.
///
/// # Errors
/// When the target cannot be registered, or latencies cannot be counted.
pub async fn run(
    harness: &Harness,
    options: &IsolationOptions,
    progress: &dyn Fn(&str),
) -> Result<IsolationReport, Error> {
    let (hold, held) = watch::channel(false);
    let ledger = Arc::new(SharedLedger::new()?);
    let hangs = Receiver::start_holding(options.receiver, Arc::clone(&ledger), held)?;
    let hangs = harness.keep_receiver(hangs);
    harness.register(HANGING_TARGET, &hangs.url()?).await?;
    let mut clients = target_clients(harness, options, &ledger)?;
    progress("warming up");
    let mut failures = BTreeMap::new();
    let load = Load { duration: options.round, rate: Some(options.rate) };
    load.run(&mut clients).await?;
    progress("all targets are healthy");
    let well = rounds(harness, options, &mut clients, &mut failures).await?;
    progress("one target hangs");
    hold.send_replace(true);
    let before = hangs.attempts();
    let hanging = rounds(harness, options, &mut clients, &mut failures).await?;
    let tried = hangs.attempts() - before;
    progress("the target has recovered; waiting for its messages");
    hold.send_replace(false);
    let healed = source::instant();
    ledger.wait_settled(options.idle_timeout).await;
    let [others, one] = [harness.ledger.lock().totals(), ledger.lock().totals()];
    Ok(IsolationReport {
        subject: "isolation",
        nodes: harness.nodes(),
        targets: harness.targets.len() + 1,
        rate: options.rate,
        all_well: well.0,
        one_hangs: hanging.0,
        p99_moved_percent: (hanging.0.p99_ms / well.0.p99_ms.max(f64::EPSILON) - 1.0) * 100.0,
        accept: [well.1, hanging.1],
        tried,
        caught_up_s: (one.missing() == 0).then(|| healed.elapsed().as_secs_f64()),
        accepted: others.accepted + one.accepted,
        lost: others.missing() + one.missing(),
        duplicated: others.duplicates + one.duplicates,
        failures,
        file_system: harness.file_system.clone(),
    })
}

/// Creates the clients. Each has one target, and every target has an equal share of the clients.
fn target_clients(
    harness: &Harness,
    options: &IsolationOptions,
    ledger: &Arc<SharedLedger>,
) -> Result<Vec<Client>, Error> {
    let steady = SteadyOptions {
        operation: Operation::Messages,
        clients: options.clients,
        duration: options.round,
        warm_up: Duration::ZERO,
        rate: Some(options.rate),
        content_bytes: options.content_bytes,
        keys: IdempotencyKeys::Sdk,
        deliver: true,
        idle_timeout: options.idle_timeout,
        lose_one: false,
    };
    let targets = harness.targets.len() + 1;
    let numbered = clients(harness, &steady)?.into_iter().enumerate();
    Ok(numbered
        .map(|(number, client)| match number % targets {
            0 => client.sending_to(HANGING_TARGET, ledger),
            other => {
                let target = harness.targets.get(other - 1).map_or(HANGING_TARGET, String::as_str);
                client.sending_to(target, &harness.ledger)
            }
        })
        .collect())
}

/// Runs the rounds. Returns the median latency from answer to arrival at the others, and from request to
/// answer.
async fn rounds(
    harness: &Harness,
    options: &IsolationOptions,
    clients: &mut [Client],
    failures: &mut BTreeMap<String, u64>,
) -> Result<(Quantiles, Quantiles), Error> {
    let load = Load { duration: options.round, rate: Some(options.rate) };
    let mut deliveries = Vec::new();
    let mut accepts = Vec::new();
    for _ in 0..options.rounds {
        harness.ledger.lock().reset_latencies();
        let outcome = load.run(clients).await?;
        harness.ledger.wait_settled(options.idle_timeout).await;
        deliveries.push(harness.ledger.lock().latency());
        accepts.push(outcome.latency);
        for (reason, count) in outcome.failures {
            *failures.entry(reason).or_default() += count;
        }
    }
    Ok((median(&deliveries), median(&accepts)))
}

/// The median of each quantile, so that a single round disturbed by something else on the machine has no
/// effect.
fn median(rounds: &[Quantiles]) -> Quantiles {
    let of = |value: fn(&Quantiles) -> f64| {
        let mut values: Vec<f64> = rounds.iter().map(value).collect();
        values.sort_by(f64::total_cmp);
        histogram::median(&values).unwrap_or_default()
    };
    Quantiles {
        count: rounds.iter().map(|round| round.count).sum(),
        p50_ms: of(|round| round.p50_ms),
        p95_ms: of(|round| round.p95_ms),
        p99_ms: of(|round| round.p99_ms),
        max_ms: of(|round| round.max_ms),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_disturbed_round_does_not_decide() {
        let round = |p99_ms| Quantiles { count: 10, p50_ms: 1.0, p95_ms: 2.0, p99_ms, max_ms: 9.0 };
        let found = median(&[round(3.0), round(500.0), round(4.0)]);
        assert_eq!((found.count, found.p99_ms), (30, 4.0));
        assert_eq!(median(&[round(3.0), round(4.0)]).p99_ms, 3.5);
        assert_eq!(median(&[]), Quantiles::default());
    }
}
