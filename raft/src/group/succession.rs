//! Elects a new leader as soon as the leader's process has died, instead of waiting for the election timeout.
//!
//! A process is dead if it has closed all its connections to this node and its address refuses a new one. A pause, a delay or
//! a lost packet causes neither. A voter that sees this ends only its own lease, which is the time for which it elects nobody
//! else, and asks the others whether they would elect it. So a majority must have seen the same, and a mistaken node changes
//! nothing.

use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

use hub_core::id::NodeId;
use hub_core::port::StateMachine;
use openraft::async_runtime::watch::WatchReceiver;
use tokio::net::TcpStream;

use super::core::Core;

/// Time limit for a new connection. A host that is down does not refuse it, but does not answer.
const CONNECT: Duration = Duration::from_millis(100);
/// Number of tries, and the pause between them: a dying process closes its connections one after the other.
const TRIES: usize = 5;
const PAUSE: Duration = Duration::from_millis(5);
/// Pause before the other voters are asked again, because they may notice the death later.
const AGAIN: Duration = Duration::from_millis(20);
/// Each voter begins this much later than the one before, so that they do not split the votes.
const TURN: Duration = Duration::from_millis(60);
/// How long an election may take before the next begins.
const ELECTION: Duration = Duration::from_millis(120);
/// How long to try before leaving it to ordinary elections. Deaths are handled one at a time, so the next one may wait this long.
const LIMIT: Duration = Duration::from_secs(1);

/// Waits for the leader's process to die, then stands for election. Runs in the background.
pub(super) async fn run<M: StateMachine>(core: Arc<Core<M>>) {
    let mut partings = core.transport.inner.presence.partings();
    while partings.changed().await.is_ok() {
        if let Some(leader) = core.dead_leader().await {
            tracing::info!(group = %core.options.name, %leader, "the leader's process has died, electing another");
            core.succeed(leader).await;
        }
    }
}

impl<M: StateMachine> Core<M> {
    /// The leader, if its process has died.
    async fn dead_leader(&self) -> Option<NodeId> {
        let known = self.leadership_now();
        let leader = known.leader.filter(|leader| *leader != self.transport.node())?;
        let address = self.transport.inner.address(leader)?;
        for _ in 0..TRIES {
            if self.transport.inner.presence.has(leader) {
                return None;
            }
            match tokio::time::timeout(CONNECT, TcpStream::connect(&*address)).await {
                Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused => return Some(leader),
                Ok(Ok(_)) => tokio::time::sleep(PAUSE).await,
                _ => return None,
            }
        }
        None
    }

    /// Stands for election until there is a new leader, or the old one is heard from after all.
    async fn succeed(&self, old: NodeId) {
        let me = self.transport.node();
        let heirs = self.status().voters.into_iter().filter(|voter| *voter != old);
        let Some(turn) = heirs.enumerate().find_map(|(turn, voter)| (voter == me).then_some(turn)) else {
            return;
        };
        let begin = self.clock.instant();
        let mut next = begin + TURN * u32::try_from(turn).unwrap_or(u32::MAX);
        let mut term = self.leadership_now().term;
        loop {
            let now = self.clock.instant();
            let known = self.leadership_now();
            let led = known.leader.is_some_and(|leader| leader != old);
            if led
                || now >= begin + LIMIT
                || self.transport.inner.presence.has(old)
                || self.heard.at() > begin
            {
                return;
            }
            if known.term != term {
                // Another node has begun an election.
                (term, next) = (known.term, now + ELECTION);
            }
            let vote = self.raft.server_metrics().borrow_watched().vote;
            let mut asked = self.raft.end_lease(vote, old.0).await;
            if asked.is_ok() && now >= next && !self.hold.is_held() {
                asked = self.raft.ask_votes().await;
            }
            if asked.is_err() {
                return;
            }
            tokio::time::sleep(AGAIN).await;
        }
    }
}
