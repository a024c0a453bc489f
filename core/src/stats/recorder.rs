//! Takes the counts of all parts of a node.

use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use hub_types::relay::RelayReportInput;
use parking_lot::Mutex;

use super::history::History;
use super::last_seen::LastSeen;
use super::outboxes::RelayReports;
use super::refusals::RefusalTable;
use super::{Bottlenecks, Concurrency, Counts, PausedTenants, Query, RefusalCount, RefusedSender, Report};
use crate::access::Denial;
use crate::backlog::Backlog;
use crate::concurrency::Bottleneck;
use crate::error::Code;
use crate::id::ServiceName;
use crate::message::{AttemptOutcome, Flow, NewMessage};
use crate::port::{AcceptMode, AcceptRefusal, Accepted, Clock, MessageStore, StoreError};

type DenialListener = Box<dyn Fn(&Denial) + Send + Sync>;

/// The statistics of this node. Clones share them.
#[derive(Clone)]
pub struct Recorder {
    clock: Arc<dyn Clock>,
    started: Instant,
    history: Arc<Mutex<History>>,
    last_polls: Arc<LastSeen>,
    last_deliveries: Arc<LastSeen>,
    last_failures: Arc<LastSeen>,
    bottlenecks: Arc<Mutex<Bottlenecks>>,
    paused_tenants: Arc<Mutex<PausedTenants>>,
    relays: Arc<Mutex<RelayReports>>,
    refusals: Arc<Mutex<RefusalTable>>,
    denial_listener: Arc<OnceLock<DenialListener>>,
}

impl Recorder {
    /// Begins to count.
    #[must_use]
    pub fn new(clock: Arc<dyn Clock>) -> Self {
        Self {
            started: clock.instant(),
            clock,
            history: Arc::default(),
            last_polls: Arc::default(),
            last_deliveries: Arc::default(),
            last_failures: Arc::default(),
            bottlenecks: Arc::default(),
            paused_tenants: Arc::default(),
            relays: Arc::default(),
            refusals: Arc::default(),
            denial_listener: Arc::default(),
        }
    }

    /// Writes messages durably with [`MessageStore::accept`], and counts those that are new.
    ///
    /// # Errors
    /// Those of the store.
    pub async fn store_and_count(
        &self,
        store: &dyn MessageStore,
        messages: Vec<NewMessage>,
        mode: AcceptMode,
        deadline: Instant,
    ) -> Result<Vec<Result<Accepted, AcceptRefusal>>, StoreError> {
        let flows: Vec<Flow> = messages
            .iter()
            .map(|message| Flow::new(&message.sender, &message.target, message.extras.as_deref()))
            .collect();
        let results = store.accept(messages, mode, deadline).await?;

        let now = self.clock.now();
        let mut history = self.history.lock();
        for (flow, result) in flows.iter().zip(&results) {
            if result.as_ref().is_ok_and(|accepted| !accepted.replayed && !accepted.id.is_test()) {
                history.count(flow, &Counts::one_message(), now);
            }
        }
        Ok(results)
    }

    /// Counts an attempt that has ended.
    pub fn count_attempt(&self, flow: &Flow, outcome: AttemptOutcome, took: Option<Duration>) {
        let is_delivered = outcome == AttemptOutcome::Delivered;
        let last = if is_delivered { &self.last_deliveries } else { &self.last_failures };
        last.note(&flow.target, self.clock.instant());

        let counts = Counts::one_attempt(is_delivered, took);
        let now = self.clock.now();
        self.history.lock().count(flow, &counts, now);
    }

    /// Notes that a consumer of this service asks for messages.
    pub fn note_poll(&self, service: &ServiceName) {
        self.last_polls.note(service, self.clock.instant());
    }

    /// Keeps the report of one of this service's relays.
    pub fn note_relay(&self, service: ServiceName, report: RelayReportInput) {
        self.relays.lock().record(service, report, self.clock.instant());
    }

    /// Counts refused calls or messages. `reason` is that of the last one.
    pub fn count_refusals(&self, sender: RefusedSender, code: Code, count: u64, reason: &str) {
        self.refusals.lock().record(sender, code, count, reason, self.clock.instant());
    }

    /// What this node has refused lately.
    pub fn refusals(&self) -> Vec<RefusalCount> {
        self.refusals.lock().counts(self.clock.instant())
    }

    /// Counts something that an access rule does not allow.
    pub fn count_denial(&self, denial: &Denial) {
        self.history.lock().count_denial(denial, self.clock.now());
        if let Some(listener) = self.denial_listener.get() {
            listener(denial);
        }
    }

    /// Counts the denial, if there is one.
    ///
    /// # Errors
    /// The denial, unless its rule only reports.
    pub fn enforce(&self, denial: Option<Denial>) -> Result<(), Denial> {
        let Some(denial) = denial else { return Ok(()) };
        self.count_denial(&denial);

        if denial.is_enforced() { Err(denial) } else { Ok(()) }
    }

    /// Sets a listener for all denials. Only the first call counts.
    pub fn on_denial(&self, listener: impl Fn(&Denial) + Send + Sync + 'static) {
        self.denial_listener.get_or_init(|| Box::new(listener));
    }

    /// Takes a sample of all backlogs.
    pub fn sample_backlogs(&self, backlogs: &[(ServiceName, Backlog)]) {
        let depths = backlogs
            .iter()
            .map(|(target, backlog)| (target, backlog.depth))
            .filter(|(_, depth)| *depth > 0)
            .collect();
        self.history.lock().sample_backlogs(depths, self.clock.now());
    }

    /// Takes a sample of this node's deliveries, and of what limits them.
    pub fn sample_deliveries(&self, samples: &[(ServiceName, Concurrency)], bottlenecks: Bottlenecks) {
        self.history.lock().sample_concurrency(samples, self.clock.now());
        *self.bottlenecks.lock() = bottlenecks;
    }

    /// Replaces the tenants that this node has paused.
    pub fn set_paused_tenants(&self, paused: PausedTenants) {
        *self.paused_tenants.lock() = paused;
    }

    /// What limits the deliveries from this node to a service.
    #[must_use]
    pub fn bottleneck(&self, service: &ServiceName) -> Option<Bottleneck> {
        self.bottlenecks.lock().get(service).copied()
    }

    /// How long it has been counting.
    #[must_use]
    pub fn uptime(&self) -> Duration {
        self.clock.instant().saturating_duration_since(self.started)
    }

    /// What it has counted.
    #[must_use]
    pub fn report(&self, query: &Query) -> Report {
        let history = if query.without_traffic { History::default() } else { self.history.lock().clone() };
        let now = self.clock.instant();
        let relays = Some(self.relays.lock().aged(now));
        let bottlenecks = self.bottlenecks.lock().clone();
        Report {
            poll_ages: Some(self.last_polls.ages(now)),
            delivery_ages: self.last_deliveries.ages(now),
            failure_ages: self.last_failures.ages(now),
            bottlenecks,
            paused_tenants: self.paused_tenants.lock().clone(),
            relays,
            refusals: self.refusals(),
            ..history.report(query, self.clock.now())
        }
    }
}
