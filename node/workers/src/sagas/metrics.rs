//! Metrics of sagas. The leader counts their ends. Each scrape of any node reads the gauges from the control
//! state.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use hub_core::port::Clock;
use hub_core::saga::{Saga, Status};
use prometheus::core::{Collector, Desc};
use prometheus::proto::MetricFamily;
use prometheus::{Gauge, IntCounterVec, IntGauge, IntGaugeVec, Opts, register_int_counter_vec_with_registry};

use crate::StateReceiver;
use crate::driver::Ports;

pub(super) struct Metrics {
    ended: IntCounterVec,
}

impl Metrics {
    pub(super) fn register(
        registry: &prometheus::Registry,
        ports: &Ports,
    ) -> Result<Self, prometheus::Error> {
        let ended = register_int_counter_vec_with_registry!(
            "hub_sagas_total",
            "Sagas that have ended, by outcome: completed or compensated",
            &["outcome"],
            registry
        )?;
        for outcome in [Status::Completed, Status::Compensated] {
            ended.with_label_values(&[outcome.into_str()]);
        }
        registry.register(Box::new(Gauges {
            state: ports.control_state.clone(),
            clock: Arc::clone(&ports.clock),
            open: IntGaugeVec::new(
                Opts::new(
                    "hub_sagas_open",
                    "Sagas that have not ended, by status: running, compensating or stuck",
                ),
                &["status"],
            )?,
            waiting: IntGauge::new("hub_sagas_waiting", "Running sagas that wait for a signal")?,
            oldest: Gauge::new(
                "hub_saga_oldest_open_seconds",
                "Age of the oldest saga that has not ended, in seconds, without its waits for signals",
            )?,
        }))?;
        Ok(Self { ended })
    }

    pub(super) fn ended(&self, saga: &Saga) {
        self.ended.with_label_values(&[saga.status().into_str()]).inc();
    }
}

struct Gauges {
    state: StateReceiver,
    clock: Arc<dyn Clock>,
    open: IntGaugeVec,
    waiting: IntGauge,
    oldest: Gauge,
}

impl Collector for Gauges {
    fn desc(&self) -> Vec<&Desc> {
        [self.open.desc(), self.waiting.desc(), self.oldest.desc()].concat()
    }

    fn collect(&self) -> Vec<MetricFamily> {
        let sagas = self.state.borrow().sagas.clone();
        let now = self.clock.now();

        let mut counts = HashMap::<Status, i64>::new();
        let mut oldest = Duration::ZERO;
        for saga in sagas.open().values() {
            *counts.entry(saga.status()).or_default() += 1;
            // Days of waiting are normal, and must not fire the alert for slow sagas.
            if !saga.is_waiting() {
                oldest = oldest.max(now.since(saga.created_at).saturating_sub(saga.waited));
            }
        }

        for status in Status::OPEN {
            self.open.with_label_values(&[status.into_str()]).set(counts.get(&status).copied().unwrap_or(0));
        }
        self.waiting.set(sagas.waiting().len() as i64);
        self.oldest.set(oldest.as_secs_f64());
        [self.open.collect(), self.waiting.collect(), self.oldest.collect()].concat()
    }
}
