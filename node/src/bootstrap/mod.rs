//! How a node enters a cluster: it founds one, joins one, or forms one with its peers.
//! [`hub_core::membership::bootstrap`] decides; this module acts.

pub(crate) mod init;
pub(crate) mod join_client;
mod peer_clocks;
pub(crate) mod quorum;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use hub_core::error::code;
use hub_core::id::NodeId;
use hub_core::membership::bootstrap::next_step;
pub(crate) use hub_core::membership::bootstrap::{
    BootstrapMode, BootstrapState, BootstrapStep, Invitation, PeerState,
};
use hub_core::port::Clock;
use hub_core::time::Timestamp;
use hub_node_workers::clock::implausible_clock;
use tracing::debug;

use self::peer_clocks::PeerClocks;
use crate::address::{InitialCluster, initial_cluster, resolve_peers};
use crate::config::{HostPort, Raft};
use crate::error::CodedError;

/// How long to ask again after a refusal that may be temporary.
const IDENTITY_CONFLICT_GRACE: Duration = Duration::from_secs(8);
/// The backoff between two rounds of requests.
pub(crate) const RETRY_BACKOFF: Duration = Duration::from_millis(250);
/// How long a node that is about to found a cluster first waits for an invitation from a cluster that expects
/// it.
const INVITATION_WAIT: Duration = Duration::from_secs(2);

/// The request with which a node asks to be admitted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct JoinRequest {
    /// Its id, if it was admitted before.
    pub node: Option<NodeId>,
    /// The cluster it belongs to, if it was admitted before.
    pub cluster: Option<u128>,
    /// The generation of the cluster that the node knows; 0 if it belongs to none.
    pub generation: u64,
    /// Distinguishes a copy of the folder from a restart.
    pub incarnation: u128,
    /// `host:port` for other nodes.
    pub raft_addr: String,
    /// Base URL of its REST interface.
    pub rest_url: String,
    /// Whether a database stores its messages.
    pub database: bool,
    /// The id of that database, if the database was reached.
    pub database_id: Option<u128>,
}

/// The response to a node that was admitted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Joined {
    pub node: NodeId,
    pub cluster: u128,
    pub generation: u64,
    /// The addresses of the nodes.
    pub nodes: Vec<(NodeId, String)>,
}

/// Why a node was not admitted.
#[derive(Debug)]
pub(crate) enum JoinError {
    /// Ask again, there or elsewhere.
    Unavailable(String),
    /// Ask again for a short time, then accept the refusal.
    Conflict(CodedError),
    /// Asking again does not help.
    Rejected(CodedError),
}

/// Talks to nodes before this one belongs to their cluster.
#[async_trait]
pub(crate) trait PeerClient: Send + Sync {
    /// Finds out what runs at an address, and reads its wall clock.
    async fn probe(&self, peer: &str) -> (PeerState, Option<Timestamp>);
    /// Asks to be admitted.
    async fn join(&self, peer: &str, request: &JoinRequest) -> Result<Joined, JoinError>;
    /// Asks a node without a cluster to wait for the one that `founder` founds.
    async fn promise(&self, peer: &str, founder: &str) -> bool;
}

/// The environment of a node without a cluster.
pub(crate) trait BootstrapEnv: Send + Sync {
    /// The last cluster that expected a member at this address.
    fn invitation(&self) -> Option<Invitation>;
    /// Durably promises to wait for the cluster of `founder`. Returns `false` if another founder already has
    /// the promise.
    ///
    /// # Errors
    /// The disk fails.
    fn promise(&self, founder: &str) -> Result<bool, CodedError>;
    /// Reports what the node is waiting for.
    fn report_waiting(&self, reason: &str);
}

/// How a node enters a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum BootstrapOutcome {
    /// It founds a new one.
    InitCluster,
    /// It was admitted to this one.
    Joined(Joined),
}

/// A node that is looking for a cluster.
pub(crate) struct Bootstrapper<'a> {
    /// Talks to others.
    pub client: &'a dyn PeerClient,
    /// Its environment.
    pub env: &'a dyn BootstrapEnv,
    /// How it introduces itself.
    pub request: &'a JoinRequest,
    pub clock: &'a dyn Clock,
    /// Where it listens for other nodes.
    pub listen: SocketAddr,
}

impl Bootstrapper<'_> {
    /// Finds a cluster for a node that belongs to none yet.
    ///
    /// # Errors
    /// No node answered in time (`HUB-2009`), or the node was refused.
    pub(crate) async fn run(&self, raft: &Raft) -> Result<BootstrapOutcome, CodedError> {
        let deadline = self.clock.instant() + raft.join_timeout;
        if !raft.join.is_empty() {
            let peers: Vec<String> = raft.join.iter().map(HostPort::to_string).collect();
            return self.join(&peers, deadline).await.map(BootstrapOutcome::Joined);
        }
        // If the system has just chosen the port, no other node can know it.
        let invitation_wait = if raft.listen.port() == 0 { Duration::ZERO } else { INVITATION_WAIT };
        let (mode, others) = match self.wait_for_initial_cluster(raft, deadline).await? {
            Some(initial) => {
                let mode = BootstrapMode::Expect { expect: raft.expect.into(), first: initial.is_founder() };
                (mode, initial.others().cloned().collect())
            }
            None => (BootstrapMode::Init(invitation_wait), Vec::new()),
        };
        self.discover(mode, others, raft.cluster_name.as_deref().unwrap_or_default(), deadline).await
    }

    /// The nodes with which this one forms a cluster, if it is configured to form one.
    async fn wait_for_initial_cluster(
        &self,
        raft: &Raft,
        deadline: Instant,
    ) -> Result<Option<InitialCluster>, CodedError> {
        let expect = usize::from(raft.expect);
        if expect < 2 {
            return Ok(None);
        }
        loop {
            let found = initial_cluster(&raft.peers, expect, self.listen, &self.request.raft_addr).await?;
            if found.is_some() {
                return Ok(found);
            }
            let detail = format!("raft.peers did not resolve to {expect} addresses");
            self.back_off(&detail, deadline).await?;
        }
    }

    async fn discover(
        &self,
        mode: BootstrapMode,
        others: Vec<String>,
        name: &str,
        deadline: Instant,
    ) -> Result<BootstrapOutcome, CodedError> {
        let began = self.clock.instant();
        let mut promised = BTreeSet::new();
        let mut clocks = PeerClocks::default();
        loop {
            let peers = self.probe_peers(&others, &mut clocks).await;
            let facts = BootstrapState {
                mode: mode.clone(),
                name: name.to_owned(),
                elapsed: self.clock.instant().saturating_duration_since(began),
                invitation: self.env.invitation(),
                peers,
                promised: promised.len(),
            };
            let step = next_step(&facts);
            debug!(?facts, ?step, "looking for a cluster");
            match step {
                BootstrapStep::InitCluster => {
                    let Some(reason) = self.clock_problem(&clocks) else {
                        return Ok(BootstrapOutcome::InitCluster);
                    };
                    let waited = self.back_off(&reason, deadline).await;
                    waited.map_err(|gave_up| CodedError { code: code::CLOCK, ..gave_up })?;
                }
                BootstrapStep::Join(peers) => {
                    return self.join(&peers, deadline).await.map(BootstrapOutcome::Joined);
                }
                BootstrapStep::RequestPromises(peers) => {
                    let founder = &self.request.raft_addr;
                    let before = promised.len();
                    if self.env.promise(founder)? {
                        promised.insert(founder.clone());
                    }
                    for peer in peers {
                        if self.client.promise(&peer, founder).await {
                            promised.insert(peer);
                        }
                    }
                    if promised.len() == before {
                        self.back_off("the other nodes wait for another founder", deadline).await?;
                    }
                }
                BootstrapStep::Wait(reason) => {
                    // A wrong clock may be why the first node founds no cluster.
                    let reason = match clocks.disagreement() {
                        Some(disagreement) => format!("{reason}; {disagreement}"),
                        None => reason,
                    };
                    self.back_off(&reason, deadline).await?;
                }
            }
        }
    }

    /// Returns the state of each peer, and records its clock.
    async fn probe_peers(&self, peers: &[String], clocks: &mut PeerClocks) -> Vec<(String, PeerState)> {
        // The own clock is read at each response, because an unreachable peer delays the round.
        let probes =
            peers.iter().map(|peer| async move { (peer, self.client.probe(peer).await, self.clock.wall()) });

        let mut states = Vec::new();
        for (peer, (state, wall), own) in futures::future::join_all(probes).await {
            if let Some(wall) = wall {
                clocks.record(peer, own, wall);
            }
            states.push((peer.clone(), state));
        }
        states
    }

    /// Why this node's clock must not set the time of a new cluster. That time never goes back, and messages
    /// accepted with a slow clock would be given up as too old once somebody corrects it.
    fn clock_problem(&self, peers: &PeerClocks) -> Option<String> {
        implausible_clock(self.clock.wall())
            .or_else(|| peers.disagreement().filter(|_| !peers.majority_agrees()))
    }

    /// Asks one peer after another until one admits the node.
    ///
    /// # Errors
    /// As [`Self::run`].
    pub(crate) async fn join(&self, peers: &[String], deadline: Instant) -> Result<Joined, CodedError> {
        let conflict_deadline = deadline.min(self.clock.instant() + IDENTITY_CONFLICT_GRACE);
        loop {
            let mut last = String::from("no peer is known");
            for peer in resolve_peers(peers, self.listen, &self.request.raft_addr).await {
                match self.client.join(&peer, self.request).await {
                    Ok(joined) => return Ok(joined),
                    Err(JoinError::Rejected(error)) => return Err(error),
                    Err(JoinError::Conflict(error))
                        if self.clock.instant() + RETRY_BACKOFF >= conflict_deadline =>
                    {
                        return Err(error);
                    }
                    Err(JoinError::Conflict(error)) => last = error.detail,
                    Err(JoinError::Unavailable(reason)) => last = format!("{peer}: {reason}"),
                }
            }
            let waits =
                format!("waiting to be admitted by {}; the last answer was: {last}", peers.join(", "));
            self.back_off(&waits, deadline).await?;
        }
    }

    /// Reports the reason, and waits before the next round.
    async fn back_off(&self, reason: &str, deadline: Instant) -> Result<(), CodedError> {
        self.env.report_waiting(reason);
        if self.clock.instant() + RETRY_BACKOFF >= deadline {
            return Err(CodedError::new(code::NOT_REACHABLE, format!("gave up: {reason}")));
        }
        tokio::time::sleep(RETRY_BACKOFF).await;
        Ok(())
    }
}
