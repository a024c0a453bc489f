//! The background part of the store: turns leadership into signals, measures lines, gives unused claims back, repairs damage, and
//! makes the database file smaller when the disk is low.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use hub_core::control::Formats;
use hub_core::delivery::{Claim, SettleOutcome, Settlement};
use hub_core::id::ServiceName;
use hub_core::membership::room::Room;
use hub_core::port::Leadership;
use tokio_util::sync::CancellationToken;

use super::{Inner, mend};
use crate::sqlite::fault::Fault;

/// Time limit for releasing unused claims. If it passes, their leases soon end anyway.
const GIVE_BACK: Duration = Duration::from_secs(5);
/// The time limit when the node stops.
const LAST_GIVE_BACK: Duration = Duration::from_secs(1);

/// The pause between two measurements of the lines.
const MEASURE: Duration = Duration::from_millis(250);
/// The longest pause while no message joins a line. A line that has ended would otherwise give the next message an old place.
const LONGEST_PAUSE: Duration = Duration::from_secs(10);

/// The pause between two steps that make the database file smaller, and the pause after a step that failed.
const SHRINK: Duration = Duration::from_millis(250);
const SHRINK_AGAIN: Duration = Duration::from_secs(10);

/// The background service of the store.
pub struct StoreService {
    inner: Arc<Inner>,
}

impl StoreService {
    pub(super) const fn new(inner: Arc<Inner>) -> Self {
        Self { inner }
    }

    /// Runs until `stop`.
    pub fn run(self, stop: CancellationToken) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let Self { inner } = self;
            tokio::join!(
                watch(&inner, &stop),
                give_back(&inner, &stop),
                inspect(&inner, &stop),
                measure(&inner, &stop),
                shrink(&inner, &stop),
                mend::run(&inner, &stop)
            );
            release(&inner, inner.ports.feed.take_unused(), LAST_GIVE_BACK).await;
        })
    }
}

/// Runs the check that was skipped at start, once.
async fn inspect(inner: &Inner, stop: &CancellationToken) {
    let found = tokio::select! {
        () = stop.cancelled() => return,
        found = inner.ports.reader.inspect() => found,
    };
    if let Err(error) = found {
        tracing::error!(%error, "cannot check the message database");
    }
}

/// Measures the lines of the targets while this node leads.
async fn measure(inner: &Inner, stop: &CancellationToken) {
    let look = |targets: Vec<ServiceName>| async move {
        let mut lines = HashMap::new();
        // Version 0.1 cannot read the places of messages in a line.
        if !inner.writes(Formats::V0_2) {
            return Ok(lines);
        }
        for target in targets {
            lines.extend(inner.ports.reader.line(&target).await?.map(|line| (target, line)));
        }
        Ok::<_, Fault>(lines)
    };
    let clock = &*inner.ports.clock;
    let lines = inner.ports.feed.lines();
    let work = async {
        loop {
            drop(tokio::time::timeout(LONGEST_PAUSE, lines.joined()).await);
            let started = clock.instant();
            lines.measure(clock, look).await;
            // So that this takes at most a twentieth of the time.
            let took = clock.instant().saturating_duration_since(started);
            tokio::time::sleep(MEASURE.max(took * 20)).await;
        }
    };
    tokio::select! {
        () = stop.cancelled() => {}
        () = work => {}
    }
}

/// Makes the database file smaller while the disk is low. Commits do that, too, but a node that refuses messages may have nothing
/// to commit, and would never get room again. Once the disk is nearly full, the node writes nothing at all.
async fn shrink(inner: &Inner, stop: &CancellationToken) {
    let work = async {
        loop {
            tokio::time::sleep(SHRINK).await;
            if inner.room().is_ok_and(|room| room == Room::Low)
                && let Err(error) = inner.ports.reader.shrink().await
            {
                tracing::warn!(%error, "cannot make the message database smaller");
                tokio::time::sleep(SHRINK_AGAIN).await;
            }
        }
    };
    tokio::select! {
        () = stop.cancelled() => {}
        () = work => {}
    }
}

/// Releases claims that came too late to be handed over, so that no message waits for an unused lease.
async fn give_back(inner: &Inner, stop: &CancellationToken) {
    let work = async {
        loop {
            release(inner, inner.ports.feed.unused().await, GIVE_BACK).await;
        }
    };
    tokio::select! {
        () = stop.cancelled() => {}
        () = work => {}
    }
}

async fn release(inner: &Inner, claims: Vec<Claim>, within: Duration) {
    let deadline = inner.ports.clock.instant() + within;
    let unused = |claim| Settlement { claim, outcome: SettleOutcome::Released, attempt: None, error: None };
    let settlements: Vec<_> = claims.into_iter().map(unused).collect();
    let count = settlements.len();
    if let Err(error) = inner.settle(settlements, deadline).await {
        tracing::debug!(%error, claims = count, "cannot release unused claims, which will expire by themselves");
    }
}

async fn watch(inner: &Inner, stop: &CancellationToken) {
    let replicator = &inner.ports.replicator;
    let mut seen = replicator.leadership();
    tell(inner, seen);
    loop {
        tokio::select! {
            () = stop.cancelled() => break,
            next = replicator.leadership_changed(seen) => {
                tell(inner, next);
                seen = next;
            }
        }
    }
    inner.ports.feed.stopped(seen.term);
}

fn tell(inner: &Inner, now: Leadership) {
    let feed = &inner.ports.feed;
    // If there is no leader, this node may still become the leader of this term.
    let over = match now.leader {
        Some(leader) if leader != feed.node() => now.term,
        _ => now.term.saturating_sub(1),
    };
    if now.leader == Some(feed.node()) && now.ready {
        feed.lines().begin(inner.ports.clock.now());
        feed.started(now.term);
    } else {
        feed.lines().end();
        feed.stopped(over);
    }
}
