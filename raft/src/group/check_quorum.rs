//! Stops the heartbeats of a leader that reaches no majority. They would keep the voters that it still
//! reaches from electing another leader together with the others.
//!
//! openraft has an option for this, `quorum_loss_probe_interval`. But it stops the heartbeats as soon as the
//! lease ends, because answers are missing, and those wait for the followers' disks. So a pause of 400 ms, a
//! busy disk or a delayed packet could cost a healthy leader its leadership. This module waits until there
//! has been no sign of a majority for [`leader_timeout`]. Then it asks the voters, which answer without using
//! their disks.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use hub_core::id::NodeId;
use hub_core::port::StateMachine;
use openraft::async_runtime::watch::WatchReceiver;

use super::core::Core;
use super::leadership::leader_timeout;
use crate::proto as pb;

/// Runs in the background, and decides whether this node may send heartbeats.
pub(super) async fn run<M: StateMachine>(core: Arc<Core<M>>) {
    let limit = leader_timeout(core.options.profile) / 4;
    let mut leadership = core.leadership.clone();
    loop {
        // If a leader shows no sign of a majority, no leader is reported.
        let is_lost = leadership.borrow_and_update().leader.is_none();
        core.raft.allow_heartbeats(true);
        tokio::select! {
            changed = leadership.changed() => if changed.is_err() { return },
            () = core.check_quorum(limit), if is_lost => {}
        }
    }
}

impl<M: StateMachine> Core<M> {
    /// While this node leads, allows heartbeats only as long as it reaches a majority. Never returns.
    async fn check_quorum(&self, limit: Duration) {
        let mut was_cut_off = false;
        loop {
            let is_cut_off = self.leading().is_some() && !self.reaches_quorum(limit).await;
            self.raft.allow_heartbeats(!is_cut_off);
            if is_cut_off && !was_cut_off {
                let group = &self.options.name;
                tracing::warn!(%group, "this leader reaches no majority: it lets the other nodes elect another");
            }
            was_cut_off = is_cut_off;
            tokio::time::sleep(limit / 4).await;
        }
    }

    /// Whether this node and the voters that answer within `limit` are a majority.
    async fn reaches_quorum(&self, limit: Duration) -> bool {
        // While the voters are being changed, there are two sets, and a leader needs a majority of each.
        let sets = {
            let metrics = self.raft.server_metrics();
            let metrics = metrics.borrow_watched();
            metrics.membership_config.membership().get_joint_config().clone()
        };
        let me = self.transport.node().0;
        let others: BTreeSet<u64> = sets.iter().flatten().copied().filter(|voter| *voter != me).collect();
        let probes = others.into_iter().map(|voter| async move {
            let client = self.transport.inner.client(NodeId(voter));
            let response = tokio::time::timeout(limit, client.wall_clock(pb::WallClockRequest {})).await;
            matches!(response, Ok(Ok(_))).then_some(voter)
        });
        let reached: BTreeSet<u64> = join_all(probes).await.into_iter().flatten().chain([me]).collect();
        sets.iter().all(|voters| voters.intersection(&reached).count() > voters.len() / 2)
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::sync::atomic::Ordering;

    use hub_core::id::RequestId;
    use hub_core::port::{Clock, Replicator, Submitted};
    use openraft::ChangeMembers;
    use prometheus::Registry;
    use uuid::Uuid;

    use super::*;
    use crate::config::GroupOptions;
    use crate::group::Group;
    use crate::network::{GroupEndpoint, Transport};
    use crate::state_machine::{MemoryOptions, MemoryState};
    use crate::testing::{FakeFollower, SystemClock, transport, wait_until};
    use crate::toy::{Set, Toy};
    use crate::type_config::NodeAddr;

    struct Node {
        transport: Transport,
        address: String,
        toys: Group<MemoryState<Toy>>,
    }

    impl Node {
        async fn open(id: u64, dir: &Path) -> Self {
            let (transport, address) = transport(id).await;
            let dir = dir.join(id.to_string());
            let (machine, _) = MemoryOptions { dir: dir.join("state") }.build::<Toy>().unwrap();
            let options = GroupOptions::new("toys", dir);
            let toys = Group::open(options, machine, &transport, None, &Registry::new()).await.unwrap();
            Self { transport, address, toys }
        }

        /// From now on, this node can talk only to these.
        fn admit_only(&self, nodes: &[&Self]) {
            let me = self.transport.node();
            let known = nodes.iter().map(|node| node.transport.node()).collect();
            self.transport.inner.set_members(NodeId(4), known);
            for node in nodes.iter().filter(|node| node.transport.node() != me) {
                self.transport.set_address(node.transport.node(), &node.address);
            }
        }

        fn leader(&self) -> Option<NodeId> {
            self.toys.status().leadership.leader
        }
    }

    /// Makes these nodes the voters of a group whose first member is `first`.
    async fn vote<M: StateMachine>(first: &Group<M>, voters: &[(u64, &str)]) {
        wait_until("a leader", async || first.status().leadership.ready).await;
        for (id, address) in &voters[1..] {
            let address = NodeAddr { addr: (*address).to_owned() };
            first.core.raft.add_learner(*id, address).await.unwrap();
        }
        let all: BTreeSet<u64> = voters.iter().map(|(id, _)| *id).collect();
        let change = || first.core.raft.change_membership(ChangeMembers::ReplaceAllVoters(all.clone()));
        // The second half of a change fails if the machine is so busy that the lease ends.
        wait_until("the change", async || change().await.is_ok()).await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn the_others_elect_a_leader_although_the_old_one_still_reaches_one_of_them() {
        let dir = tempfile::tempdir().unwrap();
        let mut nodes = Vec::new();
        for id in 1..=4 {
            nodes.push(Node::open(id, dir.path()).await);
        }
        nodes[0].toys.initialize(&nodes[0].address).await.unwrap();
        let voters: Vec<(u64, &str)> = (1..).zip(nodes.iter().map(|node| node.address.as_str())).collect();
        vote(&nodes[0].toys, &voters).await;
        wait_until("a leader that all know", async || {
            nodes.iter().all(|node| node.leader().is_some() && node.leader() == nodes[0].leader())
        })
        .await;
        let old = nodes[0].leader();
        let (led, others): (Vec<&Node>, Vec<&Node>) =
            nodes.iter().partition(|node| Some(node.transport.node()) == old);
        led[0].admit_only(&[led[0], others[0]]);
        others[1].admit_only(&others);
        others[2].admit_only(&others);
        wait_until("a write", async || {
            let command = Set::Key("key".to_owned(), "value".to_owned());
            let proposal = Submitted { request: RequestId(Uuid::from_u128(1)), command };
            let deadline = SystemClock.instant() + Duration::from_secs(5);
            others[2].toys.propose(proposal, deadline).await.is_ok()
        })
        .await;
        let all: Vec<&Node> = nodes.iter().collect();
        nodes.iter().for_each(|node| node.admit_only(&all));
        wait_until("the old leader following", async || {
            led[0].leader().is_some() && led[0].leader() == others[2].leader()
        })
        .await;
        for Node { transport, toys, .. } in nodes {
            transport.shutdown().await;
            toys.shutdown().await;
        }
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_leader_whose_followers_answer_late_keeps_sending_heartbeats() {
        let dir = tempfile::tempdir().unwrap();
        let leader = Node::open(1, dir.path()).await;
        let (other, address) = transport(2).await;
        let follower = Arc::new(FakeFollower { accepts_entries: true, ..FakeFollower::default() });
        other.inner.register(&"toys".into(), Arc::clone(&follower) as Arc<dyn GroupEndpoint>);
        leader.toys.initialize(&leader.address).await.unwrap();
        vote(&leader.toys, &[(1, leader.address.as_str()), (2, address.as_str())]).await;
        follower.is_slow.store(true, Ordering::Relaxed);
        wait_until("a leader without answers", async || leader.toys.has_lost_majority()).await;
        // By then, it has asked the follower.
        tokio::time::sleep(leader_timeout(leader.toys.core.options.profile)).await;
        let before = follower.heartbeats.load(Ordering::Relaxed);
        wait_until("heartbeats", async || follower.heartbeats.load(Ordering::Relaxed) > before + 10).await;
        other.shutdown().await;
        leader.transport.shutdown().await;
        leader.toys.shutdown().await;
    }
}
