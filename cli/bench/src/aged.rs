//! Fills a cluster with history, and measures what operators do to it under a steady load.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use hub_core::parse;
use hub_core::size::format_bytes;
use hub_devtools::bench::{
    Error, FileSystem, Harness, IdempotencyKeys, Load, LoadClient, Operation, SharedLedger, SteadyOptions,
    clients, incompressible_text, leader, merge_failures, message_id,
};
use hub_devtools::note;
use message_hub_client::{Call, Client, Group, source};
use serde::Serialize;
use serde_json::json;

const ROUND_DURATION: Duration = Duration::from_secs(1);
/// The load goes on for this long after an event, while the nodes write back and delete what it has left.
const SETTLE_DURATION: Duration = Duration::from_secs(5);
const DISK_POLL_INTERVAL: Duration = Duration::from_millis(100);
const READY_TIMEOUT: Duration = Duration::from_secs(1_800);
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
const SENDERS: usize = 32;
/// The approximate size of a batch that fills the store.
const BATCH_BYTES: usize = 400_000;
/// Rounds without growth after which the store counts as full.
const MAX_STALLED_ROUNDS: u32 = 30;

#[derive(Debug, clap::Args)]
pub(crate) struct AgedOptions {
    /// Size of each node's database. The disk needs room for one more, and for the logs.
    #[arg(long, default_value = "500MB", value_parser = parse::size)]
    size: u64,
    /// Messages a second during the measurements.
    #[arg(long, default_value_t = 300, value_parser = clap::value_parser!(u32).range(1..=1_000_000), value_name = "PER_SECOND")]
    rate: u32,
    /// How long a node is away.
    #[arg(long, default_value = "1m", value_parser = parse::duration, value_name = "DURATION")]
    absence: Duration,
    /// Approximate content size, in bytes.
    #[arg(long, default_value_t = 4_000, value_parser = clap::value_parser!(u32).range(1..=1_000_000), value_name = "N")]
    content_bytes: u32,
    /// Nodes to start.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(3..=9), value_name = "N")]
    pub(crate) nodes: u8,
    /// Any setting, for every node; may be given several times. Paths must be absolute.
    #[arg(long, value_name = "SECTION.KEY=VALUE")]
    pub(crate) set: Vec<String>,
}

#[derive(Clone, Copy, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
enum Event {
    Restart,
    Absence,
    Replacement,
    Backup,
}

impl Event {
    const fn title(self) -> &'static str {
        match self {
            Self::Restart => "restart after a kill",
            Self::Absence => "return after an absence",
            Self::Replacement => "replacement of a node",
            Self::Backup => "backup",
        }
    }
}

#[derive(Clone, Debug, Serialize)]
struct EventReport {
    event: Event,
    /// From the start of the node until it is ready and votes, or for the whole backup.
    seconds: f64,
    slowest_response_ms: f64,
    leader_disk: DiskUsage,
    /// Of the follower that the event happens to.
    node_disk: DiskUsage,
}

/// The size of a data folder.
#[derive(Clone, Copy, Debug, Serialize)]
struct DiskUsage {
    before_bytes: u64,
    peak_bytes: u64,
}

impl std::fmt::Display for DiskUsage {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}, at most {}", format_bytes(self.before_bytes), format_bytes(self.peak_bytes))
    }
}

#[derive(Clone, Debug, Serialize)]
pub(crate) struct AgedReport {
    subject: &'static str,
    database_bytes: u64,
    events: Vec<EventReport>,
    accepted: u64,
    /// Messages accepted that never arrived.
    pub(crate) lost: u64,
    duplicated: u64,
    /// Sends during the events without a 2xx, by reason. They are not repeated.
    failures: BTreeMap<String, u64>,
    file_system: Option<FileSystem>,
}

impl AgedReport {
    /// The lines of the table.
    pub(crate) fn lines(&self) -> Vec<(String, String)> {
        let mut lines =
            vec![("subject", self.subject.to_owned()), ("database", format_bytes(self.database_bytes))];
        for report in &self.events {
            lines.extend([
                (report.event.title(), format!("{:.1} s", report.seconds)),
                ("- slowest response", format!("{:.0} ms", report.slowest_response_ms)),
                ("- disk of the leader", report.leader_disk.to_string()),
                ("- disk of the node", report.node_disk.to_string()),
            ]);
        }

        lines.extend(
            [("accepted", self.accepted), ("lost", self.lost), ("duplicated", self.duplicated)]
                .map(|(name, count)| (name, count.to_string())),
        );
        lines.extend(self.failures.iter().map(|(reason, count)| ("failed", format!("{count} x {reason}"))));
        lines.extend(self.file_system.iter().map(|found| ("file system", found.to_string())));
        lines.into_iter().map(|(name, value)| (name.to_owned(), value)).collect()
    }
}

/// # Errors
/// When the store does not reach its size, or a node does not come back.
pub(crate) async fn run(harness: &mut Harness, options: &AgedOptions) -> Result<AgedReport, Error> {
    if harness.view().await?.groups.messages.is_none() {
        return Err(Error::Usage("this measurement needs the built-in store".to_owned()));
    }
    let database_bytes = fill(harness, options).await?;

    let mut events = Vec::new();
    let mut failures = BTreeMap::new();
    for event in [Event::Restart, Event::Absence, Event::Replacement, Event::Backup] {
        note(event.title());
        events.push(measure(harness, event, options, &mut failures).await?);
    }

    harness.ledger.wait_settled(IDLE_TIMEOUT).await;
    let totals = harness.ledger.lock().totals();
    Ok(AgedReport {
        subject: "aged",
        database_bytes,
        events,
        accepted: totals.accepted,
        lost: totals.missing(),
        duplicated: totals.duplicates,
        failures,
        file_system: harness.file_system.clone(),
    })
}

/// Delivers messages until the database has its size, and returns that.
async fn fill(harness: &mut Harness, options: &AgedOptions) -> Result<u64, Error> {
    let database = data_folder(harness, 0)?.join("messages").join("db");
    let batches = SteadyOptions {
        operation: Operation::Batch((BATCH_BYTES / options.content_bytes as usize).clamp(1, 100)),
        clients: harness.targets.len(),
        duration: ROUND_DURATION,
        warm_up: Duration::ZERO,
        rate: None,
        content_bytes: options.content_bytes as usize,
        keys: IdempotencyKeys::Sdk,
        deliver: true,
        idle_timeout: IDLE_TIMEOUT,
        lose_one: false,
    };
    let mut batches = clients(harness, &batches)?;

    let (mut size, mut stalled_rounds) = (0, 0);
    while size < options.size {
        let round = Load { duration: ROUND_DURATION, rate: None }.run(&mut batches).await?;
        harness.ledger.wait_settled(IDLE_TIMEOUT).await;

        let grown = disk_usage(&database).max(size);
        stalled_rounds = if grown > size { 0 } else { stalled_rounds + 1 };
        if stalled_rounds > MAX_STALLED_ROUNDS {
            let cause = round
                .failures
                .into_keys()
                .next()
                .unwrap_or_else(|| "its retention deletes history".to_owned());
            return Err(Error::Timeout(format!(
                "the database does not grow beyond {}: {cause}",
                format_bytes(size)
            )));
        }
        size = grown;
        note(&format!("filled {} of {}", format_bytes(size), format_bytes(options.size)));
    }
    Ok(size)
}

/// Lets the event happen to a follower, while the other nodes get the load.
async fn measure(
    harness: &mut Harness,
    event: Event,
    options: &AgedOptions,
    failures: &mut BTreeMap<String, u64>,
) -> Result<EventReport, Error> {
    let leader = leader(harness, Group::Messages).await?;
    let node = (leader + 1) % harness.nodes();
    let folders = [data_folder(harness, leader)?, data_folder(harness, node)?];

    let mut others = harness.own_cluster()?.urls();
    let node_client = harness.client.only(others.remove(node));
    let content = incompressible_text(options.content_bytes as usize);
    let body =
        json!({ "target_service": harness.targets.first(), "message_type": "bench", "content": content });
    let sender = |url| Sender {
        client: harness.client.only(url).once(),
        body: body.to_string(),
        ledger: Arc::clone(&harness.ledger),
    };
    let mut senders: Vec<_> = others.into_iter().cycle().take(SENDERS).map(sender).collect();

    let is_over = Cell::new(false);
    let load = async {
        let mut slowest_ms = 0.0_f64;
        while !is_over.get() {
            let round =
                Load { duration: ROUND_DURATION, rate: Some(options.rate.into()) }.run(&mut senders).await?;
            slowest_ms = slowest_ms.max(round.latency.max_ms);
            merge_failures(failures, round.failures);
        }
        Ok::<_, Error>(slowest_ms)
    };
    let happen = async {
        tokio::time::sleep(ROUND_DURATION).await;
        let took = match event {
            Event::Backup => back_up(&node_client).await?,
            _ => bring_back(harness, node, event, options.absence).await?,
        };
        tokio::time::sleep(SETTLE_DURATION.min(options.absence)).await;
        is_over.set(true);
        Ok(took)
    };
    let [leader_disk, node_disk] = folders.map(|folder| watch_disk(folder, &is_over).map(Ok));

    let (slowest_response_ms, took, leader_disk, node_disk) =
        tokio::try_join!(load, Box::pin(happen), leader_disk, node_disk)?;
    Ok(EventReport { event, seconds: took.as_secs_f64(), slowest_response_ms, leader_disk, node_disk })
}

/// Kills a node, and measures its next start.
async fn bring_back(
    harness: &mut Harness,
    node: usize,
    event: Event,
    absence: Duration,
) -> Result<Duration, Error> {
    let path = data_folder(harness, node)?;
    let cluster = harness.own_cluster()?;
    cluster.kill(node).await?;
    match event {
        Event::Absence => tokio::time::sleep(absence).await,
        Event::Replacement => {
            tokio::fs::remove_dir_all(&path).await.map_err(|source| Error::Folder { path, source })?
        }
        Event::Restart | Event::Backup => {}
    }

    let started = source::instant();
    cluster.restart(node)?;
    cluster.wait_ready(READY_TIMEOUT).await?;
    Ok(started.elapsed())
}

async fn back_up(node: &Client) -> Result<Duration, Error> {
    let started = source::instant();
    let mut download = node.download(Call::get("/api/v1/cluster/backup")).await?;
    let mut bytes = 0;
    while let Some(chunk) = download.next().await? {
        bytes += chunk.len() as u64;
    }

    // A backup that fails on the way ends before its messages.
    if bytes < BATCH_BYTES as u64 / 4 {
        return Err(Error::Connection(format!("the backup has ended after {bytes} bytes")));
    }
    Ok(started.elapsed())
}

fn data_folder(harness: &mut Harness, node: usize) -> Result<PathBuf, Error> {
    let found = harness.own_cluster()?.nodes().get(node).map(|node| node.folder().to_owned());
    found.ok_or_else(|| Error::Usage(format!("there is no node {node}")))
}

async fn watch_disk(folder: PathBuf, is_over: &Cell<bool>) -> DiskUsage {
    let before_bytes = disk_usage(&folder);
    let mut peak_bytes = before_bytes;
    while !is_over.get() {
        tokio::time::sleep(DISK_POLL_INTERVAL).await;
        peak_bytes = peak_bytes.max(disk_usage(&folder));
    }
    DiskUsage { before_bytes, peak_bytes }
}

/// The size of a file or a folder. What is deleted meanwhile counts as empty.
fn disk_usage(path: &Path) -> u64 {
    match std::fs::read_dir(path) {
        Ok(entries) => entries.flatten().map(|entry| disk_usage(&entry.path())).sum(),
        Err(_) => path.metadata().map_or(0, |file| file.len()),
    }
}

/// Sends single messages, each with an idempotency key.
struct Sender {
    client: Client,
    body: String,
    ledger: Arc<SharedLedger>,
}

impl LoadClient for Sender {
    async fn send(&mut self) -> Result<u64, String> {
        let key = source::request_key().map_err(|error| error.to_string())?;
        let call = Call::post("/api/v1/messages").json(self.body.clone()).key(Some(key));
        let response = self.client.send(call).await;
        let response = response.map_err(|error| {
            error.problem().map_or_else(
                || "no response".to_owned(),
                |problem| format!("{} {}", problem.status, problem.code),
            )
        })?;

        let id = message_id(&response.body).ok_or("a 2xx answer without an id")?;
        self.ledger.lock().accept(id, source::instant());
        Ok(1)
    }
}
