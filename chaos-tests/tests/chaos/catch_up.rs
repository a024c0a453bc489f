//! A follower that was down catches up under load: by the log, or by a snapshot, whatever happens to its transfer.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, ensure};
use hub_chaos_tests::cluster::{Cluster, Group};
use hub_chaos_tests::ledger::{Expectation, Ledger};
use hub_chaos_tests::load::Load;
use hub_chaos_tests::node::Node;
use hub_chaos_tests::proxy::FaultProxy;
use hub_chaos_tests::receiver::Receiver;
use hub_chaos_tests::test_dir::TestDir;
use hub_chaos_tests::{program, scenario, sizes, volume, wait};
use hyper::Method;
use rustix::process::Signal;

use crate::support::{TARGETS, finish_and_verify, metric, receiver, send_megabyte};
use crate::upgrade::released_cluster;

const TIMEOUT: Duration = Duration::from_secs(180);
/// So few that most messages get a log entry of their own.
const SENDERS: usize = 8;
const PACE: Duration = Duration::from_millis(100);
/// The node that goes away, and the others, which get the load.
const FOLLOWER: usize = 2;
const OTHERS: [usize; 2] = [0, 1];

/// The environment of nodes whose log soon overflows, and that run without the disk shim.
fn small_log() -> [(&'static str, String); 2] {
    [("MESSAGE_HUB_RAFT__LOG_BYTES", "16MiB".to_owned()), ("LD_PRELOAD", String::new())]
}

/// A cluster under load whose follower was killed.
struct Absence {
    cluster: Cluster,
    receiver: Receiver,
    ledger: Arc<Ledger>,
    load: Load,
    /// The follower has no later entry.
    last_index: u64,
}

impl Absence {
    async fn begin(mut cluster: Cluster) -> anyhow::Result<Self> {
        let receiver = receiver(&cluster, Duration::ZERO).await?;
        cluster.kill(FOLLOWER).await?;
        let last_index = cluster.view(0).await?.groups.messages()?.last_log_index;

        let ledger = Arc::new(Ledger::default());
        let mut urls = cluster.urls()?;
        urls.remove(FOLLOWER);
        let load = Load::paced(&cluster.client, urls, &TARGETS, (SENDERS, PACE), &ledger);
        Ok(Self { cluster, receiver, ledger, load, last_index })
    }

    /// An absence that has outlasted the logs.
    async fn long(dir: &TestDir) -> anyhow::Result<Self> {
        let absence = Self::begin(Cluster::start_with(dir, 3, &[], &small_log()).await?).await?;
        absence.overflow_logs().await?;
        Ok(absence)
    }

    fn follower(&mut self) -> &mut Node {
        &mut self.cluster.nodes[FOLLOWER]
    }

    async fn group(&self, node: usize) -> anyhow::Result<Group> {
        wait::until("the node answers", TIMEOUT, async || {
            Ok(Some(self.cluster.view(node).await?.groups.messages()?.clone()))
        })
        .await
    }

    async fn store_megabytes(&self, count: usize) -> anyhow::Result<()> {
        for (number, target) in (0..count).zip(TARGETS.iter().cycle()) {
            let id = send_megabyte(&self.cluster, 0, target, &number.to_string()).await?;
            self.ledger.set_expectation(&id, Expectation::Arrives);
        }
        Ok(())
    }

    async fn overflow_logs(&self) -> anyhow::Result<()> {
        for node in OTHERS {
            while self.group(node).await?.purged_index <= self.last_index {
                self.store_megabytes(1).await?;
            }
        }
        Ok(())
    }

    /// Sends as fast as possible until the groups of the other nodes are as wanted.
    async fn add_entries(&self, until: impl Fn(&Group) -> bool) -> anyhow::Result<()> {
        self.load.set_pace(Duration::ZERO);
        for node in OTHERS {
            wait::until("the log is long", TIMEOUT, async || {
                Ok(until(&self.group(node).await?).then_some(()))
            })
            .await?;
        }
        self.load.set_pace(PACE);
        Ok(())
    }

    async fn restart_others(&mut self, prepare: impl Fn(&mut Node)) -> anyhow::Result<()> {
        for node in &mut self.cluster.nodes[..FOLLOWER] {
            if node.is_running()? {
                node.signal(Signal::KILL)?;
            }
            node.wait_killed().await?;
            prepare(node);
        }
        for node in &mut self.cluster.nodes[..FOLLOWER] {
            node.launch(&[])?;
        }
        Ok(())
    }

    /// How often the other nodes have logged this.
    fn logged(&self, text: &str) -> anyhow::Result<usize> {
        OTHERS.iter().map(|node| Ok(self.cluster.nodes[*node].log()?.matches(text).count())).sum()
    }

    async fn finding(&self, kind: &str) -> anyhow::Result<Option<String>> {
        let overview = self
            .cluster
            .client
            .get(&format!("{}/api/v1/overview", self.cluster.urls()?[0]))
            .await?
            .success()?;
        let mut findings = overview.body["findings"].as_array().context("findings")?.iter();
        Ok(findings.find(|finding| finding["kind"] == kind).map(|finding| finding["explanation"].to_string()))
    }

    /// Checks that the running follower catches up with this many snapshots, and that every promise was kept.
    async fn end(self, snapshots: u32) -> anyhow::Result<()> {
        self.cluster.ready().await?;
        let installed =
            metric(&self.cluster, FOLLOWER, r#"hub_raft_snapshots_installed_total{group="messages"}"#)
                .await?;
        ensure!(installed == f64::from(snapshots), "{installed} snapshots were installed");

        wait::until("no node is behind", TIMEOUT, async || {
            Ok(self.finding("node_behind").await?.is_none().then_some(()))
        })
        .await?;
        finish_and_verify(&self.cluster, self.load, &self.ledger, &self.receiver).await
    }
}

#[test]
fn a_short_absence_is_served_from_the_log_by_a_leader_that_never_saw_the_follower() -> anyhow::Result<()> {
    scenario::run_concurrently("catch-up-log", async |dir| {
        let mut absence = Absence::begin(Cluster::start(dir, 3, &[]).await?).await?;
        absence.restart_others(|_| {}).await?;
        absence.add_entries(|group| group.snapshot_index > absence.last_index + 2_500).await?;

        absence.follower().start(&[]).await?;
        absence.end(0).await
    })
}

#[test]
fn a_follower_may_die_at_every_step_of_a_transfer() -> anyhow::Result<()> {
    scenario::run_concurrently("catch-up-follower-dies", async |dir| {
        let mut absence = Absence::long(dir).await?;
        let follower = absence.follower();
        for point in ["chunk_stored=3", "received=1", "installing=1", "installed=1"] {
            follower.set_env("HUB_DIE_AT", &format!("snapshot_{point}"));
            follower.launch(&[])?;
            follower.wait_killed_within(TIMEOUT).await.context(point)?;
        }

        follower.set_env("HUB_DIE_AT", "");
        follower.start(&[]).await?;
        absence.end(1).await
    })
}

#[test]
fn a_leader_may_die_at_every_step_of_a_transfer() -> anyhow::Result<()> {
    scenario::run_concurrently("catch-up-leader-dies", async |dir| {
        let mut absence = Absence::long(dir).await?;
        for point in ["opened=1", "chunk_sent=3", "sent=1", "acknowledged=1"] {
            absence.restart_others(|node| node.set_env("HUB_DIE_AT", &format!("snapshot_{point}"))).await?;
            // The follower runs on, with what each leader has left.
            if !absence.follower().is_running()? {
                absence.follower().launch(&[])?;
            }
            wait::until(point, TIMEOUT, async || {
                let [first, second, _] = &mut absence.cluster.nodes[..] else { anyhow::bail!("three nodes") };
                Ok((!first.is_running()? || !second.is_running()?).then_some(()))
            })
            .await?;
        }

        absence.restart_others(|node| node.set_env("HUB_DIE_AT", "")).await?;
        absence.end(1).await
    })
}

#[test]
fn a_follower_that_freezes_for_ten_seconds_in_its_install_needs_one_snapshot() -> anyhow::Result<()> {
    scenario::run_concurrently("catch-up-frozen", async |dir| {
        let mut absence = Absence::long(dir).await?;
        absence.follower().set_env("HUB_FREEZE_AT", "snapshot_installing");
        absence.follower().launch(&[])?;
        absence.follower().wait_frozen().await?;

        // More than the log keeps for a node that is away.
        let (stored, ()) =
            tokio::join!(absence.store_megabytes(35), tokio::time::sleep(Duration::from_secs(10)));
        stored?;
        absence.follower().thaw()?;
        absence.end(1).await
    })
}

#[test]
fn a_transfer_over_a_slow_link_shows_its_progress_and_outlasts_lost_connections() -> anyhow::Result<()> {
    scenario::run_concurrently("catch-up-slow", async |dir| {
        let mut absence = Absence::long(dir).await?;
        absence.store_megabytes(30).await?;
        let proxy = FaultProxy::to(3);
        absence.follower().set_env("MESSAGE_HUB_RAFT__ADVERTISE", &proxy.address().to_string());
        absence.follower().launch(&[])?;

        let leader = absence.cluster.messages_leader().await?;
        for share in [4, 2] {
            wait::until("a part is sent", TIMEOUT, async || {
                let follower = absence.group(leader).await?.catching_up.pop();
                Ok(follower
                    .filter(|one| (one.snapshot_bytes / share..one.snapshot_bytes).contains(&one.sent_bytes)))
            })
            .await?;
            ensure!(proxy.drop_connections() > 0);
        }

        absence.cluster.ready().await?;
        ensure!(absence.logged("did not get its snapshot")? == 0, "the transfer began again");
        absence.end(1).await
    })
}

#[test]
fn a_transfer_that_pins_too_much_ends_and_says_why() -> anyhow::Result<()> {
    scenario::run_concurrently("catch-up-bound", async |dir| {
        let mut absence = Absence::long(dir).await?;
        absence.follower().set_env("HUB_FREEZE_AT", "snapshot_chunk_stored");
        absence.follower().launch(&[])?;
        absence.follower().wait_frozen().await?;

        // The follower takes one chunk for each 20 MB that the cluster accepts.
        absence.last_index = absence.group(0).await?.last_log_index;
        while absence.logged("raise raft.log_bytes")? == 0 {
            absence.store_megabytes(20).await?;
            absence.follower().thaw()?;
            absence.follower().wait_frozen().await?;
        }
        absence.follower().kill().await?;
        absence.overflow_logs().await?;

        absence.follower().set_env("HUB_FREEZE_AT", "");
        absence.follower().start(&[]).await?;
        absence.end(1).await
    })
}

#[test]
fn an_emptied_node_rejoins_full_volumes_and_is_a_finding_while_it_lacks_room() -> anyhow::Result<()> {
    scenario::run_concurrently("catch-up-full", async |dir| {
        let megabytes = sizes::current().full_volume;
        let reserve = format!("messages.min_free_disk={}MiB", megabytes / 8);
        // The backlog alone exceeds the default limit, which would delete after a minute what the ledger reads back.
        let settings = [reserve.as_str(), "messages.retention_bytes=0"];
        let (_volumes, cluster) = volume::start_cluster(dir, 3, megabytes, &settings).await?;
        let mut absence = Absence::begin(cluster).await?;
        set_delivery(&absence.cluster, "pause").await?;
        absence.store_megabytes((megabytes << 20) * 6 / 10 / 1_000_000).await?;
        absence.overflow_logs().await?;

        let other_file = absence.follower().disk().root().join("other");
        std::fs::remove_dir_all(absence.follower().data())?;
        std::fs::write(&other_file, vec![0; megabytes << 19])?;
        let first = absence.cluster.nodes[0].raft_addr()?.to_owned();
        absence.follower().launch(&["--join", &first])?;

        let finding =
            wait::until("a finding", Duration::from_secs(60), async || absence.finding("node_behind").await)
                .await?;
        ensure!(finding.contains("node 4 does not catch up in messages: its disk lacks"), "{finding}");
        let leader = absence.cluster.messages_leader().await?;
        ensure!(metric(&absence.cluster, leader, r#"hub_check_status{check="replication"}"#).await? == 1.0);

        std::fs::remove_file(other_file)?;
        absence.cluster.ready().await?;
        ensure!(absence.logged("free disk space is low")? == 0, "messages were refused");
        set_delivery(&absence.cluster, "resume").await?;
        absence.end(1).await
    })
}

async fn set_delivery(cluster: &Cluster, action: &str) -> anyhow::Result<()> {
    for target in TARGETS {
        let url = format!("{}/api/v1/services/{target}/{action}", cluster.urls()?[0]);
        cluster.client.call(Method::PUT, &url, None, None).await?.success()?;
    }
    Ok(())
}

/// Nodes of the released version, one of which is down.
async fn released_absence(dir: &TestDir) -> anyhow::Result<Absence> {
    Absence::begin(released_cluster(dir, &small_log()).await?).await
}

#[test]
fn the_released_version_installs_a_snapshot_of_this_one() -> anyhow::Result<()> {
    scenario::run_concurrently("catch-up-released", async |dir| {
        let new = program::message_hub()?;
        let mut absence = released_absence(dir).await?;
        absence.restart_others(|node| node.set_program(&new)).await?;
        absence.overflow_logs().await?;

        absence.follower().start(&[]).await?;
        absence.end(1).await
    })
}

#[test]
fn this_version_installs_a_snapshot_of_the_released_one() -> anyhow::Result<()> {
    scenario::run_concurrently("catch-up-from-released", async |dir| {
        let mut absence = released_absence(dir).await?;
        absence.overflow_logs().await?;

        absence.follower().set_program(&program::message_hub()?);
        absence.follower().start(&[]).await?;
        absence.end(1).await
    })
}
