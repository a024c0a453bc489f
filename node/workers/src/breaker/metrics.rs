//! Metrics of the breakers on this node.

use hub_core::breaker::ProbeOutcome;
use hub_core::control::State;
use hub_core::id::ServiceName;
use prometheus::{
    Histogram, IntCounterVec, Registry, register_histogram_with_registry,
    register_int_counter_vec_with_registry,
};

use crate::labels::Labels;

/// Maximum number of targets with a label of their own.
const MAX_LABELS: usize = 1_000;

#[derive(Debug)]
pub(super) struct Metrics {
    rejected: IntCounterVec,
    labels: Labels,
    probes: IntCounterVec,
    /// The time from a verdict of this node until its breaker was open.
    pub(super) decision: Histogram,
    entries: IntCounterVec,
}

impl Metrics {
    pub(super) fn register(registry: &Registry) -> Result<Self, prometheus::Error> {
        Ok(Self {
            rejected: register_int_counter_vec_with_registry!(
                "hub_breaker_rejected_total",
                "Times a due message was held back by its target's circuit breaker, by target",
                &["target"],
                registry
            )?,
            labels: Labels::new(MAX_LABELS),
            probes: register_int_counter_vec_with_registry!(
                "hub_breaker_probes_total",
                "Circuit breaker probes assigned to this node, by outcome",
                &["outcome"],
                registry
            )?,
            decision: register_histogram_with_registry!(
                "hub_breaker_decision_seconds",
                "Time between this node finding a service failing and its breaker opening, in seconds",
                vec![0.01, 0.05, 0.1, 0.2, 0.3, 0.5, 0.75, 1.0, 2.5, 5.0, 10.0],
                registry
            )?,
            entries: register_int_counter_vec_with_registry!(
                "hub_breaker_log_entries_total",
                "Circuit breaker commands that this node wrote to the log, by kind",
                &["kind"],
                registry
            )?,
        })
    }

    /// A delivery to `target` was held back.
    pub(super) fn rejected(&self, target: &ServiceName) {
        self.rejected.with_label_values(&[self.labels.label(target)]).inc();
    }

    /// Removes the labels of services that are gone.
    pub(super) fn remove_stale_labels(&self, state: &State) {
        for gone in self.labels.retain(|target| state.services.contains_key(target)) {
            // It got its label before it was counted, so there may be nothing to remove.
            self.rejected.remove_label_values(&[gone.as_str()]).unwrap_or_default();
        }
    }

    /// A probe ended with evidence, or none began in time.
    pub(super) fn probed(&self, outcome: ProbeOutcome) {
        let word = match outcome {
            ProbeOutcome::Succeeded => "succeeded",
            ProbeOutcome::Failed { .. } => "failed",
            ProbeOutcome::Throttled { .. } => "throttled",
            ProbeOutcome::Unused => "unused",
        };
        self.probes.with_label_values(&[word]).inc();
    }

    /// A command of this kind is in the log.
    pub(super) fn written(&self, kind: &'static str) {
        self.entries.with_label_values(&[kind]).inc();
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::delivery::tests::service;

    #[test]
    fn a_service_that_is_gone_leaves_no_label() {
        let registry = Registry::new();
        let metrics = Metrics::register(&registry).unwrap();
        let mut state = State::default();
        for name in ["stays", "goes"] {
            let service = service(name, &["http://10.0.0.1"]);
            metrics.rejected(&service.name);
            state.services.insert(service.name.clone(), Arc::new(service));
        }
        let text = || prometheus::TextEncoder::new().encode_to_string(&registry.gather()).unwrap();
        metrics.remove_stale_labels(&state);
        assert!(text().contains("hub_breaker_rejected_total{target=\"goes\"} 1"), "{}", text());
        state.services.remove(&"goes".parse::<ServiceName>().unwrap());
        metrics.remove_stale_labels(&state);
        assert!(!text().contains("goes"), "{}", text());
        assert!(text().contains("hub_breaker_rejected_total{target=\"stays\"} 1"), "{}", text());
    }

    #[test]
    fn only_so_many_targets_have_labels() {
        let registry = Registry::new();
        let metrics = Metrics::register(&registry).unwrap();
        for number in 0..MAX_LABELS + 5 {
            metrics.rejected(&format!("target-{number}").parse().unwrap());
        }
        let text = prometheus::TextEncoder::new().encode_to_string(&registry.gather()).unwrap();
        assert!(text.contains("hub_breaker_rejected_total{target=\"(others)\"} 5"));
    }
}
