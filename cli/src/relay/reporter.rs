//! Tells the hub what waits in the table, so that it can show a relay that is stuck or gone.

use std::convert::Infallible;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use hub_core::id::ServiceName;
use message_hub_client::{Call, Client, Error, RelayReportInput, RelayReportView, source};
use serde_json::json;
use tokio::sync::{Notify, OnceCell};
use tokio::time::{sleep, timeout};

use super::monitor::Monitor;
use crate::output;

const INTERVAL: Duration = Duration::from_secs(5);
/// For each node.
const TIMEOUT: Duration = Duration::from_secs(3);
/// How long a new relay waits to hear whether its table is shared.
const FIRST_REPORT_TIMEOUT: Duration = Duration::from_secs(1);
/// A warning follows this many failed reports in a row. Shorter outages do not show at the hub.
const FAILURES_BEFORE_WARNING: u64 = 6;

pub(super) struct Reporter {
    client: Client,
    relay_id: String,
    service: Option<ServiceName>,
    monitor: Arc<Monitor>,
    /// It stays set, because the other service goes on writing rows while its relay restarts.
    shared_with: OnceLock<ServiceName>,
    is_token_refused: AtomicBool,
    attempted: Notify,
    first_report: OnceCell<()>,
}

impl Reporter {
    pub(super) fn new(
        client: &Client,
        service: Option<ServiceName>,
        monitor: Arc<Monitor>,
    ) -> Result<Self, Error> {
        Ok(Self {
            client: client.within(Duration::ZERO).waiting(TIMEOUT),
            relay_id: source::request_key()?,
            service,
            monitor,
            shared_with: OnceLock::new(),
            is_token_refused: AtomicBool::new(false),
            attempted: Notify::new(),
            first_report: OnceCell::new(),
        })
    }

    /// Waits briefly until a report has succeeded or failed. Only the first call waits.
    pub(super) async fn wait_for_first_report(&self) {
        let wait =
            || async { timeout(FIRST_REPORT_TIMEOUT, self.attempted.notified()).await.unwrap_or_default() };
        self.first_report.get_or_init(wait).await;
    }

    /// Another service whose relay reads the same table.
    pub(super) fn shared_with(&self) -> Option<&ServiceName> {
        self.shared_with.get()
    }

    /// Whether the hub has refused the token since the last call. An idle relay makes no other request that would show it.
    pub(super) fn take_token_refusal(&self) -> bool {
        self.is_token_refused.swap(false, Ordering::Relaxed)
    }

    pub(super) async fn run(&self) -> Infallible {
        // The first report should name the table. A relay without a database reports all the same.
        let _ = timeout(INTERVAL, self.monitor.first_summary()).await;

        let mut failures = 0;
        loop {
            match self.send(false).await {
                Ok(view) => {
                    failures = 0;
                    if let Some(other) = view.shared_with {
                        self.shared_with.get_or_init(|| other);
                    }
                }
                Err(error) => {
                    failures += 1;
                    self.record_failure(&error, failures);
                }
            }
            self.attempted.notify_one();
            sleep(INTERVAL).await;
        }
    }

    pub(super) async fn report_stop(&self) {
        if let Err(error) = self.send(true).await
            && !is_unsupported(&error)
        {
            warn("the hub has not heard of this stop, and may show the relay as silent", &error);
        }
    }

    fn record_failure(&self, error: &Error, failures: u64) {
        if error.problem().is_some_and(|problem| problem.status == 401) {
            self.is_token_refused.store(true, Ordering::Relaxed);
        }
        if failures == FAILURES_BEFORE_WARNING && !is_unsupported(error) {
            warn("the hub takes no reports, so it cannot show this outbox", error);
        }
    }

    async fn send(&self, stopped: bool) -> Result<RelayReportView, Error> {
        let summary = self.monitor.summary();
        let report = RelayReportInput {
            relay_id: self.relay_id.clone(),
            service: self.service.clone(),
            table_id: Some(summary.table_id).filter(|id| !id.is_empty()),
            server_id: summary.server_id,
            rows: summary.rows,
            refused_rows: summary.refused_rows,
            oldest_seconds: summary.oldest_seconds as u32,
            failing_seconds: u32::try_from(self.monitor.failing_for().as_secs()).unwrap_or(u32::MAX),
            stopped,
        };

        self.client.send(Call::post("/api/v1/relay-reports").json(json!(report).to_string())).await?.json()
    }
}

/// Version 0.4 does not have the route.
fn is_unsupported(error: &Error) -> bool {
    error.problem().is_some_and(|problem| problem.status == 404)
}

fn warn(consequence: &str, error: &Error) {
    output::note(&format!("warning: {consequence}: {}", output::one_line(&error.to_string())));
}
