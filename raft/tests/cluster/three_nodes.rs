//! Tests of three nodes: forming a cluster, replicating, reading, and handing over leadership.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use hub_core::control::{Command, Reply};
use hub_core::id::{MessageId, NodeId, RequestId};
use hub_core::message::{Message, Priority, Record, Status};
use hub_core::port::{Clock, MessageReplicas, Replicator, Submitted, Trouble};
use hub_core::time::Timestamp;
use hub_raft::{JoinClient, JoinError, Peers, ReconcilerOptions, Refusal, RepairRpc};
use uuid::Uuid;

use crate::clock::SystemClock;
use crate::support::{
    Node, NodeConfig, TEST_TIMEOUT, deadline_in, key, random, spawn, stop_all, three_nodes, wait_for_voters,
    wait_until,
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn any_node_writes_and_any_node_reads_it_at_once() {
    let dir = tempfile::tempdir().unwrap();
    let nodes = three_nodes(dir.path(), |_| {}).await;
    for (number, node) in nodes.iter().enumerate() {
        let key = format!("key {number}");
        node.set(&key, "value").await.unwrap();
        for reader in &nodes {
            assert_eq!(reader.count(&key).await, 1, "node {} reads {key}", reader.id());
        }
    }
    assert_eq!(nodes[0].view.view().members.len(), 3);
    stop_all(nodes).await;
}

/// Waits until all nodes agree on the leader, because a node that knows no leader refuses a transfer at once.
async fn agreed_leader(nodes: &[Node]) -> NodeId {
    wait_until("one leader in the eyes of all", || async {
        let seen = [nodes[0].leader().await, nodes[1].leader().await, nodes[2].leader().await];
        seen.iter().all(|leader| *leader == seen[0]).then_some(seen[0])
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leadership_moves_when_asked_and_no_write_fails() {
    let dir = tempfile::tempdir().unwrap();
    let nodes = three_nodes(dir.path(), |_| {}).await;
    let toys = nodes[1].toys.clone();
    let writer = spawn(async move {
        for number in 0..300 {
            toys.propose(crate::support::set(&format!("key {number}"), "value"), deadline_in(TEST_TIMEOUT))
                .await
                .unwrap();
        }
    });
    for _ in 0..3 {
        let leader = agreed_leader(&nodes).await;
        // This works from any node.
        let moved = nodes[2].toys.transfer(None, deadline_in(TEST_TIMEOUT)).await.unwrap();
        assert_ne!(moved, leader);
    }
    let to = nodes[2].id();
    if agreed_leader(&nodes).await != to {
        assert_eq!(nodes[0].toys.transfer(Some(to), deadline_in(TEST_TIMEOUT)).await.unwrap(), to);
    }
    writer.await.unwrap();
    for number in 0..300 {
        assert_eq!(nodes[2].count(&format!("key {number}")).await, 1);
    }
    stop_all(nodes).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_tells_the_others_what_is_wrong_with_it() {
    let dir = tempfile::tempdir().unwrap();
    let nodes = three_nodes(dir.path(), |_| {}).await;
    let trouble = Trouble { check: "disk".into(), detail: "too little".into(), failing: true };
    let reported = trouble.clone();
    nodes[1].transport.set_troubles_source(Arc::new(move || vec![reported.clone()]));
    let peers = Peers::new(&nodes[0].transport);
    let others = vec![nodes[1].id(), nodes[2].id()];
    assert_eq!(peers.probe_available(others).await.len(), 2);
    assert_eq!(peers.troubles(nodes[1].id()), [trouble]);
    assert!(peers.troubles(nodes[2].id()).is_empty());
    stop_all(nodes).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_silent_node_does_not_make_the_clocks_of_the_others_seem_slow() {
    let dir = tempfile::tempdir().unwrap();
    let nodes = three_nodes(dir.path(), |_| {}).await;
    let (silent, listener) = (NodeId(9), std::net::TcpListener::bind("127.0.0.1:0").unwrap());
    nodes[0].transport.record_verified_address(silent, &listener.local_addr().unwrap().to_string());

    let (began, limit) = (SystemClock.wall(), Duration::from_secs(1));
    let samples = Peers::new(&nodes[0].transport).sample_clocks_of([nodes[1].id(), silent], limit).await;

    // An estimate is off by at most half of its round trip.
    assert_eq!(samples.len(), 1);
    assert!(samples[0].wall >= began.plus(limit / 3), "{samples:?} after a round that began at {began}");
    let moment = samples[0].moment.unwrap();
    assert!(moment.time.min(moment.date) >= began.plus(limit / 3), "{moment:?}");
    stop_all(nodes).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_removed_node_leaves_both_groups() {
    let dir = tempfile::tempdir().unwrap();
    let nodes = three_nodes(dir.path(), |_| {}).await;
    let gone = nodes[2].id();
    let command = Command::Remove { node: gone };
    let proposal = Submitted { request: RequestId(Uuid::nil()), command };
    let done = nodes[1].control.propose(proposal, deadline_in(TEST_TIMEOUT)).await.unwrap();
    assert_eq!(done.reply, Reply::Done);
    for node in &nodes[..2] {
        wait_for_voters(node, 2).await;
        wait_until("the node gone", || async { (!node.toys.status().has_member(gone)).then_some(()) }).await;
    }
    nodes[0].set("after", "value").await.unwrap();
    assert_eq!(nodes[1].count("after").await, 1);
    // No node admits it any more, and it learns this when it asks.
    let poller = spawn(Peers::new(&nodes[2].transport).run(move || vec![NodeId(1)]));
    let refused = tokio::time::timeout(TEST_TIMEOUT, nodes[2].transport.expelled()).await.unwrap();
    assert_eq!(refused, Refusal::Removed);
    poller.abort();
    let mut nodes = nodes;
    let plan = nodes.pop().unwrap().stop().await;
    for node in &nodes {
        let join_client = JoinClient { key: key(), tls: Arc::default(), boot: random() };
        wait_until("its refusal", || async {
            let refused = join_client.join(&node.address(), &plan.card, TEST_TIMEOUT).await.unwrap_err();
            (refused == JoinError::Removed).then_some(())
        })
        .await;
    }
    stop_all(nodes).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dead_voter_is_removed_once_its_successor_votes() {
    let dir = tempfile::tempdir().unwrap();
    let reconciler = ReconcilerOptions {
        remove_dead_after: Duration::from_secs(2).into(),
        ..ReconcilerOptions::default()
    };
    let plan =
        |name: &str| NodeConfig { reconciler: reconciler.clone(), ..NodeConfig::new(dir.path().join(name)) };
    let mut nodes = vec![Node::bootstrap(plan("a")).await];
    let peers = [nodes[0].address()];
    for name in ["b", "c"] {
        nodes.push(Node::join(plan(name), &peers).await);
    }
    wait_for_voters(&nodes[0], 3).await;
    let dead = nodes.pop().unwrap();
    let gone = dead.id();
    dead.stop().await;
    nodes.push(Node::join(plan("d"), &peers).await);
    for node in &nodes {
        wait_until("the dead removed", || async {
            let left = |status: hub_raft::GroupStatus| status.voters.len() == 3 && !status.has_member(gone);
            (left(node.control.status()) && left(node.toys.status())).then_some(())
        })
        .await;
    }
    nodes[2].set("key", "value").await.unwrap();
    stop_all(nodes).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leadership_is_watched_and_ready_after_an_entry_of_its_term() {
    let dir = tempfile::tempdir().unwrap();
    let nodes = three_nodes(dir.path(), |_| {}).await;
    let leader = nodes[0].leader().await;
    let node = nodes.iter().find(|node| node.id() == leader).unwrap();
    wait_until("a ready leader", || async { node.toys.leadership().ready.then_some(()) }).await;
    let seen = node.toys.leadership();
    let toys = node.toys.clone();
    let change = spawn(async move { toys.leadership_changed(seen).await });
    let moved = node.toys.transfer(None, deadline_in(TEST_TIMEOUT)).await.unwrap();
    let changed = tokio::time::timeout(TEST_TIMEOUT, change).await.unwrap().unwrap();
    assert!(!changed.ready && changed != seen, "{changed:?}");
    assert!(nodes.iter().any(|node| node.id() == moved));
    stop_all(nodes).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_second_node_follows_until_there_is_a_third() {
    let dir = tempfile::tempdir().unwrap();
    let first = Node::bootstrap(NodeConfig::new(dir.path().join("a"))).await;
    let second = Node::join(NodeConfig::new(dir.path().join("b")), &[first.address()]).await;
    wait_until("a learner in both", || async {
        let known = |status: hub_raft::GroupStatus| status.learners == [second.id()];
        (known(first.control.status()) && known(first.toys.status())).then_some(())
    })
    .await;
    first.set("key", "value").await.unwrap();
    assert_eq!(second.count("key").await, 1);
    // The first node continues without the second, which does not vote.
    let plan = second.stop().await;
    first.set("key", "again").await.unwrap();
    let second = Node::join(plan, &[first.address()]).await;
    let seen = tokio::time::timeout(Duration::from_secs(60), second.count("key")).await.unwrap();
    assert_eq!(seen, 2);
    stop_all(vec![first, second]).await;
}

/// Has one message.
struct Copies(Record);

#[async_trait]
impl MessageReplicas for Copies {
    async fn fetch(&self, id: MessageId) -> Option<Record> {
        (id == self.0.message.id).then(|| self.0.clone())
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_largest_message_can_be_copied_from_another_node() {
    let dir = tempfile::tempdir().unwrap();
    let first = Node::bootstrap(NodeConfig::new(dir.path().join("a"))).await;
    let second = Node::join(NodeConfig::new(dir.path().join("b")), &[first.address()]).await;
    let message = Message {
        id: MessageId(Uuid::from_u128(7)),
        sender: "sender".parse().unwrap(),
        target: "target".parse().unwrap(),
        message_type: "type".into(),
        // Each quote takes two bytes on its way.
        content: "\"".repeat(3 << 20).into(),
        metadata: None,
        priority: Priority::new(5).unwrap(),
        created_at: Timestamp::EPOCH,
        expires_at: None,
        max_retries: None,
        traceparent: None,
        ordering_key: None,
        extras: None,
    };
    let record = Record {
        message,
        status: Status::Pending,
        retry_count: 0,
        processed_at: None,
        error_message: None,
        dead_reason: None,
        deliver_at: None,
        retry_at: None,
        holder: None,
        attempts: Vec::new(),
    };
    second.transport.set_repair_handler(Arc::new(Copies(record.clone())));
    let calls = RepairRpc::new(&first.transport);
    let copy = wait_until("a copy", || calls.fetch(record.message.id)).await;
    assert!(copy == record, "it has changed");
    stop_all(vec![first, second]).await;
}
