//! Compares this node's [replica](hub_core::replica) with those of the others, whose reports come with their status.

use hub_core::id::NodeId;
use hub_core::port::StateMachine;
use hub_core::replica::{Divergence, ReplicaHash, ReplicaReport};

use super::core::Core;
use crate::proto as pb;

impl<M: StateMachine> Core<M> {
    pub(super) fn replica_report(&self, voters: &[NodeId]) -> Option<pb::ReplicaReport> {
        let ReplicaReport { hash, confirmed_until } =
            self.replicas.lock().report(self.transport.node(), voters)?;
        Some(pb::ReplicaReport { index: hash.index, hash: hash.value, confirmed_until })
    }

    pub(super) fn divergence(&self) -> Option<Divergence> {
        let status = self.status();
        self.replicas.lock().divergence(self.transport.node(), &status.voters)
    }

    pub(super) fn handle_replica_report(&self, node: NodeId, report: pb::ReplicaReport) {
        let pb::ReplicaReport { index, hash, confirmed_until } = report;
        let report = ReplicaReport { hash: ReplicaHash { index, value: hash }, confirmed_until };
        let status = self.status();

        let mut replicas = self.replicas.lock();
        if replicas.compare(node, report) {
            self.metrics.replica_checks.inc();
        }
        replicas.retain_peers(|node| status.has_member(node));

        let divergence = replicas.divergence(self.transport.node(), &status.voters);
        if let Some(Divergence { node, index, .. }) = divergence
            && self.metrics.replicas_differ.get() == 0
        {
            tracing::error!(group = %status.group, %node, index, "this node's replica differs from another node's");
        }
        self.metrics.replicas_differ.set(divergence.is_some().into());
    }
}
