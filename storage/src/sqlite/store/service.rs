//! The background part of the store: turns leadership into signals, lists and measures queues, releases
//! unused claims, repairs damage, and makes the database file smaller.

use std::sync::Arc;
use std::time::Duration;

use hub_core::delivery::{Claim, SettleOutcome, Settlement};
use hub_core::membership::headroom::DiskHeadroom;
use hub_core::port::{Leadership, StoreError};
use tokio::sync::mpsc::UnboundedReceiver;
use tokio_util::sync::CancellationToken;

use super::takes::{self, AbandonedTake};
use super::{Inner, StorePorts, scrub};

/// Time limit for releasing unused claims. If it passes, they soon expire anyway.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(5);
/// The time limit when the node stops.
const SHUTDOWN_RELEASE_TIMEOUT: Duration = Duration::from_secs(1);

/// The bounds of the interval between two measurements of the queues. Within them, measuring takes a tenth of
/// the time.
const MIN_MEASURE_INTERVAL: Duration = Duration::from_secs(1);
const MAX_MEASURE_INTERVAL: Duration = Duration::from_secs(3);

/// The interval between two steps that make the database file smaller, and the backoff after a step that
/// failed.
const SHRINK_INTERVAL: Duration = Duration::from_millis(250);
const SHRINK_BACKOFF: Duration = Duration::from_secs(10);
/// New messages soon use this much free space in the file again.
const MAX_FREE_BYTES: u64 = 128 << 20;

/// The background service of the store.
pub struct StoreService {
    inner: Arc<Inner>,
    abandoned_takes: UnboundedReceiver<AbandonedTake>,
}

impl StoreService {
    pub(super) const fn new(inner: Arc<Inner>, abandoned_takes: UnboundedReceiver<AbandonedTake>) -> Self {
        Self { inner, abandoned_takes }
    }

    /// Runs until `stop`.
    pub async fn run(self, stop: CancellationToken) {
        let Self { inner, abandoned_takes } = self;
        tokio::join!(
            watch_leadership(&inner, &stop),
            release_unused_claims(&inner, &stop),
            stop.run_until_cancelled(takes::release_abandoned(&inner, abandoned_takes)),
            stop.run_until_cancelled(measure_queues(&inner)),
            stop.run_until_cancelled(list_flows(&inner)),
            shrink(&inner, &stop),
            stop.run_until_cancelled(inner.ports.feed.freezes.run()),
            scrub::run(&inner, &stop)
        );
        release(&inner, inner.ports.feed.take_unused(), SHUTDOWN_RELEASE_TIMEOUT).await;
    }
}

/// Tells the schedulers of the messages that have become due without an entry.
async fn list_flows(inner: &Inner) {
    let StorePorts { feed, clock, .. } = &inner.ports;
    loop {
        let started = clock.instant();
        if let Err(error) = list_flows_once(inner).await {
            tracing::debug!(%error, "the targets with due messages could not be read");
        }
        feed.flows.schedulers.await_listing(clock.instant().saturating_duration_since(started)).await;
    }
}

async fn list_flows_once(inner: &Inner) -> Result<(), StoreError> {
    let StorePorts { reader, feed, clock, .. } = &inner.ports;
    let listing = feed.flows.schedulers.begin_listing();

    // A follower makes no plans. It only needs to know whether a limit holds back all flows.
    let leads = inner.leader_term().is_some();
    let now = clock.now();
    let mut targets = reader.first_due().await?;
    targets
        .retain(|(target, due)| *due <= now && (leads || feed.slots().flow_rules(target).is_restrictive()));

    let targets = targets.into_iter().map(|(target, _)| target).collect();
    feed.notify_due(listing.run(&reader.queues(&**clock), targets, now).await);
    Ok(())
}

/// Measures the queues of the targets while this node leads.
async fn measure_queues(inner: &Inner) {
    let StorePorts { replicator, feed, .. } = &inner.ports;
    let mut current = replicator.leadership();
    loop {
        let leads = current.leader == Some(feed.node()) && current.ready;
        tokio::select! {
            next = replicator.leadership_changed(current) => current = next,
            () = keep_measuring(inner), if leads => {}
        }
        feed.rooms.clear();
    }
}

async fn keep_measuring(inner: &Inner) {
    let Inner { options, ports: StorePorts { reader, feed, clock, .. }, .. } = inner;
    loop {
        let started = clock.instant();
        match reader.counters().await {
            Ok(backlogs) => {
                let queues = reader.queues(&**clock);
                feed.rooms
                    .measure(&queues, backlogs, *options.backlog.get(), options.scheduled_limit.get())
                    .await;
            }
            Err(error) => tracing::debug!(%error, "the backlogs could not be read"),
        }

        let took = clock.instant().saturating_duration_since(started);
        tokio::time::sleep((took * 10).clamp(MIN_MEASURE_INTERVAL, MAX_MEASURE_INTERVAL)).await;
    }
}

/// Makes the database file smaller while the disk is low, or much of the file is free. Commits do that, too,
/// but slowly, and a node that refuses messages may have nothing to commit. Once the disk is nearly full, the
/// node writes nothing at all.
async fn shrink(inner: &Inner, stop: &CancellationToken) {
    let work = async {
        loop {
            tokio::time::sleep(SHRINK_INTERVAL).await;
            let is_due = inner.headroom().is_ok_and(|headroom| match headroom {
                DiskHeadroom::Enough => inner.ports.reader.free_bytes().bytes() > MAX_FREE_BYTES,
                DiskHeadroom::Low => true,
                DiskHeadroom::Exhausted => false,
            });
            if is_due && let Err(error) = inner.ports.reader.shrink().await {
                tracing::warn!(%error, "cannot make the message database smaller");
                tokio::time::sleep(SHRINK_BACKOFF).await;
            }
        }
    };
    tokio::select! {
        () = stop.cancelled() => {}
        () = work => {}
    }
}

/// Releases claims that came too late to be handed over, so that no message waits until they expire.
async fn release_unused_claims(inner: &Inner, stop: &CancellationToken) {
    let work = async {
        loop {
            release(inner, inner.ports.feed.unused().await, RELEASE_TIMEOUT).await;
        }
    };
    tokio::select! {
        () = stop.cancelled() => {}
        () = work => {}
    }
}

async fn release(inner: &Inner, claims: Vec<Claim>, timeout: Duration) {
    let deadline = inner.ports.clock.instant() + timeout;
    let unused = |claim| Settlement::without_attempt(claim, SettleOutcome::Released);
    let settlements: Vec<_> = claims.into_iter().map(unused).collect();
    let count = settlements.len();
    if let Err(error) = inner.settle(settlements, deadline).await {
        tracing::debug!(%error, claims = count, "cannot release unused claims, which will expire by themselves");
    }
}

async fn watch_leadership(inner: &Inner, stop: &CancellationToken) {
    let replicator = &inner.ports.replicator;
    let mut current = replicator.leadership();
    notify_feed(inner, current);
    loop {
        tokio::select! {
            () = stop.cancelled() => break,
            next = replicator.leadership_changed(current) => {
                notify_feed(inner, next);
                current = next;
            }
        }
    }
    inner.ports.feed.leadership_lost(current.term);
}

fn notify_feed(inner: &Inner, now: Leadership) {
    let feed = &inner.ports.feed;
    // If there is no leader, this node may still become the leader of this term.
    let ended_term = match now.leader {
        Some(leader) if leader != feed.node() => now.term,
        _ => now.term.saturating_sub(1),
    };
    if now.leader == Some(feed.node()) && now.ready {
        feed.leadership_started(now.term);
    } else {
        feed.leadership_lost(ended_term);
    }
}
