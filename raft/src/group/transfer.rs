//! Hands over leadership, and waits until it has moved.

use std::time::{Duration, Instant};

use hub_core::id::NodeId;
use hub_core::port::{ClusterError, StateMachine};

use super::core::{Core, Group};
use crate::proto as pb;

/// Time for one voter to take over before the next is tried.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(1);

impl<M: StateMachine> Group<M> {
    /// Hands leadership to `to`, or to the voter whose log is the most complete. Can be called on any node;
    /// returns when leadership has moved.
    ///
    /// # Errors
    /// Leadership did not move before the deadline; it still may.
    pub async fn transfer(&self, to: Option<NodeId>, deadline: Instant) -> Result<NodeId, ClusterError> {
        if self.core.leading().is_some() {
            return self.core.transfer_local(to, deadline).await;
        }
        let leader = self.core.leadership.borrow().leader;
        let leader = leader.ok_or(ClusterError::Propose(hub_core::port::ProposeError::NoLeader))?;
        self.core.transfer_remote(leader, to, deadline).await
    }
}

impl<M: StateMachine> Core<M> {
    /// Voters other than this node, the most complete logs first.
    fn transfer_candidates(&self, to: Option<NodeId>) -> Vec<NodeId> {
        let status = self.status();
        let me = self.transport.node();
        let mut candidates: Vec<NodeId> = status
            .voters
            .iter()
            .copied()
            .filter(|voter| *voter != me && to.is_none_or(|to| to == *voter))
            .collect();
        candidates.sort_by_key(|voter| std::cmp::Reverse(status.matched.get(voter).copied().unwrap_or(0)));
        candidates
    }

    /// Transfers leadership when this node is the leader.
    pub(super) async fn transfer_local(
        &self,
        to: Option<NodeId>,
        deadline: Instant,
    ) -> Result<NodeId, ClusterError> {
        let me = self.transport.node();
        let candidates = self.transfer_candidates(to);
        if candidates.is_empty() {
            return Err(ClusterError::Unsafe("there is no other voter".to_owned()));
        }

        let term = self.current_leadership().term;
        self.leader_history.lock().note_transfer(term);

        let mut leadership = self.leadership.clone();
        for candidate in candidates.iter().cycle() {
            let now = self.clock.instant();
            if now >= deadline {
                break;
            }
            let result = self.raft.transfer_leader(candidate.0).await;
            result.map_err(|_| ClusterError::Propose(hub_core::port::ProposeError::Stopped))?;
            let moved = leadership.wait_for(|seen| seen.leader.is_some_and(|leader| leader != me));
            if let Ok(Ok(seen)) =
                tokio::time::timeout_at(deadline.min(now + ATTEMPT_TIMEOUT).into(), moved).await
                && let Some(leader) = seen.leader
            {
                return Ok(leader);
            }
        }
        Err(ClusterError::Unfinished(format!("leadership of {} did not move", self.options.name)))
    }

    async fn transfer_remote(
        &self,
        leader: NodeId,
        to: Option<NodeId>,
        deadline: Instant,
    ) -> Result<NodeId, ClusterError> {
        let left = deadline.saturating_duration_since(self.clock.instant());
        let request = pb::CommandRequest {
            group: self.options.name.to_string(),
            transfer_to: to.map_or(0, |to| to.0),
            timeout_ms: u32::try_from(left.as_millis()).unwrap_or(u32::MAX),
        };
        let client = self.transport.inner.client(leader);
        let unfinished = |reason: String| ClusterError::Unfinished(reason);
        let response = tokio::time::timeout_at(deadline.into(), client.transfer_leader(request)).await;
        let reply = response
            .map_err(|_| unfinished("the leader did not answer in time".to_owned()))?
            .map_err(|status| unfinished(status.message().to_owned()))?;
        if reply.leader == 0 { Err(unfinished(reply.error)) } else { Ok(NodeId(reply.leader)) }
    }
}
