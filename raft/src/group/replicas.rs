//! Compares this node's [replica](hub_core::replica) with those of the others, whose reports come with their
//! status.
//!
//! A replica that differs must not spread: its node sends no snapshot, and does not stay the leader once a
//! majority is against it.

use std::sync::Arc;
use std::time::Duration;

use hub_core::id::NodeId;
use hub_core::port::StateMachine;
use hub_core::replica::{Divergence, ReplicaHash, ReplicaReport};

use super::core::Core;
use crate::proto as pb;

/// How often a node whose replica differs checks whether it still does, and whether it leads.
const RECHECK_INTERVAL: Duration = Duration::from_millis(500);
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(3);

/// Runs in the background, and hands over the leadership while this node is outvoted.
pub(super) async fn watch_divergence<M: StateMachine>(core: Arc<Core<M>>) {
    let mut divergence = core.divergence.subscribe();
    while divergence.wait_for(Option::is_some).await.is_ok() {
        // The other node may have been removed. If it was the last one, no report follows.
        let is_outvoted = core.update_divergence().is_some_and(|found| found.is_outvoted);

        if is_outvoted
            && core.leading().is_some()
            && let Err(error) = core.transfer_local(None, core.clock.instant() + TRANSFER_TIMEOUT).await
        {
            tracing::warn!(group = %core.options.name, %error, "this node still leads, although its replica differs");
        }
        tokio::time::sleep(RECHECK_INTERVAL).await;
    }
}

impl<M: StateMachine> Core<M> {
    pub(super) fn replica_report(&self, voters: &[NodeId]) -> Option<pb::ReplicaReport> {
        let ReplicaReport { hash, confirmed_until } =
            self.replicas.lock().report(self.transport.node(), voters)?;
        Some(pb::ReplicaReport { index: hash.index, hash: hash.value, confirmed_until })
    }

    pub(super) fn handle_replica_report(&self, node: NodeId, report: pb::ReplicaReport) {
        let pb::ReplicaReport { index, hash, confirmed_until } = report;
        let report = ReplicaReport { hash: ReplicaHash { index, value: hash }, confirmed_until };

        if self.replicas.lock().compare(node, report) {
            self.metrics.replica_checks.inc();
        }
        self.update_divergence();
    }

    /// Judges the comparisons by the current members, and publishes the result.
    fn update_divergence(&self) -> Option<Divergence> {
        let status = self.status();

        let mut replicas = self.replicas.lock();
        replicas.retain_peers(|node| status.has_member(node));
        let divergence = replicas.divergence(self.transport.node(), &status.voters);
        self.metrics.replicas_differ.set(divergence.is_some().into());

        let before = self.divergence.send_replace(divergence);
        if before.map(|found| found.is_outvoted) != divergence.map(|found| found.is_outvoted) {
            log_change(&status.group, divergence);
        }
        divergence
    }
}

/// Until the third node has been compared, the healthy nodes also find a difference.
fn log_change(group: &str, divergence: Option<Divergence>) {
    match divergence {
        Some(Divergence { index, is_outvoted: true, .. }) => {
            tracing::error!(group, index, "this node's replica differs from the majority's");
        }
        Some(Divergence { node, index, .. }) => {
            tracing::warn!(group, %node, index, "two replicas differ; no majority has shown yet which is right");
        }
        None => tracing::info!(group, "this node's replica is no longer in doubt"),
    }
}
