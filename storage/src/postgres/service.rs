//! The background work of the store: the flushers, and periodic checks.

use std::sync::Arc;
use std::time::Duration;

use hub_core::id::NodeId;
use hub_core::port::StoreError;
use sqlx::Row as _;
use tokio::sync::mpsc::UnboundedReceiver;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::backlog::MERGE_SHARDS;
use super::inner::Inner;
use super::setup::{CAN_CREATE_PARTITIONS, MAKE_UPCOMING_PARTITIONS, PARTITION_DAYS_AHEAD};
use super::signals::UnusedClaim;
use super::{accept, claim, flow_index, old_snapshot, promoter, settle, unpublished, write_health};
use crate::throttle::throttle_delay;

/// Interval between reads of the backlogs.
const BACKLOG_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Interval between searches for due messages and expired claims, extended by up to the same time. They find
/// only the messages of nodes that had no slot for them or died; this node's own need no search.
const DUE_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Interval between runs of the upkeep, which creates partitions and folds counters, extended by up to the
/// same time.
const MAINTENANCE_INTERVAL: Duration = Duration::from_secs(60);
/// Time limit for releasing unused claims, the backoff before a retry, and the limit when the node stops. If
/// all fail, the claims expire by themselves.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(5);
const RELEASE_BACKOFF: Duration = Duration::from_millis(500);
const SHUTDOWN_RELEASE_TIMEOUT: Duration = Duration::from_secs(1);

/// The store's running part.
pub struct Service {
    inner: Arc<Inner>,
    promotion_requests: UnboundedReceiver<promoter::Request>,
}

impl Service {
    pub(super) const fn new(
        inner: Arc<Inner>,
        promotion_requests: UnboundedReceiver<promoter::Request>,
    ) -> Self {
        Self { inner, promotion_requests }
    }

    /// Runs until `stop`. Messages that wait by then are still written, and settlements are accepted after
    /// it. Stop it once no more messages are accepted.
    pub async fn run(self, stop: CancellationToken) {
        let Self { inner, promotion_requests } = self;
        let flushers = TaskTracker::new();
        for _ in 0..inner.options.flushers.clamp(1, 8) {
            flushers.spawn(accept::run(Arc::clone(&inner)));
        }
        flushers.close();
        inner.signals.start();
        let work = async {
            tokio::join!(
                poll_backlogs(&inner),
                poll_due(&inner),
                list_flows(&inner),
                flow_index::run(&inner),
                inner.expiry_scanner.freezes.run(),
                promoter::run(&inner, promotion_requests),
                run_maintenance(&inner),
                old_snapshot::run(&inner),
                release_unused_claims(&inner),
                write_health::monitor(&inner),
                unpublished::run(&inner),
            );
        };
        tokio::select! {
            () = stop.cancelled() => {}
            () = work => {}
        }
        for target in inner.signals.stop() {
            inner.ports.slots.release(&target);
        }
        inner.queue.close();
        flushers.wait().await;
        if let Err(error) = release(&inner, &inner.signals.take_unused(), SHUTDOWN_RELEASE_TIMEOUT).await {
            tracing::debug!(%error, "cannot release unused claims, which will expire by themselves");
        }
    }
}

async fn sleep_with_jitter(inner: &Inner, min_delay: Duration) {
    let more = inner.ports.ids.random_below(u64::try_from(min_delay.as_millis()).unwrap_or(0));
    tokio::time::sleep(min_delay + Duration::from_millis(more)).await;
}

async fn poll_backlogs(inner: &Inner) {
    loop {
        let started = inner.ports.clock.instant();
        let backlogs = inner.loads.refresh(&inner.reads, &*inner.ports.clock, inner.default_deadline()).await;
        let min_delay = BACKLOG_POLL_INTERVAL.max(throttle_delay(started, inner.ports.clock.instant()));

        match backlogs {
            Ok(backlogs) => {
                let options = &inner.options;
                inner
                    .rooms
                    .measure(inner, backlogs, *options.backlog.get(), options.scheduled_limit.get())
                    .await;
            }
            Err(error) => tracing::debug!(%error, "the backlogs could not be read"),
        }

        // Only a measurement shows what other nodes have scheduled, so a slow one delays the next less.
        tokio::time::sleep(min_delay.max(throttle_delay(started, inner.ports.clock.instant()) / 4)).await;
    }
}

async fn poll_due(inner: &Inner) {
    let mut min_delay = DUE_POLL_INTERVAL;
    loop {
        sleep_with_jitter(inner, min_delay).await;
        let started = inner.ports.clock.instant();
        let seen = match &inner.ports.publisher {
            // The broker delivers due messages.
            Some(_) => claim::expire_claims(inner, inner.default_deadline()).await.map(drop),
            None => claim::due(inner, claim::ClaimFilter::All, inner.default_deadline())
                .await
                .map(|(due, later)| inner.signals.notify_due(due, later)),
        };
        if let Err(error) = seen {
            tracing::debug!(%error, "the search for due messages failed");
        }
        min_delay = DUE_POLL_INTERVAL.max(throttle_delay(started, inner.ports.clock.instant()));
    }
}

/// Tells the schedulers of the messages that have become due, or that other nodes have written.
async fn list_flows(inner: &Inner) {
    let clock = &inner.ports.clock;
    loop {
        let started = clock.instant();
        let listing = inner.schedulers.begin_listing();

        match claim::queue_delays(inner, inner.default_deadline()).await {
            Ok(delays) => {
                let targets =
                    delays.into_iter().map(|(target, _)| target).filter(|_| inner.flow_index.is_valid());
                let due = listing.run(inner, targets.collect(), inner.loads.database_time(clock.now())).await;
                inner.signals.notify_due(due, None);
            }
            Err(error) => tracing::debug!(%error, "the targets with due messages could not be read"),
        }
        inner.schedulers.await_listing(clock.instant().saturating_duration_since(started)).await;
    }
}

async fn run_maintenance(inner: &Inner) {
    loop {
        let ahead = sqlx::query(MAKE_UPCOMING_PARTITIONS).bind(PARTITION_DAYS_AHEAD);
        for (during, query) in [("making partitions", ahead), ("folding counters", sqlx::query(MERGE_SHARDS))]
        {
            if let Err(error) = inner.work.write(during, inner.default_deadline(), query).await {
                tracing::debug!(%error, "upkeep of the database failed");
            }
        }
        match inner
            .reads
            .read("reading the user's rights", inner.default_deadline(), || {
                sqlx::query(CAN_CREATE_PARTITIONS)
            })
            .await
        {
            Ok(rows) => {
                inner.write_health.set_can_create_partitions(rows.first().and_then(|row| row.try_get(0).ok()))
            }
            Err(error) => tracing::debug!(%error, "the user's rights could not be read"),
        }
        sleep_with_jitter(inner, MAINTENANCE_INTERVAL).await;
    }
}

/// Claims that are being released. Dropping them returns them to the signals, so that none is forgotten when
/// the node stops.
struct ReleaseGuard<'a> {
    inner: &'a Inner,
    claims: Vec<UnusedClaim>,
}

impl Drop for ReleaseGuard<'_> {
    fn drop(&mut self) {
        if !self.claims.is_empty() {
            self.inner.signals.push_unused(std::mem::take(&mut self.claims));
        }
    }
}

/// Releases claims that will not be used, so that their messages need not wait until they expire.
async fn release_unused_claims(inner: &Inner) {
    loop {
        let mut releasing = ReleaseGuard { inner, claims: inner.signals.next_unused().await };
        match release(inner, &releasing.claims, RELEASE_TIMEOUT).await {
            Ok(()) => releasing.claims.clear(),
            Err(error) => {
                tracing::debug!(%error, count = releasing.claims.len(), "unused claims could not be released yet");
                tokio::time::sleep(RELEASE_BACKOFF).await;
                let now = inner.ports.clock.now();
                // A consumer's lease is extended after an outage, and would then use up a retry.
                releasing.claims.retain(|UnusedClaim { claim, .. }| {
                    claim.owner == NodeId::CONSUMER || claim.lease_end > now
                });
            }
        }
    }
}

async fn release(inner: &Inner, claims: &[UnusedClaim], timeout: Duration) -> Result<(), StoreError> {
    settle::release(inner, claims, inner.ports.clock.instant() + timeout).await
}
