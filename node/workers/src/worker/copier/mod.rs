//! The copier: on the node that leads `control`, it keeps copies of the breakers, or of the transactions, for programs that
//! query the database or Redis.
//!
//! A new leader writes all copies once, and removes those whose original is gone. This corrects whatever was left half done,
//! or was changed by hand to an older state, or was lost since. Each copy carries the log index of its state, so that no
//! former leader overwrites it. Nothing waits for the copies.

mod subject;

use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use hub_core::control::State;
use hub_core::port::{Clock, CopyError};
use tokio::sync::watch;

use crate::control_port::Seen;
use crate::lifecycle::{Tokens, Work};

pub use subject::{Breakers, Subject, Transactions};

/// How long one write may take.
const WRITE: Duration = Duration::from_secs(10);
/// The pause after a failed write.
const PAUSE: Duration = Duration::from_secs(2);
/// How often to check that the copies still exist.
pub const LOOK: Duration = Duration::from_secs(10);
/// Maximum copies in one write.
const AT_ONCE: usize = 500;

/// The ports of the copier.
pub struct Ports<S> {
    /// The control state.
    pub state: watch::Receiver<State>,
    /// The leader of `control`.
    pub leadership: watch::Receiver<Seen>,
    /// Where the copies are stored: [`Breakers`], or [`Transactions`].
    pub copies: S,
    /// The name of the store, as shown to operators.
    pub place: &'static str,
    /// How often to check that the copies still exist: [`LOOK`].
    pub look_every: Duration,
    /// Time.
    pub clock: Arc<dyn Clock>,
}

/// Copies until cancelled.
pub struct Copier<S> {
    ports: Ports<S>,
    /// The state already copied; `None` if this node did not lead, or if the copies were lost.
    done: Option<Done>,
    /// Whether copying is failing; the failure has been logged.
    fails: bool,
}

struct Done {
    state: State,
    /// The revision of the last successful copy.
    finished: u64,
}

#[async_trait]
impl<S: Subject> Work for Copier<S> {
    /// Runs until `tokens.soft` is cancelled. The next leader copies the rest.
    async fn run(mut self, tokens: Tokens) {
        tokio::select! {
            () = tokens.soft.cancelled() => {}
            () = self.copy_on() => {}
        }
    }
}

impl<S: Subject> Copier<S> {
    /// Creates a copier that has copied nothing yet.
    #[must_use]
    pub const fn new(ports: Ports<S>) -> Self {
        Self { ports, done: None, fails: false }
    }

    async fn copy_on(&mut self) {
        // Changes may arrive without a pause; the check must not wait for one.
        let mut next_look = self.ports.clock.instant() + self.ports.look_every;
        loop {
            if !self.ports.leadership.borrow_and_update().leadership.ready {
                (self.done, self.fails) = (None, false);
                if self.ports.leadership.changed().await.is_err() {
                    return;
                }
                continue;
            }
            let state = self.ports.state.borrow_and_update().clone();
            let copied = self.copy(state).await;
            self.tell(copied.as_ref().err());
            if copied.is_err() {
                // It is unknown which copies arrived.
                self.done = None;
                tokio::time::sleep(PAUSE).await;
                continue;
            }
            if !S::PACE.is_zero() {
                tokio::time::sleep(S::PACE).await;
            }
            let over = tokio::select! {
                changed = self.ports.state.changed() => changed.is_err(),
                changed = self.ports.leadership.changed() => changed.is_err(),
                () = tokio::time::sleep_until(next_look.into()) => {
                    self.look().await;
                    next_look = self.ports.clock.instant() + self.ports.look_every;
                    false
                }
            };
            if over {
                return;
            }
        }
    }

    async fn copy(&mut self, state: State) -> Result<(), CopyError> {
        let before = self.done.as_ref().map(|done| &done.state);
        let copies = S::changed(before, &state);
        let kept = S::kept(before, &state);
        if copies.is_empty() && kept.is_none() {
            if let Some(done) = &mut self.done {
                done.state = state;
            }
            return Ok(());
        }
        for part in copies.chunks(AT_ONCE) {
            self.ports.copies.write(part.to_vec(), state.revision, self.deadline()).await?;
        }
        self.ports.copies.finish(kept, state.revision, self.deadline()).await?;
        let finished = state.revision;
        self.done = Some(Done { state, finished });
        Ok(())
    }

    /// Writes lost copies again. Without an answer, it is unknown whether copies were lost; the next check will show.
    async fn look(&mut self) {
        let Some(done) = &self.done else { return };
        let count = S::count(&done.state);
        let found = self.ports.copies.intact(count, done.finished, self.deadline()).await;
        if let Ok(false) = found {
            let place = self.ports.place;
            tracing::info!(place, "copies of {} were lost, and are written again", S::NAME);
            self.done = None;
        }
    }

    /// Logs once when copying begins to fail, and once when it works again.
    fn tell(&mut self, failure: Option<&CopyError>) {
        let place = self.ports.place;
        match failure {
            Some(CopyError::Away(reason)) => {
                tracing::debug!(place, reason, "{} are not copied for now", S::NAME);
                return;
            }
            Some(error @ CopyError::Failed(_)) if !self.fails => {
                tracing::warn!(place, %error, "{} are not copied for now; nothing else changes", S::NAME);
            }
            None if self.fails => tracing::info!(place, "{} are copied again", S::NAME),
            Some(_) | None => {}
        }
        self.fails = failure.is_some();
    }

    fn deadline(&self) -> Instant {
        self.ports.clock.instant() + WRITE
    }
}

#[cfg(test)]
mod tests;
