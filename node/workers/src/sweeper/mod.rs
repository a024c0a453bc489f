//! The sweeper: on the node in charge of the messages, it ends those whose time is over, and deletes old
//! ones.

mod dead_letters;

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use hub_core::id::ServiceName;
use hub_core::port::{AuditLog, Clock, MessageStore, StoreError, SweepReport, TransactionStore};
use hub_core::reloadable::Reloadable;
use hub_core::time::Timestamp;
use prometheus::{IntCounterVec, register_int_counter_vec_with_registry};
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};
use tokio::sync::watch;

use self::dead_letters::DeadLetterRetention;
use super::StateReceiver;
use super::dead_letter_log;
use super::failure_log::log_failure;
use crate::control_port::LeaderView;
use crate::lifecycle::{ShutdownTokens, Worker};

/// Time limit for one sweep.
const SWEEP_TIMEOUT: Duration = Duration::from_secs(10);
/// A sweep that takes longer does not grow.
const QUICK_SWEEP: Duration = Duration::from_secs(1);
/// The delay when a sweep left more to do, so that others get their turn.
const BATCH_DELAY: Duration = Duration::from_millis(20);
/// The shortest interval before the next known end.
const MIN_INTERVAL: Duration = Duration::from_millis(100);
/// The backoff after a failed sweep.
const RETRY_BACKOFF: Duration = Duration::from_secs(2);

/// How often to look for old records of what operators did, and for old transactions.
const PURGE_INTERVAL: Duration = Duration::from_secs(3_600);

/// Settings of the sweeper.
#[derive(Clone, Debug)]
pub struct Options {
    /// How long final messages are kept.
    pub retention: Reloadable<Duration>,
    /// How long records of what operators did are kept; default 365 days.
    pub audit_retention: Reloadable<Duration>,
    /// How long the outcome of a transaction can be queried after its end; default 7 days.
    pub archive_retention: Duration,
    /// How long dead letters are kept; default 30 days. For ever if `None`.
    pub dead_letter_retention: Reloadable<Option<Duration>>,
    /// Maximum messages of each kind that one sweep ends; default 1,000.
    pub limit: u32,
    /// While sweeps are quick and leave more to do, their limit doubles up to this; default 1,000.
    pub max_limit: u32,
    /// The longest interval; default 5 s. A message written since the last sweep may end earlier than that
    /// sweep knew, and is then ended late by up to this interval. (In any case, no attempt starts after the
    /// end.)
    pub max_interval: Duration,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            retention: Duration::from_secs(7 * 24 * 3600).into(),
            audit_retention: Duration::from_secs(365 * 24 * 3600).into(),
            archive_retention: Duration::from_secs(7 * 24 * 3600),
            dead_letter_retention: Some(Duration::from_secs(30 * 24 * 3600)).into(),
            limit: 1_000,
            max_limit: 1_000,
            max_interval: Duration::from_secs(5),
        }
    }
}

/// The ports of the sweeper.
pub struct Ports {
    pub store: Arc<dyn MessageStore>,
    /// The log of what operators did.
    pub audit: Arc<dyn AuditLog>,
    /// Transactions that have ended.
    pub transactions: Arc<dyn TransactionStore>,
    /// The leader of the messages, if a group stores them: a new leader sweeps at once.
    pub leadership: Option<watch::Receiver<LeaderView>>,
    /// Whether results of attempts wait for the store. A sweep ends expired claims, and the store then
    /// ignores such a result.
    pub has_pending_results: Arc<dyn Fn() -> bool + Send + Sync>,
    pub control_state: StateReceiver,
    /// The source of time.
    pub clock: Arc<dyn Clock>,
    /// Where metrics are registered.
    pub metrics: prometheus::Registry,
}

impl Options {
    /// Creates the sweeper.
    ///
    /// # Errors
    /// Its metrics are registered already.
    pub fn build(self, ports: Ports) -> Result<Sweeper, prometheus::Error> {
        let swept = register_int_counter_vec_with_registry!(
            "hub_swept_messages_total",
            "Messages ended or deleted by the sweeper, by end: expired, buried (too old) or pruned",
            &["end"],
            ports.metrics
        )?;
        // Shown from the start, at zero.
        for end in ["expired", "buried", "pruned"] {
            swept.get_metric_with_label_values(&[end])?;
        }
        let dead_letters = DeadLetterRetention::new(self.dead_letter_retention.clone(), &ports.metrics)?;
        Ok(Sweeper { messages: MessageSweeper { options: self, ports, swept }, dead_letters })
    }

    /// The limit after a sweep. With a fixed one, the fixed cost of each sweep would bound the rate of
    /// deletions.
    fn next_limit(&self, limit: u32, result: &Result<SweepReport, StoreError>, elapsed: Duration) -> u32 {
        let next = match result {
            Ok(report) if report.more && elapsed < QUICK_SWEEP => limit.saturating_mul(2),
            Ok(_) => limit / 2,
            Err(_) => self.limit,
        };
        next.min(self.max_limit).max(self.limit)
    }
}

impl Ports {
    /// Whether this node has to sweep: any node, unless a group stores the messages.
    fn is_in_charge(&self) -> bool {
        self.leadership.as_ref().is_none_or(|view| view.borrow().leadership.ready)
    }
}

/// Sweeps until told to stop.
pub struct Sweeper {
    messages: MessageSweeper,
    dead_letters: DeadLetterRetention,
}

#[async_trait]
impl Worker for Sweeper {
    /// Runs until `tokens.soft` is cancelled.
    async fn run(self, tokens: ShutdownTokens) {
        let Self { messages, dead_letters } = self;
        let (dead, logged) = unbounded_channel();
        let dead_letters = dead_letters.run(&messages.ports, messages.options.limit, &tokens);
        tokio::join!(
            messages.run(&tokens, dead),
            dead_letters,
            dead_letter_log::log(logged, tokens.soft.clone())
        );
    }
}

struct MessageSweeper {
    options: Options,
    ports: Ports,
    swept: IntCounterVec,
}

impl MessageSweeper {
    /// Each sweep is complete in itself: dropping one half way loses nothing.
    async fn run(&self, tokens: &ShutdownTokens, dead: UnboundedSender<dead_letter_log::DeadLetterEvent>) {
        let mut leadership = self.ports.leadership.clone();
        let mut delay = BATCH_DELAY;
        let mut limit = self.options.limit;
        let mut purge_at = self.ports.clock.instant();
        loop {
            tokio::select! {
                () = tokens.soft.cancelled() => return,
                () = tokio::time::sleep(delay) => {}
                () = wait_for_leadership(&mut leadership) => {}
            }
            // Restored messages stay unchanged until an operator has checked them.
            if self.ports.control_state.borrow().restore_hold.is_some() {
                delay = self.options.max_interval;
                continue;
            }
            if (self.ports.has_pending_results)() {
                delay = MIN_INTERVAL;
                continue;
            }

            let started = self.ports.clock.instant();
            let Some(result) = tokens.soft.run_until_cancelled(self.sweep(limit)).await else { return };
            limit = self.options.next_limit(limit, &result, self.ports.clock.instant() - started);
            delay = self.on_swept(result, &dead);

            if self.ports.clock.instant() >= purge_at {
                tokio::select! {
                    () = tokens.soft.cancelled() => return,
                    wait = self.purge() => {
                        purge_at = self.ports.clock.instant() + wait;
                        // Otherwise more transactions could end during the interval than were deleted.
                        delay = delay.min(wait);
                    }
                }
            }
        }
    }

    async fn sweep(&self, limit: u32) -> Result<SweepReport, StoreError> {
        let services = self.ports.control_state.borrow().services.clone();
        let registered = move |name: &ServiceName| services.contains_key(name);
        let deadline = self.ports.clock.instant() + SWEEP_TIMEOUT;
        let retention = *self.options.retention.get();
        self.ports.store.sweep(&registered, retention, limit, deadline).await
    }

    /// Deletes some of the old records of what operators did, and some of the old transactions. Returns when
    /// to continue.
    async fn purge(&self) -> Duration {
        match self.purge_batch().await {
            Ok(true) => BATCH_DELAY,
            Ok(false) => PURGE_INTERVAL,
            Err(error) => {
                log_failure!(%error, "old records could not be deleted; trying again");
                RETRY_BACKOFF
            }
        }
    }

    async fn purge_batch(&self) -> Result<bool, StoreError> {
        let Options { archive_retention, limit, .. } = self.options;
        let audit_retention = *self.options.audit_retention.get();
        let deadline = self.ports.clock.instant() + SWEEP_TIMEOUT;
        let audits = self.ports.audit.prune(audit_retention, limit, deadline).await?;
        let ended = self.ports.transactions.prune_archive(archive_retention, limit, deadline).await?;
        Ok(audits || ended)
    }

    /// Counts and logs what a sweep did, and returns when to sweep again.
    fn on_swept(
        &self,
        result: Result<SweepReport, StoreError>,
        dead: &UnboundedSender<dead_letter_log::DeadLetterEvent>,
    ) -> Duration {
        match result {
            Ok(mut report) => {
                for (service, reason, count) in report.dead.drain(..) {
                    // The receiver outlives every sweep.
                    let _ =
                        dead.send(dead_letter_log::DeadLetterEvent { service, reason, count, error: None });
                }
                for (end, count) in
                    [("expired", report.expired), ("buried", report.dead_lettered), ("pruned", report.pruned)]
                {
                    self.swept.with_label_values(&[end]).inc_by(count);
                }
                until_next(&report, self.ports.clock.now(), self.options.max_interval)
            }
            Err(error) => {
                log_failure!(%error, "sweep failed");
                RETRY_BACKOFF
            }
        }
    }
}

/// How long to wait after a successful sweep.
fn until_next(report: &SweepReport, now: Timestamp, max_interval: Duration) -> Duration {
    if report.more {
        return BATCH_DELAY;
    }
    report
        .next
        .map_or(max_interval, |next| next.since(now))
        .clamp(MIN_INTERVAL.min(max_interval), max_interval)
}

/// Waits until this node becomes the leader.
async fn wait_for_leadership(leadership: &mut Option<watch::Receiver<LeaderView>>) {
    let Some(leadership) = leadership else { return std::future::pending().await };
    while leadership.changed().await.is_ok() {
        if leadership.borrow_and_update().leadership.ready {
            return;
        }
    }
    std::future::pending().await
}

#[cfg(test)]
mod tests;
