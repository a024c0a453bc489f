//! Elects a new leader as soon as the leader's process has died, instead of waiting for the election timeout.
//!
//! A process is dead if it has closed all its connections to this node and its address refuses a new one. A
//! pause, a delay or a lost packet causes neither. A voter that sees this ends only its own lease, which is
//! the time for which it elects nobody else, and asks the others whether they would elect it. So a majority
//! must have seen the same, and a mistaken node changes nothing.

use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

use hub_core::id::NodeId;
use hub_core::port::StateMachine;
use openraft::async_runtime::watch::WatchReceiver;
use tokio::net::TcpStream;

use super::core::Core;

/// Time limit for a new connection. A host that is down does not refuse it, but does not answer.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(100);
/// Number of tries, and the backoff between them: a dying process closes its connections one after the other.
const CONNECT_ATTEMPTS: usize = 5;
const CONNECT_BACKOFF: Duration = Duration::from_millis(5);
/// Backoff before the other voters are asked again, because they may notice the death later.
const CAMPAIGN_BACKOFF: Duration = Duration::from_millis(20);
/// Each voter begins this much later than the one before, so that they do not split the votes.
const CAMPAIGN_STAGGER: Duration = Duration::from_millis(60);
/// How long an election may take before the next begins.
const ELECTION_TIMEOUT: Duration = Duration::from_millis(120);
/// How long to try before leaving it to ordinary elections. Deaths are handled one at a time, so the next one
/// may wait this long.
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(1);

/// Waits for the leader's process to die, then stands for election. Runs in the background.
pub(super) async fn run<M: StateMachine>(core: Arc<Core<M>>) {
    let mut disconnects = core.transport.inner.connected.disconnects();
    while disconnects.changed().await.is_ok() {
        if let Some(leader) = core.dead_leader().await {
            tracing::info!(group = %core.options.name, %leader, "the leader's process has died, electing another");
            core.campaign_to_replace(leader).await;
        }
    }
}

impl<M: StateMachine> Core<M> {
    /// The leader, if its process has died.
    async fn dead_leader(&self) -> Option<NodeId> {
        let current = self.current_leadership();
        let leader = current.leader.filter(|leader| *leader != self.transport.node())?;
        let address = self.transport.inner.address(leader)?;
        for _ in 0..CONNECT_ATTEMPTS {
            if self.transport.inner.connected.is_connected(leader) {
                return None;
            }
            match tokio::time::timeout(CONNECT_TIMEOUT, TcpStream::connect(&*address)).await {
                Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused => return Some(leader),
                Ok(Ok(_)) => tokio::time::sleep(CONNECT_BACKOFF).await,
                _ => return None,
            }
        }
        None
    }

    /// Stands for election until there is a new leader, or the old one is heard from after all.
    async fn campaign_to_replace(&self, old: NodeId) {
        let me = self.transport.node();
        let candidates = self.status().voters.into_iter().filter(|voter| *voter != old);
        let Some(rank) = candidates.enumerate().find_map(|(rank, voter)| (voter == me).then_some(rank))
        else {
            return;
        };
        let begin = self.clock.instant();
        let mut next = begin + CAMPAIGN_STAGGER * u32::try_from(rank).unwrap_or(u32::MAX);
        let mut term = self.current_leadership().term;
        loop {
            let now = self.clock.instant();
            let current = self.current_leadership();
            let has_new_leader = current.leader.is_some_and(|leader| leader != old);
            if has_new_leader
                || now >= begin + FAILOVER_TIMEOUT
                || self.transport.inner.connected.is_connected(old)
                || self.leader_contact.last_contact() > begin
            {
                return;
            }
            if current.term != term {
                // Another node has begun an election.
                (term, next) = (current.term, now + ELECTION_TIMEOUT);
            }
            let vote = self.raft.server_metrics().borrow_watched().vote;
            let mut result = self.raft.expire_lease(vote, old.0).await;
            if result.is_ok() && now >= next && !self.vote_hold.is_held() {
                result = self.raft.campaign().await;
            }
            if result.is_err() {
                return;
            }
            tokio::time::sleep(CAMPAIGN_BACKOFF).await;
        }
    }
}
