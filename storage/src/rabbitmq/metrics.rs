//! The Prometheus metrics of the RabbitMQ client.

use std::collections::HashSet;

use hub_core::id::ServiceName;
use parking_lot::Mutex;
use prometheus::core::Collector;
use prometheus::{IntCounter, IntGauge, IntGaugeVec, Opts, Registry};

/// Maximum number of targets with their own label; the others are omitted.
const MAX_LABELLED_TARGETS: usize = 100;

/// The collectors.
#[derive(Debug)]
pub(super) struct Metrics {
    pub(super) connected: IntGauge,
    pub(super) blocked: IntGauge,
    pub(super) sessions: IntCounter,
    pub(super) published: IntCounter,
    pub(super) confirmed: IntCounter,
    pub(super) unconfirmed: IntGauge,
    pub(super) refused: IntCounter,
    pub(super) returned: IntCounter,
    pub(super) republished: IntCounter,
    pub(super) dead_letters: IntCounter,
    pub(super) dead_letters_dropped: IntCounter,
    pub(super) consumed: IntCounter,
    pub(super) acknowledged: IntCounter,
    pub(super) fallback_claims: IntCounter,
    pub(super) stale: IntCounter,
    pub(super) parked: IntCounter,
    pub(super) consumers: IntGauge,
    pub(super) waiting: IntGauge,
    pub(super) held: IntGauge,
    depth: IntGaugeVec,
    queue_consumers: IntGaugeVec,
    labelled: Mutex<HashSet<ServiceName>>,
}

struct Registrar<'a>(&'a Registry);

impl Registrar<'_> {
    fn register<T: Collector + Clone + 'static>(&self, collector: T) -> prometheus::Result<T> {
        self.0.register(Box::new(collector.clone()))?;
        Ok(collector)
    }

    fn gauge(&self, name: &str, help: &str) -> prometheus::Result<IntGauge> {
        self.register(IntGauge::with_opts(opts(name, help))?)
    }

    fn counter(&self, name: &str, help: &str) -> prometheus::Result<IntCounter> {
        self.register(IntCounter::with_opts(opts(name, help))?)
    }

    fn by_target(&self, name: &str, help: &str) -> prometheus::Result<IntGaugeVec> {
        self.register(IntGaugeVec::new(opts(name, help), &["target"])?)
    }
}

fn opts(name: &str, help: &str) -> Opts {
    Opts::new(format!("hub_rabbitmq_{name}"), help)
}

impl Metrics {
    /// Creates and registers the collectors.
    pub(super) fn register(registry: &Registry) -> prometheus::Result<Self> {
        let registrar = Registrar(registry);
        Ok(Self {
            connected: registrar
                .gauge("connected", "1 if this node is connected to RabbitMQ, 0 otherwise")?,
            blocked: registrar.gauge(
                "blocked",
                "1 if RabbitMQ accepts nothing because it is short of memory or disk, 0 otherwise",
            )?,
            sessions: registrar.counter("connections_total", "Connections made to RabbitMQ")?,
            published: registrar.counter("published_total", "Messages published to RabbitMQ")?,
            confirmed: registrar.counter("confirmed_total", "Messages confirmed by RabbitMQ")?,
            unconfirmed: registrar.gauge(
                "unconfirmed",
                "Messages not yet confirmed by RabbitMQ; each can carry the ids of up to 50 hub messages",
            )?,
            refused: registrar
                .counter("refused_total", "Messages that RabbitMQ refused because their queue was full")?,
            returned: registrar
                .counter("returned_total", "Messages that RabbitMQ returned because their queue was gone")?,
            republished: registrar
                .counter("republished_total", "Messages published again because RabbitMQ had lost them")?,
            dead_letters: registrar
                .counter("dead_letter_copies_total", "Dead letters copied to a dead-letter queue")?,
            dead_letters_dropped: registrar.counter(
                "dead_letter_copies_dropped_total",
                "Dead letters that could not be copied to a dead-letter queue",
            )?,
            consumed: registrar.counter("consumed_total", "Messages received from RabbitMQ")?,
            acknowledged: registrar.counter("acknowledged_total", "Messages acknowledged to RabbitMQ")?,
            fallback_claims: registrar.counter(
                "fallback_claims_total",
                "Messages claimed from PostgreSQL because RabbitMQ had not brought them",
            )?,
            stale: registrar.counter("stale_total", "Messages received that no longer need delivery")?,
            parked: registrar.counter(
                "parked_total",
                "Messages received and returned to the store because their service is paused or busy",
            )?,
            consumers: registrar.gauge("consumers", "Queues that this node consumes")?,
            waiting: registrar.gauge("waiting", "Messages received that wait for a free delivery slot")?,
            held: registrar.gauge("held", "Messages received that this node is delivering")?,
            depth: registrar.by_target(
                "queue_messages",
                "Messages ready in the queue, by target; each can carry the ids of up to 50 hub messages",
            )?,
            queue_consumers: registrar.by_target("queue_consumers", "Consumers of the queue, by target")?,
            labelled: Mutex::default(),
        })
    }

    /// Records the state of a target's queue.
    pub(super) fn observe_queue(&self, target: &ServiceName, depth: u32, consumers: u32) {
        let mut labelled = self.labelled.lock();
        if !labelled.contains(target) {
            if labelled.len() >= MAX_LABELLED_TARGETS {
                return;
            }
            labelled.insert(target.clone());
        }
        drop(labelled);
        self.depth.with_label_values(&[target.as_str()]).set(i64::from(depth));
        self.queue_consumers.with_label_values(&[target.as_str()]).set(i64::from(consumers));
    }

    /// Removes the gauges of a service that no longer exists, so that another one can have its own.
    pub(super) fn remove_target(&self, target: &ServiceName) {
        if !self.labelled.lock().remove(target) {
            return;
        }
        for gauge in [&self.depth, &self.queue_consumers] {
            if let Err(error) = gauge.remove_label_values(&[target.as_str()]) {
                tracing::debug!(%error, %target, "a gauge could not be removed");
            }
        }
    }

    /// Resets the gauges after the connection is lost.
    pub(super) fn on_disconnect(&self) {
        for gauge in [&self.connected, &self.blocked, &self.unconfirmed, &self.consumers, &self.waiting] {
            gauge.set(0);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn services_that_are_gone_leave_their_gauges_to_others() {
        let registry = Registry::new();
        let metrics = Metrics::register(&registry).unwrap();
        let name = |number: usize| format!("service-{number}").parse::<ServiceName>().unwrap();
        let shows = |target: &ServiceName| {
            let families = registry.gather();
            let gauges = families.iter().filter(|family| family.name().ends_with("queue_messages"));
            let mut labels =
                gauges.flat_map(|family| family.get_metric()).flat_map(|metric| metric.get_label());
            labels.any(|label| label.value() == target.as_str())
        };
        for number in 0..=MAX_LABELLED_TARGETS {
            metrics.observe_queue(&name(number), 7, 1);
        }
        assert!(shows(&name(0)) && !shows(&name(MAX_LABELLED_TARGETS)));
        metrics.remove_target(&name(0));
        metrics.observe_queue(&name(MAX_LABELLED_TARGETS), 7, 1);
        assert!(!shows(&name(0)) && shows(&name(MAX_LABELLED_TARGETS)));
    }
}
