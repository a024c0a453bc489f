//! Tests of a group with one node.

use std::sync::LazyLock;
use std::sync::atomic::Ordering;
use std::time::Duration;

use hub_core::id::RequestId;
use hub_core::port::{ProposeError, Replicator, Submitted};
use tokio::sync::watch;
use uuid::Uuid;

use crate::support::{Node, NodeConfig, TEST_TIMEOUT, deadline_in, set, spawn, wait_until};
use crate::toy::{DEFERRABLE_KEY, NEWER, PreviousCount, Set};

async fn single_node(dir: &tempfile::TempDir) -> Node {
    Node::bootstrap(NodeConfig::new(dir.path().join("a"))).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn keeps_what_it_answered_over_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let node = single_node(&dir).await;
    for number in 0..50 {
        node.set(&format!("key {number}"), "value").await.unwrap();
    }
    assert_eq!(node.set("key 7", "again").await.unwrap().reply, PreviousCount(1));
    let plan = node.stop().await;
    let node = Node::reopen(plan).await;
    assert_eq!(node.count("key 7").await, 2);
    assert_eq!(node.toy.view().keys.len(), 50);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_refuses_proposals_until_it_may_write() {
    static MAY_WRITE: LazyLock<watch::Sender<bool>> = LazyLock::new(|| watch::Sender::new(false));
    let dir = tempfile::tempdir().unwrap();
    let mut plan = NodeConfig::new(dir.path().join("a"));
    plan.toys = |options| options.may_write = MAY_WRITE.subscribe();
    let node = Node::bootstrap(plan).await;
    wait_until("it leads", || async { node.toys.leadership().ready.then_some(()) }).await;

    assert_eq!(node.set("key", "early").await, Err(ProposeError::NoLeader));

    MAY_WRITE.send_replace(true);
    assert_eq!(node.set("key", "later").await.unwrap().reply, PreviousCount(0));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn keeps_it_in_a_checkpoint_when_the_log_is_purged() {
    let dir = tempfile::tempdir().unwrap();
    let mut plan = NodeConfig::new(dir.path().join("a"));
    plan.toys = |options| {
        options.checkpoint_every = 50;
        options.keep_entries = 10;
    };
    let node = Node::bootstrap(plan).await;
    for number in 0..400 {
        node.set(&format!("key {}", number % 100), "value").await.unwrap();
    }
    wait_until("a purge", || async { (node.toys.status().purged_index > 100).then_some(()) }).await;
    let plan = node.stop().await;
    let node = Node::reopen(plan.clone()).await;
    assert_eq!(node.count("key 99").await, 4);
    node.stop().await;
    // Without its snapshot, the state can no longer be restored from the log, and opening it fails.
    std::fs::remove_file(plan.dir.join("toys/state/state.snapshot")).unwrap();
    let reopened = spawn(Node::reopen(plan)).await;
    assert!(reopened.is_err(), "the node starts with a hole in its state");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_log_that_was_taken_away_is_damage() {
    let dir = tempfile::tempdir().unwrap();
    let node = single_node(&dir).await;
    node.set("key", "value").await.unwrap();
    node.toys.checkpoint().await.unwrap();
    wait_until("a checkpoint", || async { (node.toys.status().snapshot_index > 0).then_some(()) }).await;
    let plan = node.stop().await;
    // The node's votes are lost too, so it could vote twice.
    std::fs::remove_dir_all(plan.dir.join("toys/log")).unwrap();
    let reopened = spawn(Node::reopen(plan)).await;
    assert!(reopened.is_err(), "the node starts without its votes");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn proposals_that_wait_together_share_entries() {
    let dir = tempfile::tempdir().unwrap();
    let node = single_node(&dir).await;
    node.set("first", "value").await.unwrap();
    let before = node.toys.status().last_log_index;
    let many =
        (0..2_000).map(|number| {
            let toys = node.toys.clone();
            spawn(async move {
                toys.propose(set(&format!("key {number}"), "value"), deadline_in(TEST_TIMEOUT)).await
            })
        });
    for done in many.collect::<Vec<_>>() {
        done.await.unwrap().unwrap();
    }
    let entries = node.toys.status().last_log_index - before;
    assert!(entries < 1_000, "{entries} entries for 2000 proposals");
    assert_eq!(node.toy.view().keys.len(), 2_001);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn proposals_in_a_term_share_an_entry_or_are_refused() {
    let dir = tempfile::tempdir().unwrap();
    let node = single_node(&dir).await;
    node.set("first", "value").await.unwrap();
    let term = node.toys.leadership().term;
    let together = vec![set("a", "1"), set("b", "1"), set("a", "2")];
    let done = node.toys.propose_in_term(term, together, deadline_in(TEST_TIMEOUT)).await.unwrap();
    assert!(done.iter().all(|one| one.index == done[0].index));
    assert_eq!(done.iter().map(|one| one.reply.0).collect::<Vec<_>>(), [0, 0, 1]);
    let refused = node.toys.propose_in_term(term + 1, vec![set("a", "3")], deadline_in(TEST_TIMEOUT)).await;
    assert_eq!(refused, Err(ProposeError::LeadershipMoved));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_can_wait_shares_the_entry_of_the_next_command() {
    let dir = tempfile::tempdir().unwrap();
    let node = single_node(&dir).await;
    node.set("first", "value").await.unwrap();
    let term = node.toys.leadership().term;
    let patient =
        || node.toys.propose_in_term(term, vec![set(DEFERRABLE_KEY, "value")], deadline_in(TEST_TIMEOUT));
    let mut shared = 0;
    for _ in 0..20 {
        // Long enough to write an entry.
        let next = async {
            tokio::time::sleep(Duration::from_millis(4)).await;
            node.set("next", "value").await.unwrap().index
        };
        let (patient, next) = tokio::join!(patient(), next);
        shared += u32::from(patient.unwrap()[0].index == next);
    }
    assert!(shared > 0, "each was written alone");
    patient().await.expect("without company, too");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_cannot_be_an_entry_is_refused_before_it_is_written() {
    let dir = tempfile::tempdir().unwrap();
    let node = single_node(&dir).await;
    node.set("first", "value").await.unwrap();
    let before = node.toys.status().last_log_index;
    let refused = node.set("large", &"x".repeat(5 << 20)).await;
    assert!(matches!(refused, Err(ProposeError::TooLarge { bytes }) if bytes > 5 << 20));
    assert_eq!(node.toys.status().last_log_index, before);
    node.set("large", &"x".repeat(3 << 20)).await.unwrap();
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_command_that_nobody_reads_is_refused_and_one_in_the_log_skipped_or_fatal() {
    let dir = tempfile::tempdir().unwrap();
    let node = single_node(&dir).await;
    let newer = |ignorable| Submitted {
        request: RequestId(Uuid::from_u128(u128::MAX)),
        command: Set::Newer { ignorable },
    };
    for ignorable in [true, false] {
        let refused = node.toys.propose(newer(ignorable), deadline_in(TEST_TIMEOUT)).await;
        assert_eq!(refused, Err(ProposeError::Unsupported));
    }
    node.set("key", "value").await.unwrap();
    // Written by a newer version, and found by this one.
    NEWER.store(true, Ordering::Relaxed);
    node.toys.propose(newer(true), deadline_in(TEST_TIMEOUT)).await.unwrap();
    let plan = node.stop().await;
    NEWER.store(false, Ordering::Relaxed);
    let node = Node::reopen(plan).await;
    assert_eq!(node.count("key").await, 1);
    assert_eq!(node.counter("hub_raft_skipped_entries_total"), 1.0);
    NEWER.store(true, Ordering::Relaxed);
    node.toys.propose(newer(false), deadline_in(TEST_TIMEOUT)).await.unwrap();
    // A later entry in the log shows that it is committed.
    node.set("key", "value").await.unwrap();
    let plan = node.stop().await;
    NEWER.store(false, Ordering::Relaxed);
    let panic = spawn(Node::reopen(plan)).await.err().unwrap().into_panic();
    let reason = panic.downcast_ref::<String>().cloned().unwrap_or_default();
    assert!(reason.contains("version 9") && reason.contains("2012"), "{reason}");
}

#[tokio::test]
async fn a_proposal_that_times_out_in_the_queue_of_a_leader_is_refused_as_overloaded() {
    let dir = tempfile::tempdir().unwrap();
    let node = single_node(&dir).await;
    node.set("before", "value").await.unwrap();
    node.leader().await;

    // The test has one thread, so the batcher cannot take a proposal before its caller gives up.
    let passed = deadline_in(Duration::ZERO);
    tokio::time::sleep(Duration::from_millis(10)).await;
    let single = node.toys.propose(set("late", "value"), passed).await;
    let term = node.toys.leadership().term;
    let atomic = node.toys.propose_in_term(term, vec![set("late", "value")], passed).await;

    assert_eq!((single, atomic), (Err(ProposeError::Overloaded), Err(ProposeError::Overloaded)));
    assert_eq!(node.set("late", "value").await.unwrap().reply, PreviousCount(0));
    node.stop().await;
}
