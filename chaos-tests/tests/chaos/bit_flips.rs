//! The disk flips single bits of the message databases, on one node after another: no node shows a wrong
//! message, and everything that was accepted arrives.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use hub_chaos_tests::client::ApiResponse;
use hub_chaos_tests::cluster::Cluster;
use hub_chaos_tests::ledger::{Expectation, Ledger};
use hub_chaos_tests::support::{TARGETS, delivered, incompressible_text, nothing_is_lost, receiver};
use hub_chaos_tests::{scenario, sizes, wait};
use serde_json::json;

/// Messages of one round; most of them are open when the bit is flipped.
const MESSAGES: usize = 40;
/// How many seconds they wait for their delivery.
const DELAY_S: u64 = 5;
/// The length of a large message. Several of these make a database larger than the part that is checked at
/// the start.
const LARGE_MESSAGE_SIZE: usize = 100_000;
const READY_TIMEOUT: Duration = Duration::from_secs(90);
/// After this time, the test checks whether a node has ended instead of becoming ready.
const EXIT_CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// The most checks of this kind in a row.
const MAX_EXIT_CHECKS: usize = 12;

/// The contents of accepted messages, by id.
type Contents = BTreeMap<String, String>;

/// Pseudorandom numbers, the same in every run.
struct Rng(u64);

impl Rng {
    fn below(&mut self, bound: u64) -> u64 {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) % bound.max(1)
    }
}

mod extended {
    use super::*;

    #[test]
    fn flipped_bits_show_nothing_wrong_and_lose_nothing() -> anyhow::Result<()> {
        scenario::run_concurrently("bits", async |folder| {
            let mut cluster = Cluster::start(folder, 3, &[]).await?;
            let receiver = receiver(&cluster, Duration::ZERO).await?;
            let ledger = Arc::new(Ledger::default());
            let mut contents = Contents::new();
            let mut rng = Rng(7);
            let mut replaced = 0;
            let sizes = sizes::current();
            send(&cluster, sizes.large_messages, LARGE_MESSAGE_SIZE, &ledger, &mut contents).await?;
            for round in 0..sizes.flipped_bits {
                replaced += wait_for_recovery(&mut cluster).await?;
                send(&cluster, MESSAGES, 50, &ledger, &mut contents).await?;
                replaced += wait_for_recovery(&mut cluster).await?;
                let victim = round % 3;
                let node = cluster.nodes.get_mut(victim).context("a node")?;
                node.stop().await?;
                let position = flip(&node.data(), &mut rng)?;
                let what = || format!("bit {position} of the database of node {} was flipped", victim + 1);
                cluster.nodes.get_mut(victim).context("a node")?.launch(&[])?;
                replaced += wait_for_recovery(&mut cluster).await.with_context(what)?;
                let newest = || contents.iter().rev().take(MESSAGES);
                while !shows_nothing_wrong(&mut cluster, victim, newest()).await.with_context(what)? {
                    replaced += wait_for_recovery(&mut cluster).await.with_context(what)?;
                }
            }
            println!("{} bits were flipped; {replaced} times a node had to rejoin", sizes.flipped_bits);
            replaced = wait_for_recovery(&mut cluster).await?;
            delivered(&ledger, &receiver).await?;
            nothing_is_lost(&cluster, &ledger)
                .await
                .with_context(|| format!("{replaced} nodes have just rejoined"))
        })
    }
}

/// Sends messages with different contents, which are due a little later. A node may find damage meanwhile,
/// and stop.
async fn send(
    cluster: &Cluster,
    count: usize,
    length: usize,
    ledger: &Ledger,
    contents: &mut Contents,
) -> anyhow::Result<()> {
    let urls = cluster.urls()?;
    let noise = incompressible_text(length);
    let mut accepted = 0;
    for url in urls.iter().cycle().take(count * urls.len()) {
        // Every other message is compressed, to about `length` bytes.
        let padding = if contents.len().is_multiple_of(2) { length.max(600) } else { 0 };
        let content = format!("{},{noise}{}", contents.len(), " ".repeat(padding));
        let body = json!({
            "target_service": TARGETS[0], "message_type": "chaos.bits", "content": content, "delay_seconds": DELAY_S,
        });
        let response = cluster.client.post(&format!("{url}/api/v1/messages"), &body).await;
        if let Ok(response) = response.and_then(ApiResponse::success) {
            let id = response.text("id")?;
            ledger.set_expectation(id, Expectation::Arrives);
            contents.insert(id.to_owned(), content);
            accepted += 1;
        }
        if accepted == count {
            return Ok(());
        }
    }
    anyhow::bail!("only {accepted} of {count} messages were accepted")
}

/// Flips one bit of the message database. Returns its position.
fn flip(data: &Path, rng: &mut Rng) -> anyhow::Result<u64> {
    let file = File::options().read(true).write(true).open(database(data)?)?;
    let position = rng.below(file.metadata()?.len() * 8);
    let mut byte = [0];
    file.read_exact_at(&mut byte, position / 8)?;
    file.write_all_at(&[byte[0] ^ (1 << (position % 8))], position / 8)?;
    Ok(position)
}

fn database(data: &Path) -> anyhow::Result<PathBuf> {
    let mut folders = vec![data.join("messages")];
    let mut found = Vec::new();
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(folder)? {
            let path = entry.as_ref().map(fs::DirEntry::path);
            let length = entry.as_ref().map(fs::DirEntry::metadata);
            let (Ok(path), Ok(Ok(length))) = (path, length) else { continue };
            if length.is_dir() {
                folders.push(path);
            } else if path.extension().is_some_and(|end| end == "db") {
                found.push((length.len(), path));
            }
        }
    }
    found.into_iter().max().map(|(_, path)| path).context("no database")
}

/// Waits until the cluster is complete. A node ends when it finds damaged data, at its start or later: then
/// it is started again as its log says. Returns how many were.
async fn wait_for_recovery(cluster: &mut Cluster) -> anyhow::Result<usize> {
    let mut replaced = 0;
    for _ in 0..MAX_EXIT_CHECKS {
        let problem = match wait_until_complete(cluster).await {
            Ok(()) => return Ok(replaced),
            Err(problem) => problem,
        };
        let peers: Vec<String> = cluster
            .nodes
            .iter()
            .map(|node| node.raft_addr().map(str::to_owned))
            .collect::<anyhow::Result<_>>()?;
        for (index, node) in cluster.nodes.iter_mut().enumerate() {
            if node.is_running()? {
                continue;
            }
            let status = node.wait_exit(READY_TIMEOUT).await?;
            anyhow::ensure!(
                node.log()?.contains("--rejoin"),
                "it ended with {status} and names no cure: {problem:#}"
            );
            let peer = peers.get((index + 1) % peers.len()).context("another node")?;
            node.launch(&["--rejoin", "--join", peer])?;
            replaced += 1;
        }
    }
    anyhow::bail!("the cluster did not become complete")
}

/// Waits a while for the cluster to be complete. Fails at once if a node has ended.
async fn wait_until_complete(cluster: &mut Cluster) -> anyhow::Result<()> {
    for node in &mut cluster.nodes {
        anyhow::ensure!(node.is_running()?, "node {} has ended", node.number());
        node.wait_until_listening().await?;
    }
    tokio::select! {
        ready = cluster.ready() => ready,
        () = tokio::time::sleep(EXIT_CHECK_INTERVAL) => Err(anyhow::anyhow!("not yet")),
    }
}

/// Reads messages through one node, and compares them. Returns `false` if the node has found damage
/// meanwhile, and has ended.
async fn shows_nothing_wrong<'a>(
    cluster: &mut Cluster,
    node: usize,
    contents: impl Iterator<Item = (&'a String, &'a String)>,
) -> anyhow::Result<bool> {
    let url = cluster.urls()?.get(node).cloned().context("no such node")?;
    let client = &cluster.client;
    let node = cluster.nodes.get_mut(node).context("no such node")?;
    for (id, content) in contents {
        let shown = wait::until("the message is shown", READY_TIMEOUT, async || {
            if !node.is_running()? {
                return Ok(Some(Ok(false)));
            }
            let response = client.get(&format!("{url}/api/v1/messages/{id}")).await?;
            // The node may report damage until another node has sent it a copy.
            if response.status >= 500 {
                anyhow::bail!("{}: {}", response.status, response.body);
            }
            let shown = response.success()?;
            let right = shown.text("content")? == content;
            Ok(Some(if right { Ok(true) } else { Err(anyhow::anyhow!("{id} is shown as {}", shown.body)) }))
        });
        if !shown.await?? {
            return Ok(false);
        }
    }
    Ok(true)
}
