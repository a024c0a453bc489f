//! Metrics of the breakers as the cluster has agreed on them, from the control state of this node.

use std::sync::Arc;

use async_trait::async_trait;
use hub_core::breaker::{Record, State as Standing};
use hub_core::control::State;
use hub_core::id::ServiceName;
use prometheus::core::{Collector, Desc};
use prometheus::proto::{Metric, MetricFamily};
use prometheus::{IntCounterVec, IntGaugeVec, Opts, Registry, register_int_gauge_vec_with_registry};
use tokio::sync::watch;

use super::labels::{Labels, OTHERS};
use crate::lifecycle::{ShutdownTokens, Worker};

/// Maximum number of services with a label of their own; the transitions of the others are counted together.
const MAX_LABELS: usize = 1_000;

/// Exports the breakers until told to stop.
pub struct BreakerStateExporter {
    state: watch::Receiver<State>,
    states: IntGaugeVec,
    labels: Labels,
    transitions: IntCounterVec,
    /// The services with counters of their own. They keep them for good, because a counter must never start
    /// again.
    counted: Labels,
    seen: Option<State>,
}

/// Exports the counters of the services that have a breaker. The others keep their counts, in case they are
/// registered again.
struct TransitionCollector {
    all: IntCounterVec,
    state: watch::Receiver<State>,
}

impl Collector for TransitionCollector {
    fn desc(&self) -> Vec<&Desc> {
        self.all.desc()
    }

    fn collect(&self) -> Vec<MetricFamily> {
        let breakers = self.state.borrow().breakers.clone();
        let has_breaker = |metric: &Metric| {
            let label = metric.get_label().iter().find(|label| label.name() == "service");
            // `OTHERS` is not a valid name.
            let service = label.and_then(|label| label.value().parse::<ServiceName>().ok());
            service.is_none_or(|service| breakers.contains_key(&service))
        };
        let mut families = self.all.collect();
        for family in &mut families {
            family.mut_metric().retain(has_breaker);
        }
        families
    }
}

impl BreakerStateExporter {
    /// Registers the metrics.
    ///
    /// # Errors
    /// They are registered already.
    pub fn new(registry: &Registry, state: watch::Receiver<State>) -> Result<Self, prometheus::Error> {
        let states = register_int_gauge_vec_with_registry!(
            "hub_breaker_state",
            "Circuit breaker state, by service: 0 closed, 1 half open, 2 open; absent before any change",
            &["service"],
            registry
        )?;
        let transitions = IntCounterVec::new(
            Opts::new(
                "hub_breaker_transitions_total",
                "Circuit breaker state changes seen by this node, by service and new state",
            ),
            &["service", "to"],
        )?;
        registry
            .register(Box::new(TransitionCollector { all: transitions.clone(), state: state.clone() }))?;
        let labels = Labels::new(MAX_LABELS);
        let counted = Labels::new(MAX_LABELS);
        Ok(Self { state, states, labels, transitions, counted, seen: None })
    }

    fn update(&mut self) {
        let now = self.state.borrow_and_update().clone();
        let before = self.seen.replace(now.clone());
        if before.as_ref().is_some_and(|before| before.breakers.ptr_eq(&now.breakers)) {
            return;
        }
        for service in self.labels.retain(|service| now.breakers.contains_key(service)) {
            // One that was not shown need not be removed.
            self.states.remove_label_values(&[service.as_str()]).unwrap_or_default();
        }
        for (service, record) in &now.breakers {
            let old = before.as_ref().and_then(|before| before.breakers.get(service));
            if old.is_some_and(|old| Arc::ptr_eq(old, record)) {
                continue;
            }
            let label = self.labels.label(service);
            if label != OTHERS {
                self.states.with_label_values(&[label]).set(gauge_value(record.state()));
            }
            // Changes before this node's first update were counted by the nodes that saw them.
            if let Some(before) = &before {
                // A service that registers anew may get its earlier record back.
                let old = old.or_else(|| before.decisions.get(service)?.breaker.as_ref());
                self.count(service, old.map_or(0, |old| old.epoch), record);
            }
        }
        self.update_others(&now);
    }

    /// Services without a label of their own show the worst state among them.
    fn update_others(&self, now: &State) {
        let others = now.breakers.iter().filter(|(service, _)| !self.labels.contains(service));
        match others.map(|(_, record)| gauge_value(record.state())).max() {
            Some(worst) => self.states.with_label_values(&[OTHERS]).set(worst),
            // There may have been none.
            None => self.states.remove_label_values(&[OTHERS]).unwrap_or_default(),
        }
    }

    fn count(&self, service: &ServiceName, seen: u64, record: &Record) {
        let fresh = record
            .transitions
            .iter()
            .filter(|transition| transition.epoch > seen && transition.from != transition.to);
        for transition in fresh {
            self.transitions
                .with_label_values(&[self.counted.label(service), transition.to.into_str()])
                .inc();
        }
    }
}

#[async_trait]
impl Worker for BreakerStateExporter {
    /// Runs until `tokens.soft` is cancelled.
    async fn run(mut self, tokens: ShutdownTokens) {
        loop {
            self.update();
            tokio::select! {
                () = tokens.soft.cancelled() => return,
                changed = self.state.changed() => if changed.is_err() {
                    return;
                },
            }
        }
    }
}

const fn gauge_value(state: Standing) -> i64 {
    match state {
        Standing::Closed => 0,
        Standing::HalfOpen => 1,
        Standing::Open => 2,
    }
}

#[cfg(test)]
mod tests {
    use hub_core::breaker::{Initiator, Phase, Transition, TransitionReason};
    use hub_core::time::Timestamp;

    use super::*;

    fn transition(state: &mut State, service: &str, epoch: u64, from: Standing, to: Standing) {
        let service: ServiceName = service.parse().unwrap();
        let mut record = state.breakers.get(&service).map_or_else(Record::default, |old| (**old).clone());
        let at = Timestamp::from_millis(1_000);
        record.epoch = epoch;
        record.phase = match to {
            Standing::Open => Phase::Open { opened_at: at, retry_at: at, retry_after_until: None },
            _ => Record::default().phase,
        };
        record.transitions.push_back(Transition {
            at,
            epoch,
            from,
            to,
            reason: TransitionReason::Reset,
            initiator: Initiator::Cluster,
        });
        state.breakers.insert(service, Arc::new(record));
    }

    fn text(registry: &Registry) -> String {
        prometheus::TextEncoder::new().encode_to_string(&registry.gather()).unwrap()
    }

    #[test]
    fn states_are_shown_and_moves_are_counted_from_the_first_look_on() {
        let registry = Registry::new();
        let (sender, state) = watch::channel(State::default());
        sender.send_modify(|state| transition(state, "a", 3, Standing::Closed, Standing::Open));
        let mut metrics = BreakerStateExporter::new(&registry, state).unwrap();
        metrics.update();
        assert!(text(&registry).contains("hub_breaker_state{service=\"a\"} 2"));
        assert!(!text(&registry).contains("hub_breaker_transitions_total{"));
        sender.send_modify(|state| {
            transition(state, "a", 4, Standing::Open, Standing::Closed);
            transition(state, "a", 5, Standing::Closed, Standing::Open);
            transition(state, "a", 6, Standing::Open, Standing::Open);
            transition(state, "b", 7, Standing::Closed, Standing::Open);
        });
        metrics.update();
        let shown = text(&registry);
        for line in [
            "hub_breaker_state{service=\"a\"} 2",
            "hub_breaker_state{service=\"b\"} 2",
            "hub_breaker_transitions_total{service=\"a\",to=\"closed\"} 1",
            "hub_breaker_transitions_total{service=\"a\",to=\"open\"} 1",
            "hub_breaker_transitions_total{service=\"b\",to=\"open\"} 1",
        ] {
            assert!(shown.contains(line), "{line} not in {shown}");
        }
        assert!(!shown.contains(OTHERS), "{shown}");
        sender.send_modify(|state| drop(state.breakers.remove(&"a".parse::<ServiceName>().unwrap())));
        metrics.update();
        assert!(!text(&registry).contains("service=\"a\""), "{}", text(&registry));
    }

    #[test]
    fn the_count_of_a_service_goes_on_when_it_is_registered_again() {
        let registry = Registry::new();
        let (sender, state) = watch::channel(State::default());
        let mut metrics = BreakerStateExporter::new(&registry, state).unwrap();
        let shows = |count: u8| {
            let line = format!("hub_breaker_transitions_total{{service=\"a\",to=\"open\"}} {count}");
            text(&registry).contains(&line)
        };
        metrics.update();
        for count in 1..=3 {
            sender.send_modify(|state| transition(state, "a", 1, Standing::Closed, Standing::Open));
            metrics.update();
            assert!(shows(count), "{}", text(&registry));
            sender.send_modify(|state| drop(state.breakers.remove(&"a".parse::<ServiceName>().unwrap())));
            metrics.update();
            assert!(!text(&registry).contains("hub_breaker_transitions_total"), "{}", text(&registry));
        }
    }

    #[test]
    fn services_beyond_the_limit_show_the_worst_of_them() {
        let registry = Registry::new();
        let (sender, state) = watch::channel(State::default());
        let mut metrics = BreakerStateExporter::new(&registry, state).unwrap();
        metrics.labels = Labels::new(1);
        sender.send_modify(|state| {
            transition(state, "a", 1, Standing::Open, Standing::Closed);
            transition(state, "b", 1, Standing::Open, Standing::Closed);
            transition(state, "c", 1, Standing::Closed, Standing::Open);
        });
        metrics.update();
        assert!(text(&registry).contains("hub_breaker_state{service=\"(others)\"} 2"), "{}", text(&registry));
    }
}
