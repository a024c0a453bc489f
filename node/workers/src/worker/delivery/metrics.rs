//! Metrics of delivery.

use std::collections::HashMap;
use std::time::Duration;

use hub_core::delivery::AttemptOutcome;
use hub_core::id::ServiceName;
use hub_core::stats::{Concurrency, PausedTenants};
use parking_lot::Mutex;
use prometheus::{
    Histogram, HistogramOpts, HistogramVec, IntCounter, IntCounterVec, IntGauge, IntGaugeVec, Opts, Registry,
};

use crate::worker::labels::Labels;

/// Upper bounds, in seconds, of the time from acceptance to delivery: from a healthy service to one that was
/// down for a day.
const DELIVERY_LATENCY_BUCKETS: &[f64] =
    &[0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 10.0, 60.0, 600.0, 3_600.0, 86_400.0];

/// The metrics of delivery. The attempts of consumers count in them, too.
#[derive(Debug)]
pub struct Metrics {
    deliveries: IntCounterVec,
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
    /// Slots in use.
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
    pub(in crate::worker) fn register(registry: &Registry, labels: usize) -> Result<Self, prometheus::Error> {
        let metrics = Self {
            deliveries: IntCounterVec::new(
                Opts::new("hub_deliveries_total", "Delivery attempts, by target and outcome"),
                &["target", "outcome"],
            )?,
            attempts: IntCounterVec::new(
                Opts::new("hub_service_attempts_total", "Delivery attempts, by service and outcome"),
                &["service", "outcome"],
            )?,
            delivered: HistogramVec::new(
                HistogramOpts::new(
                    "hub_service_delivery_seconds",
                    "Time from accepting a message until its service confirmed it, in seconds, by service",
                )
                .buckets(DELIVERY_LATENCY_BUCKETS.to_vec()),
                &["service"],
            )?,
            seconds: Histogram::with_opts(
                HistogramOpts::new("hub_delivery_seconds", "Duration of a delivery attempt, in seconds")
                    .buckets(vec![0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 10.0]),
            )?,
            leases: IntCounterVec::new(
                Opts::new(
                    "hub_consumer_leases_total",
                    "Leases granted to consumers, by service and kind: pulled or deferred",
                ),
                &["service", "kind"],
            )?,
            blocked_keys: IntCounterVec::new(
                Opts::new(
                    "hub_ordering_key_retries_total",
                    "Failed attempts after which an ordering key waits for a retry, by service",
                ),
                &["service"],
            )?,
            in_flight: IntGauge::new("hub_deliveries_in_flight", "Delivery attempts in progress")?,
            claims: IntCounterVec::new(
                Opts::new("hub_delivery_claims_total", "Messages claimed for delivery, on arrival or later"),
                &["made"],
            )?,
            released: IntCounter::new(
                "hub_delivery_claims_released_total",
                "Claimed messages released without a delivery attempt",
            )?,
            late_settles: IntCounter::new(
                "hub_delivery_late_settles_total",
                "Delivery results ignored because the claim on the message had expired",
            )?,
            lost_settles: IntCounter::new(
                "hub_delivery_lost_settles_total",
                "Delivery results not written before the claim on the message expired",
            )?,
            settle_batch: Histogram::with_opts(
                HistogramOpts::new("hub_delivery_settle_batch_size", "Delivery results written per batch")
                    .buckets(vec![1.0, 2.0, 5.0, 10.0, 25.0, 50.0, 100.0, 250.0, 500.0]),
            )?,
            slots_used: IntGauge::new("hub_delivery_slots_used", "Delivery slots in use")?,
            bytes_in_flight: IntGauge::new(
                "hub_delivery_bytes_in_flight",
                "Content and metadata of the messages that have a delivery slot, in bytes",
            )?,
            service_in_flight: IntGaugeVec::new(
                Opts::new("hub_service_deliveries_in_flight", "Deliveries in progress, by service"),
                &["service"],
            )?,
            service_limit: IntGaugeVec::new(
                Opts::new(
                    "hub_service_concurrency_limit",
                    "Adaptive limit on deliveries in progress, by service",
                ),
                &["service"],
            )?,
            paused_tenants: IntGaugeVec::new(
                Opts::new("hub_service_paused_tenants", "Tenants that this node has paused, by service"),
                &["service"],
            )?,
            service_seconds: HistogramVec::new(
                HistogramOpts::new(
                    "hub_service_attempt_seconds",
                    "Duration of a delivery attempt, in seconds, by service",
                )
                .buckets(vec![0.005, 0.025, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0, 60.0, 300.0]),
                &["service"],
            )?,
            sampled: Mutex::default(),
            with_pauses: Mutex::default(),
            labels: Labels::new(labels),
        };
        registry.register(Box::new(metrics.deliveries.clone()))?;
        registry.register(Box::new(metrics.attempts.clone()))?;
        registry.register(Box::new(metrics.delivered.clone()))?;
        registry.register(Box::new(metrics.seconds.clone()))?;
        registry.register(Box::new(metrics.leases.clone()))?;
        registry.register(Box::new(metrics.blocked_keys.clone()))?;
        registry.register(Box::new(metrics.in_flight.clone()))?;
        registry.register(Box::new(metrics.claims.clone()))?;
        registry.register(Box::new(metrics.released.clone()))?;
        registry.register(Box::new(metrics.late_settles.clone()))?;
        registry.register(Box::new(metrics.lost_settles.clone()))?;
        registry.register(Box::new(metrics.settle_batch.clone()))?;
        registry.register(Box::new(metrics.slots_used.clone()))?;
        registry.register(Box::new(metrics.bytes_in_flight.clone()))?;
        registry.register(Box::new(metrics.service_in_flight.clone()))?;
        registry.register(Box::new(metrics.service_limit.clone()))?;
        registry.register(Box::new(metrics.paused_tenants.clone()))?;
        registry.register(Box::new(metrics.service_seconds.clone()))?;
        Ok(metrics)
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
    pub(in crate::worker) fn count_attempt(&self, target: &ServiceName, outcome: AttemptOutcome) {
        self.count_outcome(target, outcome.as_str());
    }

    /// Like [`Self::count_attempt`]. A snooze has an outcome of its own, so that it counts as no failure.
    pub(in crate::worker) fn count_snooze(&self, target: &ServiceName) {
        self.count_outcome(target, "snoozed");
    }

    fn count_outcome(&self, target: &ServiceName, outcome: &str) {
        let labels = [self.labels.label(target), outcome];
        self.deliveries.with_label_values(&labels).inc();
        self.attempts.with_label_values(&labels).inc();
    }

    /// Records leases on pulled messages.
    pub(in crate::worker) fn pulled(&self, target: &ServiceName, count: usize) {
        self.leases.with_label_values(&[self.labels.label(target), "pulled"]).inc_by(count as u64);
    }

    /// Records a call whose target has deferred the message. The attempt counts when it ends.
    pub(super) fn deferred(&self, target: &ServiceName, took: Duration) {
        self.leases.with_label_values(&[self.labels.label(target), "deferred"]).inc();
        self.observe_call(target, took);
    }

    /// Records that the head of an ordering key waits for a retry.
    pub(in crate::worker) fn key_blocked(&self, target: &ServiceName) {
        self.blocked_keys.with_label_values(&[self.labels.label(target)]).inc();
    }

    /// Records that a target confirmed a message, which was accepted this long ago.
    pub(in crate::worker) fn delivered(&self, target: &ServiceName, after: Duration) {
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
