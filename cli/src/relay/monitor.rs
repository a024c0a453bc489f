//! What the relay tells its operator: log lines, metrics and probes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::Router;
use axum::extract::State;
use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use hub_core::stats::STUCK_AFTER;
use hub_storage::outgoing::{RowChanges, Summary};
use message_hub_client::source;
use parking_lot::Mutex;
use prometheus::{Gauge, IntCounter, IntGauge, Registry, TEXT_FORMAT, TextEncoder};
use tokio::sync::Notify;

use super::error::RoundError;
use crate::output;

/// How often a lasting failure is logged.
const LOG_INTERVAL: Duration = Duration::from_secs(30);

pub(super) struct Monitor {
    registry: Registry,
    ready: IntGauge,
    oldest: Gauge,
    sent: IntCounter,
    expired: IntCounter,
    refused: IntCounter,
    failure: Mutex<Option<LastingFailure>>,
    summary: Mutex<Summary>,
    /// Since when the summaries have had the same first row.
    first_row_since: Mutex<Instant>,
    summarized: Notify,
}

/// Rounds that have failed in a row.
struct LastingFailure {
    since: Instant,
    next_log: Instant,
}

impl Monitor {
    pub(super) fn new() -> prometheus::Result<Self> {
        let ready = IntGauge::new("hub_relay_ready", "1 if the last round succeeded.")?;
        let oldest = Gauge::new(
            "hub_relay_oldest_row_seconds",
            "Age of the first row of the table; 0 if it is empty.",
        )?;
        let sent = IntCounter::new("hub_relay_sent_total", "Rows that the hub has accepted.")?;
        let expired =
            IntCounter::new("hub_relay_expired_total", "Rows that have expired before they were sent.")?;
        let refused =
            IntCounter::new("hub_relay_refused_total", "Refusals of rows, including those of retries.")?;

        let registry = Registry::new();
        registry.register(Box::new(ready.clone()))?;
        registry.register(Box::new(oldest.clone()))?;
        registry.register(Box::new(sent.clone()))?;
        registry.register(Box::new(expired.clone()))?;
        registry.register(Box::new(refused.clone()))?;

        Ok(Self {
            registry,
            ready,
            oldest,
            sent,
            expired,
            refused,
            failure: Mutex::default(),
            summary: Mutex::default(),
            first_row_since: Mutex::new(source::instant()),
            summarized: Notify::new(),
        })
    }

    pub(super) fn router(self: &Arc<Self>) -> Router {
        Router::new()
            .route("/livez", get("ok"))
            .route("/readyz", get(readiness))
            .route("/metrics", get(metrics))
            .with_state(Arc::clone(self))
    }

    pub(super) fn summary(&self) -> Summary {
        self.summary.lock().clone()
    }

    pub(super) async fn first_summary(&self) {
        self.summarized.notified().await;
    }

    pub(super) fn failing_for(&self) -> Duration {
        self.failure.lock().as_ref().map_or(Duration::ZERO, |failure| source::instant() - failure.since)
    }

    pub(super) fn record_summary(&self, mut summary: Summary) {
        let before = self.summary();
        let now = source::instant();
        let mut since = self.first_row_since.lock();
        if summary.first_id.is_none() || summary.first_id != before.first_id {
            *since = now;
        }

        // An application may write `created_at` in a local time that is hours ahead.
        summary.oldest_seconds = summary.oldest_seconds.max((now - *since).as_secs_f64());
        self.oldest.set(summary.oldest_seconds);
        *self.summary.lock() = summary.clone();
        self.summarized.notify_one();

        // This also names a row that no round reads, such as one with an unknown status.
        let is_stuck = |summary: &Summary| summary.oldest_seconds >= STUCK_AFTER.as_secs_f64();
        if let Some(id) = summary.first_id.filter(|_| is_stuck(&summary) && !is_stuck(&before)) {
            output::note(&format!("warning: row {id} has waited for over a minute"));
        }
    }

    pub(super) fn record_sent(&self, rows: usize) {
        self.sent.inc_by(rows as u64);
    }

    /// Logs one line for each reason of a refusal, and none for retries: the table has the latest reason.
    pub(super) fn record_changes(&self, changes: &RowChanges) {
        self.refused.inc_by(changes.refused.len() as u64);

        for row in &changes.expired {
            self.expired.inc();
            output::note(&format!("warning: row {} has expired unsent, and is deleted", row.id));
        }

        let mut by_reason = BTreeMap::<&str, Vec<String>>::new();
        for refusal in &changes.refused {
            if refusal.attempts == 1 || refusal.backoff_seconds.is_none() {
                by_reason.entry(&refusal.reason).or_default().push(format!("row {}", refusal.row.id));
            }
        }
        for (reason, rows) in by_reason {
            let Some((first, others)) = rows.split_first() else { continue };
            let others =
                if others.is_empty() { String::new() } else { format!(" (and {})", others.join(", ")) };
            output::note(&format!("warning: {first} was refused{others}: {}", output::one_line(reason)));
        }
    }

    pub(super) fn record_success(&self) {
        if self.ready.get() == 0 {
            self.ready.set(1);
            *self.failure.lock() = None;
            output::note("relaying hub_outgoing");
        }
    }

    pub(super) fn record_failure(&self, error: &RoundError) {
        self.ready.set(0);

        let now = source::instant();
        let mut failure = self.failure.lock();
        let failure = failure.get_or_insert(LastingFailure { since: now, next_log: now });
        if now >= failure.next_log {
            failure.next_log = now + LOG_INTERVAL;
            output::note(&format!(
                "warning: retrying every second: {}",
                output::one_line(&error.to_string())
            ));
        }
    }
}

async fn readiness(State(monitor): State<Arc<Monitor>>) -> (StatusCode, &'static str) {
    match monitor.ready.get() {
        0 => (StatusCode::SERVICE_UNAVAILABLE, "the last round has not succeeded: see the log"),
        _ => (StatusCode::OK, "ok"),
    }
}

async fn metrics(State(monitor): State<Arc<Monitor>>) -> Response {
    match TextEncoder::new().encode_to_string(&monitor.registry.gather()) {
        Ok(text) => ([(CONTENT_TYPE, TEXT_FORMAT)], text).into_response(),
        Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()).into_response(),
    }
}
