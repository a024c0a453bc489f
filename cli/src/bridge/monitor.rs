//! What a route tells its operator: log lines and metrics.

use std::cell::Cell;
use std::sync::Arc;
use std::time::{Duration, Instant};

use message_hub_client::source;
use prometheus::{IntCounter, IntGauge, Opts, Registry};

use crate::daemon::Health;
use crate::output;

/// A route logs at most one refused message in this time.
const REFUSAL_LOG_INTERVAL: Duration = Duration::from_secs(10);

pub(super) struct RouteMonitor {
    pub(super) name: String,
    pub(super) health: Arc<Health>,
    pub(super) forwarded: IntCounter,
    refused: IntCounter,
    without_id: IntCounter,
    next_refusal_log: Cell<Instant>,
}

impl RouteMonitor {
    pub(super) fn register(name: String, registry: &Registry) -> prometheus::Result<Self> {
        let opts = |metric: &str, help: &str| Opts::new(metric, help).const_label("route", &name);
        let counter = |metric, help| {
            let counter = IntCounter::with_opts(opts(metric, help))?;
            registry.register(Box::new(counter.clone())).map(|()| counter)
        };
        let ready = IntGauge::with_opts(opts("hub_bridge_ready", "1 while the route works."))?;
        registry.register(Box::new(ready.clone()))?;

        Ok(Self {
            health: Arc::new(Health::new(ready)),
            forwarded: counter("hub_bridge_forwarded_total", "Messages that the other side has accepted.")?,
            refused: counter(
                "hub_bridge_refused_total",
                "Messages that went to the error queue, or got a nack.",
            )?,
            without_id: counter(
                "hub_bridge_without_id_total",
                "Messages from the queue that have no message_id.",
            )?,
            next_refusal_log: Cell::new(source::instant()),
            name,
        })
    }

    pub(super) fn record_refusal(&self, what: &str) {
        self.refused.inc();

        let now = source::instant();
        if now >= self.next_refusal_log.get() {
            self.next_refusal_log.set(now + REFUSAL_LOG_INTERVAL);
            output::note(&output::one_line(&format!("warning: {}: {what}", self.name)));
        }
    }

    pub(super) fn record_missing_id(&self) {
        if self.without_id.get() == 0 {
            output::note(&format!(
                "warning: {}: a message has no message_id, so a crash or a lost connection can double such messages",
                self.name
            ));
        }
        self.without_id.inc();
    }
}
