//! Talks to nodes before this one belongs to their cluster, over the transport's own protocol.

use std::time::Duration;

use async_trait::async_trait;
use hub_core::error::code;
use hub_core::time::Timestamp;
use hub_raft::{JoinClient, ProbedNode};

use super::{JoinError, JoinRequest, Joined, PeerClient, PeerState};
use crate::VERSION;
use crate::error::CodedError;

/// Time limit for one probe.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// Time limit for joining, which may have to wait for an election.
const JOIN_TIMEOUT: Duration = Duration::from_secs(5);

/// Asks real nodes.
pub(crate) struct RaftJoinClient(pub JoinClient);

#[async_trait]
impl PeerClient for RaftJoinClient {
    async fn probe(&self, peer: &str) -> (PeerState, Option<Timestamp>) {
        match self.0.probe(peer, PROBE_TIMEOUT).await {
            Ok(ProbedNode { cluster: Some(cluster), node, wall, .. }) => {
                (PeerState::Member(cluster, node), wall)
            }
            Ok(ProbedNode { cluster: None, wall, .. }) => (PeerState::Fresh, wall),
            Err(_) => (PeerState::Unreachable, None),
        }
    }

    async fn join(&self, peer: &str, request: &JoinRequest) -> Result<Joined, JoinError> {
        let raft_request = hub_raft::JoinRequest {
            node: request.node,
            cluster: request.cluster,
            generation: request.generation,
            incarnation: request.incarnation,
            raft_addr: request.raft_addr.clone(),
            rest_url: request.rest_url.clone(),
            version: VERSION.to_owned(),
            database: request.database,
            database_id: request.database_id,
        };
        let joined =
            self.0.join(peer, &raft_request, JOIN_TIMEOUT).await.map_err(|error| classify(peer, error))?;
        let hub_raft::JoinResponse { node, cluster, generation, nodes } = joined;
        Ok(Joined { node, cluster, generation, nodes })
    }

    async fn promise(&self, peer: &str, founder: &str) -> bool {
        self.0.promise(peer, founder, PROBE_TIMEOUT).await
    }
}

/// The error for addresses that the cluster does not accept.
pub(crate) fn invalid_address(reason: &str) -> CodedError {
    CodedError::new(
        code::CONFIG,
        format!("an address of this node (rest.advertise or raft.advertise) cannot be used: {reason}"),
    )
}

fn classify(peer: &str, error: hub_raft::JoinError) -> JoinError {
    use hub_raft::JoinError as E;
    let coded = |code, what: &str| CodedError::new(code, format!("{peer}: {what}"));
    match error {
        E::Unavailable(reason) | E::Certificate(reason) => JoinError::Unavailable(reason),
        timeout @ E::HandshakeTimeout => JoinError::Unavailable(timeout.to_string()),
        E::WrongKey => JoinError::Rejected(coded(code::CLUSTER_KEY, "the node has a different CLUSTER_KEY")),
        http @ E::Http => JoinError::Rejected(coded(code::NOT_REACHABLE, &http.to_string())),
        E::OtherCluster => JoinError::Rejected(coded(
            code::OTHER_CLUSTER,
            "this node's data folder belongs to another cluster",
        )),
        E::OldGeneration => JoinError::Rejected(coded(
            code::REMOVED,
            "the cluster was recovered without this node; data that only this node has is still in its data folder",
        )),
        E::Invalid(reason) => JoinError::Rejected(invalid_address(&reason)),
        E::Removed => JoinError::Rejected(coded(code::REMOVED, "this node was removed from the cluster")),
        E::OtherStore => {
            let what = "this node would store its messages in a different place from the cluster: give all nodes the same DATABASE_URL, or none";
            JoinError::Rejected(coded(code::OTHER_STORE, what))
        }
        // Right after a restart the peer may still hold connections of the old process.
        E::IdentityTaken => JoinError::Conflict(coded(
            code::IDENTITY_TAKEN,
            "another process with this node's identity is connected",
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_names_a_rest_port_is_told_to_name_the_raft_port() {
        let refused = classify("127.0.0.1:8200", hub_raft::JoinError::Http);
        let JoinError::Rejected(error) = &refused else { panic!("{refused:?}") };
        assert_eq!(error.code, code::NOT_REACHABLE);
        assert!(error.detail.starts_with("127.0.0.1:8200: this is not a port for nodes"), "{error}");
        assert!(error.detail.contains("raft port"), "{error}");
    }
}
