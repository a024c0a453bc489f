//! The Prometheus metrics of the RabbitMQ client.

use std::collections::HashSet;

use hub_core::id::ServiceName;
use parking_lot::Mutex;
use prometheus::{
    IntCounter, IntGauge, IntGaugeVec, Registry, register_int_counter_with_registry,
    register_int_gauge_vec_with_registry, register_int_gauge_with_registry,
};

/// Maximum number of targets with their own label; the others are omitted.
const MAX_LABELLED_TARGETS: usize = 100;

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

impl Metrics {
    pub(super) fn register(registry: &Registry) -> prometheus::Result<Self> {
        Ok(Self {
            connected: register_int_gauge_with_registry!(
                "hub_rabbitmq_connected",
                "1 if this node is connected to RabbitMQ, 0 otherwise",
                registry
            )?,
            blocked: register_int_gauge_with_registry!(
                "hub_rabbitmq_blocked",
                "1 if RabbitMQ accepts nothing because it is short of memory or disk, 0 otherwise",
                registry
            )?,
            sessions: register_int_counter_with_registry!(
                "hub_rabbitmq_connections_total",
                "Connections made to RabbitMQ",
                registry
            )?,
            published: register_int_counter_with_registry!(
                "hub_rabbitmq_published_total",
                "Messages published to RabbitMQ",
                registry
            )?,
            confirmed: register_int_counter_with_registry!(
                "hub_rabbitmq_confirmed_total",
                "Messages confirmed by RabbitMQ",
                registry
            )?,
            unconfirmed: register_int_gauge_with_registry!(
                "hub_rabbitmq_unconfirmed",
                "Messages not yet confirmed by RabbitMQ; each can carry the ids of up to 50 hub messages",
                registry
            )?,
            refused: register_int_counter_with_registry!(
                "hub_rabbitmq_refused_total",
                "Messages that RabbitMQ refused because their queue was full",
                registry
            )?,
            returned: register_int_counter_with_registry!(
                "hub_rabbitmq_returned_total",
                "Messages that RabbitMQ returned because their queue was gone",
                registry
            )?,
            republished: register_int_counter_with_registry!(
                "hub_rabbitmq_republished_total",
                "Messages published again because RabbitMQ had lost them",
                registry
            )?,
            dead_letters: register_int_counter_with_registry!(
                "hub_rabbitmq_dead_letter_copies_total",
                "Dead letters copied to a dead-letter queue",
                registry
            )?,
            dead_letters_dropped: register_int_counter_with_registry!(
                "hub_rabbitmq_dead_letter_copies_dropped_total",
                "Dead letters that could not be copied to a dead-letter queue",
                registry
            )?,
            consumed: register_int_counter_with_registry!(
                "hub_rabbitmq_consumed_total",
                "Messages received from RabbitMQ",
                registry
            )?,
            acknowledged: register_int_counter_with_registry!(
                "hub_rabbitmq_acknowledged_total",
                "Messages acknowledged to RabbitMQ",
                registry
            )?,
            fallback_claims: register_int_counter_with_registry!(
                "hub_rabbitmq_fallback_claims_total",
                "Messages claimed from PostgreSQL because RabbitMQ had not brought them",
                registry
            )?,
            stale: register_int_counter_with_registry!(
                "hub_rabbitmq_stale_total",
                "Messages received that no longer need delivery",
                registry
            )?,
            parked: register_int_counter_with_registry!(
                "hub_rabbitmq_parked_total",
                "Messages received and returned to the store because their service is paused or busy",
                registry
            )?,
            consumers: register_int_gauge_with_registry!(
                "hub_rabbitmq_consumers",
                "Queues that this node consumes",
                registry
            )?,
            waiting: register_int_gauge_with_registry!(
                "hub_rabbitmq_waiting",
                "Messages received that wait for a free delivery slot",
                registry
            )?,
            held: register_int_gauge_with_registry!(
                "hub_rabbitmq_held",
                "Messages received that this node is delivering",
                registry
            )?,
            depth: register_int_gauge_vec_with_registry!(
                "hub_rabbitmq_queue_messages",
                "Messages ready in the queue, by target; each can carry the ids of up to 50 hub messages",
                &["target"],
                registry
            )?,
            queue_consumers: register_int_gauge_vec_with_registry!(
                "hub_rabbitmq_queue_consumers",
                "Consumers of the queue, by target",
                &["target"],
                registry
            )?,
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
