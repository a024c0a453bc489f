//! A cluster that works on while a follower is down, for tests of how that follower catches up.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, ensure};
use rustix::process::Signal;

use crate::cluster::{Cluster, Group};
use crate::ledger::{Expectation, Ledger};
use crate::load::Load;
use crate::node::Node;
use crate::receiver::Receiver;
use crate::support::{TARGETS, finish_and_verify, metric, receiver, send_megabyte};
use crate::test_dir::TestDir;
use crate::wait;

/// Time limit of each step.
pub const TIMEOUT: Duration = Duration::from_secs(180);
/// So few that most messages get a log entry of their own.
const SENDERS: usize = 8;
const PACE: Duration = Duration::from_millis(100);
/// The node that goes away, and the others, which get the load.
const FOLLOWER: usize = 2;
const OTHERS: [usize; 2] = [0, 1];

/// The environment of nodes whose log soon overflows, and that run without the disk shim.
pub fn small_log() -> [(&'static str, String); 2] {
    [("MESSAGE_HUB_RAFT__LOG_BYTES", "16MiB".to_owned()), ("LD_PRELOAD", String::new())]
}

/// A cluster under load whose follower was killed.
pub struct Absence {
    /// Its three nodes.
    pub cluster: Cluster,
    receiver: Receiver,
    ledger: Arc<Ledger>,
    load: Load,
    /// The follower has no later entry.
    pub last_index: u64,
}

impl Absence {
    /// Kills the follower, and starts the load.
    pub async fn begin(mut cluster: Cluster) -> anyhow::Result<Self> {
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
    pub async fn long(dir: &TestDir) -> anyhow::Result<Self> {
        let absence = Self::begin(Cluster::start_with(dir, 3, &[], &small_log()).await?).await?;
        absence.overflow_logs().await?;
        Ok(absence)
    }

    /// The node that was killed.
    pub fn follower(&mut self) -> &mut Node {
        &mut self.cluster.nodes[FOLLOWER]
    }

    /// The group `messages`, as this node sees it.
    pub async fn group(&self, node: usize) -> anyhow::Result<Group> {
        wait::until("the node answers", TIMEOUT, async || {
            Ok(Some(self.cluster.view(node).await?.groups.messages()?.clone()))
        })
        .await
    }

    /// Sends this many messages of a megabyte.
    pub async fn store_megabytes(&self, count: usize) -> anyhow::Result<()> {
        for (number, target) in (0..count).zip(TARGETS.iter().cycle()) {
            let id = send_megabyte(&self.cluster, 0, target, &number.to_string()).await?;
            self.ledger.set_expectation(&id, Expectation::Arrives);
        }
        Ok(())
    }

    /// Sends until the other nodes have purged entries that the follower lacks.
    pub async fn overflow_logs(&self) -> anyhow::Result<()> {
        for node in OTHERS {
            while self.group(node).await?.purged_index <= self.last_index {
                self.store_megabytes(1).await?;
            }
        }
        Ok(())
    }

    /// Sends as fast as possible until the groups of the other nodes are as wanted.
    pub async fn add_entries(&self, until: impl Fn(&Group) -> bool) -> anyhow::Result<()> {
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

    /// Kills the other nodes, and starts them again after `prepare`.
    pub async fn restart_others(&mut self, prepare: impl Fn(&mut Node)) -> anyhow::Result<()> {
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
    pub fn logged(&self, text: &str) -> anyhow::Result<usize> {
        OTHERS.iter().map(|node| Ok(self.cluster.nodes[*node].log()?.matches(text).count())).sum()
    }

    /// The explanation of the overview's finding of this kind, if there is one.
    pub async fn finding(&self, kind: &str) -> anyhow::Result<Option<String>> {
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
    pub async fn end(self, snapshots: u32) -> anyhow::Result<()> {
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
