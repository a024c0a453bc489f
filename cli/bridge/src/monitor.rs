//! What a route tells its operator: log lines, metrics, and refusals for the hub's overview.

use std::cell::Cell;
use std::sync::Arc;
use std::time::{Duration, Instant};

use hub_daemon::{Health, Log, Refusals};
use hub_types::shell::one_line;
use message_hub_client::source;
use prometheus::{
    IntCounter, Opts, Registry, register_int_counter_with_registry, register_int_gauge_with_registry,
};

/// A route logs at most one refused message in this time.
const REFUSAL_LOG_INTERVAL: Duration = Duration::from_secs(10);

pub(crate) struct RouteMonitor {
    pub(crate) name: String,
    pub(crate) health: Arc<Health>,
    pub(crate) forwarded: IntCounter,
    pub(crate) skipped: IntCounter,
    refused: IntCounter,
    without_id: IntCounter,
    dropped_reply_to: IntCounter,
    unreported: Arc<Refusals>,
    next_refusal_log: Cell<Instant>,
    log: Log,
}

impl RouteMonitor {
    pub(crate) fn register(
        name: String,
        registry: &Registry,
        unreported: Arc<Refusals>,
        log: Log,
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
            health: Arc::new(Health::new(ready, log)),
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
            log,
        })
    }

    pub(crate) fn log(&self, what: &str) {
        (self.log)(&format!("{}: {what}", self.name));
    }

    pub(crate) fn record_refusal(&self, what: &str) {
        self.refused.inc();
        self.report(what);

        let now = source::instant();
        if now >= self.next_refusal_log.get() {
            self.next_refusal_log.set(now + REFUSAL_LOG_INTERVAL);
            (self.log)(&one_line(&format!("warning: {}: {what}", self.name)));
        }
    }

    pub(crate) fn record_missing_id(&self) {
        if self.without_id.get() == 0 {
            (self.log)(&format!(
                "warning: {}: a message has no message_id, so a crash or a lost connection can double such messages. If \
                 they have an id elsewhere, set `map.id` on the route",
                self.name
            ));
        }
        self.without_id.inc();
    }

    pub(crate) fn record_dropped_reply_to(&self) {
        let what = "a message has a reply_to, but its caller gets no reply: set `reply` on the route, to true or false";

        if self.dropped_reply_to.get() == 0 {
            (self.log)(&format!("warning: {}: {what}", self.name));
        }
        self.dropped_reply_to.inc();
        self.report(what);
    }

    fn report(&self, what: &str) {
        self.unreported.record(one_line(&format!("{}: {what}", self.name)));
    }
}
