//! The transactions of the cluster as metrics. Each scrape reads them from the control state, so they cannot
//! differ from it.

use std::collections::BTreeMap;
use std::sync::Arc;

use hub_core::id::ServiceName;
use hub_core::port::Clock;
use hub_core::transaction::Status;
use parking_lot::Mutex;
use prometheus::core::{Collector, Desc};
use prometheus::proto::MetricFamily;
use prometheus::{Gauge, IntGauge, IntGaugeVec, Opts};

use crate::StateReceiver;

/// Exports the state as metrics.
pub struct TransactionGauges {
    state: StateReceiver,
    clock: Arc<dyn Clock>,
    in_doubt: IntGauge,
    oldest: Gauge,
    stuck: IntGaugeVec,
    /// Allows one reader at a time.
    update_lock: Mutex<()>,
}

impl TransactionGauges {
    /// Creates the gauges for this state.
    ///
    /// # Errors
    /// Never in practice: the names are valid.
    pub fn new(state: StateReceiver, clock: Arc<dyn Clock>) -> Result<Self, prometheus::Error> {
        Ok(Self {
            state,
            clock,
            in_doubt: IntGauge::new(
                "hub_transactions_in_doubt",
                "Transactions in doubt: their participants may hold locks until all know the decision",
            )?,
            oldest: Gauge::new(
                "hub_transaction_oldest_in_doubt_seconds",
                "Age of the oldest transaction in doubt, in seconds since participants were asked to vote",
            )?,
            stuck: IntGaugeVec::new(
                Opts::new(
                    "hub_transaction_stuck_branches",
                    "Transaction branches that did not follow the decision and need an operator, by service",
                ),
                &["service"],
            )?,
            update_lock: Mutex::default(),
        })
    }

    fn update(&self) {
        let transactions = self.state.borrow().transactions.clone();
        let mut count = 0;
        let mut oldest = None;
        let mut stuck: BTreeMap<&ServiceName, i64> = BTreeMap::new();
        for transaction in transactions.all().values() {
            for branch in transaction.branches.iter().filter(|branch| branch.needs_operator()) {
                *stuck.entry(&branch.participant.service).or_default() += 1;
            }
            if transaction.status() == Status::Active || transaction.status().is_final() {
                continue;
            }
            count += 1;
            let since = transaction.frozen_at.unwrap_or(transaction.created_at);
            oldest = Some(oldest.map_or(since, |first| since.min(first)));
        }
        self.in_doubt.set(count);
        let now = self.clock.now();
        self.oldest.set(oldest.map_or(0.0, |since| now.since(since).as_secs_f64()));
        self.stuck.reset();
        for (service, count) in stuck {
            self.stuck.with_label_values(&[service.as_str()]).set(count);
        }
    }
}

impl Collector for TransactionGauges {
    fn desc(&self) -> Vec<&Desc> {
        [self.in_doubt.desc(), self.oldest.desc(), self.stuck.desc()].concat()
    }

    fn collect(&self) -> Vec<MetricFamily> {
        let _reading = self.update_lock.lock();
        self.update();
        [self.in_doubt.collect(), self.oldest.collect(), self.stuck.collect()].concat()
    }
}
