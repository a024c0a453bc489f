//! A healthy leader keeps leading: pauses, delays, lost packets and broken connections do not depose it if
//! they are shorter than an election timeout.

use std::fs::File;
use std::io::Write;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::Context;
use hub_chaos_tests::cluster::Cluster;
use hub_chaos_tests::ledger::Ledger;
use hub_chaos_tests::load::Load;
use hub_chaos_tests::node::Node;
use hub_chaos_tests::proxy::FaultProxy;
use hub_chaos_tests::support::{TARGETS, accepted, delivered, receiver};
use hub_chaos_tests::test_dir::TestDir;
use hub_chaos_tests::{scenario, shim, sizes};

const NODES: u8 = 3;
/// How long a node is frozen.
const FREEZE_DURATION: Duration = Duration::from_millis(150);
/// The pause between two faults.
const FAULT_INTERVAL: Duration = Duration::from_millis(350);

async fn leader_stays(dir: &TestDir) -> anyhow::Result<()> {
    let proxies: Vec<FaultProxy> = (1..=NODES).map(FaultProxy::to).collect();
    let library = shim::compile(dir.path())?;
    let nodes = proxies.iter().zip(1..).map(|(proxy, number)| {
        let mut node = Node::new(number, &library, dir.path(), &[])?;
        node.set_env("MESSAGE_HUB_RAFT__ADVERTISE", &proxy.address().to_string());
        anyhow::Ok(node)
    });
    let cluster = Cluster::from_nodes(nodes.collect::<Result<_, _>>()?).await?;
    let receiver = receiver(&cluster, Duration::ZERO).await?;
    let ledger = Arc::new(Ledger::default());
    let load = Load::start(&cluster.client, cluster.urls()?, &TARGETS, 16, &ledger);
    accepted(&ledger, 50).await?;
    let disk = BusyDisk::start(dir.path());
    let before = leaders_and_terms(&cluster).await?;
    for round in 0..sizes::current().short_faults {
        inject_fault(&cluster, &proxies, round).await?;
        anyhow::ensure!(
            leaders_and_terms(&cluster).await? == before,
            "round {round}: {:?}, before {before:?}",
            leaders_and_terms(&cluster).await?
        );
    }
    anyhow::ensure!(disk.stop()? > 0, "the disk was not busy");
    let mistaken = |node: &Node| node.log().is_ok_and(|log| log.contains("the leader's process has died"));
    anyhow::ensure!(cluster.nodes.iter().any(mistaken), "no node took the leader for dead");
    load.finish().await;
    delivered(&ledger, &receiver).await.map(drop)
}

/// The leaders of both groups and their terms.
async fn leaders_and_terms(cluster: &Cluster) -> anyhow::Result<[(Option<u64>, u64); 2]> {
    let groups = cluster.view(0).await?.groups;
    let messages = groups.messages()?;
    Ok([(groups.control.leader, groups.control.term), (messages.leader, messages.term)])
}

/// Causes one fault: each round a different one, and every three rounds at the next node.
async fn inject_fault(cluster: &Cluster, proxies: &[FaultProxy], round: usize) -> anyhow::Result<()> {
    let at = round / 3 % proxies.len();
    let node = cluster.nodes.get(at).context("a node")?;
    let proxy = proxies.get(at).context("a wire")?;
    match round % 3 {
        0 => {
            node.freeze().await?;
            tokio::time::sleep(FREEZE_DURATION).await;
            node.thaw()?;
        }
        1 => anyhow::ensure!(proxy.drop_connections() > 0, "nothing was connected"),
        // The next node loses its connections while this one refuses new ones, so it takes this one for dead.
        _ => {
            proxy.set_refusing(true);
            let next = proxies.get((at + 1) % proxies.len()).context("a wire")?;
            anyhow::ensure!(next.drop_connections() > 0, "nothing was connected");
            tokio::time::sleep(FREEZE_DURATION).await;
            proxy.set_refusing(false);
        }
    }
    tokio::time::sleep(FAULT_INTERVAL).await;
    Ok(())
}

/// Keeps the disk busy: writes and syncs large files while the nodes run.
struct BusyDisk {
    stop: Arc<AtomicBool>,
    work: std::thread::JoinHandle<std::io::Result<usize>>,
}

impl BusyDisk {
    fn start(dir: &Path) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let path = dir.join("busy");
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

mod extended {
    use super::*;

    mod exclusive {
        use super::*;

        #[test]
        fn a_healthy_leader_stays() -> anyhow::Result<()> {
            scenario::run("steady", leader_stays)
        }
    }
}
