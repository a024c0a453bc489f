//! The store as consumers use it, on any node: commands go through the leader, and contents come from this
//! node's copy.

use std::sync::Arc;
use std::time::Instant;

use async_trait::async_trait;
use futures::future::join_all;
use hub_core::delivery::{Ack, Settlement};
use hub_core::id::{MessageId, NodeId, ServiceName};
use hub_core::message::{BlockedKey, BlockedKeyCount, Cursor, Page, Summary};
use hub_core::port::{
    AcceptRefusal, AckOutcome, Claimed, Consistency, ConsumerQueue, MessageStore, StoreError, StoreListener,
    Submitted, Take,
};

use super::takes::PendingTake;
use super::{Store, StorePorts, propose_error, read_error, unexpected_reply};
use crate::sqlite::command::{ClaimOne, Command, GrantedClaim, Reply};

impl Store {
    /// Whether the target may have a due message. Asks the leader only if this node's copy has none.
    async fn has_due(&self, target: &ServiceName, deadline: Instant) -> Result<bool, StoreError> {
        let ports = &self.inner.ports;
        if ports.feed.take_announcement(target) || self.has_due_here(target).await? {
            return Ok(true);
        }
        ports.replicator.read_barrier(deadline).await.map_err(read_error)?;
        self.has_due_here(target).await
    }

    async fn has_due_here(&self, target: &ServiceName) -> Result<bool, StoreError> {
        let StorePorts { reader, feed, clock, .. } = &self.inner.ports;
        if !reader.has_due(target, clock.now()).await? {
            return Ok(false);
        }
        Ok(!feed.flows.is_held_back(target) || reader.expired_claims(clock.now()).await?.contains(target))
    }

    /// Reads the messages of granted leases, and postpones those that are damaged on this node.
    async fn read_granted(
        &self,
        granted: Vec<GrantedClaim>,
        deadline: Instant,
    ) -> Result<Vec<Claimed>, StoreError> {
        let inner = &self.inner;
        let ids: Vec<MessageId> = granted.iter().map(|grant| grant.message).collect();
        let mut messages = inner.ports.reader.messages(&ids).await?;
        // A message never changes, so this node must catch up only if it lacks one, or may lack a snooze.
        if messages.len() < ids.len() || granted.iter().any(GrantedClaim::may_have_snoozes) {
            inner.ports.replicator.read_barrier(deadline).await.map_err(read_error)?;
            messages = inner.ports.reader.messages(&ids).await?;
        }
        let snoozes = inner.ports.reader.snoozes(&granted).await?;
        let mut claimed = Vec::with_capacity(granted.len());
        let mut damaged = Vec::new();
        for grant in granted {
            let claim = grant.claim(NodeId::CONSUMER, 0);
            match messages.remove(&grant.message) {
                Some(message) => claimed.push(Claimed {
                    retry_count: grant.retry_count,
                    snoozes: snoozes.get(&grant.message).copied().unwrap_or_default(),
                    ..Claimed::new(claim, message)
                }),
                None => damaged.push(self.postpone(claim)),
            }
        }
        let postponed: Vec<MessageId> = damaged.iter().map(|settlement| settlement.claim.message).collect();
        inner.settle(damaged, deadline).await?;
        // They may have been repaired before they were postponed.
        join_all(postponed.into_iter().map(|id| inner.resume_postponed(id, deadline))).await;
        Ok(claimed)
    }
}

#[async_trait]
impl ConsumerQueue for Store {
    async fn take(&self, take: Take, deadline: Instant) -> Result<Vec<Claimed>, StoreError> {
        if !self.has_due(&take.target, deadline).await? {
            return Ok(Vec::new());
        }
        let pending = PendingTake::new(&self.inner, take);
        let granted = match pending.propose(deadline).await {
            Ok(granted) => granted,
            Err(error) => {
                if !matches!(error, StoreError::Unknown(_)) {
                    pending.complete();
                }
                return Err(error);
            }
        };
        // The leases exist, so a failure from here on is not one that has changed nothing.
        let claimed = self.read_granted(granted, deadline).await;
        let claimed = claimed.map_err(|error| StoreError::Unknown(error.to_string()))?;
        pending.complete();
        Ok(claimed)
    }

    async fn take_exhausted(
        &self,
        take: Take,
        max_retries: u32,
        deadline: Instant,
    ) -> Result<Vec<Claimed>, StoreError> {
        let ports = &self.inner.ports;
        let Some(term) = self.inner.leader_term() else { return Ok(Vec::new()) };
        let ids = ports.reader.exhausted(&take.target, max_retries, ports.clock.now(), take.count).await?;
        if ids.is_empty() {
            return Ok(Vec::new());
        }

        let claim = |message| Submitted {
            request: ports.ids.request_id(),
            command: Command::ClaimOne(ClaimOne {
                owner: NodeId::CONSUMER,
                term: 0,
                message,
                claim_duration: take.lease,
                // No consumer gets these messages.
                tenant_limit: None,
            }),
        };
        let proposed = ports.replicator.propose_in_term(term, ids.into_iter().map(claim).collect(), deadline);

        let mut granted = Vec::new();
        for committed in proposed.await.map_err(propose_error)? {
            match committed.reply {
                Reply::Claimed(one) => granted.extend(one),
                other => return Err(unexpected_reply(&other)),
            }
        }
        self.read_granted(granted, deadline).await
    }

    async fn ack(&self, acks: Vec<Ack>, deadline: Instant) -> Result<Vec<AckOutcome>, StoreError> {
        match self.inner.propose(Command::Ack(acks), deadline).await? {
            Reply::Acked(outcomes) => Ok(outcomes),
            other => Err(unexpected_reply(&other)),
        }
    }

    async fn settle_leases(
        &self,
        settlements: Vec<Settlement>,
        deadline: Instant,
    ) -> Result<Vec<bool>, StoreError> {
        self.inner.settle(settlements, deadline).await
    }

    async fn due_targets(&self) -> Result<Vec<ServiceName>, StoreError> {
        let ports = &self.inner.ports;
        Ok(ports.reader.due(ports.clock.now()).await?.0)
    }

    async fn statuses(
        &self,
        ids: &[MessageId],
        consistency: Consistency,
        deadline: Instant,
    ) -> Result<Vec<Option<Summary>>, StoreError> {
        let ports = &self.inner.ports;
        if consistency == Consistency::Linearizable {
            ports.replicator.read_barrier(deadline).await.map_err(read_error)?;
        }
        let found = ports.reader.summaries(ids).await?;
        Ok(ids.iter().map(|id| found.get(id).cloned()).collect())
    }

    async fn list_key(
        &self,
        target: &ServiceName,
        key: &str,
        after: Option<Cursor>,
        limit: u32,
    ) -> Result<Page, StoreError> {
        Ok(self.inner.ports.reader.list_key(target, key, after, limit).await?)
    }

    async fn blocked_keys(&self, target: &ServiceName, limit: u32) -> Result<Vec<BlockedKey>, StoreError> {
        let ports = &self.inner.ports;
        Ok(ports.reader.blocked_keys(target, ports.clock.now(), limit).await?)
    }

    async fn late_acked(&self) -> Result<Vec<MessageId>, StoreError> {
        Ok(self.inner.ports.reader.late_acked().await?)
    }

    async fn blocked_key_counts(&self) -> Result<Vec<BlockedKeyCount>, StoreError> {
        let ports = &self.inner.ports;
        Ok(ports.reader.blocked_key_counts(ports.clock.now()).await?)
    }

    async fn backlog_refusal(
        &self,
        target: &ServiceName,
        bytes: u64,
        _deadline: Instant,
    ) -> Result<Option<AcceptRefusal>, StoreError> {
        let options = &self.inner.options;
        let load = self.inner.ports.reader.load(target).await?;

        let mut limits = *options.backlog.get();
        if limits.exceeded_bound(load.count, load.bytes, bytes, None).is_some() {
            limits = self.limits_with_scheduled(target, limits).await?;
        }

        let bound = limits.exceeded_bound(load.count, load.bytes, bytes, None);
        Ok(bound.map(|bound| AcceptRefusal::BacklogFull {
            target: target.clone(),
            bound,
            retry_after: options.backlog_retry_after,
        }))
    }

    fn listen(&self, listener: Arc<dyn StoreListener>) {
        self.inner.ports.feed.listen(listener);
    }
}
