//! Metrics of sagas. The leader counts their ends. Each scrape of any node reads the gauges from the control
//! state.

use std::sync::Arc;

use hub_core::port::Clock;
use hub_core::saga::{Saga, Status};
use prometheus::core::{Collector, Desc};
use prometheus::proto::MetricFamily;
use prometheus::{Gauge, IntCounterVec, IntGaugeVec, Opts};

use crate::worker::Registry;
use crate::worker::driver::Ports;

pub(super) struct Metrics {
    ended: IntCounterVec,
}

impl Metrics {
    pub(super) fn register(
        registry: &prometheus::Registry,
        ports: &Ports,
    ) -> Result<Self, prometheus::Error> {
        let ended = IntCounterVec::new(
            Opts::new("hub_sagas_total", "Sagas that have ended, by outcome: completed or compensated"),
            &["outcome"],
        )?;
        for outcome in [Status::Completed, Status::Compensated] {
            ended.with_label_values(&[outcome.as_str()]);
        }
        registry.register(Box::new(ended.clone()))?;
        registry.register(Box::new(Gauges {
            state: ports.registry.clone(),
            clock: Arc::clone(&ports.clock),
            open: IntGaugeVec::new(
                Opts::new(
                    "hub_sagas_open",
                    "Sagas that have not ended, by status: running, compensating or stuck",
                ),
                &["status"],
            )?,
            oldest: Gauge::new(
                "hub_saga_oldest_open_seconds",
                "Age of the oldest saga that has not ended, in seconds",
            )?,
        }))?;
        Ok(Self { ended })
    }

    pub(super) fn ended(&self, saga: &Saga) {
        self.ended.with_label_values(&[saga.status().as_str()]).inc();
    }
}

struct Gauges {
    state: Registry,
    clock: Arc<dyn Clock>,
    open: IntGaugeVec,
    oldest: Gauge,
}

impl Collector for Gauges {
    fn desc(&self) -> Vec<&Desc> {
        [self.open.desc(), self.oldest.desc()].concat()
    }

    fn collect(&self) -> Vec<MetricFamily> {
        let open = self.state.borrow().sagas.open().clone();
        for status in Status::OPEN {
            let count = open.values().map(|saga| i64::from(saga.status() == status)).sum();
            self.open.with_label_values(&[status.as_str()]).set(count);
        }
        let age = open.values().next().map(|oldest| self.clock.now().since(oldest.created_at));
        self.oldest.set(age.unwrap_or_default().as_secs_f64());
        [self.open.collect(), self.oldest.collect()].concat()
    }
}
