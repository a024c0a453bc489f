//! Backups of running clusters, and clusters that are restored from them.

use std::collections::BTreeSet;
use std::fs::File;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use anyhow::{Context, ensure};
use hub_core::error::code;
use hub_node::backup::{restore, verify};
use hub_node::data_folder::DataFolder;
use hub_node::identity::Identity;
use hub_node::store_kind::StoreKind;
use hyper::StatusCode;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::task::JoinSet;

use crate::support::backup::{QUIET_PERIOD, assert_restore_hold, output_text, path, pause, run_cli, run_ok};
use crate::support::{
    Http, Receiver, TestNode, leader, single_node, start_expecting_error, stop_all, three_nodes, until,
    wait_for_voters,
};

/// Sends to two services through all nodes until told to stop, and keeps what was accepted.
struct Load {
    stop: Arc<AtomicBool>,
    accepted: Arc<Mutex<Vec<String>>>,
    senders: JoinSet<anyhow::Result<()>>,
}

impl Load {
    fn start(http: &Http, nodes: &[TestNode]) -> Self {
        let stop = Arc::default();
        let accepted = Arc::default();
        let mut senders = JoinSet::new();
        for (number, node) in nodes.iter().enumerate() {
            let http = http.clone();
            let url = node.url.clone();
            let stop: Arc<AtomicBool> = Arc::clone(&stop);
            let accepted: Arc<Mutex<Vec<String>>> = Arc::clone(&accepted);
            senders.spawn(async move {
                let targets = ["target", "later"];
                for (round, target) in targets.iter().cycle().enumerate() {
                    if stop.load(Ordering::Acquire) {
                        break;
                    }
                    let id = http.send(&url, target, number * 1_000_000 + round).await?;
                    accepted.lock().push(id);
                }
                Ok(())
            });
        }
        Self { stop, accepted, senders }
    }

    fn ledger(&self) -> Vec<String> {
        self.accepted.lock().clone()
    }

    async fn end(mut self) -> anyhow::Result<usize> {
        self.stop.store(true, Ordering::Release);
        while let Some(ended) = self.senders.join_next().await {
            ended??;
        }
        Ok(self.accepted.lock().len())
    }
}

/// A server that closes every connection.
struct ClosingServer {
    url: String,
    _listening: JoinSet<()>,
}

impl ClosingServer {
    async fn start() -> anyhow::Result<Self> {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
        let url = format!("http://{}", listener.local_addr()?);
        let mut listening = JoinSet::new();
        listening.spawn(async move { while listener.accept().await.is_ok() {} });
        Ok(Self { url, _listening: listening })
    }
}

/// Counts the calls to addresses of nodes that have stopped.
struct ConnectionCounter {
    connections: Arc<AtomicUsize>,
    _listening: JoinSet<()>,
}

impl ConnectionCounter {
    async fn at(addresses: &[String]) -> anyhow::Result<Self> {
        let connections = Arc::new(AtomicUsize::new(0));
        let mut listening = JoinSet::new();
        for address in addresses {
            let listener =
                until("free again", || async { Ok(tokio::net::TcpListener::bind(address).await?) }).await?;
            let connections = Arc::clone(&connections);
            listening.spawn(async move {
                while listener.accept().await.is_ok() {
                    connections.fetch_add(1, Ordering::AcqRel);
                }
            });
        }
        Ok(Self { connections, _listening: listening })
    }
}

async fn status_of(http: &Http, url: &str, id: &str) -> anyhow::Result<String> {
    let (status, message) = http.get(&format!("{url}/api/v1/messages/{id}")).await?;
    ensure!(status == StatusCode::OK, "{id}: {status}: {message}");
    Ok(message["status"].as_str().unwrap_or_default().to_owned())
}

/// Saves a backup as `name` while messages come, and checks it. Returns the messages that were accepted
/// before.
async fn save_under_load(http: &Http, nodes: &[TestNode], name: &str) -> anyhow::Result<Vec<String>> {
    let load = Load::start(http, nodes);
    until("some load", || async {
        let count = load.ledger().len();
        ensure!(count > 300, "{count} messages");
        Ok(())
    })
    .await?;
    // Whichever node is asked, the backup holds what the others have acknowledged.
    let ledger = load.ledger();
    run_ok(&["backup", "save", name], &nodes[2].url).await?;
    let sent = load.end().await?;
    ensure!(sent > ledger.len(), "no message was sent during the backup");
    let mode = std::os::unix::fs::PermissionsExt::mode(&std::fs::metadata(name)?.permissions());
    assert_eq!(mode & 0o777, 0o600);
    let summary: Value =
        serde_json::from_str(&run_ok(&["backup", "verify", name, "-o", "json"], &nodes[2].url).await?)?;
    assert_eq!((&summary["services"], &summary["nodes"]), (&json!(2), &json!(3)), "{summary}");
    let counts = summary["messages"].as_object().context("no counts")?;
    let held: u64 = counts.values().filter_map(Value::as_u64).sum();
    ensure!((ledger.len() as u64..=sent as u64).contains(&held), "{held} of {} to {sent}", ledger.len());
    Ok(ledger)
}

/// Two nodes join the restored one, and one of them leads.
async fn move_leadership(http: &Http, folder: &Path, first: &TestNode) -> anyhow::Result<Vec<TestNode>> {
    let joining = [("raft.join", first.raft.as_str())];
    let mut others = Vec::new();
    for name in ["second", "third"] {
        others.push(TestNode::start(&folder.join(name), &joining).await?);
    }
    for node in &others {
        assert_restore_hold(http, node).await?;
        wait_for_voters(http, &node.url, 3).await?;
    }
    for group in ["control", "messages"] {
        let body = json!({"group": group, "to": others[0].id()});
        let path = format!("{}/api/v1/cluster/transfer-leader", first.url);
        until("another leads", || async {
            let (status, answer) = http.post(&path, body.clone()).await?;
            ensure!(status.is_success(), "{status}: {answer}");
            Ok(())
        })
        .await?;
        assert_eq!(leader(http, &first.url, group).await?, others[0].id());
    }
    Ok(others)
}

/// The messages that are not delivered yet.
async fn undelivered(http: &Http, url: &str, ledger: &[String]) -> anyhow::Result<BTreeSet<String>> {
    let mut open = BTreeSet::new();
    for id in ledger {
        match status_of(http, url, id).await?.as_str() {
            "delivered" => {}
            "pending" | "delivering" | "retrying" => drop(open.insert(id.clone())),
            other => anyhow::bail!("{id} is {other}"),
        }
    }
    ensure!(!open.is_empty(), "the paused service has none");
    Ok(open)
}

mod extended {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_backup_under_load_is_whole_elsewhere_and_calls_nobody_until_it_is_resumed()
    -> anyhow::Result<()> {
        let folder = tempfile::tempdir()?;
        let http = Http::new();
        let receiver = Receiver::start().await?;
        let mut nodes = three_nodes(folder.path(), &http).await?;
        for name in ["target", "later"] {
            http.register(&nodes[0].url, name, &receiver).await?;
        }
        pause(&http, &nodes[0], "pause").await?;
        let (_, name) = path(folder.path(), "hub.backup");
        let ledger = save_under_load(&http, &nodes, &name).await?;

        // The old cluster has stopped, and its addresses are watched.
        let left: Vec<String> = nodes.iter().map(|node| node.raft.clone()).collect();
        stop_all(&mut nodes).await;
        let counter = ConnectionCounter::at(&left).await?;
        let before = receiver.received().len();
        let (data, to) = path(folder.path(), "restored");
        run_ok(&["backup", "restore", &name, "--data", &to], &receiver.url).await?;
        let mut first = TestNode::start(&data, &[]).await?;
        assert_restore_hold(&http, &first).await?;
        wait_for_voters(&http, &first.url, 1).await?;
        let open = undelivered(&http, &first.url, &ledger).await?;

        // New messages wait, also after a restart and under another leader.
        let new = http.send(&first.url, "target", 1).await?;
        first.restart().await?;
        assert_restore_hold(&http, &first).await?;
        let mut others = move_leadership(&http, folder.path(), &first).await?;
        tokio::time::sleep(QUIET_PERIOD).await;
        assert_eq!(status_of(&http, &first.url, &new).await?, "pending");
        assert_eq!(receiver.received().len(), before, "a message was delivered before the resume");

        run_ok(&["cluster", "resume"], &others[1].url).await?;
        http.wait_delivered(&first.url, &new).await?;
        pause(&http, &first, "resume").await?;
        for id in &open {
            http.wait_delivered(&first.url, id).await?;
        }
        let seen = receiver.received();
        let came: BTreeSet<&str> =
            seen.iter().skip(before).filter_map(|message| message["id"].as_str()).collect();
        ensure!(
            open.iter().all(|id| came.contains(id.as_str())),
            "a message did not arrive under its old id"
        );
        let (_, cluster) = http.get(&format!("{}/api/v1/cluster", first.url)).await?;
        ensure!(cluster["standstill"].is_null() && cluster["generation"] == 2, "{cluster}");
        assert_eq!(counter.connections.load(Ordering::Acquire), 0, "an old node was called");
        for node in others.iter_mut().chain([&mut first]) {
            node.stop().await;
        }
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn what_is_no_whole_backup_or_no_empty_folder_is_refused() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let http = Http::new();
    let receiver = Receiver::start().await?;
    let mut node =
        single_node(hub_node_workers::clock::SystemTimeSource, folder.path(), &http, &receiver).await?;
    http.send_and_await_delivery(&node.url, "target", 1).await?;
    let (file, name) = path(folder.path(), "hub.backup");
    run_ok(&["backup", "save", &name], &node.url).await?;

    // An existing file stays, except with --force. No part of a backup is left beside it.
    let first = std::fs::read(&file)?;
    let again = run_cli(&["backup", "save", &name], &node.url).await?;
    ensure!(
        again.status.code() == Some(2) && output_text(&again).contains("--force"),
        "{}",
        output_text(&again)
    );
    assert_eq!(std::fs::read(&file)?, first);
    run_ok(&["backup", "save", &name, "--force"], &node.url).await?;
    ensure!(std::fs::read(&file)? != first);
    let printed = run_cli(&["backup", "save", "-"], &node.url).await?;
    ensure!(printed.status.success() && printed.stdout.starts_with(b"MHBACKUP"), "{}", output_text(&printed));
    let deaf = ClosingServer::start().await?;
    let lost = run_cli(&["backup", "save", &format!("{name}.2"), "--timeout", "2s"], &deaf.url).await?;
    assert_eq!(lost.status.code(), Some(5), "{}", output_text(&lost));
    let names = std::fs::read_dir(folder.path())?
        .map(|entry| Ok(entry?.file_name().into_string().unwrap_or_default()));
    let names = names.collect::<std::io::Result<Vec<_>>>()?;
    ensure!(!names.iter().any(|name| name.contains("part") || name.ends_with(".2")), "{names:?}");

    let whole = std::fs::read(&file)?;
    let data = folder.path().join("restored");
    let (bad, _) = path(folder.path(), "bad.backup");
    let mut flipped = whole.clone();
    flipped[whole.len() / 2] ^= 1;
    let mut newer = whole.clone();
    newer[11] += 1;
    let mut gzip = Vec::new();
    std::io::copy(&mut flate2::read::GzEncoder::new(&whole[..], flate2::Compression::fast()), &mut gzip)?;
    let cases: [(&str, &[u8]); 5] = [
        ("compressed with gzip: decompress it", &gzip),
        ("cut off", &whole[..whole.len() - 1]),
        ("damaged", &flipped),
        ("newer", &newer),
        ("not a backup", b"{}"),
    ];
    for (word, bytes) in cases {
        std::fs::write(&bad, bytes)?;
        let restored = restore(&File::open(&bad)?, &data).await.err().context("restored")?;
        ensure!(
            restored.code == code::BACKUP_UNUSABLE && restored.detail.contains(word),
            "{word}: {restored}"
        );
        let verified = verify(&File::open(&bad)?, folder.path()).await.err().context("verified")?;
        assert_eq!(verified.detail, restored.detail);
        ensure!(!data.exists(), "{word}: the folder was made");
    }
    let summary = verify(&File::open(&file)?, folder.path()).await?;
    assert_eq!((summary.services, summary.nodes, summary.open_transactions), (1, 1, 0));

    assert_eq!(
        restore(&File::open(&file)?, &node.folder).await.err().context("restored")?.code,
        code::FOLDER_NOT_EMPTY
    );
    node.stop().await;
    assert_eq!(
        restore(&File::open(&file)?, &node.folder).await.err().context("restored")?.code,
        code::FOLDER_NOT_EMPTY
    );
    restore(&File::open(&file)?, &data).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_folder_that_was_restored_in_part_does_not_start() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let http = Http::new();
    let receiver = Receiver::start().await?;
    let mut node =
        single_node(hub_node_workers::clock::SystemTimeSource, folder.path(), &http, &receiver).await?;
    let (file, name) = path(folder.path(), "hub.backup");
    run_ok(&["backup", "save", &name], &node.url).await?;
    node.stop().await;
    // The folder as it is after the first step.
    let data = folder.path().join("begun");
    let mut begun = DataFolder::open(&data)?;
    begun.save(Identity::restoring(1, 2, 2, StoreKind::Embedded))?;
    drop(begun);
    let error = start_expecting_error(&data, &[]).await?;
    ensure!(error.code == code::DAMAGED && error.detail.contains("restore"), "{error}");
    assert_eq!(
        restore(&File::open(&file)?, &data).await.err().context("restored")?.code,
        code::FOLDER_NOT_EMPTY
    );
    // The folder as it is just before the last step.
    let data = folder.path().join("nearly");
    restore(&File::open(&file)?, &data).await?;
    let mut nearly = DataFolder::open(&data)?;
    nearly.save(Identity::restoring(1, 2, 2, StoreKind::Embedded))?;
    drop(nearly);
    assert_eq!(start_expecting_error(&data, &[]).await?.code, code::DAMAGED);
    Ok(())
}
