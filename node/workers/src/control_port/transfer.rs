//! Transfers leadership.

use std::time::{Duration, Instant};

use async_trait::async_trait;
use hub_core::id::NodeId;
use hub_core::port::{Clock, ClusterError, GroupStatus};
use tracing::{debug, info, warn};

/// Time limit for one transfer attempt.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(2);
/// The backoff after a failed attempt, and between two checks while no leader is known.
const RETRY_BACKOFF: Duration = Duration::from_millis(50);

/// A replicated group that this node can see and control.
#[async_trait]
pub trait GroupAdmin: Send + Sync + 'static {
    /// The group as this node sees it.
    fn status(&self) -> GroupStatus;

    /// Whether no leader has had a majority for longer than an election takes.
    fn has_lost_majority(&self) -> bool;

    /// Whether a leader has reached this node since its start, or it has led itself.
    fn has_had_leader_contact(&self) -> bool;

    /// Hands leadership to `to`, or to the best other voter, from any node. Waits until it has moved, and
    /// returns the new leader.
    async fn transfer(&self, to: Option<NodeId>, deadline: Instant) -> Result<NodeId, ClusterError>;
}

/// Whether a node leads a group. `None` while no leader is known and it may still become the leader: it
/// votes, another voter is live, and enough voters are live to elect a leader.
pub(super) fn leads(status: &GroupStatus, node: NodeId, is_live: impl Fn(NodeId) -> bool) -> Option<bool> {
    if let Some(leader) = status.leader {
        return Some(leader == node);
    }
    let live = status.voters.iter().filter(|voter| is_live(**voter)).count();
    let open = status.voters.contains(&node) && live > 1 && live > status.voters.len() / 2;
    (!open).then_some(false)
}

/// The voters that can take over.
fn successors(status: &GroupStatus, me: NodeId, can: impl Fn(NodeId) -> bool) -> Vec<NodeId> {
    status.voters.iter().copied().filter(|voter| *voter != me && can(*voter)).collect()
}

/// Makes sure that `me` does not lead the group, if another live voter can. Waits while no leader is known: a
/// leader that briefly lost its majority may lead again, or another node may be elected. Returns whether `me`
/// certainly does not lead.
pub async fn transfer_leadership(
    name: &'static str,
    group: &dyn GroupAdmin,
    me: NodeId,
    is_live: &(dyn Fn(NodeId) -> bool + Send + Sync),
    clock: &dyn Clock,
    deadline: Instant,
) -> bool {
    let mut attempt = 0;
    loop {
        let status = group.status();
        let leads = leads(&status, me, |voter| voter == me || is_live(voter));
        if leads == Some(false) {
            return true;
        }
        if leads == Some(true) && successors(&status, me, is_live).is_empty() {
            debug!(group = name, "there is no other voter to hand over to");
            return false;
        }
        let now = clock.instant();
        if now >= deadline {
            let has_leader = leads.is_some();
            warn!(group = name, leader_is_known = has_leader, "leadership was not handed over in time");
            return false;
        }
        if leads.is_none() {
            tokio::time::sleep(RETRY_BACKOFF).await;
            continue;
        }
        let candidates = successors(&status, me, is_live);
        // If all of them can take over, the leader knows best which log is the most complete.
        let some_cannot = candidates.len() + 1 < status.voters.len();
        let successor = candidates.get(attempt % candidates.len().max(1)).copied().filter(|_| some_cannot);
        attempt += 1;
        match group.transfer(successor, deadline.min(now + ATTEMPT_TIMEOUT)).await {
            Ok(leader) => info!(group = name, leader = leader.0, "leadership was handed over"),
            Err(error) => {
                debug!(group = name, %error, "hand-over failed; retrying");
                tokio::time::sleep(RETRY_BACKOFF).await;
            }
        }
    }
}
