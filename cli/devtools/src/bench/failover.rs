//! Kills the leader repeatedly, and measures how long nothing can be written.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use hyper::header::HeaderValue;
use hyper::{Method, Uri};
use message_hub_client::{Group, source};
use serde::Serialize;

use super::harness::SENDER;
use super::histogram::{Latencies, Quantiles};
use super::report::format_quantiles;
use super::steady::{failure_reason, message_id};
use super::{Connection, Error, FileSystem, Harness};

/// Time between two probes.
const PROBE_INTERVAL: Duration = Duration::from_millis(5);
/// A gap longer than this ends the measurement.
const MAX_GAP: Duration = Duration::from_secs(60);
/// How long to watch messages in a database after a kill. By then, another node leads `control`.
const OBSERVATION_WINDOW: Duration = Duration::from_secs(3);
/// How long to wait for the answer to a probe. It is short, so that a probe lost by a dying leader is soon
/// repeated.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

/// How failover is measured.
#[derive(Clone, Copy, Debug)]
pub struct FailoverOptions {
    /// Number of kills.
    pub kills: usize,
    /// If true, registrations are written and the leader of `control` is killed; otherwise messages and the
    /// leader of `messages`. If a database stores the messages, there is no group `messages`: the leader of
    /// `control` is killed, which must not affect them.
    pub control: bool,
    /// If true, the leader is frozen, so its connections stay open, as if its machine had lost power. It is
    /// killed once another node leads.
    pub freeze: bool,
    /// Time between the return of a killed node and the next kill.
    pub kill_interval: Duration,
    /// How long to wait for further deliveries after the last one.
    pub idle_timeout: Duration,
}

/// The result of the failover measurement.
#[derive(Clone, Debug, Serialize)]
pub struct FailoverReport {
    /// `failover`.
    pub subject: &'static str,
    /// What was written: `registrations` or `messages`.
    pub writes: &'static str,
    /// The group whose leader was killed.
    pub group: Group,
    /// How many nodes.
    pub nodes: usize,
    /// How often the leader was killed.
    pub kills: usize,
    /// For each kill, the time until the next committed write. For messages in a database, the longest time
    /// without one after the kill.
    pub gaps_ms: Vec<f64>,
    /// The quantiles of these gaps.
    pub gap: Quantiles,
    /// For messages in a database: the longest time without a committed write and without a kill, for
    /// comparison.
    pub usual_gap: Option<Quantiles>,
    /// Writes that were answered with 2xx.
    pub accepted: u64,
    /// Messages accepted that never arrived.
    pub lost: u64,
    /// Arrivals beyond the first.
    pub duplicated: u64,
    /// Writes without a 2xx, by reason.
    pub failures: BTreeMap<String, u64>,
    /// The file system of the nodes' data.
    pub file_system: Option<FileSystem>,
}

impl FailoverReport {
    /// The lines of the table.
    #[must_use]
    pub fn lines(&self) -> Vec<(String, String)> {
        let mut lines = vec![
            ("subject".to_owned(), format!("failover of {}, writing {}", self.group, self.writes)),
            ("nodes".to_owned(), self.nodes.to_string()),
            ("leaders killed".to_owned(), self.kills.to_string()),
            ("gap p50/p95/p99/max".to_owned(), format_quantiles(&self.gap)),
        ];
        if let Some(usual) = &self.usual_gap {
            lines.push(("the same without a kill".to_owned(), format_quantiles(usual)));
        }
        lines.push(("writes accepted".to_owned(), self.accepted.to_string()));
        if self.writes == "messages" {
            lines.push(("lost".to_owned(), self.lost.to_string()));
            lines.push(("duplicated".to_owned(), self.duplicated.to_string()));
        }
        for (reason, count) in &self.failures {
            lines.push(("failed".to_owned(), format!("{count} x {reason}")));
        }
        if let Some(fs) = &self.file_system {
            lines.push(("file system".to_owned(), fs.to_string()));
        }
        lines
    }
}

/// Runs the measurement; `progress` gets progress messages.
///
/// # Errors
/// When there is no leader for too long, or a node does not come back.
pub async fn run(
    harness: &mut Harness,
    options: &FailoverOptions,
    progress: &dyn Fn(&str),
) -> Result<FailoverReport, Error> {
    let in_database = harness.view().await?.groups.messages.is_none();
    let (group, watched) = match (options.control, in_database) {
        (true, _) => (Group::Control, Duration::ZERO),
        (false, true) => (Group::Control, OBSERVATION_WINDOW),
        (false, false) => (Group::Messages, Duration::ZERO),
    };
    let nodes = harness.nodes();
    let mut probe = Prober::new(harness, options.control)?;
    let mut latencies = Latencies::new()?;
    let mut usual = Latencies::new()?;
    let mut gaps_ms = Vec::with_capacity(options.kills);
    for kill in 1..=options.kills {
        let leader = leader(harness, group).await?;
        probe.exclude(nodes, leader);
        probe.warm_up(harness).await?;
        if !watched.is_zero() {
            usual.record(probe.gap_after(harness, source::instant(), watched).await?);
        }
        let killed = source::instant();
        if options.freeze {
            harness.own_cluster()?.freeze(leader)?;
        } else {
            harness.own_cluster()?.kill(leader).await?;
        }
        let gap = probe.gap_after(harness, killed, watched).await?;
        harness.own_cluster()?.kill(leader).await?;
        latencies.record(gap);
        gaps_ms.push((gap.as_secs_f64() * 1e6).round() / 1e3);
        progress(&format!(
            "kill {kill} of {}: node {} led {group}, gap {} ms",
            options.kills,
            leader + 1,
            gap.as_millis()
        ));
        harness.own_cluster()?.restart(leader)?;
        harness.own_cluster()?.wait_ready(MAX_GAP).await?;
        tokio::time::sleep(options.kill_interval).await;
    }
    if !options.control {
        progress("waiting for the last deliveries");
        harness.ledger.wait_settled(options.idle_timeout).await;
    }
    let totals = harness.ledger.lock().totals();
    Ok(FailoverReport {
        subject: "failover",
        writes: if options.control { "registrations" } else { "messages" },
        group,
        nodes: harness.nodes(),
        kills: options.kills,
        gaps_ms,
        gap: latencies.quantiles(),
        usual_gap: (!watched.is_zero()).then(|| usual.quantiles()),
        accepted: probe.accepted,
        lost: totals.missing(),
        duplicated: totals.duplicates,
        failures: probe.failures,
        file_system: harness.file_system.clone(),
    })
}

/// The position of the node that leads a group.
pub async fn leader(harness: &mut Harness, group: Group) -> Result<usize, Error> {
    let leader = harness.view().await?.groups.get(group).and_then(|group| group.leader);
    let leader = leader.and_then(|id| harness.own_cluster().ok()?.position(id));
    leader.ok_or_else(|| Error::Timeout(format!("{group} has no leader")))
}

/// Sends small writes every few milliseconds to the nodes that are up.
struct Prober {
    path: Uri,
    control: bool,
    receiver: String,
    target: String,
    sent: u64,
    next: usize,
    /// Positions of the nodes that get the writes.
    nodes: Vec<usize>,
    idle: BTreeMap<usize, VecDeque<Connection>>,
    accepted: u64,
    failures: BTreeMap<String, u64>,
}

/// The result of one probe.
struct ProbeResult {
    position: usize,
    connection: Connection,
    result: Result<Option<u128>, String>,
    at: Instant,
}

impl Prober {
    fn new(harness: &Harness, control: bool) -> Result<Self, Error> {
        let path = if control { "/api/v1/services/register" } else { "/api/v1/messages" };
        Ok(Self {
            path: Uri::from_static(path),
            control,
            receiver: harness.receiver_url()?.as_str().trim_end_matches('/').to_owned(),
            target: harness.targets.first().cloned().unwrap_or_default(),
            sent: 0,
            next: 0,
            nodes: (0..harness.nodes()).collect(),
            idle: BTreeMap::new(),
            accepted: 0,
            failures: BTreeMap::new(),
        })
    }

    fn exclude(&mut self, all: usize, dying: usize) {
        self.nodes = (0..all).filter(|position| *position != dying).collect();
        self.idle.clear();
    }

    /// Connects to every remaining node, so that a gap does not include the time to connect.
    async fn warm_up(&mut self, harness: &Harness) -> Result<(), Error> {
        for _ in 0..self.nodes.len() * 4 {
            let probe_result = self.send(harness)?.await;
            self.record(harness, probe_result);
        }
        Ok(())
    }

    /// The longest time without a committed write after `killed`. Ends with the first write committed at
    /// least `watched` after `killed`.
    async fn gap_after(
        &mut self,
        harness: &Harness,
        killed: Instant,
        watched: Duration,
    ) -> Result<Duration, Error> {
        let mut flying = FuturesUnordered::new();
        let mut last = killed;
        let mut gap = Duration::ZERO;
        let mut is_over = false;
        let mut tick = tokio::time::interval(PROBE_INTERVAL);
        tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                Some(probe_result) = flying.next() => {
                    let probe_result: ProbeResult = probe_result;
                    if probe_result.result.is_ok() && !is_over {
                        gap = gap.max(probe_result.at.saturating_duration_since(last));
                        last = probe_result.at;
                        is_over = last.saturating_duration_since(killed) >= watched;
                    }
                    self.record(harness, probe_result);
                }
                _ = tick.tick(), if !is_over => flying.push(self.send(harness)?),
            }
            // Wait for the last answers, too, so that the ledger has their ids.
            if is_over && flying.is_empty() {
                return Ok(gap);
            }
            if !is_over && last.elapsed() > MAX_GAP {
                return Err(Error::Timeout(format!("nothing could be written for {MAX_GAP:?} after a kill")));
            }
        }
    }

    fn send(&mut self, harness: &Harness) -> Result<impl Future<Output = ProbeResult> + use<>, Error> {
        self.sent += 1;
        self.next = (self.next + 1) % self.nodes.len().max(1);
        let position = self.nodes.get(self.next).copied().unwrap_or(0);
        let idle = self.idle.entry(position).or_default().pop_front();
        let mut connection = match idle {
            Some(connection) => connection,
            None => harness.connection(position)?,
        };
        let body = self.body();
        let key =
            HeaderValue::from_str(&source::request_key().map_err(message_hub_client::Error::from)?).ok();
        let path = self.path.clone();
        let control = self.control;
        Ok(async move {
            let reply = connection.request(Method::POST, &path, key.as_ref(), body, PROBE_TIMEOUT).await;
            let result = match reply {
                Ok(reply) if reply.status.is_success() && control => Ok(None),
                Ok(reply) if reply.status.is_success() => {
                    message_id(&reply.body).map(Some).ok_or_else(|| "a 2xx answer without an id".to_owned())
                }
                Ok(reply) => Err(failure_reason(&reply)),
                Err(words) => Err(words),
            };
            ProbeResult { position, connection, result, at: source::instant() }
        })
    }

    fn record(&mut self, harness: &Harness, probe_result: ProbeResult) {
        self.idle.entry(probe_result.position).or_default().push_back(probe_result.connection);
        match probe_result.result {
            Ok(id) => {
                self.accepted += 1;
                if let Some(id) = id {
                    harness.ledger.lock().accept(id, probe_result.at);
                }
            }
            Err(reason) => *self.failures.entry(reason).or_default() += 1,
        }
    }

    fn body(&self) -> Bytes {
        let text = if self.control {
            format!(
                r#"{{"name":"bench-c0","instances":[{{"id":"i","url":"{}"}}],"health_check":{{"kind":"none"}},"metadata":{{"n":"{}"}}}}"#,
                self.receiver, self.sent
            )
        } else {
            format!(
                r#"{{"sender_service":"{SENDER}","target_service":"{}","message_type":"bench","content":{{"n":{}}}}}"#,
                self.target, self.sent
            )
        };
        Bytes::from(text)
    }
}
