//! How a node enters a cluster: it founds one, joins one, or forms one with its peers. [`hub_core::membership::forming`]
//! decides; this module acts.

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use hub_core::error::code;
use hub_core::id::NodeId;
use hub_core::membership::forming::next;
pub use hub_core::membership::forming::{Facts, Invitation, Order, Probe, Step};
use hub_core::port::Clock;
use hub_node_workers::clock::wrong_clock;
use tracing::debug;

use super::address::{Formation, formation, others};
use crate::coded::CodedError;
use crate::config::{HostPort, Raft};

/// How long to ask again after a refusal that may be temporary.
const DOUBT: Duration = Duration::from_secs(8);
/// The pause between two rounds of questions.
pub const PAUSE: Duration = Duration::from_millis(250);
/// How long a node that is about to found a cluster first waits for an invitation from a cluster that expects it.
const LISTEN: Duration = Duration::from_secs(2);

/// The card with which a node asks to be admitted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Card {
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

/// The answer to a node that was admitted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Joined {
    /// Its id.
    pub node: NodeId,
    /// The cluster.
    pub cluster: u128,
    /// Its generation.
    pub generation: u64,
    /// The addresses of the nodes.
    pub nodes: Vec<(NodeId, String)>,
}

/// Why a node was not admitted.
#[derive(Debug)]
pub enum JoinError {
    /// Ask again, there or elsewhere.
    Later(String),
    /// Ask again for a short time, then accept the refusal.
    Perhaps(CodedError),
    /// Asking again does not help.
    Never(CodedError),
}

/// Talks to nodes before this one belongs to their cluster.
#[async_trait]
pub trait Contact: Send + Sync {
    /// Finds out what runs at an address.
    async fn probe(&self, peer: &str) -> Probe;
    /// Asks to be admitted.
    async fn join(&self, peer: &str, card: &Card) -> Result<Joined, JoinError>;
    /// Asks a node without a cluster to wait for the one that `founder` founds.
    async fn promise(&self, peer: &str, founder: &str) -> bool;
}

/// The environment of a node without a cluster.
pub trait Surroundings: Send + Sync {
    /// The last cluster that expected a member at this address.
    fn invitation(&self) -> Option<Invitation>;
    /// Durably promises to wait for the cluster of `founder`. Returns `false` if another founder already has the promise.
    ///
    /// # Errors
    /// The disk fails.
    fn promise(&self, founder: &str) -> Result<bool, CodedError>;
    /// Reports what the node is waiting for.
    fn say(&self, reason: &str);
}

/// How a node enters a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Entry {
    /// It founds a new one.
    Found,
    /// It was admitted to this one.
    Joined(Joined),
}

/// A node that is looking for a cluster.
pub struct Seeker<'a> {
    /// Talks to others.
    pub contact: &'a dyn Contact,
    /// Its environment.
    pub around: &'a dyn Surroundings,
    /// How it introduces itself.
    pub card: &'a Card,
    /// Time.
    pub clock: &'a dyn Clock,
    /// Where it listens for other nodes.
    pub listen: SocketAddr,
}

impl Seeker<'_> {
    /// Finds a cluster for a node that belongs to none yet.
    ///
    /// # Errors
    /// No node answered in time (`HUB-2009`), or the node was refused.
    pub async fn enter(&self, raft: &Raft) -> Result<Entry, CodedError> {
        let deadline = self.clock.instant() + raft.join_timeout;
        if !raft.join.is_empty() {
            let peers: Vec<String> = raft.join.iter().map(HostPort::to_string).collect();
            return self.join(&peers, deadline).await.map(Entry::Joined);
        }
        // If the system has just chosen the port, no other node can know it.
        let listens = if raft.listen.port() == 0 { Duration::ZERO } else { LISTEN };
        let (order, others) = match self.formation(raft, deadline).await? {
            Some(formation) => {
                let order = Order::Form { expect: raft.expect.into(), first: formation.founds() };
                (order, formation.others().cloned().collect())
            }
            None => (Order::Found(listens), Vec::new()),
        };
        self.seek(order, others, raft.cluster_name.as_deref().unwrap_or_default(), deadline).await
    }

    /// The nodes with which this one forms a cluster, if it is configured to form one.
    async fn formation(&self, raft: &Raft, deadline: Instant) -> Result<Option<Formation>, CodedError> {
        let expect = usize::from(raft.expect);
        if expect < 2 {
            return Ok(None);
        }
        loop {
            let found = formation(&raft.peers, expect, self.listen, &self.card.raft_addr).await?;
            if found.is_some() {
                return Ok(found);
            }
            let detail = format!("raft.peers did not resolve to {expect} addresses");
            self.pause(&detail, deadline).await?;
        }
    }

    async fn seek(
        &self,
        order: Order,
        others: Vec<String>,
        name: &str,
        deadline: Instant,
    ) -> Result<Entry, CodedError> {
        let began = self.clock.instant();
        let mut promised = BTreeSet::new();
        loop {
            let probes = futures::future::join_all(others.iter().map(|peer| self.contact.probe(peer))).await;
            let facts = Facts {
                order: order.clone(),
                name: name.to_owned(),
                listened: self.clock.instant().saturating_duration_since(began),
                invitation: self.around.invitation(),
                peers: others.iter().cloned().zip(probes).collect(),
                promised: promised.len(),
            };
            let step = next(&facts);
            debug!(?facts, ?step, "looking for a cluster");
            match step {
                // Messages accepted in 1970 would be given up as too old once somebody corrects the clock.
                Step::Found => {
                    let Some(reason) = wrong_clock(self.clock.wall()) else { return Ok(Entry::Found) };
                    let waited = self.pause(&reason, deadline).await;
                    waited.map_err(|gave_up| CodedError { code: code::CLOCK, ..gave_up })?;
                }
                Step::Join(peers) => return self.join(&peers, deadline).await.map(Entry::Joined),
                Step::Ask(peers) => {
                    let founder = &self.card.raft_addr;
                    let before = promised.len();
                    if self.around.promise(founder)? {
                        promised.insert(founder.clone());
                    }
                    for peer in peers {
                        if self.contact.promise(&peer, founder).await {
                            promised.insert(peer);
                        }
                    }
                    if promised.len() == before {
                        self.pause("the other nodes wait for another founder", deadline).await?;
                    }
                }
                Step::Wait(reason) => self.pause(&reason, deadline).await?,
            }
        }
    }

    /// Asks one peer after another until one admits the node.
    ///
    /// # Errors
    /// As [`Self::enter`].
    pub async fn join(&self, peers: &[String], deadline: Instant) -> Result<Joined, CodedError> {
        let doubted = deadline.min(self.clock.instant() + DOUBT);
        loop {
            let mut last = String::from("no peer is known");
            for peer in others(peers, self.listen, &self.card.raft_addr).await {
                match self.contact.join(&peer, self.card).await {
                    Ok(joined) => return Ok(joined),
                    Err(JoinError::Never(error)) => return Err(error),
                    Err(JoinError::Perhaps(error)) if self.clock.instant() + PAUSE >= doubted => {
                        return Err(error);
                    }
                    Err(JoinError::Perhaps(error)) => last = error.detail,
                    Err(JoinError::Later(reason)) => last = format!("{peer}: {reason}"),
                }
            }
            let waits =
                format!("waiting to be admitted by {}; the last answer was: {last}", peers.join(", "));
            self.pause(&waits, deadline).await?;
        }
    }

    /// Pauses and reports the reason.
    async fn pause(&self, reason: &str, deadline: Instant) -> Result<(), CodedError> {
        self.around.say(reason);
        if self.clock.instant() + PAUSE >= deadline {
            return Err(CodedError::new(code::NOT_REACHABLE, format!("gave up: {reason}")));
        }
        tokio::time::sleep(PAUSE).await;
        Ok(())
    }
}
