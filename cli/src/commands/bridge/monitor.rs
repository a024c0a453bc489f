//! What a route tells its operator: log lines, metrics, and refusals for the hub's overview.

use std::cell::Cell;
use std::sync::Arc;
use std::time::{Duration, Instant};

use message_hub_client::source;
use prometheus::{
    IntCounter, Opts, Registry, register_int_counter_with_registry, register_int_gauge_with_registry,
};

use crate::daemon::{Health, Refusals};
use crate::output;

/// A route logs at most one refused message in this time.
const REFUSAL_LOG_INTERVAL: Duration = Duration::from_secs(10);

pub(super) struct RouteMonitor {
    pub(super) name: String,
    pub(super) health: Arc<Health>,
    pub(super) forwarded: IntCounter,
    pub(super) skipped: IntCounter,
    refused: IntCounter,
    without_id: IntCounter,
    dropped_reply_to: IntCounter,
    unreported: Arc<Refusals>,
    next_refusal_log: Cell<Instant>,
}

impl RouteMonitor {
    pub(super) fn register(
        name: String,
        registry: &Registry,
        unreported: Arc<Refusals>,
    ) -> prometheus::Result<Self> {
        let opts = |metric: &str, help: &str| Opts::new(metric, help).const_label("route", &name);
        let register = |opts: Opts| register_int_counter_with_registry!(opts, registry);
        let counter = |metric, help| register(opts(metric, help));
        let dropped = |field| {
            let help = "Messages that have lost a field, because their route lacks the option for it.";
            register(opts("hub_bridge_dropped_fields_total", help).const_label("field", field))
        };
        let ready = register_int_gauge_with_registry!(
            opts("hub_bridge_ready", "1 while the route works."),
            registry
        )?;

        Ok(Self {
            health: Arc::new(Health::new(ready)),
            forwarded: counter("hub_bridge_forwarded_total", "Messages that the other side has accepted.")?,
            skipped: counter(
                "hub_bridge_skipped_total",
                "Messages that were acked without being forwarded: for their type, their origin or their expiry.",
            )?,
            refused: counter(
                "hub_bridge_refused_total",
                "Messages that went to the error queue, or got a nack.",
            )?,
            without_id: counter("hub_bridge_without_id_total", "Messages from the queue that have no id.")?,
            dropped_reply_to: dropped("reply_to")?,
            unreported,
            next_refusal_log: Cell::new(source::instant()),
            name,
        })
    }

    pub(super) fn record_refusal(&self, what: &str) {
        self.refused.inc();
        self.report(what);

        let now = source::instant();
        if now >= self.next_refusal_log.get() {
            self.next_refusal_log.set(now + REFUSAL_LOG_INTERVAL);
            output::note(&output::one_line(&format!("warning: {}: {what}", self.name)));
        }
    }

    pub(super) fn record_missing_id(&self) {
        if self.without_id.get() == 0 {
            output::note(&format!(
                "warning: {}: a message has no message_id, so a crash or a lost connection can double such messages. If \
                 they have an id elsewhere, set `map.id` on the route",
                self.name
            ));
        }
        self.without_id.inc();
    }

    pub(super) fn record_dropped_reply_to(&self) {
        let what = "a message has a reply_to, but its caller gets no reply: set `reply` on the route, to true or false";

        if self.dropped_reply_to.get() == 0 {
            output::note(&format!("warning: {}: {what}", self.name));
        }
        self.dropped_reply_to.inc();
        self.report(what);
    }

    fn report(&self, what: &str) {
        self.unreported.record(output::one_line(&format!("{}: {what}", self.name)));
    }
}
