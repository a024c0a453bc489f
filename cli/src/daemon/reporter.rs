//! Tells the hub how a relay or a bridge is, so that it can show one that is stuck or gone.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use hub_core::id::ServiceName;
use hub_types::relay::{BridgeRefusals, RelayReportBody};
use message_hub_client::{Call, Client, Error, RelayReportInput, RelayReportView, source};
use parking_lot::Mutex;
use serde_json::json;
use tokio::sync::{Notify, OnceCell};
use tokio::time::{sleep, timeout};

use crate::output;

const INTERVAL: Duration = Duration::from_secs(5);
/// For each node.
const TIMEOUT: Duration = Duration::from_secs(3);
/// How long a new relay waits to hear whether its table is shared.
const FIRST_REPORT_TIMEOUT: Duration = Duration::from_secs(1);
/// A warning follows this many failed reports in a row. Shorter outages do not show at the hub.
const FAILURES_BEFORE_WARNING: u64 = 6;

/// The refusals that the hub has not heard of yet.
#[derive(Default)]
pub(crate) struct Refusals(Mutex<BridgeRefusals>);

impl Refusals {
    pub(crate) fn record(&self, reason: String) {
        let mut refusals = self.0.lock();
        *refusals = BridgeRefusals { count: refusals.count.saturating_add(1), reason };
    }
}

pub(crate) struct Reporter {
    client: Client,
    relay_id: String,
    service: Option<ServiceName>,
    /// Gives the figures of a report.
    state: Box<dyn Fn() -> RelayReportInput + Send + Sync>,
    refusals: Arc<Refusals>,
    /// It stays set, because the other service goes on writing rows while its relay restarts.
    shared_with: OnceLock<ServiceName>,
    is_token_refused: AtomicBool,
    attempted: Notify,
    first_report: OnceCell<()>,
}

impl Reporter {
    pub(crate) fn new(
        client: &Client,
        service: Option<ServiceName>,
        state: impl Fn() -> RelayReportInput + Send + Sync + 'static,
    ) -> Result<Self, Error> {
        Ok(Self {
            client: client.within(Duration::ZERO).waiting(TIMEOUT),
            relay_id: source::request_key()?,
            service,
            state: Box::new(state),
            refusals: Arc::default(),
            shared_with: OnceLock::new(),
            is_token_refused: AtomicBool::new(false),
            attempted: Notify::new(),
            first_report: OnceCell::new(),
        })
    }

    pub(crate) fn with_refusals(self, refusals: Arc<Refusals>) -> Self {
        Self { refusals, ..self }
    }

    /// Waits briefly until a report has succeeded or failed. Only the first call waits.
    pub(crate) async fn wait_for_first_report(&self) {
        let wait =
            || async { timeout(FIRST_REPORT_TIMEOUT, self.attempted.notified()).await.unwrap_or_default() };
        self.first_report.get_or_init(wait).await;
    }

    /// Another service whose relay reads the same table.
    pub(crate) fn shared_with(&self) -> Option<&ServiceName> {
        self.shared_with.get()
    }

    /// Whether the hub has refused the token since the last call. An idle relay makes no other request that
    /// would show it.
    pub(crate) fn take_token_refusal(&self) -> bool {
        self.is_token_refused.swap(false, Ordering::Relaxed)
    }

    pub(crate) async fn run(&self) -> ! {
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

    pub(crate) async fn report_stop(&self) {
        if let Err(error) = self.send(true).await {
            warn("the hub has not heard of this stop, and may show this process as silent", &error);
        }
    }

    fn record_failure(&self, error: &Error, failures: u64) {
        if error.problem().is_some_and(|problem| problem.status == 401) {
            self.is_token_refused.store(true, Ordering::Relaxed);
        }
        if failures == FAILURES_BEFORE_WARNING {
            warn("the hub takes no reports, so it cannot show whether this process works", error);
        }
    }

    async fn send(&self, stopped: bool) -> Result<RelayReportView, Error> {
        let report = RelayReportInput {
            relay_id: self.relay_id.clone(),
            service: self.service.clone(),
            stopped,
            ..(self.state)()
        };
        let refusals = self.refusals.0.lock().clone();
        let count = refusals.count;
        let body = RelayReportBody { report, refusals: (count > 0).then_some(refusals) };

        let response =
            self.client.send(Call::post("/api/v1/relay-reports").json(json!(body).to_string())).await?;
        self.refusals.0.lock().count -= count;
        response.json()
    }
}

fn warn(consequence: &str, error: &Error) {
    output::note(&format!("warning: {consequence}: {}", output::one_line(&error.to_string())));
}
