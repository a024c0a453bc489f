//! The client side of joining: a node outside the cluster asks which node is at an address, and requests
//! admission.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use hub_core::error::chain;
use hub_core::id::NodeId;
use hub_core::time::Timestamp;
use hub_tls::Tls;
use tonic::Status;

use crate::network::{ClusterKey, HandshakeError, Refusal, join_channel};
use crate::proto::{self as pb, HubClient};

/// The information that a node sends when it asks to join.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JoinRequest {
    /// Its id, if it was admitted before.
    pub node: Option<NodeId>,
    /// The cluster it belongs to, if it was admitted before.
    pub cluster: Option<u128>,
    /// The last generation of that cluster known to the node; 0 if it belongs to none.
    pub generation: u64,
    /// Distinguishes a restart of the node from a copy of its folder.
    pub incarnation: u128,
    /// `host:port` for other nodes.
    pub raft_addr: String,
    /// Base URL of its REST interface.
    pub rest_url: String,
    pub version: String,
    /// True if the node stores its messages in a database, false if it uses the group `messages`.
    pub database: bool,
    /// The database's id; `None` if the node has not reached it yet.
    pub database_id: Option<u128>,
}

/// The answer to a node that was admitted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JoinResponse {
    pub node: NodeId,
    pub cluster: u128,
    pub generation: u64,
    /// The nodes and their addresses.
    pub nodes: Vec<(NodeId, String)>,
}

/// The node found at an address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProbedNode {
    /// Its cluster; `None` if it has not joined one yet.
    pub cluster: Option<u128>,
    /// Its id there.
    pub node: NodeId,
    /// The generation of its cluster; 0 if it has none, or does not say.
    pub generation: u64,
    /// Its wall clock, if it reports it.
    pub wall: Option<Timestamp>,
}

/// Why a node was not admitted.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum JoinError {
    /// No node answers, or there is no leader: try again.
    #[error("{0}")]
    Unavailable(String),
    /// The connection or its handshake took too long, as with a node that is paused: try again.
    #[error("{}", HandshakeError::Timeout)]
    HandshakeTimeout,
    /// One side rejects the other's certificate. It may be replaced at any time: try again.
    #[error("{0}")]
    Certificate(String),
    /// The two sides have different keys.
    #[error("the other side does not have this cluster's key")]
    WrongKey,
    /// An HTTP server answers at the address.
    #[error("this is not a port for nodes, but for HTTP: name the node's raft port (raft.listen)")]
    Http,
    /// The node belongs to a different cluster from the one it asked.
    #[error("the node belongs to another cluster")]
    OtherCluster,
    /// Another process uses this node's identity. Right after a restart this may be the old process.
    #[error("another process has this identity")]
    IdentityTaken,
    /// The node was removed from the cluster.
    #[error("the node was removed from the cluster")]
    Removed,
    /// An address supplied by the node is invalid.
    #[error("{0}")]
    Invalid(String),
    /// The cluster and the node store messages in different places.
    #[error("the cluster keeps its messages elsewhere")]
    OtherStore,
    /// The cluster was recovered without this node.
    #[error("the cluster was recovered without the node")]
    OldGeneration,
}

/// Sends requests to a cluster from outside it.
#[derive(Clone, Debug)]
pub struct JoinClient {
    pub key: ClusterKey,
    /// Encrypts the traffic between nodes.
    pub tls: Arc<Tls>,
    /// The transport's boot id.
    pub boot: u128,
}

fn unavailable(status: &Status) -> JoinError {
    JoinError::Unavailable(status.message().to_owned())
}

impl From<HandshakeError> for JoinError {
    fn from(error: HandshakeError) -> Self {
        match error {
            HandshakeError::Refused(Refusal::WrongKey) => Self::WrongKey,
            HandshakeError::Refused(Refusal::Http) => Self::Http,
            HandshakeError::Refused(Refusal::OtherCluster) => Self::OtherCluster,
            HandshakeError::Refused(Refusal::IdentityTaken) => Self::IdentityTaken,
            HandshakeError::Refused(Refusal::Removed) => Self::Removed,
            HandshakeError::Refused(Refusal::OldGeneration) => Self::OldGeneration,
            HandshakeError::Timeout => Self::HandshakeTimeout,
            HandshakeError::Certificate(reason) => Self::Certificate(reason),
            error => Self::Unavailable(chain(&error)),
        }
    }
}

/// Reads a 128-bit id; 0 if the bytes are not one.
pub(super) fn id_from_bytes(bytes: &[u8]) -> u128 {
    bytes.try_into().map_or(0, u128::from_be_bytes)
}

pub(super) fn id_to_bytes(id: u128) -> Bytes {
    Bytes::copy_from_slice(&id.to_be_bytes())
}

impl JoinClient {
    /// Asks which node is at `peer`, and which cluster it belongs to.
    ///
    /// # Errors
    /// The node does not answer, or refuses this one.
    pub async fn probe(&self, peer: &str, limit: Duration) -> Result<ProbedNode, JoinError> {
        let result = tokio::time::timeout(limit, async {
            let channel = join_channel(peer, (&self.key, &self.tls), NodeId(0), self.boot, (0, 0)).await?;
            let reply = HubClient::new(channel).status(pb::StatusRequest {}).await;
            reply.map_err(|status| unavailable(&status))
        });
        let reply = result.await.map_err(|_| JoinError::Unavailable("no answer in time".to_owned()))??;
        let cluster = Some(id_from_bytes(&reply.cluster)).filter(|cluster| *cluster != 0);
        let wall = reply.wall_ms.map(Timestamp::from_millis);
        Ok(ProbedNode { cluster, node: NodeId(reply.node), generation: reply.generation, wall })
    }

    /// Asks a node without a cluster to wait for the one that `founder` bootstraps. `false` if it does not
    /// agree.
    pub async fn promise(&self, peer: &str, founder: &str, limit: Duration) -> bool {
        let result = tokio::time::timeout(limit, async {
            let channel =
                join_channel(peer, (&self.key, &self.tls), NodeId(0), self.boot, (0, 0)).await.ok()?;
            let request = pb::PromiseRequest { founder: founder.to_owned() };
            HubClient::new(channel).promise(request).await.ok()
        });
        result.await.ok().flatten().is_some_and(|reply| reply.given)
    }

    /// Asks the node at `peer` for admission, or for readmission under a new address.
    ///
    /// # Errors
    /// See [`JoinError`].
    pub async fn join(
        &self,
        peer: &str,
        join_request: &JoinRequest,
        limit: Duration,
    ) -> Result<JoinResponse, JoinError> {
        let result = tokio::time::timeout(limit, async {
            let node = join_request.node.unwrap_or_default();
            let cluster = join_request.cluster.unwrap_or(0);
            let channel = join_channel(
                peer,
                (&self.key, &self.tls),
                node,
                self.boot,
                (cluster, join_request.generation),
            )
            .await?;
            let request = pb::JoinRequest {
                node: node.0,
                incarnation: id_to_bytes(join_request.incarnation),
                raft_addr: join_request.raft_addr.clone(),
                rest_url: join_request.rest_url.clone(),
                version: join_request.version.clone(),
                cluster: join_request.cluster.map(id_to_bytes).unwrap_or_default(),
                hops: 0,
                timeout_ms: u32::try_from(limit.as_millis()).unwrap_or(u32::MAX),
                database: join_request.database,
                database_id: join_request.database_id.map(id_to_bytes).unwrap_or_default(),
            };
            let reply = HubClient::new(channel).join(request).await;
            reply.map_err(|status| unavailable(&status))
        });
        let reply = result.await.map_err(|_| JoinError::Unavailable("no answer in time".to_owned()))??;
        match reply.result {
            Some(pb::join_reply::Result::Joined(joined)) => Ok(JoinResponse {
                node: NodeId(joined.node),
                cluster: id_from_bytes(&joined.cluster),
                generation: joined.generation,
                nodes: joined.nodes.into_iter().map(|node| (NodeId(node.id), node.addr)).collect(),
            }),
            Some(pb::join_reply::Result::Refused(refused)) => Err(rejection_from_proto(&refused)),
            None => Err(JoinError::Unavailable("the answer is empty".to_owned())),
        }
    }
}

fn rejection_from_proto(refused: &pb::JoinRefused) -> JoinError {
    use pb::join_refused::Reason;
    match refused.reason() {
        Reason::IdentityTaken => JoinError::IdentityTaken,
        Reason::OtherCluster => JoinError::OtherCluster,
        Reason::Removed => JoinError::Removed,
        Reason::OtherStore => JoinError::OtherStore,
        Reason::NoLeader => JoinError::Unavailable(format!("no leader: {}", refused.detail)),
        Reason::Invalid => JoinError::Invalid(refused.detail.clone()),
        Reason::Unknown => JoinError::Unavailable(refused.detail.clone()),
    }
}
