//! What the relay tells its operator: log lines, metrics and probes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use hub_core::stats::STUCK_AFTER;
use hub_daemon::{Health, Log, Probes};
use hub_storage::outgoing::{RowChanges, Summary};
use hub_types::shell::one_line;
use message_hub_client::{RelayReportInput, source};
use parking_lot::Mutex;
use prometheus::{
    Gauge, IntCounter, IntCounterVec, Registry, register_gauge_with_registry,
    register_int_counter_vec_with_registry, register_int_counter_with_registry,
    register_int_gauge_with_registry,
};
use tokio::sync::Notify;

use crate::saga::{IGNORED_REASONS, Ignored};

pub(crate) struct Monitor {
    registry: Registry,
    pub(crate) health: Arc<Health>,
    oldest: Gauge,
    sent: IntCounter,
    expired: IntCounter,
    refused: IntCounter,
    ignored: IntCounterVec,
    summary: Mutex<Summary>,
    /// Since when the summaries have had the same first row.
    first_row_since: Mutex<Instant>,
    summarized: Notify,
    log: Log,
}

impl Monitor {
    pub(crate) fn new(log: Log) -> prometheus::Result<Self> {
        let registry = Registry::new();
        let counter = |name: &str, help: &str| register_int_counter_with_registry!(name, help, registry);

        let ready =
            register_int_gauge_with_registry!("hub_relay_ready", "1 if the last round succeeded.", registry)?;
        let oldest = register_gauge_with_registry!(
            "hub_relay_oldest_row_seconds",
            "Age of the first row of the table; 0 if it is empty.",
            registry
        )?;
        let sent = counter("hub_relay_sent_total", "Rows that the hub has accepted.")?;
        let expired = counter("hub_relay_expired_total", "Rows that have expired before they were sent.")?;
        let refused = counter("hub_relay_refused_total", "Refusals of rows, including those of retries.")?;
        let ignored = register_int_counter_vec_with_registry!(
            "hub_relay_ignored_total",
            "Rows about sagas that were deleted without an effect, by reason.",
            &["reason"],
            registry
        )?;
        for reason in IGNORED_REASONS {
            ignored.with_label_values(&[reason]);
        }

        Ok(Self {
            registry,
            health: Arc::new(Health::new(ready, log)),
            oldest,
            sent,
            expired,
            refused,
            ignored,
            summary: Mutex::default(),
            first_row_since: Mutex::new(source::instant()),
            summarized: Notify::new(),
            log,
        })
    }

    pub(crate) fn probes(&self) -> Probes {
        Probes { registry: self.registry.clone(), parts: vec![Arc::clone(&self.health)] }
    }

    pub(crate) fn report(&self) -> RelayReportInput {
        let summary = self.summary.lock().clone();
        RelayReportInput {
            table_id: Some(summary.table_id).filter(|id| !id.is_empty()),
            server_id: summary.server_id,
            rows: summary.rows,
            refused_rows: summary.refused_rows,
            unretried_rows: summary.unretried_rows,
            oldest_seconds: summary.oldest_seconds as u32,
            failing_seconds: self.health.failing_seconds(),
            ..RelayReportInput::default()
        }
    }

    pub(crate) async fn first_summary(&self) {
        self.summarized.notified().await;
    }

    pub(crate) fn record_summary(&self, mut summary: Summary) {
        let before = self.summary.lock().clone();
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
            (self.log)(&format!("warning: row {id} has waited for over a minute"));
        }
    }

    pub(crate) fn record_sent(&self, rows: usize) {
        self.sent.inc_by(rows as u64);
    }

    pub(crate) fn record_expired(&self, rows: usize) {
        self.expired.inc_by(rows as u64);
    }

    pub(crate) fn record_ignored(&self, row: i64, Ignored { reason, detail }: &Ignored) {
        self.ignored.with_label_values(&[reason]).inc();
        (self.log)(&format!("row {row} has no effect, and is deleted: {}", one_line(detail)));
    }

    /// Logs one line for each reason of a refusal, and none for retries: the table has the latest reason.
    pub(crate) fn record_changes(&self, changes: &RowChanges) {
        self.refused.inc_by(changes.refused.len() as u64);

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
            (self.log)(&format!("warning: {first} was refused{others}: {}", one_line(reason)));
        }
    }
}
