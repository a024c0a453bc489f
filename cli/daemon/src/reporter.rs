//! Tells the hub how a relay or a bridge is, so that it can show one that is stuck or gone.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use hub_types::id::ServiceName;
use hub_types::relay::{BridgeRefusals, RelayReportInput, RelayReportView};
use hub_types::shell::one_line;
use message_hub_client::{Call, Client, Error, source};
use parking_lot::Mutex;
use serde_json::json;
use tokio::sync::{Notify, OnceCell};
use tokio::time::{sleep, timeout};

use crate::{Log, Options};

const INTERVAL: Duration = Duration::from_secs(5);
/// For each node.
const TIMEOUT: Duration = Duration::from_secs(3);
/// How long a new relay waits to hear whether its table is shared.
const FIRST_REPORT_TIMEOUT: Duration = Duration::from_secs(1);
/// A warning follows this many failed reports in a row. Shorter outages do not show at the hub.
const FAILURES_BEFORE_WARNING: u64 = 6;

/// The refusals that the hub has not heard of yet.
#[derive(Default)]
pub struct Refusals(Mutex<BridgeRefusals>);

impl Refusals {
    pub fn record(&self, reason: String) {
        let mut refusals = self.0.lock();
        *refusals = BridgeRefusals { count: refusals.count.saturating_add(1), reason };
    }
}

pub struct Reporter {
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
    log: Log,
}

impl Reporter {
    pub fn new(
        options: &Options,
        state: impl Fn() -> RelayReportInput + Send + Sync + 'static,
    ) -> Result<Self, Error> {
        Ok(Self {
            client: options.client.one_round().within(Duration::ZERO).waiting(TIMEOUT),
            relay_id: source::request_key()?,
            service: options.sender.clone(),
            state: Box::new(state),
            refusals: Arc::default(),
            shared_with: OnceLock::new(),
            is_token_refused: AtomicBool::new(false),
            attempted: Notify::new(),
            first_report: OnceCell::new(),
            log: options.log,
        })
    }

    pub fn with_refusals(self, refusals: Arc<Refusals>) -> Self {
        Self { refusals, ..self }
    }

    /// Waits briefly until a report has succeeded or failed. Only the first call waits.
    pub async fn wait_for_first_report(&self) {
        let wait =
            || async { timeout(FIRST_REPORT_TIMEOUT, self.attempted.notified()).await.unwrap_or_default() };
        self.first_report.get_or_init(wait).await;
    }

    /// Another service whose relay reads the same table.
    pub fn shared_with(&self) -> Option<&ServiceName> {
        self.shared_with.get()
    }

    /// Whether the hub has refused the token since the last call. An idle relay makes no other request that
    /// would show it.
    pub fn take_token_refusal(&self) -> bool {
        self.is_token_refused.swap(false, Ordering::Relaxed)
    }

    pub async fn run(&self) -> ! {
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

    pub async fn report_stop(&self) {
        if let Err(error) = self.send(true).await {
            self.warn("the hub has not heard of this stop, and may show this process as silent", &error);
        }
    }

    fn record_failure(&self, error: &Error, failures: u64) {
        if error.problem().is_some_and(|problem| problem.status == 401) {
            self.is_token_refused.store(true, Ordering::Relaxed);
        }
        if failures == FAILURES_BEFORE_WARNING {
            self.warn("the hub takes no reports, so it cannot show whether this process works", error);
        }
    }

    async fn send(&self, stopped: bool) -> Result<RelayReportView, Error> {
        let refusals = self.refusals.0.lock().clone();
        let count = refusals.count;
        let report = RelayReportInput {
            relay_id: self.relay_id.clone(),
            service: self.service.clone(),
            stopped,
            refusals: (count > 0).then_some(refusals),
            ..(self.state)()
        };

        let response =
            self.client.send(Call::post("/api/v1/relay-reports").json(json!(report).to_string())).await?;
        self.refusals.0.lock().count -= count;
        response.json()
    }

    fn warn(&self, consequence: &str, error: &Error) {
        (self.log)(&format!("warning: {consequence}: {}", one_line(&error.to_string())));
    }
}
