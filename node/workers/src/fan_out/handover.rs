//! Keeps a new copy from passing one that a [backfill](hub_core::backfill::Backfill) has held.
//!
//! The publications of a key are leased one at a time. So the fan-out keeps their order if it releases what
//! is held at two points: before it stores copies while a backfill closes, and after it has held copies that
//! the leader's last release may have missed.

use hub_core::backfill::BackfillPhase;
use hub_core::control::State;
use hub_core::id::ServiceName;
use hub_core::port::{Claimed, HeldCopy, StoreError};
use hub_core::topic::SubscriptionId;

use super::batch::BatchRunner;

fn subscriptions(
    state: &State,
    topic: &ServiceName,
    has_phase: impl Fn(BackfillPhase) -> bool,
) -> Vec<SubscriptionId> {
    let backfills = state.backfills.get(topic).into_iter().flatten();
    backfills
        .filter(|(_, backfill)| has_phase(backfill.phase))
        .map(|(subscriber, _)| SubscriptionId { topic: topic.clone(), subscriber: subscriber.clone() })
        .collect()
}

impl BatchRunner<'_> {
    pub(super) async fn release_closing(&self, state: &State, topic: &ServiceName) -> Result<(), StoreError> {
        for subscription in subscriptions(state, topic, |phase| phase == BackfillPhase::Closing) {
            self.release_all(&subscription).await?;
        }
        Ok(())
    }

    /// `state` is the one by which the copies were stored.
    pub(super) async fn release_late(
        &self,
        state: &State,
        topic: &ServiceName,
        leased: &[Claimed],
    ) -> Result<(), StoreError> {
        // An earlier attempt may have held a copy, and died before this step.
        let is_retry = leased.iter().any(|one| one.claim.attempt > 1);
        let candidates = subscriptions(state, topic, |phase| phase == BackfillPhase::Holding || is_retry);
        if candidates.is_empty() {
            return Ok(());
        }

        let barrier = self.ports.control.read_barrier(self.deadline()).await;
        barrier.map_err(|error| StoreError::Unavailable { reason: error.to_string(), retryable: true })?;

        let now = self.ports.control_state.borrow().clone();
        for subscription in candidates.iter().filter(|one| !now.holds_copies(topic, &one.subscriber)) {
            self.release_all(subscription).await?;
        }
        Ok(())
    }

    async fn release_all(&self, subscription: &SubscriptionId) -> Result<(), StoreError> {
        let store = &self.ports.backfills;
        loop {
            let copies = store.held_copies(subscription, HeldCopy::BATCH_SIZE, self.deadline()).await?;
            store.release_copies(&copies, self.deadline()).await?;

            if copies.len() < HeldCopy::BATCH_SIZE as usize {
                return Ok(());
            }
        }
    }
}
