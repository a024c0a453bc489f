//! Tests of nodes that stop, return or lag behind, and of foreign nodes.

use std::sync::Arc;
use std::time::Duration;

use hub_core::id::NodeId;
use hub_core::port::{ProposeError, ReadError, Replicator};
use hub_raft::{ClusterKey, GroupOptions, JoinClient, JoinError, JoinRequest, Peers, Profile};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use crate::support::{
    CLUSTER, Node, NodeConfig, TEST_TIMEOUT, deadline_in, key, random, set, spawn, stop_all, three_nodes,
    wait_for_voters, wait_until,
};

fn take(nodes: &mut Vec<Node>, id: NodeId) -> Node {
    let at = nodes.iter().position(|node| node.id() == id).unwrap();
    nodes.remove(at)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nothing_answered_is_lost_or_done_twice_when_leaders_stop() {
    let dir = tempfile::tempdir().unwrap();
    let mut nodes = three_nodes(dir.path(), |_| {}).await;
    for round in 0..2 {
        let leader = nodes[0].leader().await;
        let writers: Vec<_> = nodes
            .iter()
            .filter(|node| node.id() != leader)
            .flat_map(|node| (0..20).map(|writer| (node.id(), node.toys.clone(), writer)).collect::<Vec<_>>())
            .map(|(node, toys, writer)| {
                spawn(async move {
                    for number in 0..20 {
                        let key = format!("{round} {node} {writer} {number}");
                        // On a busy machine, an election may take so long that writes are refused.
                        let done = wait_until("an answer", || async {
                            let done = toys.propose(set(&key, "value"), deadline_in(TEST_TIMEOUT / 2)).await;
                            Some(done).filter(|done| *done != Err(ProposeError::NoLeader))
                        })
                        .await;
                        assert!(done.is_ok(), "node {node}: {done:?}: {:?}", toys.status());
                    }
                })
            })
            .collect();
        tokio::time::sleep(Duration::from_millis(100)).await;
        let plan = take(&mut nodes, leader).stop().await;
        for writer in writers {
            writer.await.unwrap();
        }
        let peers: Vec<String> = nodes.iter().map(Node::address).collect();
        nodes.push(Node::join(plan, &peers).await);
        for node in &nodes {
            node.toys.read_barrier(deadline_in(TEST_TIMEOUT)).await.unwrap();
            let keys = node.toy.view().keys;
            assert_eq!(keys.len(), (round + 1) * 800);
            assert!(keys.values().all(|(_, count)| *count == 1), "a repeat was treated as a new request");
        }
    }
    stop_all(nodes).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_was_away_catches_up_by_log() {
    let dir = tempfile::tempdir().unwrap();
    let mut nodes = three_nodes(dir.path(), |_| {}).await;
    let leader = nodes[0].leader().await;
    let away = nodes.iter().map(Node::id).find(|id| *id != leader).unwrap();
    let plan = take(&mut nodes, away).stop().await;
    for number in 0..200 {
        nodes[0].set(&format!("key {number}"), "value").await.unwrap();
    }
    let peers: Vec<String> = nodes.iter().map(Node::address).collect();
    let back = Node::join(plan, &peers).await;
    assert_eq!(back.count("key 199").await, 1);
    assert_eq!(back.counter("hub_raft_snapshots_installed_total"), 0.0);
    nodes.push(back);
    stop_all(nodes).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_is_away_is_called_with_pauses() {
    let dir = tempfile::tempdir().unwrap();
    let mut nodes = three_nodes(dir.path(), |_| {}).await;
    let leader = nodes[0].leader().await;
    let away = nodes.iter().map(Node::id).find(|id| *id != leader).unwrap();
    let plan = take(&mut nodes, away).stop().await;
    let calls = calls_in_two_seconds(&plan.card.raft_addr).await;
    // Two groups send entries and heartbeats, each about ten times a second; without a backoff there are
    // thousands.
    assert!((1..200).contains(&calls), "{calls} calls in two seconds");
    stop_all(nodes).await;
}

/// Counts the calls to an address without answering them.
async fn calls_in_two_seconds(address: &str) -> u32 {
    let listener = TcpListener::bind(address).await.unwrap();
    let mut calls = 0;
    let hear = async {
        while listener.accept().await.is_ok() {
            calls += 1;
        }
    };
    assert!(tokio::time::timeout(Duration::from_secs(2), hear).await.is_err());
    calls
}

/// The number of state copies in the folders of these nodes.
fn snapshot_files(nodes: &[Node]) -> usize {
    let folders = nodes.iter().map(|node| node.plan.dir.join("toys").join("copies"));
    folders.map(|folder| std::fs::read_dir(folder).unwrap().count()).sum()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_was_away_for_long_catches_up_by_snapshot() {
    let dir = tempfile::tempdir().unwrap();
    let mut nodes = three_nodes(dir.path(), |options| {
        options.checkpoint_every = 50;
        options.keep_entries = 10;
    })
    .await;
    let leader = nodes[0].leader().await;
    let away = nodes.iter().map(Node::id).find(|id| *id != leader).unwrap();
    let away = take(&mut nodes, away);
    let had = away.toys.status().last_log_index;
    let plan = away.stop().await;
    let pressure = "x".repeat(4_000);
    for number in 0..400 {
        nodes[0].set(&format!("key {number}"), &pressure).await.unwrap();
    }
    for node in &nodes {
        wait_until("the log purged past it", || async {
            (node.toys.status().purged_index > had).then_some(())
        })
        .await;
    }
    assert!(calls_in_two_seconds(&plan.card.raft_addr).await > 0, "it is called while it is away");
    assert_eq!(snapshot_files(&nodes), 0, "none is made for a node that does not answer");
    let peers: Vec<String> = nodes.iter().map(Node::address).collect();
    let back = Node::join(plan, &peers).await;
    assert_eq!(back.count("key 399").await, 1);
    // The group counts it a moment after the state has arrived.
    wait_until("an installed copy counted", || async {
        (back.counter("hub_raft_snapshots_installed_total") >= 1.0).then_some(())
    })
    .await;
    assert_eq!(back.toy.view(), nodes[0].toy.view());
    // The installed state survives a restart.
    let plan = back.stop().await;
    let back = Node::join(plan, &peers).await;
    assert_eq!(back.count("key 0").await, 1);
    nodes.push(back);
    stop_all(nodes).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_wait_for_an_election_and_are_refused_at_once_when_there_can_be_none() {
    let dir = tempfile::tempdir().unwrap();
    // With short timeouts, a pause of this process could make the last node the leader, which writes at once.
    let options = |options: &mut GroupOptions| (options.max_pending, options.profile) = (1, Profile::Wan);
    let mut nodes = three_nodes(dir.path(), options).await;
    let leader_id = nodes[0].leader().await;
    let leader = take(&mut nodes, leader_id);
    let last = nodes.remove(0);
    stop_all(nodes).await;
    leader.stop().await;

    // A proposal that went into the old connection may have been written, and would wait for its deadline.
    // This call ends that.
    assert!(Peers::new(&last.transport).probe_available(vec![leader_id]).await.is_empty());
    assert_eq!(last.toys.leadership().leader, Some(leader_id));
    assert!(!last.toys.has_lost_majority(), "the leader was heard a moment ago");

    // The leader is still known, but unreachable. That is no overload.
    let timed_out = last.toys.propose(set("never", "value"), deadline_in(Duration::from_millis(500))).await;
    assert_ne!(timed_out, Err(ProposeError::Overloaded));

    // While one proposal waits, there is no room for another.
    let first = last.toys.propose(set("never", "value"), deadline_in(TEST_TIMEOUT));
    let second = last.toys.propose(set("never", "value"), deadline_in(TEST_TIMEOUT));
    let (first, second) =
        tokio::time::timeout(TEST_TIMEOUT / 4, async { tokio::join!(first, second) }).await.unwrap();
    assert_eq!((first, second), (Err(ProposeError::NoLeader), Err(ProposeError::Overloaded)));
    assert!(last.toys.has_lost_majority());
    let refused = async {
        let write = last.toys.propose(set("never", "value"), deadline_in(TEST_TIMEOUT)).await;
        let together =
            last.toys.propose_in_term(1, vec![set("never", "value")], deadline_in(TEST_TIMEOUT)).await;
        (write, together, last.toys.read_barrier(deadline_in(TEST_TIMEOUT)).await)
    };
    let refused = tokio::time::timeout(Duration::from_secs(1), refused).await.unwrap();
    assert_eq!(
        refused,
        (Err(ProposeError::NoLeader), Err(ProposeError::LeadershipMoved), Err(ReadError::NoLeader))
    );
    last.stop().await;
}

/// A leader without a majority keeps sending heartbeats, and its followers receive them.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_does_not_believe_in_a_leader_without_a_majority() {
    let dir = tempfile::tempdir().unwrap();
    let mut nodes = three_nodes(dir.path(), |_| {}).await;
    let peers: Vec<String> = nodes.iter().map(Node::address).collect();
    nodes.push(Node::join(NodeConfig::new(dir.path().join("d")), &peers).await);
    for node in &nodes {
        wait_for_voters(node, 4).await;
    }
    let leader = nodes[0].leader().await;
    let leader = take(&mut nodes, leader);
    let follower = nodes.remove(0);
    let term = leader.toys.leadership().term;
    stop_all(nodes).await;
    for node in [&follower, &leader] {
        wait_until("no leader", || async { node.toys.leadership().leader.is_none().then_some(()) }).await;
        assert!(node.toys.has_lost_majority());
    }
    assert_eq!(follower.toys.leadership().term, term, "the leader was not replaced");
    let write = follower.toys.propose(set("never", "value"), deadline_in(TEST_TIMEOUT));
    let write = tokio::time::timeout(Duration::from_secs(1), write).await.unwrap();
    assert_eq!(write, Err(ProposeError::NoLeader));
    stop_all(vec![leader, follower]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn whoever_is_left_of_a_lost_majority_knows_no_leader() {
    for leads in [false, true] {
        let dir = tempfile::tempdir().unwrap();
        let mut nodes = three_nodes(dir.path(), |_| {}).await;
        let leader = nodes[0].leader().await;
        let left = nodes.iter().map(Node::id).find(|id| (*id == leader) == leads).unwrap();
        let left = take(&mut nodes, left);
        stop_all(nodes).await;
        wait_until("no leader", || async { left.toys.leadership().leader.is_none().then_some(()) }).await;
        assert!(!left.toys.leadership().ready);
        // Nothing was sent anywhere, and the error says so.
        let refused = left.toys.propose(set("never", "value"), deadline_in(Duration::from_millis(500))).await;
        assert_eq!(refused, Err(ProposeError::NoLeader), "led before: {leads}");
        left.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_idle_leader_stays_known() {
    let dir = tempfile::tempdir().unwrap();
    let nodes = three_nodes(dir.path(), |_| {}).await;
    let changes = || nodes.iter().map(|node| node.counter("hub_raft_leader_changes_total")).sum::<f64>();
    wait_until("quiet", || async {
        let before = changes();
        // Longer than a silent leader still counts. A busy machine may still cause an election.
        tokio::time::sleep(Duration::from_secs(4)).await;
        (changes() - before == 0.0).then_some(())
    })
    .await;
    stop_all(nodes).await;
}

fn join_request(node: Option<NodeId>, cluster: Option<u128>) -> JoinRequest {
    JoinRequest {
        node,
        cluster,
        generation: u64::from(cluster.is_some()),
        incarnation: random(),
        raft_addr: "127.0.0.1:1".to_owned(),
        rest_url: "http://127.0.0.1:1".to_owned(),
        version: "0.1.0".to_owned(),
        database: false,
        database_id: None,
    }
}

/// The cluster needs this node back for its majority. The remaining node may still take it for the leader,
/// but must not forward its request to join back to it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_comes_back_to_a_lost_majority_is_told_so_at_once() {
    let dir = tempfile::tempdir().unwrap();
    let mut nodes = three_nodes(dir.path(), |_| {}).await;
    nodes.remove(2).stop().await;
    let led = wait_until("a leader in the eyes of both", || async {
        let seen = [&nodes[0], &nodes[1]].map(|node| node.control.leadership().leader);
        seen[0].filter(|leader| seen[1] == Some(*leader) && nodes.iter().any(|node| node.id() == *leader))
    })
    .await;
    let leader = nodes.remove(nodes.iter().position(|node| node.id() == led).unwrap());
    let last = nodes.remove(0);
    let plan = leader.stop().await;
    let join_client = JoinClient { key: key(), tls: Arc::default(), boot: random() };
    // Until the remaining node has seen the old connections close, it takes this one for a second process.
    let response = wait_until("the end of the old connections", || async {
        let response = join_client.join(&last.address(), &plan.card, TEST_TIMEOUT).await;
        (response != Err(JoinError::IdentityTaken)).then_some(response)
    })
    .await;
    let Err(JoinError::Unavailable(reason)) = &response else { panic!("{response:?}") };
    assert!(reason.starts_with("no leader"), "{reason}");
    last.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_with_another_key_or_cluster_cannot_join() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::bootstrap(NodeConfig::new(dir.path().join("a"))).await;
    let address = node.address();
    let ask = async |key: ClusterKey, request: JoinRequest| {
        JoinClient { key, tls: Arc::default(), boot: random() }.join(&address, &request, TEST_TIMEOUT).await
    };
    assert_eq!(
        ask(ClusterKey::new(b"another key"), join_request(None, None)).await,
        Err(JoinError::WrongKey)
    );
    assert_eq!(ask(key(), join_request(None, Some(!*CLUSTER))).await, Err(JoinError::OtherCluster));
    assert_eq!(
        ask(key(), join_request(Some(node.id()), Some(*CLUSTER))).await,
        Err(JoinError::IdentityTaken)
    );
    assert_eq!(ask(key(), join_request(Some(NodeId(99)), Some(*CLUSTER))).await, Err(JoinError::Removed));
    let old = JoinRequest { generation: 0, ..join_request(Some(NodeId(99)), Some(*CLUSTER)) };
    assert_eq!(ask(key(), old).await, Err(JoinError::OldGeneration));
    // A caller that does not follow the protocol gets no answer, and the connection ends.
    let mut stream = TcpStream::connect(&address).await.unwrap();
    stream.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await.unwrap();
    stream.write_all(&[0; 200]).await.unwrap();
    let mut response = Vec::new();
    let ended = tokio::time::timeout(TEST_TIMEOUT, stream.read_to_end(&mut response)).await.unwrap();
    assert!(ended.is_err() || response.is_empty(), "{response:?}");
    // A connection that sends nothing is closed too.
    let mut silent = TcpStream::connect(&address).await.unwrap();
    let ended = tokio::time::timeout(TEST_TIMEOUT, silent.read(&mut [0; 1])).await.unwrap();
    assert!(matches!(ended, Ok(0) | Err(_)));
    assert_eq!(node.view.view().members.len(), 1);
    node.stop().await;
}
