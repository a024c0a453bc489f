//! A healthy leader keeps leading: pauses, delays, lost packets and broken connections do not depose it if they are shorter than
//! an election timeout.

use std::fs::File;
use std::io::Write;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::Context;
use hub_chaos_tests::cluster::Cluster;
use hub_chaos_tests::folder::Folder;
use hub_chaos_tests::ledger::Ledger;
use hub_chaos_tests::load::Load;
use hub_chaos_tests::node::Node;
use hub_chaos_tests::wire::Wire;
use hub_chaos_tests::{scenario, shim, sizes};

use crate::support::{TARGETS, accepted, delivered, receiver};

const NODES: u8 = 3;
/// How long a node is frozen.
const PAUSE: Duration = Duration::from_millis(150);
/// The pause between two faults.
const REST: Duration = Duration::from_millis(350);

#[test]
fn a_healthy_leader_stays() -> anyhow::Result<()> {
    scenario::run("steady", stays)
}

async fn stays(folder: &Folder) -> anyhow::Result<()> {
    let wires: Vec<Wire> = (1..=NODES).map(Wire::to).collect();
    let library = shim::compile(folder.path())?;
    let nodes = wires.iter().zip(1..).map(|(wire, number)| {
        let mut node = Node::new(number, &library, folder.path(), &[])?;
        node.set("MESSAGE_HUB_RAFT__ADVERTISE", &wire.address().to_string());
        anyhow::Ok(node)
    });
    let cluster = Cluster::of(nodes.collect::<Result<_, _>>()?).await?;
    let receiver = receiver(&cluster, Duration::ZERO).await?;
    let ledger = Arc::new(Ledger::default());
    let load = Load::start(&cluster.client, cluster.urls()?, &TARGETS, 16, &ledger);
    accepted(&ledger, 50).await?;
    let disk = BusyDisk::start(folder.path());
    let before = led(&cluster).await?;
    for round in 0..sizes::of_this_run().short_faults {
        trouble(&cluster, &wires, round).await?;
        anyhow::ensure!(
            led(&cluster).await? == before,
            "round {round}: {:?}, before {before:?}",
            led(&cluster).await?
        );
    }
    anyhow::ensure!(disk.stop()? > 0, "the disk was not busy");
    let mistaken = |node: &Node| node.log().is_ok_and(|log| log.contains("the leader's process has died"));
    anyhow::ensure!(cluster.nodes.iter().any(mistaken), "no node took the leader for dead");
    load.finish().await;
    delivered(&ledger, &receiver).await.map(drop)
}

/// The leaders of both groups and their terms.
async fn led(cluster: &Cluster) -> anyhow::Result<[(Option<u64>, u64); 2]> {
    let groups = cluster.view(0).await?.groups;
    let messages = groups.messages()?;
    Ok([(groups.control.leader, groups.control.term), (messages.leader, messages.term)])
}

/// Causes one fault: each round a different one, and every three rounds at the next node.
async fn trouble(cluster: &Cluster, wires: &[Wire], round: usize) -> anyhow::Result<()> {
    let at = round / 3 % wires.len();
    let node = cluster.nodes.get(at).context("a node")?;
    let wire = wires.get(at).context("a wire")?;
    match round % 3 {
        0 => {
            node.freeze().await?;
            tokio::time::sleep(PAUSE).await;
            node.thaw()?;
        }
        1 => anyhow::ensure!(wire.cut() > 0, "nothing was connected"),
        // The next node loses its connections while this one refuses new ones, so it takes this one for dead.
        _ => {
            wire.refuse(true);
            let next = wires.get((at + 1) % wires.len()).context("a wire")?;
            anyhow::ensure!(next.cut() > 0, "nothing was connected");
            tokio::time::sleep(PAUSE).await;
            wire.refuse(false);
        }
    }
    tokio::time::sleep(REST).await;
    Ok(())
}

/// Keeps the disk busy: writes and syncs large files while the nodes run.
struct BusyDisk {
    stop: Arc<AtomicBool>,
    work: std::thread::JoinHandle<std::io::Result<usize>>,
}

impl BusyDisk {
    fn start(folder: &Path) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let path = folder.join("busy");
        let stopped = Arc::clone(&stop);
        let work = std::thread::spawn(move || {
            let part = vec![7; 4 << 20];
            let mut written = 0;
            while !stopped.load(Ordering::SeqCst) {
                let mut file = File::create(&path)?;
                file.write_all(&part)?;
                file.sync_all()?;
                written += 1;
            }
            std::fs::remove_file(&path)?;
            Ok(written)
        });
        Self { stop, work }
    }

    /// How often it has written.
    fn stop(self) -> anyhow::Result<usize> {
        self.stop.store(true, Ordering::SeqCst);
        let written = self.work.join().map_err(|_| anyhow::anyhow!("the writer panicked"))?;
        Ok(written?)
    }
}
