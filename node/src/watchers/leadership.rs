//! A node that is [impaired](hub_core::membership::fitness) leads no group if another node is better off.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use hub_core::control::State;
use hub_core::id::NodeId;
use hub_core::membership::fitness::{Impairment, Successors};
use hub_core::membership::headroom::DiskHeadroom;
use hub_core::port::{Clock, Readiness};
use hub_node_workers::control_port::{
    GroupHandle, GroupHandles, StoreChecks, is_draining, transfer_leadership,
};
use hub_node_workers::lifecycle::{OnCancel, OnError, Stage, TaskKind, Tasks};
use hub_raft::{Peers, Transport};
use tokio::sync::watch;
use tracing::info;

/// A stall causes no event.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Time limit for one hand-over before the nodes are compared again.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(5);

const TASK: TaskKind =
    TaskKind { name: "drain", stage: Stage::Base, on_error: OnError::Restart, on_cancel: OnCancel::Drop };

/// Compares this node with the others.
#[derive(Clone)]
pub(crate) struct LeadershipWatcher {
    pub(crate) transport: Transport,
    pub(crate) peers: Peers,
    pub(crate) state: watch::Receiver<State>,
    pub(crate) checks: StoreChecks,
    pub(crate) clock: Arc<dyn Clock>,
}

impl LeadershipWatcher {
    pub(crate) fn spawn(self, tasks: &Tasks, groups: GroupHandles) {
        tasks.spawn_restarting(TASK, move |_| {
            let watcher = self.clone();
            let groups = groups.clone();
            async move {
                // With a hung disk, a hand-over waits until its timeout. The other group must not wait for
                // that.
                join_all(groups.iter().map(|group| watcher.watch(group))).await;
                Ok(())
            }
        });
    }

    async fn watch(&self, handle: &GroupHandle) {
        let me = self.transport.node();
        let group = handle.group.into_str();
        let mut successors = Successors::default();

        // Followers compare, too, so that one that is elected while it is impaired hands over at once.
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;

            let own = self.own_impairment();
            let chosen = successors.update(own, &self.other_voters(handle), self.clock.now());
            if let Some(impairment) = own
                && !chosen.is_empty()
                && handle.admin.status().leader == Some(me)
            {
                info!(group, reason = impairment.describe(), "this node hands over its leadership");
                let deadline = self.clock.instant() + TRANSFER_TIMEOUT;
                let is_chosen = |node| chosen.contains(&node);
                transfer_leadership(group, &*handle.admin, me, &is_chosen, &*self.clock, deadline).await;
            }
        }
    }

    fn own_impairment(&self) -> Option<Impairment> {
        let troubles = Readiness { checks: (self.checks)() }.troubles();
        let is_disk_low = *self.transport.headroom().own().borrow() > DiskHeadroom::Enough;
        Impairment::of(&troubles, self.is_draining(self.transport.node()), is_disk_low)
    }

    /// Those that answer, and have caught up.
    fn other_voters(&self, handle: &GroupHandle) -> BTreeMap<NodeId, Option<Impairment>> {
        let voters = handle.admin.status().voters;
        let mut others = BTreeMap::new();
        for node in self.peers.live().into_iter().filter(|node| voters.contains(node)) {
            let troubles = self.peers.troubles(node);
            if !troubles.iter().any(|trouble| trouble.failing && trouble.check == handle.group.into_str()) {
                let is_disk_low = self.transport.headroom().is_low(node);
                others.insert(node, Impairment::of(&troubles, self.is_draining(node), is_disk_low));
            }
        }
        others
    }

    fn is_draining(&self, node: NodeId) -> bool {
        is_draining(&self.state.borrow(), node)
    }
}
