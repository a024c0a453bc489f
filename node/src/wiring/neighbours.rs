//! The other nodes, as the transport sees them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use async_trait::async_trait;
use hub_core::id::NodeId;
use hub_core::port::Trouble;
use hub_core::time::Sample;
use hub_node_workers::clock::PeerClocks;
use hub_node_workers::control_port;
use hub_raft::Peers;
use hub_tls::Mode;

/// This node's knowledge of the others, for its ports.
pub(super) struct Known(pub(super) Peers);

#[async_trait]
impl control_port::Peers for Known {
    fn live(&self) -> BTreeSet<NodeId> {
        self.0.live()
    }

    fn silence(&self, node: NodeId) -> Option<Duration> {
        self.0.silence(node)
    }

    async fn answering(&self, nodes: Vec<NodeId>) -> BTreeSet<NodeId> {
        self.0.answering(nodes).await
    }

    fn leave(&self) {
        self.0.leave();
    }

    fn applied(&self, node: NodeId) -> BTreeMap<String, u64> {
        self.0.applied(node)
    }

    fn logged(&self, node: NodeId) -> BTreeMap<String, u64> {
        self.0.logged(node)
    }

    fn tls(&self, node: NodeId) -> Option<&'static str> {
        self.0.tls(node).map(Mode::as_str)
    }

    fn tls_failure(&self, node: NodeId) -> Option<String> {
        self.0.tls_failure(node)
    }

    fn troubles(&self, node: NodeId) -> Vec<Trouble> {
        self.0.troubles(node)
    }
}

#[async_trait]
impl PeerClocks for Known {
    async fn walls(&self, limit: Duration) -> Vec<Sample> {
        self.0.walls(limit).await
    }
}
