//! The other nodes that the configuration names.

use std::sync::Arc;
use std::time::Duration;

use hub_core::error::code;
use hub_raft::{JoinClient, JoinError, ProbedNode};

use super::Finding;
use crate::auth::configured_key;
use crate::config::Config;
use crate::tls::NodeTls;

const PART: &str = "peer";
/// How long a node may take to answer.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);

/// Checks whether each one answers, and has the same key.
pub(super) async fn diagnose(config: &Config) -> Vec<Finding> {
    let raft = &config.raft;
    if raft.join.is_empty() && raft.peers.is_empty() {
        return Vec::new();
    }
    // A missing key has its own line.
    let Some(key) = configured_key(config) else { return Vec::new() };
    let tls = match NodeTls::open(config) {
        Ok(ports) => ports.raft,
        Err(error) => return vec![Finding::failing(PART, error.code, error.detail)],
    };
    let mut peers: Vec<String> = raft.join.iter().chain(&raft.peers).map(ToString::to_string).collect();
    peers.sort();
    peers.dedup();
    let probes = peers.into_iter().map(|peer| {
        // Other nodes see it as a separate process.
        let joiner =
            JoinClient { key: key.clone(), tls: Arc::clone(&tls), boot: u128::from(std::process::id()) };
        async move { finding(&peer, joiner.probe(&peer, PROBE_TIMEOUT).await) }
    });
    futures::future::join_all(probes).await
}

fn finding(peer: &str, response: Result<ProbedNode, JoinError>) -> Finding {
    let not_reached = |error: JoinError, cure: &'static str| {
        Finding::degraded(PART, format!("{peer} cannot be reached: {error}"), cure)
    };

    match response.map(|seen| seen.cluster) {
        Ok(Some(cluster)) => Finding::ok(PART, format!("{peer} is a node of cluster {cluster:032x}")),
        Ok(None) => Finding::ok(PART, format!("{peer} is waiting for a cluster")),
        Err(JoinError::WrongKey) => {
            Finding::failing(PART, code::CLUSTER_KEY, format!("{peer} has a different CLUSTER_KEY"))
        }
        Err(error @ JoinError::Http) => {
            Finding::failing(PART, code::NOT_REACHABLE, format!("{peer}: {error}"))
        }
        Err(error @ JoinError::Certificate(_)) => {
            not_reached(error, "replace the certificate; `message-hub certs` makes one")
        }
        Err(error @ (JoinError::Unavailable(_) | JoinError::HandshakeTimeout)) => not_reached(
            error,
            "start it, or check the address and the network (the node that you are about to start need not answer)",
        ),
        Err(error) => Finding::failing(PART, code::OTHER_CLUSTER, format!("{peer}: {error}")),
    }
}
