//! The delivery queue of this node: messages received from the broker are claimed in the store when the
//! dispatcher wants them.

use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use hub_core::delivery::{Claim, SettleOutcome, Settlement};
use hub_core::fairness::TenantKey;
use hub_core::id::{MessageId, ServiceName};
use hub_core::port::{Claimed, DeliveryQueue, FreeSlots, QueueSignal, StoreError};
use hub_core::time::Timestamp;

use super::broker::Shared;
use super::prefetch::{AckTag, BufferKey};
use super::row_store::{RowClaimRequest, RowStore};
use crate::postgres::DeadLetterNotice;

/// The queue; cheap to clone. It needs its [`Service`](super::Service) to run.
#[derive(Clone)]
pub struct Queue {
    shared: Arc<Shared>,
    rows: Arc<dyn RowStore>,
    store: Arc<dyn DeliveryQueue>,
}

impl fmt::Debug for Queue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Queue").finish_non_exhaustive()
    }
}

/// A message taken from a prefetch buffer to be claimed.
struct TakenMessage {
    target: ServiceName,
    tag: AckTag,
    key: BufferKey,
}

impl Queue {
    pub(super) fn new(shared: Arc<Shared>, rows: Arc<dyn RowStore>, store: Arc<dyn DeliveryQueue>) -> Self {
        Self { shared, rows, store }
    }

    /// The state shared with the other parts.
    #[cfg(feature = "suite")]
    pub(super) fn shared(&self) -> Arc<Shared> {
        Arc::clone(&self.shared)
    }

    fn take(&self, wants: &[FreeSlots]) -> (Vec<RowClaimRequest>, HashMap<MessageId, TakenMessage>) {
        let now = self.shared.now();
        let mut wanted = Vec::new();
        let mut taken = HashMap::new();
        for want in wants {
            let found = self.shared.buffers.take(&want.target, want.count, now);
            if found.len() < want.count as usize && self.shared.flow_control.has_parked(&want.target) {
                self.shared.refill.notify_one();
            }
            for (key, tag) in found {
                wanted.push(RowClaimRequest {
                    id: key.id,
                    claim_duration: want.claim_duration,
                    max_bytes: want.max_bytes,
                });
                taken.insert(key.id, TakenMessage { target: want.target.clone(), tag, key });
            }
        }
        (wanted, taken)
    }

    /// Claims messages that this node has already received, without waiting for more. Those that are not due,
    /// already claimed or ended are acknowledged and dropped.
    async fn claim_received(
        &self,
        wants: &[FreeSlots],
        deadline: Instant,
    ) -> Result<Vec<Claimed>, StoreError> {
        let (wanted, mut taken) = self.take(wants);
        if wanted.is_empty() {
            return Ok(Vec::new());
        }
        let claimed = match self.rows.claim_by_id(wanted, FreeSlots::total_bytes(wants), deadline).await {
            Ok(claimed) => claimed,
            Err(error) => {
                self.put_back(taken);
                return Err(error);
            }
        };
        let shared = &self.shared;
        for one in &claimed {
            if let Some(TakenMessage { target, tag, .. }) = taken.remove(&one.claim.message) {
                let old = shared.buffers.mark_claimed(&one.claim, &target, Some(tag));
                shared.acknowledge(old);
            }
        }

        let truncated = FreeSlots::truncated(wants, &claimed);
        let (left, stale) = taken.into_iter().partition(|(_, one)| truncated.contains(&one.target));
        self.put_back(left);
        for (_, TakenMessage { target, tag, .. }) in stale {
            shared.metrics.stale.inc();
            shared.acknowledge([tag]);
            if shared.buffers.waiting(&target) > 0 {
                shared.signals.notify_due(&target);
            }
        }
        Ok(claimed)
    }

    /// The broker's copy of the message is dropped, now or when it arrives.
    fn mark_claimed_in_store(&self, claimed: &Claimed) {
        let copy = self.shared.buffers.mark_claimed(&claimed.claim, &claimed.message.target, None);
        self.shared.acknowledge(copy);
    }

    async fn claim_from_store(
        &self,
        wants: Vec<FreeSlots>,
        deadline: Instant,
    ) -> Result<Vec<Claimed>, StoreError> {
        if wants.is_empty() {
            return Ok(Vec::new());
        }

        let claimed = self.store.claim(wants, deadline).await?;
        for one in &claimed {
            self.mark_claimed_in_store(one);
            if !self.shared.bypassing.lock().contains(&one.message.target) {
                self.shared.metrics.fallback_claims.inc();
            }
        }
        Ok(claimed)
    }

    fn put_back(&self, taken: HashMap<MessageId, TakenMessage>) {
        let now = self.shared.now();
        for one in taken.into_values() {
            let duplicate = self.shared.buffers.put_back(&one.target, (one.key, one.tag), now);
            self.shared.acknowledge(duplicate);
            self.shared.signals.notify_due(&one.target);
        }
    }
}

#[async_trait]
impl DeliveryQueue for Queue {
    async fn next(&self) -> QueueSignal {
        self.shared.signals.next().await
    }

    async fn claim(&self, wants: Vec<FreeSlots>, deadline: Instant) -> Result<Vec<Claimed>, StoreError> {
        let shared = &self.shared;
        let (mut from_store, wants): (Vec<_>, Vec<_>) =
            wants.into_iter().partition(|want| self.rows.bypasses_broker(&want.target));
        for FreeSlots { target, .. } in &from_store {
            shared.buffers.unsubscribe(target);
            shared.bypassing.lock().insert(target.clone());
        }

        for want in wants.iter().filter(|want| shared.needs_fallback(&want.target)) {
            if shared.buffers.waiting(&want.target) == 0 {
                from_store.push(want.clone());
            } else {
                // The store may have more than the buffer.
                shared.signals.notify_due(&want.target);
            }
        }

        // This also subscribes to the queues of all targets, so that deliveries return to the broker.
        let mut claimed = self.claim_received(&wants, deadline).await?;

        // An id may have arrived in between.
        from_store.retain(|want| claimed.iter().all(|one| one.message.target != want.target));
        match self.claim_from_store(from_store, deadline).await {
            Ok(more) => claimed.extend(more),
            Err(error) if claimed.is_empty() => return Err(error),
            // The first claims exist, and must be used. The next poll asks for the rest again.
            Err(error) => tracing::warn!(%error, "cannot claim the messages that RabbitMQ has not brought"),
        }
        Ok(claimed)
    }

    /// Claims it in the store, because the broker delivers only in its own order.
    async fn claim_untried(
        &self,
        target: &ServiceName,
        paused_tenant: Option<TenantKey>,
        claim_duration: Duration,
        deadline: Instant,
    ) -> Result<Option<Claimed>, StoreError> {
        let claimed = self.store.claim_untried(target, paused_tenant, claim_duration, deadline).await?;
        if let Some(one) = &claimed {
            self.mark_claimed_in_store(one);
        }
        Ok(claimed)
    }

    async fn settle(&self, settlements: Vec<Settlement>, deadline: Instant) -> Result<Vec<bool>, StoreError> {
        let ends: Vec<(Claim, SettleOutcome)> =
            settlements.iter().map(|one| (one.claim.clone(), one.outcome.clone())).collect();
        let results = self.store.settle(settlements, deadline).await?;
        let mut dead_letters = Vec::new();
        for ((claim, outcome), took_effect) in ends.into_iter().zip(&results) {
            let Some((target, tag)) = self.shared.buffers.release(&claim) else { continue };
            let id = claim.message;
            self.shared.acknowledge(tag);
            match outcome {
                SettleOutcome::Dead(reason) if *took_effect => {
                    dead_letters.push(DeadLetterNotice { id, target, reason })
                }
                SettleOutcome::RetryAt { .. } | SettleOutcome::Released => {
                    self.shared.flow_control.mark_parked(&target)
                }
                SettleOutcome::Dead(_)
                | SettleOutcome::Delivered
                | SettleOutcome::Expired
                | SettleOutcome::Extend { .. } => {}
            }
        }
        self.shared.publish_dead_letters(dead_letters);
        Ok(results)
    }

    /// Passes on the store's answer. Rows that have become due are published soon after.
    async fn due(&self) -> Result<(Vec<ServiceName>, Option<Timestamp>), StoreError> {
        let (targets, next) = self.store.due().await?;
        for target in &targets {
            self.shared.flow_control.mark_parked(target);
        }
        if !targets.is_empty() {
            self.shared.refill.notify_one();
        }
        Ok((targets, next))
    }

    fn release_prefetched(&self, target: &ServiceName) {
        self.shared.buffers.unsubscribe(target);
    }

    fn waits_for_results(&self) -> bool {
        true
    }
}
