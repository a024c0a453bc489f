//! The projector: on the node that leads `control`, it keeps projections of the breakers, or of the
//! transactions, for programs that query the database or Redis.
//!
//! A new leader writes all rows once, and removes those whose original is gone. This corrects whatever was
//! left half done, or was changed by hand to an older state, or was lost since. Each row carries the log
//! index of its state, so that no former leader overwrites it. Nothing waits for the projections.

mod projection;

use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use hub_core::control::State;
use hub_core::port::{Clock, ProjectionError};
use tokio::sync::watch;

use crate::control_port::LeaderView;
use crate::lifecycle::{ShutdownTokens, Worker};

pub use projection::{BreakerRows, Projection, TransactionRows};

/// How long one write may take.
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);
/// The backoff after a failed write.
const RETRY_BACKOFF: Duration = Duration::from_secs(2);
/// How often to check that the rows still exist.
pub const VERIFY_INTERVAL: Duration = Duration::from_secs(10);
/// Maximum rows in one write.
const MAX_BATCH_SIZE: usize = 500;

/// The ports of the projector.
pub struct Ports<S> {
    pub state: watch::Receiver<State>,
    /// The leader of `control`.
    pub leadership: watch::Receiver<LeaderView>,
    /// Where the rows are stored: [`BreakerRows`], or [`TransactionRows`].
    pub projection: S,
    /// The name of the store, as shown to operators.
    pub store_name: &'static str,
    /// How often to check that the rows still exist: [`VERIFY_INTERVAL`].
    pub verify_interval: Duration,
    /// The source of time.
    pub clock: Arc<dyn Clock>,
}

/// Writes a projection until cancelled.
pub struct Projector<S> {
    ports: Ports<S>,
    /// The state already projected; `None` if this node did not lead, or if the rows were lost.
    checkpoint: Option<Checkpoint>,
    /// Whether writing is failing; the failure has been logged.
    is_failing: bool,
}

struct Checkpoint {
    state: State,
    /// The revision of the last successful write.
    revision: u64,
}

#[async_trait]
impl<S: Projection> Worker for Projector<S> {
    /// Runs until `tokens.soft` is cancelled. The next leader writes the rest.
    async fn run(mut self, tokens: ShutdownTokens) {
        tokio::select! {
            () = tokens.soft.cancelled() => {}
            () = self.run_loop() => {}
        }
    }
}

impl<S: Projection> Projector<S> {
    /// Creates a projector that has written nothing yet.
    #[must_use]
    pub const fn new(ports: Ports<S>) -> Self {
        Self { ports, checkpoint: None, is_failing: false }
    }

    async fn run_loop(&mut self) {
        // Changes may arrive without a gap; the check must not wait for one.
        let mut next_verify = self.ports.clock.instant() + self.ports.verify_interval;
        loop {
            if !self.ports.leadership.borrow_and_update().leadership.ready {
                self.checkpoint = None;
                self.is_failing = false;
                if self.ports.leadership.changed().await.is_err() {
                    return;
                }
                continue;
            }
            let state = self.ports.state.borrow_and_update().clone();
            let result = self.project(state).await;
            self.log_health(result.as_ref().err());
            if result.is_err() {
                // It is unknown which rows arrived.
                self.checkpoint = None;
                tokio::time::sleep(RETRY_BACKOFF).await;
                continue;
            }
            if !S::MIN_WRITE_INTERVAL.is_zero() {
                tokio::time::sleep(S::MIN_WRITE_INTERVAL).await;
            }
            let over = tokio::select! {
                changed = self.ports.state.changed() => changed.is_err(),
                changed = self.ports.leadership.changed() => changed.is_err(),
                () = tokio::time::sleep_until(next_verify.into()) => {
                    self.verify().await;
                    next_verify = self.ports.clock.instant() + self.ports.verify_interval;
                    false
                }
            };
            if over {
                return;
            }
        }
    }

    async fn project(&mut self, state: State) -> Result<(), ProjectionError> {
        let before = self.checkpoint.as_ref().map(|checkpoint| &checkpoint.state);
        let rows = S::changed(before, &state);
        let kept = S::retained_keys(before, &state);
        if rows.is_empty() && kept.is_none() {
            if let Some(checkpoint) = &mut self.checkpoint {
                checkpoint.state = state;
            }
            return Ok(());
        }
        for batch in rows.chunks(MAX_BATCH_SIZE) {
            self.ports.projection.write(batch.to_vec(), state.revision, self.deadline()).await?;
        }
        self.ports.projection.finish(kept, state.revision, self.deadline()).await?;
        let revision = state.revision;
        self.checkpoint = Some(Checkpoint { state, revision });
        Ok(())
    }

    /// Writes lost rows again. Without a response, it is unknown whether rows were lost; the next check will
    /// show.
    async fn verify(&mut self) {
        let Some(checkpoint) = &self.checkpoint else { return };
        let count = S::count(&checkpoint.state);
        let found = self.ports.projection.is_intact(count, checkpoint.revision, self.deadline()).await;
        if let Ok(false) = found {
            let place = self.ports.store_name;
            tracing::info!(place, "copies of {} were lost, and are written again", S::NAME);
            self.checkpoint = None;
        }
    }

    /// Logs once when writing begins to fail, and once when it works again.
    fn log_health(&mut self, failure: Option<&ProjectionError>) {
        let place = self.ports.store_name;
        match failure {
            Some(ProjectionError::Unavailable(reason)) => {
                tracing::debug!(place, reason, "{} are not copied for now", S::NAME);
                return;
            }
            Some(error @ ProjectionError::Failed(_)) if !self.is_failing => {
                tracing::warn!(place, %error, "{} are not copied for now; nothing else changes", S::NAME);
            }
            None if self.is_failing => tracing::info!(place, "{} are copied again", S::NAME),
            Some(_) | None => {}
        }
        self.is_failing = failure.is_some();
    }

    fn deadline(&self) -> Instant {
        self.ports.clock.instant() + WRITE_TIMEOUT
    }
}

#[cfg(test)]
mod tests;
