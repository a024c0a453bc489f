//! Metrics of delivery.

use std::collections::HashMap;
use std::time::Duration;

use hub_core::id::ServiceName;
use hub_core::message::AttemptOutcome;
use hub_core::stats::{Concurrency, PausedTenants};
use parking_lot::Mutex;
use prometheus::{
    Histogram, HistogramVec, IntCounter, IntCounterVec, IntGauge, IntGaugeVec, Registry,
    register_histogram_vec_with_registry, register_histogram_with_registry,
    register_int_counter_vec_with_registry, register_int_counter_with_registry,
    register_int_gauge_vec_with_registry, register_int_gauge_with_registry,
};

use crate::labels::Labels;

/// Upper bounds, in seconds, of the time from acceptance to delivery: from a healthy service to one that was
/// down for a day.
const DELIVERY_LATENCY_BUCKETS: &[f64] =
    &[0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 10.0, 60.0, 600.0, 3_600.0, 86_400.0];

/// The metrics of delivery. The attempts of consumers count in them, too.
#[derive(Debug)]
pub struct Metrics {
    attempts: IntCounterVec,
    delivered: HistogramVec,
    seconds: Histogram,
    leases: IntCounterVec,
    blocked_keys: IntCounterVec,
    /// Attempts in progress.
    pub(super) in_flight: IntGauge,
    /// Claims by how they were made: with the message (`accepted`), or later (`claimed`).
    claims: IntCounterVec,
    /// Claims that were released unused.
    pub(super) released: IntCounter,
    /// Results that arrived after the claim had expired.
    pub(super) late_settles: IntCounter,
    /// Results that could not be written while the claim was valid.
    pub(super) lost_settles: IntCounter,
    /// Results written in one step.
    pub(super) settle_batch: Histogram,
    pub(super) slots_used: IntGauge,
    bytes_in_flight: IntGauge,
    service_in_flight: IntGaugeVec,
    service_limit: IntGaugeVec,
    paused_tenants: IntGaugeVec,
    service_seconds: HistogramVec,
    /// The labels that the two gauges had at the last sample.
    sampled: Mutex<Vec<String>>,
    /// The same for `paused_tenants`.
    with_pauses: Mutex<Vec<String>>,
    labels: Labels,
}

impl Metrics {
    pub(crate) fn register(registry: &Registry, labels: usize) -> Result<Self, prometheus::Error> {
        Ok(Self {
            attempts: register_int_counter_vec_with_registry!(
                "hub_service_attempts_total",
                "Delivery attempts, by service and outcome",
                &["service", "outcome"],
                registry
            )?,
            delivered: register_histogram_vec_with_registry!(
                "hub_service_delivery_seconds",
                "Time from accepting a message until its service confirmed it, in seconds, by service",
                &["service"],
                DELIVERY_LATENCY_BUCKETS.to_vec(),
                registry
            )?,
            seconds: register_histogram_with_registry!(
                "hub_delivery_seconds",
                "Duration of a delivery attempt, in seconds",
                vec![0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 10.0],
                registry
            )?,
            leases: register_int_counter_vec_with_registry!(
                "hub_consumer_leases_total",
                "Leases granted to consumers, by service and kind: pulled or deferred",
                &["service", "kind"],
                registry
            )?,
            blocked_keys: register_int_counter_vec_with_registry!(
                "hub_ordering_key_retries_total",
                "Failed attempts after which an ordering key waits for a retry, by service",
                &["service"],
                registry
            )?,
            in_flight: register_int_gauge_with_registry!(
                "hub_deliveries_in_flight",
                "Delivery attempts in progress",
                registry
            )?,
            claims: register_int_counter_vec_with_registry!(
                "hub_delivery_claims_total",
                "Messages claimed for delivery, on arrival or later",
                &["made"],
                registry
            )?,
            released: register_int_counter_with_registry!(
                "hub_delivery_claims_released_total",
                "Claimed messages released without a delivery attempt",
                registry
            )?,
            late_settles: register_int_counter_with_registry!(
                "hub_delivery_late_settles_total",
                "Delivery results ignored because the claim on the message had expired",
                registry
            )?,
            lost_settles: register_int_counter_with_registry!(
                "hub_delivery_lost_settles_total",
                "Delivery results not written before the claim on the message expired",
                registry
            )?,
            settle_batch: register_histogram_with_registry!(
                "hub_delivery_settle_batch_size",
                "Delivery results written per batch",
                vec![1.0, 2.0, 5.0, 10.0, 25.0, 50.0, 100.0, 250.0, 500.0],
                registry
            )?,
            slots_used: register_int_gauge_with_registry!(
                "hub_delivery_slots_used",
                "Delivery slots in use",
                registry
            )?,
            bytes_in_flight: register_int_gauge_with_registry!(
                "hub_delivery_bytes_in_flight",
                "Content and metadata of the messages that have a delivery slot, in bytes",
                registry
            )?,
            service_in_flight: register_int_gauge_vec_with_registry!(
                "hub_service_deliveries_in_flight",
                "Deliveries in progress, by service",
                &["service"],
                registry
            )?,
            service_limit: register_int_gauge_vec_with_registry!(
                "hub_service_concurrency_limit",
                "Adaptive limit on deliveries in progress, by service",
                &["service"],
                registry
            )?,
            paused_tenants: register_int_gauge_vec_with_registry!(
                "hub_service_paused_tenants",
                "Tenants that this node has paused, by service",
                &["service"],
                registry
            )?,
            service_seconds: register_histogram_vec_with_registry!(
                "hub_service_attempt_seconds",
                "Duration of a delivery attempt, in seconds, by service",
                &["service"],
                vec![0.005, 0.025, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0, 60.0, 300.0],
                registry
            )?,
            sampled: Mutex::default(),
            with_pauses: Mutex::default(),
            labels: Labels::new(labels),
        })
    }

    /// Sets the gauges of deliveries in flight. A service without a sample loses its series.
    pub(super) fn set_concurrency(&self, samples: &[(ServiceName, Concurrency)], bytes: u64) {
        self.bytes_in_flight.set(i64::try_from(bytes).unwrap_or(i64::MAX));

        let mut by_label = HashMap::<&str, Concurrency>::new();
        for (target, sample) in samples {
            // An idle service must not take one of the limited labels.
            if sample.in_flight > 0 || self.labels.contains(target) {
                *by_label.entry(self.labels.label(target)).or_default() += *sample;
            }
        }
        for (label, sum) in &by_label {
            self.service_in_flight.with_label_values(&[label]).set(sum.in_flight.into());
            self.service_limit.with_label_values(&[label]).set(sum.limit.into());
        }

        remove_stale_series(&self.sampled, &by_label, &[&self.service_in_flight, &self.service_limit]);
    }

    /// A service without a paused tenant loses its series.
    pub(super) fn set_paused_tenants(&self, paused: &PausedTenants) {
        let mut by_label = HashMap::<&str, usize>::new();
        for (target, tenants) in paused {
            *by_label.entry(self.labels.label(target)).or_default() += tenants.len();
        }
        for (label, count) in &by_label {
            self.paused_tenants.with_label_values(&[label]).set(i64::try_from(*count).unwrap_or(i64::MAX));
        }

        remove_stale_series(&self.with_pauses, &by_label, &[&self.paused_tenants]);
    }

    /// Records the end of a call to a target.
    pub(super) fn attempted(&self, target: &ServiceName, outcome: AttemptOutcome, took: Duration) {
        self.count_attempt(target, outcome);
        self.observe_call(target, took);
    }

    /// Records a call whose target has snoozed the message.
    pub(super) fn snoozed(&self, target: &ServiceName, took: Duration) {
        self.count_snooze(target);
        self.observe_call(target, took);
    }

    fn observe_call(&self, target: &ServiceName, took: Duration) {
        self.seconds.observe(took.as_secs_f64());
        self.service_seconds.with_label_values(&[self.labels.label(target)]).observe(took.as_secs_f64());
    }

    /// Records the end of an attempt without its duration. That of a consumer's attempt may be hours.
    pub(crate) fn count_attempt(&self, target: &ServiceName, outcome: AttemptOutcome) {
        self.count_outcome(target, outcome.into_str());
    }

    /// Like [`Self::count_attempt`]. A snooze has an outcome of its own, so that it counts as no failure.
    pub(crate) fn count_snooze(&self, target: &ServiceName) {
        self.count_outcome(target, "snoozed");
    }

    fn count_outcome(&self, target: &ServiceName, outcome: &str) {
        self.attempts.with_label_values(&[self.labels.label(target), outcome]).inc();
    }

    /// Records leases on pulled messages.
    pub(crate) fn pulled(&self, target: &ServiceName, count: usize) {
        self.leases.with_label_values(&[self.labels.label(target), "pulled"]).inc_by(count as u64);
    }

    /// Records a call whose target has deferred the message. The attempt counts when it ends.
    pub(super) fn deferred(&self, target: &ServiceName, took: Duration) {
        self.leases.with_label_values(&[self.labels.label(target), "deferred"]).inc();
        self.observe_call(target, took);
    }

    /// Records that the head of an ordering key waits for a retry.
    pub(crate) fn key_blocked(&self, target: &ServiceName) {
        self.blocked_keys.with_label_values(&[self.labels.label(target)]).inc();
    }

    /// Records that a target confirmed a message, which was accepted this long ago.
    pub(crate) fn delivered(&self, target: &ServiceName, after: Duration) {
        self.delivered.with_label_values(&[self.labels.label(target)]).observe(after.as_secs_f64());
    }

    /// Records messages that the store handed over with a claim.
    pub(super) fn claimed_at_accept(&self, count: usize) {
        self.claims.with_label_values(&["accepted"]).inc_by(count as u64);
    }

    /// Records messages that the dispatcher claimed.
    pub(super) fn claimed(&self, count: usize) {
        self.claims.with_label_values(&["claimed"]).inc_by(count as u64);
    }
}

/// Removes the series of the `known` labels that the `current` sample lacks, and remembers its labels.
fn remove_stale_series<T>(known: &Mutex<Vec<String>>, current: &HashMap<&str, T>, gauges: &[&IntGaugeVec]) {
    let labels = current.keys().map(|label| (*label).to_owned()).collect();
    let before = std::mem::replace(&mut *known.lock(), labels);

    for label in before.iter().filter(|label| !current.contains_key(label.as_str())) {
        for gauge in gauges {
            let _exists = gauge.remove_label_values(&[label]);
        }
    }
}
