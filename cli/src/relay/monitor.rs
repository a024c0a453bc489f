//! What the relay tells its operator: log lines, metrics and probes.

use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::Router;
use axum::extract::State;
use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use hub_storage::outgoing::RowChanges;
use message_hub_client::source;
use parking_lot::Mutex;
use prometheus::{Gauge, IntCounter, IntGauge, Registry, TEXT_FORMAT, TextEncoder};

use super::round::RoundError;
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
    failure_logged_at: Mutex<Option<Instant>>,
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

        Ok(Self { registry, ready, oldest, sent, expired, refused, failure_logged_at: Mutex::default() })
    }

    pub(super) fn router(self: &Arc<Self>) -> Router {
        Router::new()
            .route("/livez", get("ok"))
            .route("/readyz", get(readiness))
            .route("/metrics", get(metrics))
            .with_state(Arc::clone(self))
    }

    pub(super) fn record_oldest(&self, seconds: f64) {
        self.oldest.set(seconds);
    }

    /// Logs one line for all refusals, and none for retries: the table has every reason.
    pub(super) fn record_changes(&self, changes: &RowChanges) {
        self.sent.inc_by(changes.accepted.len() as u64);
        self.refused.inc_by(changes.refused.len() as u64);

        for row in &changes.expired {
            self.expired.inc();
            output::note(&format!("warning: row {} has expired unsent, and is deleted", row.id));
        }

        let mut new = changes.refused.iter().filter(|refusal| refusal.attempts == 1);
        if let Some(first) = new.next() {
            let others = match new.count() {
                0 => String::new(),
                count => format!(" (and {count} more)"),
            };
            output::note(&format!("warning: row {} was refused{others}: {}", first.row.id, first.reason));
        }
    }

    pub(super) fn record_success(&self) {
        if self.ready.get() == 0 {
            self.ready.set(1);
            *self.failure_logged_at.lock() = None;
            output::note("relaying hub_outgoing");
        }
    }

    pub(super) fn record_failure(&self, error: &RoundError) {
        self.ready.set(0);

        let now = source::instant();
        let mut logged_at = self.failure_logged_at.lock();
        if logged_at.is_none_or(|at| now >= at + LOG_INTERVAL) {
            *logged_at = Some(now);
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
