//! The other nodes, as the transport sees them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use async_trait::async_trait;
use hub_core::id::NodeId;
use hub_core::port::{Group, Trouble};
use hub_core::time::ClockSample;
use hub_node_workers::clock::PeerClocks;
use hub_node_workers::control_port;
use hub_raft::Peers;

/// This node's knowledge of the others, for its ports.
pub(super) struct TransportPeers(pub(super) Peers);

#[async_trait]
impl control_port::Peers for TransportPeers {
    fn live(&self) -> BTreeSet<NodeId> {
        self.0.live()
    }

    fn last_contact(&self, node: NodeId) -> Option<Duration> {
        self.0.last_seen_ago(node)
    }

    async fn ping(&self, nodes: Vec<NodeId>) -> BTreeSet<NodeId> {
        self.0.probe_available(nodes).await
    }

    fn announce_shutdown(&self) {
        self.0.announce_leaving();
    }

    fn applied(&self, node: NodeId) -> BTreeMap<String, u64> {
        self.0.applied(node)
    }

    fn logged(&self, node: NodeId) -> BTreeMap<String, u64> {
        self.0.logged(node)
    }

    fn has_leader(&self, node: NodeId, group: Group) -> bool {
        self.0.has_leader(node, group.into_str())
    }

    fn tls(&self, node: NodeId) -> Option<&'static str> {
        self.0.tls(node).map(<&str>::from)
    }

    fn tls_failure(&self, node: NodeId) -> Option<String> {
        self.0.tls_failure(node)
    }

    fn troubles(&self, node: NodeId) -> Vec<Trouble> {
        self.0.troubles(node)
    }
}

#[async_trait]
impl PeerClocks for TransportPeers {
    async fn wall_clocks(&self, timeout: Duration) -> Vec<ClockSample> {
        self.0.sample_clocks(timeout).await
    }
}
