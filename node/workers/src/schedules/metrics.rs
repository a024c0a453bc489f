//! Metrics of schedules. The leader counts their runs. Each scrape of any node reads the gauge from the
//! control state.

use hub_core::control::State;
use hub_core::schedule::SkipReason;
use imbl::ordmap::DiffItem;
use parking_lot::Mutex;
use prometheus::core::{Collector, Desc};
use prometheus::proto::MetricFamily;
use prometheus::{IntCounterVec, IntGaugeVec, Opts, register_int_counter_vec_with_registry};

use crate::StateReceiver;

const FIRED: &str = "fired";

pub(super) struct Metrics {
    runs: IntCounterVec,
}

impl Metrics {
    pub(super) fn register(
        registry: &prometheus::Registry,
        state: StateReceiver,
    ) -> Result<Self, prometheus::Error> {
        let runs = register_int_counter_vec_with_registry!(
            "hub_schedule_runs_total",
            "Runs of schedules, by result: fired, overlap, missed or denied",
            &["result"],
            registry
        )?;
        for result in [
            FIRED,
            SkipReason::Overlap.into_str(),
            SkipReason::Missed.into_str(),
            SkipReason::Denied.into_str(),
        ] {
            runs.with_label_values(&[result]);
        }
        let gauge = IntGaugeVec::new(
            Opts::new(
                "hub_schedule_last_run_timestamp_seconds",
                "When the last run of an enabled schedule was due, in Unix time",
            ),
            &["schedule"],
        )?;
        registry.register(Box::new(LastRuns { state, gauge, update_lock: Mutex::default() }))?;
        Ok(Self { runs })
    }

    pub(super) fn record_changes(&self, before: &State, after: &State) {
        for change in before.schedules.diff(&after.schedules) {
            let (old, new) = match change {
                DiffItem::Add(_, new) => (None, new),
                DiffItem::Update { old: (_, old), new: (_, new) } => (Some(old), new),
                DiffItem::Remove(..) => continue,
            };
            if new
                .last_run
                .is_some_and(|run| Some(run.message) != old.and_then(|old| Some(old.last_run?.message)))
            {
                self.runs.with_label_values(&[FIRED]).inc();
            }
            if let Some(skip) = new.last_skip.filter(|skip| Some(*skip) != old.and_then(|old| old.last_skip))
            {
                self.runs.with_label_values(&[skip.reason.into_str()]).inc();
            }
        }
    }
}

struct LastRuns {
    state: StateReceiver,
    gauge: IntGaugeVec,
    /// Allows one reader at a time.
    update_lock: Mutex<()>,
}

impl Collector for LastRuns {
    fn desc(&self) -> Vec<&Desc> {
        self.gauge.desc()
    }

    fn collect(&self) -> Vec<MetricFamily> {
        let schedules = self.state.borrow().schedules.clone();
        let _reading = self.update_lock.lock();
        self.gauge.reset();
        for schedule in schedules.values().filter(|schedule| schedule.enabled) {
            if let Some(run) = schedule.last_run {
                self.gauge.with_label_values(&[schedule.name.as_str()]).set(run.date.as_millis() / 1_000);
            }
        }
        self.gauge.collect()
    }
}
