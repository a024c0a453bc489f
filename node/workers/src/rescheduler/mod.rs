//! The rescheduler: on the node that leads `control`, it makes planned retries due when their target is back.
//!
//! The replicated state says which services came back, so nothing depends on the process that noticed it: if
//! the leader dies before the retries are due, the next one does it. Doing it twice changes nothing.

mod plan;

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures::{StreamExt, stream};
use hub_core::control::State;
use hub_core::port::{Clock, MessageStore, StoreError};
use tokio::sync::watch;

use self::plan::{Plan, Round};
use super::failure_log::log_failure;
use crate::control_port::LeaderView;
use crate::lifecycle::{ShutdownTokens, Worker};

/// How long one call to the store may take.
const STORE_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum messages in one call.
const MAX_BATCH_SIZE: u32 = 1_000;
/// Maximum calls in progress.
const MAX_CONCURRENT_CALLS: usize = 8;
/// The delay between two checks of the state, which changes hundreds of times a second under load, and
/// between two calls for the same service, so that others get their turn.
const DEBOUNCE: Duration = Duration::from_millis(20);
/// The backoff after the store failed.
const RETRY_BACKOFF: Duration = Duration::from_secs(2);
/// A new leader also handles services that came back up to this long ago, because its predecessor may not
/// have done so.
const LOOKBACK_WINDOW: Duration = Duration::from_secs(60);

/// The ports of the rescheduler.
pub struct Ports {
    pub state: watch::Receiver<State>,
    /// The leader of the group.
    pub leadership: watch::Receiver<LeaderView>,
    pub store: Arc<dyn MessageStore>,
    /// The source of time.
    pub clock: Arc<dyn Clock>,
}

/// Makes retries due until told to stop.
pub struct RetryRescheduler {
    ports: Ports,
    /// `None` while this node does not lead.
    plan: Option<Plan>,
}

impl RetryRescheduler {
    /// Creates a rescheduler that has done nothing yet.
    #[must_use]
    pub const fn new(ports: Ports) -> Self {
        Self { ports, plan: None }
    }

    async fn run_loop(&mut self) {
        loop {
            let delay = self.run_due_rounds().await;
            let over = tokio::select! {
                changed = self.ports.state.changed() => changed.is_err(),
                changed = self.ports.leadership.changed() => changed.is_err(),
                () = wait(delay) => false,
            };
            if over {
                return;
            }
        }
    }

    /// Makes one call for each service whose round is due. Returns when to check again if nothing changes
    /// before.
    async fn run_due_rounds(&mut self) -> Option<Duration> {
        if !self.ports.leadership.borrow_and_update().leadership.ready {
            self.plan = None;
            return None;
        }
        let state = self.ports.state.borrow_and_update().clone();
        // Restored messages stay unchanged until an operator has checked them.
        if state.restore_hold.is_some() {
            return None;
        }
        let now = self.ports.clock.now();
        let plan = self.plan.get_or_insert_with(|| Plan::since(now.minus(LOOKBACK_WINDOW)));
        let (rounds, next) = plan.due_rounds(&state, now);
        let ports = &self.ports;
        let mut delay = Duration::ZERO;
        let calls =
            stream::iter(rounds).map(|round| async move { (expedite_retries(ports, &round).await, round) });
        let mut calls = calls.buffer_unordered(MAX_CONCURRENT_CALLS);
        while let Some((result, round)) = calls.next().await {
            match result {
                // The next check continues with it, and with services that came back meanwhile.
                Ok(count) if count >= MAX_BATCH_SIZE => {
                    plan.record_progress(&round, count);
                    delay = delay.max(DEBOUNCE);
                }
                Ok(count) => plan.finish(round, count, now),
                Err(error) => {
                    log_failure!(service = %round.service, %error, "retries could not be made due; trying again");
                    delay = RETRY_BACKOFF;
                }
            }
        }
        if delay.is_zero() {
            tokio::time::sleep(DEBOUNCE).await;
            return next.map(|at| at.since(now));
        }
        // The state may change all the time, and must not cut this short.
        tokio::time::sleep(delay).await;
        Some(Duration::ZERO)
    }
}

#[async_trait]
impl Worker for RetryRescheduler {
    /// Runs until `tokens.soft` is cancelled.
    async fn run(mut self, tokens: ShutdownTokens) {
        tokio::select! {
            () = tokens.soft.cancelled() => {}
            () = self.run_loop() => {}
        }
    }
}

async fn wait(delay: Option<Duration>) {
    match delay {
        Some(delay) => tokio::time::sleep(delay).await,
        None => std::future::pending().await,
    }
}

/// Makes retries of a service due. Returns how many; if it is [`MAX_BATCH_SIZE`], there may be more.
async fn expedite_retries(ports: &Ports, round: &Round) -> Result<u32, StoreError> {
    let deadline = ports.clock.instant() + STORE_TIMEOUT;
    ports.store.expedite_retries(&round.service, round.retries, MAX_BATCH_SIZE, deadline).await
}
