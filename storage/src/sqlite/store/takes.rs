//! Proposes the takes of consumers, and releases the leases of those that no consumer gets. Such a lease
//! would expire, and use up a retry.

use std::time::{Duration, Instant};

use futures::future::join_all;
use hub_core::delivery::{Ahead, SettleOutcome, Settlement};
use hub_core::hash::StableHash;
use hub_core::id::{NodeId, RequestId};
use hub_core::message::AGING_INTERVAL;
use hub_core::port::{StoreError, Submitted, Take};
use tokio::sync::mpsc::UnboundedReceiver;

use super::{Inner, propose_error, unexpected_reply};
use crate::sqlite::command::{Command, GrantedClaim, Reply, TakeTag};

/// Time limit for one try to release the leases of a take, and the backoff before the next.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(5);
const RELEASE_BACKOFF: Duration = Duration::from_millis(200);

/// A take whose caller has not got its leases, if there are any.
pub(super) struct AbandonedTake {
    take: Take,
    tag: TakeTag,
}

/// A take in progress. If it is dropped before [`Self::complete`], its leases are released.
pub(super) struct PendingTake<'a> {
    inner: &'a Inner,
    request: RequestId,
    take: Take,
    /// `None` while the upgrade to the formats of 0.7 is not finished.
    tag: Option<TakeTag>,
}

impl<'a> PendingTake<'a> {
    pub(super) fn new(inner: &'a Inner, take: Take) -> Self {
        let request = inner.ports.ids.request_id();
        let hash = StableHash::default().bytes(request.0.as_bytes()).finish();
        let tag = TakeTag::new(hash).filter(|_| inner.ports.feed.slots().may_tag_takes());
        // Both came with the same formats.
        let take = if tag.is_some() { take } else { Take { ahead: Ahead::default(), ..take } };
        Self { inner, request, take, tag }
    }

    /// The replicator proposes it again if the leader's reply is lost.
    pub(super) async fn propose(&self, deadline: Instant) -> Result<Vec<GrantedClaim>, StoreError> {
        propose(self.inner, self.request, self.take.clone(), self.tag, deadline).await
    }

    /// Records that the caller gets the leases, or that there certainly are none.
    pub(super) fn complete(mut self) {
        self.tag = None;
    }
}

impl Drop for PendingTake<'_> {
    fn drop(&mut self) {
        if let Some(tag) = self.tag {
            // The receiver is gone only while the node stops.
            let _ = self.inner.abandoned_takes.send(AbandonedTake { take: self.take.clone(), tag });
        }
    }
}

async fn propose(
    inner: &Inner,
    request: RequestId,
    take: Take,
    tag: Option<TakeTag>,
    deadline: Instant,
) -> Result<Vec<GrantedClaim>, StoreError> {
    let command = Command::Take { take, aging_interval: AGING_INTERVAL, plan: None, tag };
    let committed = inner.ports.replicator.propose(Submitted { request, command }, deadline).await;
    match committed.map_err(propose_error)?.reply {
        Reply::Claimed(granted) => Ok(granted),
        other => Err(unexpected_reply(&other)),
    }
}

/// Releases the leases of abandoned takes. It never gives up, because a new leader extends all leases,
/// however long the group had none.
pub(super) async fn release_abandoned(inner: &Inner, mut abandoned: UnboundedReceiver<AbandonedTake>) {
    let mut takes = Vec::new();
    while abandoned.recv_many(&mut takes, usize::MAX).await > 0 {
        join_all(takes.drain(..).map(async |take| {
            while let Err(error) = release(inner, &take).await {
                tracing::debug!(%error, "leases that no consumer has got could not be released yet");
                tokio::time::sleep(RELEASE_BACKOFF).await;
            }
        }))
        .await;
    }
}

/// A repeat that asks for no message finds the leases. Unlike a read, it follows the take in the log.
async fn release(inner: &Inner, AbandonedTake { take, tag }: &AbandonedTake) -> Result<(), StoreError> {
    let deadline = inner.ports.clock.instant() + RELEASE_TIMEOUT;
    let repeat = Take::new(take.target.clone(), 0, take.lease);
    let granted = propose(inner, inner.ports.ids.request_id(), repeat, Some(*tag), deadline).await?;

    let released = |one: &GrantedClaim| {
        Settlement::without_attempt(one.claim(NodeId::CONSUMER, 0), SettleOutcome::Released)
    };
    inner.settle(granted.iter().map(released).collect(), deadline).await.map(drop)
}
