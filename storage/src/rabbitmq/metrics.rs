//! The Prometheus metrics of the RabbitMQ client.

use std::collections::HashSet;

use hub_core::id::ServiceName;
use parking_lot::Mutex;
use prometheus::core::Collector;
use prometheus::{IntCounter, IntGauge, IntGaugeVec, Opts, Registry};

/// Maximum number of targets with their own label; the others are omitted.
const LABELLED: usize = 100;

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
    pub(super) burials: IntCounter,
    pub(super) burials_dropped: IntCounter,
    pub(super) consumed: IntCounter,
    pub(super) acknowledged: IntCounter,
    pub(super) stale: IntCounter,
    pub(super) parked: IntCounter,
    pub(super) consumers: IntGauge,
    pub(super) waiting: IntGauge,
    pub(super) held: IntGauge,
    depth: IntGaugeVec,
    queue_consumers: IntGaugeVec,
    labelled: Mutex<HashSet<ServiceName>>,
}

struct Maker<'a>(&'a Registry);

impl Maker<'_> {
    fn add<T: Collector + Clone + 'static>(&self, collector: T) -> prometheus::Result<T> {
        self.0.register(Box::new(collector.clone()))?;
        Ok(collector)
    }

    fn gauge(&self, name: &str, help: &str) -> prometheus::Result<IntGauge> {
        self.add(IntGauge::with_opts(opts(name, help))?)
    }

    fn counter(&self, name: &str, help: &str) -> prometheus::Result<IntCounter> {
        self.add(IntCounter::with_opts(opts(name, help))?)
    }

    fn by_target(&self, name: &str, help: &str) -> prometheus::Result<IntGaugeVec> {
        self.add(IntGaugeVec::new(opts(name, help), &["target"])?)
    }
}

fn opts(name: &str, help: &str) -> Opts {
    Opts::new(format!("hub_rabbitmq_{name}"), help)
}

impl Metrics {
    /// Creates and registers the collectors.
    pub(super) fn register(registry: &Registry) -> prometheus::Result<Self> {
        let make = Maker(registry);
        Ok(Self {
            connected: make.gauge("connected", "1 if this node is connected to RabbitMQ, 0 otherwise")?,
            blocked: make.gauge(
                "blocked",
                "1 if RabbitMQ accepts nothing because it is short of memory or disk, 0 otherwise",
            )?,
            sessions: make.counter("connections_total", "Connections made to RabbitMQ")?,
            published: make.counter("published_total", "Messages published to RabbitMQ")?,
            confirmed: make.counter("confirmed_total", "Messages confirmed by RabbitMQ")?,
            unconfirmed: make.gauge(
                "unconfirmed",
                "Messages not yet confirmed by RabbitMQ; each can carry the ids of up to 50 hub messages",
            )?,
            refused: make
                .counter("refused_total", "Messages that RabbitMQ refused because their queue was full")?,
            returned: make
                .counter("returned_total", "Messages that RabbitMQ returned because their queue was gone")?,
            republished: make
                .counter("republished_total", "Messages published again because RabbitMQ had lost them")?,
            burials: make
                .counter("dead_letter_copies_total", "Dead letters copied to a dead-letter queue")?,
            burials_dropped: make.counter(
                "dead_letter_copies_dropped_total",
                "Dead letters that could not be copied to a dead-letter queue",
            )?,
            consumed: make.counter("consumed_total", "Messages received from RabbitMQ")?,
            acknowledged: make.counter("acknowledged_total", "Messages acknowledged to RabbitMQ")?,
            stale: make.counter("stale_total", "Messages received that no longer need delivery")?,
            parked: make.counter(
                "parked_total",
                "Messages received and returned to the store because their service is paused or busy",
            )?,
            consumers: make.gauge("consumers", "Queues that this node consumes")?,
            waiting: make.gauge("waiting", "Messages received that wait for a free delivery slot")?,
            held: make.gauge("held", "Messages received that this node is delivering")?,
            depth: make.by_target(
                "queue_messages",
                "Messages ready in the queue, by target; each can carry the ids of up to 50 hub messages",
            )?,
            queue_consumers: make.by_target("queue_consumers", "Consumers of the queue, by target")?,
            labelled: Mutex::default(),
        })
    }

    /// Records the state of a target's queue.
    pub(super) fn saw(&self, target: &ServiceName, depth: u32, consumers: u32) {
        let mut labelled = self.labelled.lock();
        if !labelled.contains(target) {
            if labelled.len() >= LABELLED {
                return;
            }
            labelled.insert(target.clone());
        }
        drop(labelled);
        self.depth.with_label_values(&[target.as_str()]).set(i64::from(depth));
        self.queue_consumers.with_label_values(&[target.as_str()]).set(i64::from(consumers));
    }

    /// Removes the gauges of a service that no longer exists, so that another one can have its own.
    pub(super) fn forget(&self, target: &ServiceName) {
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
    pub(super) fn disconnected(&self) {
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
        for number in 0..=LABELLED {
            metrics.saw(&name(number), 7, 1);
        }
        assert!(shows(&name(0)) && !shows(&name(LABELLED)));
        metrics.forget(&name(0));
        metrics.saw(&name(LABELLED), 7, 1);
        assert!(!shows(&name(0)) && shows(&name(LABELLED)));
    }
}
