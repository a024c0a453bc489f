//! Tests a leader whose follower answers heartbeats, but takes no entries.

use std::sync::Arc;

use futures::FutureExt;
use hub_core::id::{NodeId, RequestId};
use hub_core::port::{Clock, Replicator, Submitted};
use hub_core::replica::ReplicaHash;
use openraft::ChangeMembers;
use openraft::async_runtime::watch::WatchReceiver;
use prometheus::Registry;
use uuid::Uuid;

use super::Group;
use crate::config::GroupOptions;
use crate::network::GroupEndpoint;
use crate::proto as pb;
use crate::state_machine::MemoryOptions;
use crate::testing::{FakeFollower, SystemClock, TEST_TIMEOUT, transport, wait_until};
use crate::toy::{Set, Toy};
use crate::type_config::NodeAddr;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn gets_a_copy_once_the_log_has_grown_too_large_but_not_of_a_replica_that_differs() {
    let dir = tempfile::tempdir().unwrap();
    let (leader, here) = transport(1).await;
    let (follower, there) = transport(2).await;
    let stuck = Arc::new(FakeFollower::default());
    follower.inner.register(&"toys".into(), Arc::clone(&stuck) as Arc<dyn GroupEndpoint>);
    let (voter, voter_address) = transport(3).await;
    let open = async |transport, name: &str| {
        let mut options = GroupOptions::new("toys", dir.path().join(name).join("toys"));
        options.checkpoint_every = 50;
        (options.log.chunk_bytes, options.log.max_bytes) = (10_000, 50_000);
        let state = MemoryOptions { dir: dir.path().join(name).join("state") };
        let (machine, _) = state.build::<Toy>().unwrap();
        Group::open(options, machine, transport, None, &Registry::new()).await.unwrap()
    };
    let (group, other) = (open(&leader, "leader").await, open(&voter, "voter").await);
    other.core.raft.allow_elections(false);
    group.initialize(&here).await.unwrap();
    let set_voters = async |voters: &[u64]| {
        let change = || ChangeMembers::ReplaceAllVoters(voters.iter().copied().collect());
        wait_until("the change", async || group.core.raft.change_membership(change()).await.is_ok()).await;
        wait_until("its commit", async || group.status().voters.len() == voters.len()).await;
    };
    let set = async |number: u128| {
        let command = Set::Key("key".to_owned(), "x".repeat(4_000));
        let proposal = Submitted { request: RequestId(Uuid::from_u128(number)), command };
        group.propose(proposal, SystemClock.instant() + TEST_TIMEOUT).await.unwrap();
    };
    set(0).await;
    group.core.raft.add_learner(2, NodeAddr { addr: there }).await.unwrap();
    group.core.raft.add_learner(3, NodeAddr { addr: voter_address }).await.unwrap();
    set_voters(&[1, 3]).await;

    group.core.replicas.lock().record(&[ReplicaHash { index: 1, value: 1 }]);
    group.core.handle_replica_report(NodeId(3), pb::ReplicaReport { index: 1, hash: 2, confirmed_until: 0 });
    for number in 1..200 {
        set(number).await;
    }
    wait_until("a refusal", async || format!("{:?}", group.catching_up()).contains("replica differs")).await;
    assert!(stuck.snapshot_received.notified().now_or_never().is_none());

    // No report follows the removal of the last other voter.
    set_voters(&[1]).await;
    tokio::time::timeout(TEST_TIMEOUT, stuck.snapshot_received.notified()).await.unwrap();
    let mut metrics = group.core.raft.metrics();
    let purged = async {
        while metrics.borrow_watched().purged.is_none() {
            metrics.changed().await.unwrap();
        }
    };
    tokio::time::timeout(TEST_TIMEOUT, purged).await.unwrap();
    leader.shutdown().await;
    follower.shutdown().await;
    voter.shutdown().await;
    group.shutdown().await;
    other.shutdown().await;
}
