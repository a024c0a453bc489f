//! Talks to nodes before this one belongs to their cluster, over the transport's own protocol.

use std::time::Duration;

use async_trait::async_trait;
use hub_core::error::code;
use hub_raft::{Joiner, Seen};

use super::forming::{Card, Contact, JoinError, Joined, Probe};
use crate::coded::CodedError;

/// Time limit for one question.
const PROBE: Duration = Duration::from_secs(2);
/// Time limit for joining, which may have to wait for an election.
const JOIN: Duration = Duration::from_secs(5);

/// The version of this software, as shown to other nodes and to people.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Asks real nodes.
pub struct Wire(pub Joiner);

#[async_trait]
impl Contact for Wire {
    async fn probe(&self, peer: &str) -> Probe {
        match self.0.probe(peer, PROBE).await {
            Ok(Seen { cluster: Some(cluster), node, .. }) => Probe::Member(cluster, node),
            Ok(Seen { cluster: None, .. }) => Probe::Fresh,
            Err(_) => Probe::Silent,
        }
    }

    async fn join(&self, peer: &str, card: &Card) -> Result<Joined, JoinError> {
        let asks = hub_raft::Card {
            node: card.node,
            cluster: card.cluster,
            generation: card.generation,
            incarnation: card.incarnation,
            raft_addr: card.raft_addr.clone(),
            rest_url: card.rest_url.clone(),
            version: VERSION.to_owned(),
            database: card.database,
            database_id: card.database_id,
        };
        let joined = self.0.join(peer, &asks, JOIN).await.map_err(|error| refusal(peer, error))?;
        let hub_raft::Joined { node, cluster, generation, nodes } = joined;
        Ok(Joined { node, cluster, generation, nodes })
    }

    async fn promise(&self, peer: &str, founder: &str) -> bool {
        self.0.promise(peer, founder, PROBE).await
    }
}

/// The error for addresses that the cluster does not accept.
pub fn invalid(reason: &str) -> CodedError {
    CodedError::new(
        code::CONFIG,
        format!("an address of this node (rest.advertise or raft.advertise) cannot be used: {reason}"),
    )
}

fn refusal(peer: &str, error: hub_raft::JoinError) -> JoinError {
    use hub_raft::JoinError as E;
    let coded = |code, what: &str| CodedError::new(code, format!("{peer}: {what}"));
    match error {
        E::Later(reason) => JoinError::Later(reason),
        E::WrongKey => JoinError::Never(coded(code::CLUSTER_KEY, "the node has a different CLUSTER_KEY")),
        http @ E::Http => JoinError::Never(coded(code::NOT_REACHABLE, &http.to_string())),
        E::OtherCluster => {
            JoinError::Never(coded(code::OTHER_CLUSTER, "this node's data folder belongs to another cluster"))
        }
        E::OldGeneration => JoinError::Never(coded(
            code::REMOVED,
            "the cluster was recovered without this node; data that only this node has is still in its data folder",
        )),
        E::Invalid(reason) => JoinError::Never(invalid(&reason)),
        E::Removed => JoinError::Never(coded(code::REMOVED, "this node was removed from the cluster")),
        E::OtherStore => {
            let what = "this node would store its messages in a different place from the cluster: give all nodes the same DATABASE_URL, or none";
            JoinError::Never(coded(code::OTHER_STORE, what))
        }
        // Right after a restart the peer may still hold connections of the old process.
        E::IdentityTaken => JoinError::Perhaps(coded(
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
        let refused = refusal("127.0.0.1:8200", hub_raft::JoinError::Http);
        let JoinError::Never(error) = &refused else { panic!("{refused:?}") };
        assert_eq!(error.code, code::NOT_REACHABLE);
        assert!(error.detail.starts_with("127.0.0.1:8200: this is not a port for nodes"), "{error}");
        assert!(error.detail.contains("raft port"), "{error}");
    }
}
