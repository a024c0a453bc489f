//! The delivery queue of this node: claims messages for it, and settles its attempts.

use std::time::{Duration, Instant};

use async_trait::async_trait;
use futures::future::join_all;
use hub_core::delivery::{Claim, SettleOutcome, Settlement};
use hub_core::fairness::TenantKey;
use hub_core::id::{MessageId, NodeId, ServiceName};
use hub_core::message::{AGING_INTERVAL, Attempt, AttemptOutcome};
use hub_core::port::{Claimed, DeliveryQueue, FreeSlots, ProposeError, QueueSignal, StoreError, Submitted};
use hub_core::time::Timestamp;

use super::{
    Inner, MAX_COMMAND_BYTES, PROPOSE_BACKOFF, Store, join_results, propose_error, unexpected_reply,
};
use crate::sqlite::apply::GrantDetails;
use crate::sqlite::command::{ClaimDue, ClaimOne, Command, GrantedClaim, Reply, settlement_size};
use crate::sqlite::feed::PendingClaim;

/// How long to postpone a message that is damaged on this node. By then, a node with an intact copy may lead.
/// The message is due earlier if this node's copy is repaired.
const DAMAGED_RETRY_DELAY: Duration = Duration::from_secs(600);
/// The error class of the attempt that records this.
pub(super) const DAMAGED_ERROR_CLASS: &str = "damaged";
/// Maximum number of settlements in one command.
const MAX_SETTLEMENTS: usize = 512;

impl Store {
    /// Proposes the claiming command that `command` makes for this node and its term, and returns the claimed
    /// messages.
    async fn propose_claim(
        &self,
        command: impl FnOnce(NodeId, u64) -> Command,
        deadline: Instant,
    ) -> Result<Vec<Claimed>, StoreError> {
        let inner = &self.inner;
        let Some(term) = inner.leader_term() else {
            return Err(StoreError::Unavailable {
                reason: "this node does not lead the group".to_owned(),
                retryable: true,
            });
        };
        let owner = inner.ports.feed.node();
        let request = inner.ports.ids.request_id();
        let command = command(owner, term);
        // From here on, claims that are granted but not returned are released.
        let pending = inner.ports.feed.register_claim(request, term);
        let granted = match inner.propose_in_term(term, Submitted { request, command }, deadline).await {
            Ok(Reply::Claimed(granted)) => granted,
            Ok(other) => return Err(unexpected_reply(&other)),
            Err(error) => {
                if !matches!(error, StoreError::Unknown(_)) {
                    pending.complete();
                }
                return Err(error);
            }
        };
        self.complete_claim(pending, granted, term, deadline).await
    }

    /// Adds the messages to the granted claims, and postpones those that are damaged.
    pub(super) async fn complete_claim(
        &self,
        pending: PendingClaim<'_>,
        granted: Vec<GrantedClaim>,
        term: u64,
        deadline: Instant,
    ) -> Result<Vec<Claimed>, StoreError> {
        let inner = &self.inner;
        let owner = inner.ports.feed.node();
        let mut messages = pending.messages();
        let mut details = pending.details();
        let snoozes = inner.ports.reader.snoozes(&granted).await?;
        let mut claimed = Vec::with_capacity(granted.len());
        let mut damaged = Vec::new();
        for grant in granted {
            let claim = grant.claim(owner, term);
            match messages.remove(&grant.message) {
                Some(message) => {
                    let GrantDetails { last_error, flow } =
                        details.remove(&grant.message).unwrap_or_default();
                    claimed.push(Claimed {
                        claim,
                        message,
                        retry_count: grant.retry_count,
                        snoozes: snoozes.get(&grant.message).copied().unwrap_or_default(),
                        last_error,
                        flow,
                    });
                }
                None => damaged.push(self.postpone(claim)),
            }
        }
        let postponed: Vec<MessageId> = damaged.iter().map(|settlement| settlement.claim.message).collect();
        if !damaged.is_empty() {
            inner.settle(damaged, deadline).await?;
        }
        pending.complete();
        // They may have been repaired before they were postponed.
        join_all(postponed.into_iter().map(|id| inner.resume_postponed(id, deadline))).await;
        Ok(claimed)
    }

    /// The settlement that postpones a claimed message which this node cannot read.
    pub(super) fn postpone(&self, claim: Claim) -> Settlement {
        let now = self.inner.ports.clock.now();
        let attempt = Attempt {
            number: claim.attempt,
            node: claim.owner,
            instance: None,
            started_at: now,
            duration_ms: 0,
            outcome: AttemptOutcome::HubFault,
            http_status: None,
            error_class: Some(DAMAGED_ERROR_CLASS.into()),
            response: None,
        };
        let outcome = SettleOutcome::RetryAt { at: now.plus(DAMAGED_RETRY_DELAY), counted: false };
        let error = Some("the message is damaged on the node that was to deliver it".into());
        Settlement { claim, outcome, attempt: Some(attempt), error, urgent: false }
    }
}

#[async_trait]
impl DeliveryQueue for Store {
    async fn next(&self) -> QueueSignal {
        self.inner.ports.feed.next().await
    }

    async fn claim(&self, free_slots: Vec<FreeSlots>, deadline: Instant) -> Result<Vec<Claimed>, StoreError> {
        let ports = &self.inner.ports;
        // An entry would find nothing, unless it ends a claim that counts towards a tenant's limit.
        let is_held_back = |want: &FreeSlots| ports.feed.flows.is_held_back(&want.target);
        if !free_slots.is_empty()
            && free_slots.iter().all(is_held_back)
            && ports.reader.expired_claims(ports.clock.now()).await?.is_empty()
        {
            return Ok(Vec::new());
        }

        let command = |owner, term| Command::Claim(ClaimDue::new(owner, term, free_slots, AGING_INTERVAL));
        self.propose_claim(command, deadline).await
    }

    async fn claim_untried(
        &self,
        target: &ServiceName,
        paused_tenant: Option<TenantKey>,
        claim_duration: Duration,
        deadline: Instant,
    ) -> Result<Option<Claimed>, StoreError> {
        let ports = &self.inner.ports;
        let search = ports.feed.flows.probe_search(target, paused_tenant);

        let mut untried = None;
        for flow in search.flows {
            untried = ports.reader.untried(target, flow, ports.clock.now()).await?;
            if untried.is_some() {
                break;
            }
        }
        let Some(message) = untried.or_else(|| search.fallback.map(|(id, _)| id)) else { return Ok(None) };

        let tenant_limit = ports.feed.slots().flow_rules(target).tenant_limit;
        let command =
            |owner, term| Command::ClaimOne(ClaimOne { owner, term, message, claim_duration, tenant_limit });
        Ok(self.propose_claim(command, deadline).await?.pop())
    }

    async fn settle(&self, settlements: Vec<Settlement>, deadline: Instant) -> Result<Vec<bool>, StoreError> {
        let parts = split_settlements(settlements).into_iter();
        join_results(join_all(parts.map(|part| self.settle_and_claim(part, deadline))).await)
    }

    async fn due(&self) -> Result<(Vec<ServiceName>, Option<Timestamp>), StoreError> {
        let ports = &self.inner.ports;
        Ok(ports.reader.due(ports.clock.now()).await?)
    }
}

/// Splits settlements, in order, into the parts that become commands.
fn split_settlements(settlements: Vec<Settlement>) -> Vec<Vec<Settlement>> {
    let mut parts = Vec::<Vec<Settlement>>::new();
    let mut bytes = 0;
    for settlement in settlements {
        let size = settlement_size(&settlement);
        let fits = |part: &&mut Vec<_>| part.len() < MAX_SETTLEMENTS && bytes + size <= MAX_COMMAND_BYTES;
        match parts.last_mut().filter(fits) {
            Some(part) => {
                part.push(settlement);
                bytes += size;
            }
            None => {
                parts.push(vec![settlement]);
                bytes = size;
            }
        }
    }
    parts
}

impl Inner {
    pub(super) async fn settle(
        &self,
        settlements: Vec<Settlement>,
        deadline: Instant,
    ) -> Result<Vec<bool>, StoreError> {
        let proposals =
            split_settlements(settlements).into_iter().map(|part| self.propose_settlements(part, deadline));
        join_results(join_all(proposals).await)
    }

    /// Proposes as the leader, or otherwise through the leader. The claim decides whether a settlement is
    /// valid, so one from an earlier term may still count. Repeats are recognised by the attempt.
    pub(super) async fn propose_settlements(
        &self,
        settlements: Vec<Settlement>,
        deadline: Instant,
    ) -> Result<Vec<bool>, StoreError> {
        let request = self.ports.ids.request_id();
        let mut unknown = None;
        loop {
            let proposal = Submitted { request, command: Command::Settle(settlements.clone()) };
            let proposed = match self.leader_term() {
                Some(term) => {
                    let replies = self.ports.replicator.propose_in_term(term, vec![proposal], deadline).await;
                    replies.map(|mut replies| replies.pop().map(|committed| committed.reply))
                }
                None => {
                    let reply = self.ports.replicator.propose(proposal, deadline).await;
                    reply.map(|committed| Some(committed.reply))
                }
            };
            match proposed {
                Ok(Some(Reply::Settled(results))) if results.len() == settlements.len() => {
                    return Ok(results);
                }
                Ok(other) => return Err(unexpected_reply(&other.unwrap_or(Reply::Skipped))),
                Err(ProposeError::Unknown(reason)) => unknown = Some(reason),
                Err(ProposeError::LeadershipMoved) => {}
                Err(error) => return Err(unknown.map_or_else(|| propose_error(error), StoreError::Unknown)),
            }
            if self.ports.clock.instant() + PROPOSE_BACKOFF >= deadline {
                let error = || propose_error(ProposeError::LeadershipMoved);
                return Err(unknown.map_or_else(error, StoreError::Unknown));
            }
            tokio::time::sleep(PROPOSE_BACKOFF).await;
        }
    }
}
