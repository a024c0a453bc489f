//! Writes the results of attempts. Those that arrive close together are written together, unless one is
//! urgent.

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use hub_core::backoff::Backoff;
use hub_core::delivery::{SettleOutcome, Settlement};
use hub_core::port::{DeliveryQueue, IdSource, StoreError};
use tokio::sync::mpsc::UnboundedReceiver;
use tokio_util::sync::CancellationToken;

use super::metrics::Metrics;
use super::shared::Shared;

/// Time limit for one try.
const WRITE_TIMEOUT: Duration = Duration::from_secs(5);
/// Time limit for the only try once the node stops waiting.
const FINAL_WRITE_TIMEOUT: Duration = Duration::from_secs(2);
/// A batch that fails for this long is reported. An election or a new connection takes less time.
const REPORT_AFTER: Duration = Duration::from_secs(10);
/// The backoff between tries.
const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_millis(20), Duration::from_secs(1));

/// Writes results until the last attempt has ended and everything is written.
pub(super) struct Settler {
    pub(super) queue: Arc<dyn DeliveryQueue>,
    pub(super) shared: Arc<Shared>,
    pub(super) ids: Arc<dyn IdSource>,
    pub(super) metrics: Arc<Metrics>,
    pub(super) abort: CancellationToken,
    pub(super) max_batch_size: usize,
    pub(super) max_in_flight: usize,
    pub(super) interval: Duration,
}

/// A batch that has failed and is being written again, until this is dropped.
struct RetryGuard<'a>(&'a Shared);

impl<'a> RetryGuard<'a> {
    fn start(shared: &'a Shared) -> Self {
        shared.pending_results.on_batch_failed();
        Self(shared)
    }
}

impl Drop for RetryGuard<'_> {
    fn drop(&mut self) {
        // Claims may have waited only because of this batch.
        if self.0.pending_results.on_retry_ended() {
            self.0.wake.notify_one();
        }
    }
}

impl Settler {
    pub(super) async fn run(self, mut settlements: UnboundedReceiver<Settlement>) {
        let batch = self.max_batch_size.max(1);
        let mut writes_in_flight = FuturesUnordered::new();
        let mut gathered = Vec::new();
        let mut next = std::pin::pin!(tokio::time::sleep(Duration::ZERO));

        loop {
            // A few large writes have a higher throughput than many small ones.
            let queue_is_waiting = writes_in_flight.is_empty() && self.queue.waits_for_results();
            let is_urgent = gathered.iter().any(|settlement: &Settlement| settlement.urgent);
            let should_flush =
                next.is_elapsed() || gathered.len() * 2 >= batch || queue_is_waiting || is_urgent;
            if should_flush && !gathered.is_empty() && writes_in_flight.len() < self.max_in_flight.max(1) {
                writes_in_flight.push(self.settle(std::mem::take(&mut gathered)));
                next.set(tokio::time::sleep(self.interval));
            }

            let capacity = batch - gathered.len();
            tokio::select! {
                Some(()) = writes_in_flight.next(), if !writes_in_flight.is_empty() => {}
                count = settlements.recv_many(&mut gathered, capacity), if capacity > 0 => if count == 0 {
                    break;
                },
                () = next.as_mut(), if !gathered.is_empty() && !next.is_elapsed() => {}
            }
        }

        // No more results come: write the rest.
        if !gathered.is_empty() {
            writes_in_flight.push(self.settle(gathered));
        }
        while writes_in_flight.next().await.is_some() {}
    }

    async fn settle(&self, batch: Vec<Settlement>) {
        self.metrics.settle_batch.observe(batch.len() as f64);
        self.write(batch, false).await;
    }

    /// Writes one batch. Retries until the store takes it, even after the claims have expired: a store that
    /// was away has not ended the claims meanwhile. A batch that the store rejects is split, so that one
    /// result does not hold up the others. `repeated`: an earlier try may have written some of them.
    async fn write(&self, mut batch: Vec<Settlement>, mut repeated: bool) {
        let started = self.shared.clock.instant();
        let mut backoff = RETRY_BACKOFF;
        let mut reported = false;
        let mut failing = None;
        loop {
            let last = self.abort.is_cancelled();
            let deadline =
                self.shared.clock.instant() + if last { FINAL_WRITE_TIMEOUT } else { WRITE_TIMEOUT };
            let error = match self.queue.settle(batch.clone(), deadline).await {
                Ok(results) => return self.on_settled(&batch, &results, repeated),
                Err(error) => error,
            };
            let is_too_large = matches!(error, StoreError::TooLarge { .. });
            let is_rejected = matches!(error, StoreError::Unavailable { retryable: false, .. });
            if batch.len() > 1 && (is_too_large || (is_rejected && !last)) {
                let rest = batch.split_off(batch.len() / 2);
                Box::pin(self.write(rest, repeated)).await;
                continue;
            }
            let is_final = is_too_large || matches!(error, StoreError::Corrupt(_));
            let is_lasting = self.shared.clock.instant().saturating_duration_since(started) >= REPORT_AFTER;
            let is_one_of_few =
                (is_final || is_rejected || is_lasting) && self.record_rejection(&batch, &error);
            // If the store rejects the results of many messages, claims must wait, or all of them would
            // arrive again and again.
            if last || is_final || (is_rejected && is_one_of_few) {
                return self.on_lost(&batch, &error);
            }
            if is_lasting && !std::mem::replace(&mut reported, true) {
                tracing::warn!(count = batch.len(), %error, "results of attempts cannot be written; this node keeps trying");
            }
            repeated |= matches!(error, StoreError::Unknown(_));
            failing.get_or_insert_with(|| RetryGuard::start(&self.shared));
            self.sleep_with_jitter(backoff.next_delay()).await;
            // The store grants claims, but does not take these results. It has ended their claims meanwhile.
            let expired_through = self.shared.pending_results.expired_through();
            let (expired, rest) =
                batch.into_iter().partition(|result| result.claim.lease_end <= expired_through);
            batch = rest;
            self.on_lost(&expired, &error);
            if batch.is_empty() {
                return;
            }
        }
    }

    /// Shows the error under the first message of the batch. Returns whether the store rejects the results of
    /// only a few messages.
    fn record_rejection(&self, batch: &[Settlement], error: &StoreError) -> bool {
        let now = self.shared.clock.now();
        batch
            .first()
            .is_some_and(|first| self.shared.pending_results.record_rejection(&first.claim, error, now))
    }

    /// Sleeps for between half and all of `delay`, or until the node aborts.
    async fn sleep_with_jitter(&self, delay: Duration) {
        let half_ms = u64::try_from(delay.as_millis()).unwrap_or(u64::MAX) / 2;
        let jittered = Duration::from_millis(half_ms + self.ids.random_below(half_ms + 1));
        tokio::select! {
            () = tokio::time::sleep(jittered) => {}
            () = self.abort.cancelled() => {}
        }
    }

    fn on_settled(&self, batch: &[Settlement], results: &[bool], repeated: bool) {
        self.shared.on_written(batch);
        self.shared.pending_results.on_accepted(batch);
        for (settlement, took_effect) in batch.iter().zip(results) {
            if !took_effect {
                // After an unknown outcome, "no effect" may mean that the first try had one. An ack may
                // overtake its deferral.
                if !repeated && !matches!(settlement.outcome, SettleOutcome::Extend { .. }) {
                    self.metrics.late_settles.inc();
                }
                continue;
            }
            match &settlement.outcome {
                SettleOutcome::RetryAt { at, .. } | SettleOutcome::Extend { until: at } => {
                    self.shared.due_at(*at)
                }
                SettleOutcome::Released => self.shared.due_at(self.shared.clock.now()),
                SettleOutcome::Delivered | SettleOutcome::Dead(_) | SettleOutcome::Expired => {}
            }
        }
    }

    fn on_lost(&self, results: &[Settlement], error: &StoreError) {
        let Some(first) = results.first() else { return };
        self.shared.on_written(results);
        let count = results.len();
        self.metrics.lost_settles.inc_by(count as u64);
        let id = first.claim.message;
        tracing::warn!(count, %id, %error, "results of attempts could not be written; the messages will be attempted again");
    }
}
