//! Tests a node that returns with an old copy of its folder, while only one other node has the entries that
//! it lacks.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use hub_core::id::{NodeId, RequestId};
use hub_core::membership::headroom::DiskHeadroom;
use hub_core::port::{Clock, Replicator, Submitted};
use openraft::ChangeMembers;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::raft::{AppendEntriesRequest, VoteRequest};
use prometheus::Registry;
use tempfile::TempDir;
use uuid::Uuid;

use super::Group;
use crate::config::GroupOptions;
use crate::network::{GroupEndpoint, Transport};
use crate::proto as pb;
use crate::state_machine::{MemoryOptions, MemoryState, View};
use crate::testing::{SystemClock, TEST_TIMEOUT, transport, wait_until};
use crate::toy::{Set, Toy};
use crate::type_config::{LogId, NodeAddr, Vote};

/// The node that has all entries.
const COMPLETE: u64 = 1;
/// The node that led while they were written, and returns with an old copy.
const OLD: u64 = 2;
/// The node that has none of them.
const LAGGING: u64 = 3;
const WRITES: usize = 30;

struct Node {
    transport: Transport,
    address: String,
    toys: Group<MemoryState<Toy>>,
    view: View<Toy>,
}

impl Node {
    async fn open(dir: &Path, transport: Transport, address: String) -> Self {
        let (machine, view) = MemoryOptions { dir: dir.join("state") }.build::<Toy>().unwrap();
        let options = GroupOptions::new("toys", dir.to_owned());
        let toys = Group::open(options, machine, &transport, None, &Registry::new()).await.unwrap();
        Self { transport, address, toys, view }
    }

    async fn stop(self) {
        self.transport.shutdown().await;
        self.toys.shutdown().await;
    }

    async fn last(&self) -> Option<LogId> {
        self.toys.core.raft.last_log_id().await.unwrap()
    }

    /// Whether it would consider a candidate whose log ends at `last`.
    async fn considers(&self, last: Option<LogId>) -> bool {
        let request = VoteRequest::new(Vote::new(1_000, LAGGING), last);
        self.toys.core.pre_vote(request).await.is_ok()
    }
}

struct Cluster {
    dir: TempDir,
    nodes: BTreeMap<u64, Node>,
}

fn copy_dir(from: &Path, to: &Path) {
    std::fs::create_dir(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap().map(Result::unwrap) {
        if entry.file_type().unwrap().is_dir() {
            copy_dir(&entry.path(), &to.join(entry.file_name()));
        } else {
            std::fs::copy(entry.path(), to.join(entry.file_name())).unwrap();
        }
    }
}

impl Cluster {
    /// Three voters, of which `OLD` and `COMPLETE` have acknowledged writes that `LAGGING` lacks.
    async fn with_lagging_node() -> Self {
        let mut cluster = Self { dir: tempfile::tempdir().unwrap(), nodes: BTreeMap::new() };
        for id in [COMPLETE, OLD, LAGGING] {
            cluster.start(id, DiskHeadroom::Enough).await;
        }
        cluster.bootstrap().await;
        cluster.stop(OLD).await;
        copy_dir(&cluster.dir.path().join(OLD.to_string()), &cluster.dir.path().join("copy"));
        cluster.start(OLD, DiskHeadroom::Enough).await;
        let old = &cluster.nodes[&OLD].toys;
        wait_until("the transfer", async || {
            let deadline = SystemClock.instant() + Duration::from_secs(2);
            old.status().leadership.ready
                || old.transfer(Some(NodeId(OLD)), deadline).await == Ok(NodeId(OLD))
        })
        .await;
        // A node with a full disk takes heartbeats and votes, but no entries.
        cluster.nodes[&LAGGING].transport.headroom().set(DiskHeadroom::Exhausted);
        for number in 0..WRITES {
            let command = Set::Key(number.to_string(), "value".to_owned());
            let proposal = Submitted { request: RequestId(Uuid::from_u128(number as u128 + 1)), command };
            wait_until("a write", async || {
                old.propose(proposal.clone(), SystemClock.instant() + TEST_TIMEOUT).await.is_ok()
            })
            .await;
        }
        assert!(cluster.nodes[&LAGGING].view.view().keys.is_empty());
        cluster
    }

    async fn bootstrap(&self) {
        let first = &self.nodes[&COMPLETE];
        first.toys.initialize(&first.address).await.unwrap();
        wait_until("a leader", async || first.toys.status().leadership.ready).await;
        for id in [OLD, LAGGING] {
            let address = NodeAddr { addr: self.nodes[&id].address.clone() };
            first.toys.core.raft.add_learner(id, address).await.unwrap();
        }
        let all: BTreeSet<u64> = self.nodes.keys().copied().collect();
        let change = || first.toys.core.raft.change_membership(ChangeMembers::ReplaceAllVoters(all.clone()));
        wait_until("the change", async || change().await.is_ok()).await;
        wait_until("three voters", async || {
            self.nodes.values().all(|node| node.toys.status().voters.len() == 3)
        })
        .await;
    }

    async fn start(&mut self, id: u64, headroom: DiskHeadroom) {
        let (transport, address) = transport(id).await;
        transport.headroom().set(headroom);
        for (other, node) in &self.nodes {
            transport.set_address(NodeId(*other), &node.address);
            node.transport.record_verified_address(NodeId(id), &address);
        }
        let node = Node::open(&self.dir.path().join(id.to_string()), transport, address).await;
        self.nodes.insert(id, node);
    }

    async fn stop(&mut self, id: u64) {
        self.nodes.remove(&id).unwrap().stop().await;
    }

    /// Starts `OLD` from its copy. It takes no entries, so it cannot catch up yet.
    async fn restore(&mut self) {
        let folder = self.dir.path().join(OLD.to_string());
        std::fs::remove_dir_all(&folder).unwrap();
        std::fs::rename(self.dir.path().join("copy"), folder).unwrap();
        self.start(OLD, DiskHeadroom::Exhausted).await;
        assert!(self.nodes[&OLD].view.view().keys.is_empty(), "the copy is not old");
    }

    /// Starts the nodes that are down, lets all catch up, and checks that each has all writes and votes
    /// again.
    async fn check_nothing_is_lost(mut self) {
        for id in [COMPLETE, OLD, LAGGING] {
            match self.nodes.get(&id) {
                Some(node) => node.transport.headroom().set(DiskHeadroom::Enough),
                None => self.start(id, DiskHeadroom::Enough).await,
            }
        }
        for node in self.nodes.values() {
            wait_until("a read", async || {
                node.toys.read_barrier(SystemClock.instant() + TEST_TIMEOUT).await.is_ok()
            })
            .await;
            assert_eq!(node.view.view().keys.len(), WRITES);
            wait_until("the end of the hold", async || node.considers(None).await).await;
        }
        for node in self.nodes.into_values() {
            node.stop().await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn after_an_election_it_neither_elects_the_lagging_node_nor_follows_an_earlier_leader() {
    let mut cluster = Cluster::with_lagging_node().await;
    let earlier = cluster.nodes[&OLD].toys.core.raft.server_metrics().borrow_watched().vote;
    // Only the new leader can answer: the lagging node is down when the old copy returns.
    cluster.stop(OLD).await;
    let complete = &cluster.nodes[&COMPLETE].toys.core;
    wait_until("an election", async || complete.leading().is_some()).await;
    let is_new = complete.leading() > Some(*earlier.leader_id());
    let lagging = cluster.nodes[&LAGGING].last().await;
    cluster.stop(LAGGING).await;
    cluster.restore().await;
    cluster.stop(COMPLETE).await;

    let old = &cluster.nodes[&OLD];
    assert!(!old.considers(lagging).await);
    let heartbeat =
        AppendEntriesRequest { vote: earlier, prev_log_id: None, entries: Vec::new(), leader_commit: None };
    // On a busy machine, the election may have come before the old leader stopped.
    assert_eq!(old.toys.core.heartbeat(heartbeat).await.is_err(), is_new);
    cluster.check_nothing_is_lost().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_a_leader_it_elects_only_the_node_that_has_all_entries() {
    let mut cluster = Cluster::with_lagging_node().await;
    let lagging = cluster.nodes[&LAGGING].last().await;
    for id in [LAGGING, OLD, COMPLETE] {
        cluster.stop(id).await;
    }
    cluster.start(COMPLETE, DiskHeadroom::Enough).await;
    cluster.restore().await;

    assert!(!cluster.nodes[&OLD].considers(lagging).await);
    wait_until("an election with its vote", async || cluster.nodes[&COMPLETE].toys.core.leading().is_some())
        .await;
    cluster.check_nothing_is_lost().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_lagging_node_tells_it_what_is_committed() {
    let mut cluster = Cluster::with_lagging_node().await;
    let committed = cluster.nodes[&OLD].toys.core.raft.metrics().borrow_watched().local_committed;
    let metrics = cluster.nodes[&LAGGING].toys.core.raft.metrics();
    wait_until("a heartbeat", async || metrics.borrow_watched().cluster_committed >= committed).await;
    let lagging = cluster.nodes[&LAGGING].last().await;
    cluster.stop(COMPLETE).await;
    cluster.stop(OLD).await;
    cluster.restore().await;

    assert!(!cluster.nodes[&OLD].considers(lagging).await);
    cluster.check_nothing_is_lost().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_leader_requires_all_that_its_predecessor_has_committed() {
    let mut cluster = Cluster::with_lagging_node().await;
    let acknowledged = cluster.nodes[&OLD].toys.core.raft.metrics().borrow_watched().local_committed;
    cluster.stop(OLD).await;
    let complete = &cluster.nodes[&COMPLETE].toys.core;
    wait_until("an answer that covers all writes", async || {
        let reply = GroupEndpoint::recall(&**complete, NodeId(OLD)).await.unwrap();
        let required = reply.answer.and_then(|answer| answer.required);
        complete.leading().is_some() && required.as_ref().map(pb::log_id_from_proto) >= acknowledged
    })
    .await;
    cluster.check_nothing_is_lost().await;
}
