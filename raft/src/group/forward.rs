//! Forwards proposals to the leader.

use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use hub_core::codec::Command;
use hub_core::error::find_cause;
use hub_core::id::NodeId;
use hub_core::port::{ProposeError, StateMachine};

use super::batcher::retry_later;
use super::core::Core;
use super::proposal::{Proposal, ProposalOutcome};
use super::window::Permit;
use crate::proto as pb;

/// Minimum timeout of a batch. Callers enforce their own deadlines.
const MIN_FORWARD_TIMEOUT: Duration = Duration::from_millis(50);

impl<M: StateMachine> Core<M> {
    /// Sends a batch to the leader and reports the outcomes to its callers.
    pub(super) async fn forward(
        self: &Arc<Self>,
        leader: NodeId,
        batch: Vec<Proposal<M::Command>>,
        permit: Permit,
    ) {
        let now = self.clock.instant();
        let latest = batch.iter().map(|pending| pending.waiter.deadline).max().unwrap_or(now);
        let limit = latest.saturating_duration_since(now).max(MIN_FORWARD_TIMEOUT);
        let request = pb::ProposeRequest {
            group: self.options.name.to_string(),
            proposals: batch.iter().map(proposal_to_proto).collect(),
            timeout_ms: u32::try_from(limit.as_millis()).unwrap_or(u32::MAX),
        };

        let client = self.transport.inner.client(leader);
        let forwarded = tokio::select! {
            forwarded = tokio::time::timeout(limit, client.propose(request)) => Some(forwarded),
            () = self.leader_replaced(leader), if self.options.retry_indeterminate => None,
        };
        drop(permit);

        let Some(forwarded) = forwarded else {
            self.mark_indeterminate(batch, "the leader was replaced before it answered");
            return;
        };
        match forwarded {
            Ok(Ok(reply)) => self.complete_forwarded(batch, reply.results),
            // The connection was never established.
            Ok(Err(status)) if find_cause::<tonic::ConnectError>(&status).is_some() => {
                self.requeue_unsent(batch)
            }
            Ok(Err(status)) => {
                self.mark_indeterminate(batch, &format!("the leader's answer was lost: {}", status.message()))
            }
            Err(_) => self.mark_indeterminate(batch, "the leader did not answer in time"),
        }
    }

    /// Returns when another node leads. The old leader may be frozen or cut off, and callers that can safely
    /// retry need not wait for it.
    async fn leader_replaced(&self, leader: NodeId) {
        let mut leadership = self.leadership.clone();
        let other = leadership.wait_for(|now| now.leader.is_some_and(|now| now != leader)).await.is_ok();
        if !other {
            std::future::pending::<()>().await;
        }
    }

    fn requeue_unsent(self: &Arc<Self>, batch: Vec<Proposal<M::Command>>) {
        for pending in &batch {
            pending.waiter.write_state.mark_unsent();
        }
        retry_later(self, batch);
    }

    fn complete_forwarded(
        self: &Arc<Self>,
        batch: Vec<Proposal<M::Command>>,
        results: Vec<pb::ProposalResult>,
    ) {
        if results.len() != batch.len() {
            self.mark_indeterminate(batch, "the leader returned the wrong number of results");
            return;
        }
        let mut again = Vec::new();
        let mut doubtful = Vec::new();
        for (pending, result) in batch.into_iter().zip(results) {
            match result.result {
                Some(pb::proposal_result::Result::Reply(pb::Reply { index, reply })) => {
                    pending.waiter.complete(ProposalOutcome::Applied { index, reply });
                }
                Some(pb::proposal_result::Result::Refused(refused)) => match rejection_from_proto(&refused) {
                    Some(error) => pending.waiter.complete(ProposalOutcome::Rejected(error)),
                    None => again.push(pending),
                },
                Some(pb::proposal_result::Result::Unknown(_)) | None => doubtful.push(pending),
            }
        }
        self.requeue_unsent(again);
        self.mark_indeterminate(doubtful, "the leader does not know the outcome");
    }
}

/// The error for the caller; `None` if the proposal should be retried on another node.
fn rejection_from_proto(refused: &pb::Refused) -> Option<ProposeError> {
    match refused.reason() {
        pb::refused::Reason::Overloaded => Some(ProposeError::Overloaded),
        pb::refused::Reason::TooLarge => {
            Some(ProposeError::TooLarge { bytes: usize::try_from(refused.bytes).unwrap_or(usize::MAX) })
        }
        pb::refused::Reason::Unreadable => Some(ProposeError::Unsupported),
        pb::refused::Reason::NoLeader | pb::refused::Reason::Stopped | pb::refused::Reason::NotLeader => None,
    }
}

fn proposal_to_proto<C: Command>(pending: &Proposal<C>) -> pb::Proposal {
    let request = pending.submitted.request;
    let mut command = BytesMut::new();
    pending.submitted.command.encode().write(request, &mut command);
    pb::Proposal { request: Bytes::copy_from_slice(request.0.as_bytes()), command: command.freeze() }
}
