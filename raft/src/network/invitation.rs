//! Invitations. If a node without a cluster, or from another cluster, is at a member's address, it is told
//! which cluster expects it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use hub_core::id::NodeId;

use super::dial::join_channel;
use super::transport::TransportInner;
use crate::proto::{self as pb, HubClient};

/// Time limit for one invitation, and the backoff after it.
const INVITE_TIMEOUT: Duration = Duration::from_millis(500);

/// Sent by a cluster that expects one of its members here.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Invitation {
    pub cluster: u128,
    pub name: String,
    /// The member that should be here.
    pub node: NodeId,
    /// The addresses of its nodes, except the missing one.
    pub peers: BTreeSet<String>,
}

impl From<pb::InviteRequest> for Invitation {
    fn from(request: pb::InviteRequest) -> Self {
        let node = NodeId(request.node);
        let peers =
            request.nodes.into_iter().filter(|peer| peer.id != node.0).map(|peer| peer.addr).collect();
        let cluster = <[u8; 16]>::try_from(&request.cluster[..]).map_or(0, u128::from_be_bytes);
        Self { cluster, name: request.name, node, peers }
    }
}

impl TransportInner {
    /// Invites the node found at the address of `node`. The rate is limited, no matter how often this is
    /// called.
    pub(super) fn invite(self: &Arc<Self>, node: NodeId) {
        let Some(address) = self.address(node) else { return };
        let is_new = self.inviting.lock().insert(node);
        if !is_new {
            return;
        }

        let inner = Arc::clone(self);
        self.tasks.spawn(async move {
            let sent = tokio::time::timeout(INVITE_TIMEOUT, send(&inner, node, &address)).await;
            tracing::debug!(%node, %address, ?sent, "another node is at this node's address");
            tokio::time::sleep(INVITE_TIMEOUT).await;
            inner.inviting.lock().remove(&node);
        });
    }
}

async fn send(inner: &TransportInner, node: NodeId, address: &str) -> Result<(), String> {
    let channel =
        join_channel(address, (&inner.key, &inner.encryption.tls), NodeId(0), inner.boot, (0, 0)).await;
    let nodes =
        inner.addresses().into_iter().map(|(id, addr)| pb::NodeInfo { id: id.0, addr: addr.to_string() });
    let request = pb::InviteRequest {
        cluster: inner.cluster.to_be_bytes().to_vec().into(),
        name: inner.cluster_name.to_string(),
        node: node.0,
        nodes: nodes.collect(),
    };
    let client = HubClient::new(channel.map_err(|error| error.to_string())?);
    client.invite(request).await.map(drop).map_err(|status| status.to_string())
}
