//! Fans out one batch of a topic's publications: leases them, finds their subscribers, stores the copies, and
//! ends them.

use std::time::{Duration, Instant};

use hub_core::control::State;
use hub_core::delivery::{SettleOutcome, Settlement};
use hub_core::id::ServiceName;
use hub_core::message::{AttemptOutcome, DeadReason, NewMessage, Status};
use hub_core::port::{AcceptMode, Claimed, StoreError, Take};
use hub_core::publication::{Publication, misdirection};
use tokio::sync::mpsc::UnboundedSender;

use super::Ports;
use super::metrics::Metrics;
use crate::dead_letter_log::DeadLetterEvent;
use crate::failure_log::log_failure;

/// If this node dies, its publications wait for this long. The lease is extended when half of it has passed.
pub(super) const LEASE: Duration = Duration::from_secs(10);
/// Time limit for one call to the store or to the control group.
const STEP_TIMEOUT: Duration = Duration::from_secs(5);
/// How long publications wait after their copies could not be stored.
pub(super) const RETRY_DELAY: Duration = Duration::from_secs(1);
/// Most publications in a batch, and most bytes of them.
const MAX_PUBLICATIONS: u32 = 256;
const MAX_PUBLICATION_BYTES: u64 = 4 << 20;
/// A write of copies ends once it has this many, or this many bytes. Other messages get their turn between
/// two writes.
const MAX_COPIES: usize = 1_000;
const MAX_COPY_BYTES: usize = 1 << 20;

pub(super) struct BatchRunner<'a> {
    pub(super) ports: &'a Ports,
    pub(super) metrics: &'a Metrics,
    pub(super) dead: UnboundedSender<DeadLetterEvent>,
}

/// Whether the publications of a topic may be fanned out.
fn is_active(state: &State, topic: &ServiceName) -> bool {
    state.restore_hold.is_none() && state.topic(topic).is_some_and(|topic| !topic.paused)
}

impl BatchRunner<'_> {
    /// Returns whether more publications may be due at once. After a failure, the next poll finds them.
    pub(super) async fn run(&self, topic: &ServiceName) -> bool {
        self.try_run(topic).await.unwrap_or_else(|error| {
            log_failure!(%topic, %error, "publications could not be fanned out; they are tried again");
            false
        })
    }

    async fn try_run(&self, topic: &ServiceName) -> Result<bool, StoreError> {
        let Ports { node, queue, control, control_state, clock, .. } = self.ports;
        if control.leadership().leader.is_none() || !is_active(&control_state.borrow(), topic) {
            return Ok(false);
        }
        if self.awaits_subscriber(topic).await? {
            return Ok(false);
        }

        let started_at = clock.now();
        let take =
            Take { max_bytes: MAX_PUBLICATION_BYTES, ..Take::new(topic.clone(), MAX_PUBLICATIONS, LEASE) };
        let leased = queue.take(take, self.deadline()).await?;
        if leased.is_empty() {
            return Ok(false);
        }

        // Every subscription that was answered before a publish began must count, whichever node answered it.
        let barrier = control.read_barrier(self.deadline()).await;
        let state = control_state.borrow().clone();
        if barrier.is_err() || !is_active(&state, topic) {
            self.settle_all(&leased, &SettleOutcome::Released).await?;
            return Ok(false);
        }

        let leased = self.dead_letter_misdirected(&state, topic, leased).await?;
        if leased.is_empty() {
            return Ok(true);
        }

        let publications: Vec<_> = leased.iter().map(|one| Publication::new(&one.message, &state)).collect();
        let stored = async {
            self.release_closing(&state, topic).await?;
            self.store_copies(topic, &publications, &leased).await?;
            self.release_late(&state, topic, &leased).await
        };
        if let Err(error) = stored.await {
            // Some copies may exist, so this is no release: a cancellation must say that the message may have
            // arrived.
            let retry = SettleOutcome::RetryAt { at: clock.now().plus(RETRY_DELAY), counted: false };
            self.settle_all(&leased, &retry).await?;
            return Err(error);
        }

        let now = clock.now();
        let settlements = publications.iter().zip(&leased);
        let settlements = settlements
            .map(|(publication, one)| publication.settlement(one.claim.clone(), *node, started_at, now));
        let settled = queue.settle_leases(settlements.collect(), self.deadline()).await?;
        for ((publication, one), _) in
            publications.iter().zip(&leased).zip(settled).filter(|(_, is_settled)| *is_settled)
        {
            self.metrics.published(topic, publication.subscriber_count());
            for denial in publication.denials() {
                self.ports.stats.count_denial(denial);
            }
            self.ports.stats.count_attempt(
                &one.message.flow(),
                AttemptOutcome::Delivered,
                Some(now.since(started_at)),
            );
        }
        Ok(true)
    }

    /// Whether the topic has no subscriber yet, and publications that are older than itself.
    async fn awaits_subscriber(&self, topic: &ServiceName) -> Result<bool, StoreError> {
        let state = self.ports.control_state.borrow().clone();
        let Some(topic) = state.topic(topic).filter(|_| !state.subscriptions.contains_key(topic)) else {
            return Ok(false);
        };

        let oldest = self.ports.store.backlog(&topic.name).await?.oldest;
        Ok(oldest.is_some_and(|oldest| oldest < topic.created_at))
    }

    /// Makes dead letters of the [misdirected](misdirection) messages, and returns the others.
    async fn dead_letter_misdirected(
        &self,
        state: &State,
        topic: &ServiceName,
        mut leased: Vec<Claimed>,
    ) -> Result<Vec<Claimed>, StoreError> {
        let reason = DeadReason::NoTarget;
        let mut settlements = Vec::new();
        leased.retain(|one| {
            let Some(error) = misdirection(&one.message, state) else { return true };
            let dead = Settlement::without_attempt(one.claim.clone(), SettleOutcome::Dead(reason));
            settlements.push(Settlement { error: Some(error.into()), urgent: true, ..dead });
            false
        });
        let Some(error) = settlements.first().map(|first| first.error.clone()) else { return Ok(leased) };

        let count = settlements.len() as u64;
        self.ports.queue.settle_leases(settlements, self.deadline()).await?;
        // The receiver outlives this sender.
        let _ = self.dead.send(DeadLetterEvent { service: topic.clone(), reason, count, error });
        Ok(leased)
    }

    async fn store_copies(
        &self,
        topic: &ServiceName,
        publications: &[Publication<'_>],
        leased: &[Claimed],
    ) -> Result<(), StoreError> {
        let clock = &self.ports.clock;
        let max_age = *self.ports.max_age.get();
        let mut lease_end = leased.iter().map(|one| one.claim.lease_end).min().unwrap_or_default();
        let mut copies = Vec::new();
        let mut bytes = 0;
        for publication in publications {
            for copy in publication.copies(clock.now(), max_age) {
                bytes += copy.size_hint();
                copies.push(copy);
                if copies.len() < MAX_COPIES && bytes < MAX_COPY_BYTES {
                    continue;
                }
                bytes = 0;
                self.write_copies(topic, std::mem::take(&mut copies)).await?;
                if lease_end.since(clock.now()) < LEASE / 2 {
                    lease_end = clock.now().plus(LEASE);
                    self.settle_all(leased, &SettleOutcome::Extend { until: lease_end }).await?;
                }
            }
        }
        self.write_copies(topic, copies).await
    }

    /// Stores copies durably, in one write, and reports those that have become dead letters.
    async fn write_copies(&self, topic: &ServiceName, copies: Vec<NewMessage>) -> Result<(), StoreError> {
        if copies.is_empty() {
            return Ok(());
        }

        let Ports { stats, store, .. } = self.ports;
        let subscribers: Vec<_> =
            copies.iter().map(|copy| (copy.target.clone(), copy.dead_letter_cause())).collect();
        let results =
            stats.store_and_count(&**store, copies, AcceptMode::DeadLetterIfFull, self.deadline()).await?;

        let mut accepted = 0;
        for ((service, (reason, error)), result) in subscribers.into_iter().zip(results) {
            let refused =
                |refusal| StoreError::Unknown(format!("the copy for {service} was refused: {refusal}"));
            if result.map_err(refused)?.status != Status::DeadLetter {
                accepted += 1;
                continue;
            }

            self.metrics.dead_lettered(topic, reason);
            // The receiver outlives this sender.
            let _ = self.dead.send(DeadLetterEvent { service, reason, count: 1, error: Some(error.into()) });
        }
        self.metrics.copied(topic, accepted);
        Ok(())
    }

    /// Settles all leases alike. It does no harm if one was lost: whoever holds it now stores the same
    /// copies.
    async fn settle_all(&self, leased: &[Claimed], outcome: &SettleOutcome) -> Result<(), StoreError> {
        let settlements =
            leased.iter().map(|one| Settlement::without_attempt(one.claim.clone(), outcome.clone()));
        self.ports.queue.settle_leases(settlements.collect(), self.deadline()).await.map(drop)
    }

    pub(super) fn deadline(&self) -> Instant {
        self.ports.clock.instant() + STEP_TIMEOUT
    }
}
