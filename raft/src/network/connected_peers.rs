//! The nodes that have connections to this one.

use std::collections::HashMap;

use hub_core::id::NodeId;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// The process that currently uses an identity, its number of connections, and the token that ends them.
pub(super) struct ConnectedPeer {
    pub(super) boot: u128,
    pub(super) connections: usize,
    pub(super) cancel: CancellationToken,
}

pub(crate) struct ConnectedPeers {
    pub(super) nodes: Mutex<HashMap<NodeId, ConnectedPeer>>,
    /// Changes when the last connection from a node has ended.
    disconnects: watch::Sender<()>,
}

impl ConnectedPeers {
    pub(super) fn new() -> Self {
        Self { nodes: Mutex::default(), disconnects: watch::Sender::new(()) }
    }

    /// Records that a connection has ended.
    pub(super) fn connection_closed(&self, node: NodeId) {
        let mut nodes = self.nodes.lock();
        if let Some(found) = nodes.get_mut(&node) {
            found.connections = found.connections.saturating_sub(1);
            if found.connections == 0 {
                nodes.remove(&node);
                self.disconnects.send_replace(());
            }
        }
    }

    /// Whether a node has a connection to this one.
    pub(crate) fn is_connected(&self, node: NodeId) -> bool {
        self.nodes.lock().contains_key(&node)
    }

    /// Changes whenever a node has closed its last connection to this one.
    pub(crate) fn disconnects(&self) -> watch::Receiver<()> {
        self.disconnects.subscribe()
    }
}
