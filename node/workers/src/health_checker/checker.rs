//! The loop: makes the checks that are due, and reports changes to the cluster in batches.

use std::collections::BTreeSet;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures::FutureExt;
use futures::future::BoxFuture;
use hub_core::control::{Command, HealthChange, Refusal, Reply, State};
use hub_core::id::NodeId;
use hub_core::port::{
    CheckResult, Clock, ClusterControl, Committed, HealthPeers, IdSource, ProposeError, Replicator, Submitted,
};
use hub_core::registry::checkers_of;
use hub_core::reloadable::Reloadable;
use hub_outbound::Outbound;
use prometheus::{
    Histogram, IntCounterVec, IntGauge, register_histogram_with_registry,
    register_int_counter_vec_with_registry, register_int_gauge_with_registry,
};
use tokio::task::JoinSet;

use super::handle::{Handle, InstanceKey};
use super::opinion::{Opinion, second_opinion};
use super::probe::{ProbeOutcome, probe};
use super::protection::Protection;
use super::schedule::{DueCheck, Schedule};
use crate::heartbeats;
use crate::lifecycle::{ShutdownTokens, Worker};
use crate::{StateReceiver, services_changed};

/// How often to determine which nodes are live; this also happens after each change of the registry.
const REASSIGN_INTERVAL: Duration = Duration::from_secs(2);
/// Changes of the registry that follow each other faster than this are handled together.
const DEBOUNCE: Duration = Duration::from_millis(250);
/// Time limit for a report to the cluster.
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(5);
/// The backoff after a failed report.
const RETRY_BACKOFF: Duration = Duration::from_secs(1);
/// Maximum changes in one command.
const MAX_BATCH_SIZE: usize = 1_000;

/// Settings of health checks.
#[derive(Clone, Debug)]
pub struct Options {
    /// Maximum checks under way on this node; default 64.
    pub concurrency: Reloadable<usize>,
}

impl Default for Options {
    fn default() -> Self {
        Self { concurrency: 64.into() }
    }
}

/// The ports of the checker.
pub struct Ports {
    pub control_state: StateReceiver,
    /// Where changes are proposed.
    pub control: Arc<dyn Replicator<Command, Reply>>,
    /// Which nodes are live, and which of them is this one.
    pub cluster: Arc<dyn ClusterControl>,
    /// The other nodes, for second opinions.
    pub neighbours: Arc<dyn HealthPeers>,
    /// The state of instances that send heartbeats.
    pub heartbeats: heartbeats::Handle,
    /// Calls the instances.
    pub outbound: Outbound,
    /// The source of time.
    pub clock: Arc<dyn Clock>,
    /// Random numbers.
    pub ids: Arc<dyn IdSource>,
    /// Where metrics are registered.
    pub metrics: prometheus::Registry,
}

impl Options {
    /// Creates the checker, and the handle that shows its results.
    ///
    /// # Errors
    /// Its metrics are registered already.
    pub fn build(self, ports: Ports) -> Result<(HealthChecker, Handle), prometheus::Error> {
        let metrics = Metrics::register(&ports.metrics)?;
        let handle = Handle::new(ports.control_state.clone(), ports.heartbeats.clone());
        let protection = Protection::register(&ports.metrics)?;
        let checker = HealthChecker {
            concurrency: self.concurrency,
            handle: handle.clone(),
            schedule: Schedule::default(),
            assigned: State::default(),
            running: JoinSet::new(),
            opinion_requests: JoinSet::new(),
            reporting: None,
            protection,
            ports,
            metrics,
        };
        Ok((checker, handle))
    }
}

struct Metrics {
    checks: IntCounterVec,
    opinions: IntCounterVec,
    seconds: Histogram,
    instances: IntGauge,
}

impl Metrics {
    fn register(registry: &prometheus::Registry) -> Result<Self, prometheus::Error> {
        Ok(Self {
            checks: register_int_counter_vec_with_registry!(
                "hub_health_checks_total",
                "Health checks made by this node, by result",
                &["result"],
                registry
            )?,
            opinions: register_int_counter_vec_with_registry!(
                "hub_health_second_opinions_total",
                "Second opinions requested before an instance counts as critical, by answer",
                &["answer"],
                registry
            )?,
            seconds: register_histogram_with_registry!(
                "hub_health_check_seconds",
                "Duration of a health check, in seconds",
                vec![0.001, 0.005, 0.01, 0.05, 0.1, 0.5, 1.0, 2.0, 5.0, 10.0, 60.0],
                registry
            )?,
            instances: register_int_gauge_with_registry!(
                "hub_health_checked_instances",
                "Instances whose health this node checks",
                registry
            )?,
        })
    }
}

/// Why the cluster does not know of a change.
#[derive(Debug, thiserror::Error)]
enum ReportError {
    /// The change may not be in the log.
    #[error(transparent)]
    Proposal(#[from] ProposeError),
    /// It is in the log, but had no effect.
    #[error("changes of health were refused: {0}")]
    Rejected(Refusal),
}

type ReportFuture = BoxFuture<'static, Result<Vec<HealthChange>, ReportError>>;
type FinishedCheck = (InstanceKey, u64, ProbeOutcome, Duration);
type FinishedOpinion = (InstanceKey, u64, Opinion);

/// Checks instances until told to stop.
pub struct HealthChecker {
    concurrency: Reloadable<usize>,
    handle: Handle,
    schedule: Schedule,
    /// The services, and the restore hold if there is one, that the schedule follows.
    assigned: State,
    running: JoinSet<FinishedCheck>,
    opinion_requests: JoinSet<FinishedOpinion>,
    reporting: Option<ReportFuture>,
    protection: Protection,
    ports: Ports,
    metrics: Metrics,
}

impl HealthChecker {
    /// Maximum checks under way, and maximum requests to other nodes.
    fn max_concurrency(&self) -> usize {
        (*self.concurrency.get()).max(1)
    }

    /// Determines again which nodes are live, and which instances are registered.
    fn assign(&mut self) {
        let live = self.live();
        let me = self.ports.cluster.node_id();
        let mut state = self.ports.control_state.borrow().clone();
        let services = state.services.clone();
        self.assigned = State { services, restore_hold: state.restore_hold, ..State::default() };
        if state.restore_hold.is_some() {
            state.services.clear();
        }
        self.protection.update(&state);
        let now = self.ports.clock.instant();
        self.schedule.assign(&state, &live, me, now, |bound| self.ports.ids.random_below(bound));
        self.handle.set_assignment(&live, |key| self.schedule.is_mine(key));
        self.metrics.instances.set(i64::try_from(self.schedule.len()).unwrap_or(i64::MAX));
    }

    fn live(&self) -> BTreeSet<NodeId> {
        let nodes = self.ports.cluster.status().nodes;
        nodes.into_iter().filter(|node| node.live && !node.draining).map(|node| node.id).collect()
    }

    fn start_due(&mut self) {
        let now = self.ports.clock.instant();
        loop {
            let left = self.max_concurrency().saturating_sub(self.running.len());
            if left == 0 {
                return;
            }
            let Some(due) = self.schedule.pop(now, left) else { return };
            let DueCheck { key, url, check, round } = due;
            let outbound = self.ports.outbound.clone();
            let clock = Arc::clone(&self.ports.clock);
            self.running.spawn(async move {
                let started = clock.instant();
                // Without a result, the instance would never be checked again.
                let outcome = AssertUnwindSafe(probe(&outbound, &url, &check)).catch_unwind().await;
                let outcome = outcome.unwrap_or_else(|_| ProbeOutcome {
                    health: None,
                    detail: "not checked: the hub failed".into(),
                });
                (key, round, outcome, clock.instant().saturating_duration_since(started))
            });
        }
    }

    fn until_next(&mut self) -> Duration {
        if self.running.len() >= self.max_concurrency() {
            return REASSIGN_INTERVAL;
        }
        let now = self.ports.clock.instant();
        self.schedule.next_due().map_or(REASSIGN_INTERVAL, |at| at.saturating_duration_since(now))
    }

    fn on_checked(&mut self, (key, round, outcome, took): FinishedCheck) {
        let now = self.ports.clock.instant();
        let below = |bound| self.ports.ids.random_below(bound);
        if !self.schedule.record_result(&key, round, outcome.health, now, below) {
            return;
        }
        let result = match outcome.health {
            Some(hub_core::registry::Health::Passing) => "passing",
            Some(hub_core::registry::Health::Warning) => "warning",
            Some(hub_core::registry::Health::Critical) => "critical",
            None => "not_checked",
        };
        self.metrics.checks.with_label_values(&[result]).inc();
        self.metrics.seconds.observe(took.as_secs_f64());
        let result = CheckResult {
            at: self.ports.clock.now(),
            took_ms: u32::try_from(took.as_millis()).unwrap_or(u32::MAX),
            observed: outcome.health,
            detail: outcome.detail,
        };
        self.handle.record(key, result);
    }

    /// Whether the cluster has a known leader.
    fn has_leader(&self) -> bool {
        self.ports.control.leadership().leader.is_some()
    }

    /// Asks other nodes about instances that seem critical from here.
    fn request_opinions(&mut self) {
        let free = self.max_concurrency().saturating_sub(self.opinion_requests.len());
        let suspects = self.schedule.take_suspects(free);
        if suspects.is_empty() {
            return;
        }
        let me = self.ports.cluster.node_id();
        let mut live = self.live();
        live.remove(&me);
        let has_leader = self.has_leader();
        for suspect in suspects {
            let others = checkers_of(&suspect.key.0, &suspect.key.1, &live);
            let neighbours = Arc::clone(&self.ports.neighbours);
            self.opinion_requests.spawn(async move {
                let opinion = second_opinion(&*neighbours, &others, has_leader, &suspect).await;
                (suspect.key, suspect.round, opinion)
            });
        }
    }

    fn on_opinion(&mut self, (key, round, opinion): FinishedOpinion) {
        self.metrics.opinions.with_label_values(&[opinion.as_str()]).inc();
        if opinion != Opinion::Agreed {
            tracing::info!(
                service = %key.0, instance = %key.1, opinion = opinion.as_str(),
                "an instance seems critical from here, but no other node agrees: nothing changes"
            );
        }
        self.schedule.record_opinion(&key, round, opinion == Opinion::Agreed);
    }

    /// Reports changes to the cluster, with one command at a time; the next one includes what gathers
    /// meanwhile.
    fn report(&mut self) {
        // A proposal that waits for a leader would report old observations.
        if self.reporting.is_some() || !self.has_leader() {
            return;
        }
        let changes = self.schedule.changes(MAX_BATCH_SIZE);
        if changes.is_empty() {
            return;
        }
        let control = Arc::clone(&self.ports.control);
        let deadline = self.ports.clock.instant() + PROPOSE_TIMEOUT;
        let proposal =
            Submitted { request: self.ports.ids.request_id(), command: Command::SetHealth(changes.clone()) };
        self.reporting = Some(
            async move {
                let failure = match control.propose(proposal, deadline).await {
                    Ok(Committed { reply: Reply::Refused(refusal), .. }) => ReportError::Rejected(refusal),
                    Ok(_) => return Ok(changes),
                    Err(error) => error.into(),
                };
                tokio::time::sleep(RETRY_BACKOFF).await;
                Err(failure)
            }
            .boxed(),
        );
    }

    fn on_reported(&mut self, reported: Result<Vec<HealthChange>, ReportError>) {
        match reported {
            Ok(changes) => {
                for change in &changes {
                    tracing::info!(
                        service = %change.service, instance = %change.instance, health = ?change.health,
                        "health changed"
                    );
                }
                self.schedule.mark_reported(&changes);
            }
            Err(error) => tracing::warn!(%error, "changes of health could not be reported; trying again"),
        }
    }
}

#[async_trait]
impl Worker for HealthChecker {
    /// Runs until `tokens.soft` is cancelled. Checks under way are then dropped: another node takes them
    /// over.
    async fn run(mut self, tokens: ShutdownTokens) {
        let mut control_state = self.ports.control_state.clone();
        let mut reassign = tokio::time::interval(REASSIGN_INTERVAL);
        reassign.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut changed = None;
        loop {
            self.start_due();
            self.request_opinions();
            self.report();
            let wait = self.until_next();
            let has_changed = |now: &State| services_changed(&self.assigned, now);
            tokio::select! {
                () = tokens.soft.cancelled() => return,
                _ = reassign.tick() => self.assign(),
                true = async { control_state.wait_for(has_changed).await.is_ok() }, if changed.is_none() => {
                    changed = Some(Box::pin(tokio::time::sleep(DEBOUNCE)));
                }
                () = pending_or(&mut changed) => {
                    changed = None;
                    self.assign();
                }
                Some(done) = self.running.join_next() => {
                    if let Ok(checked) = done {
                        self.on_checked(checked);
                    }
                }
                Some(done) = self.opinion_requests.join_next() => {
                    if let Ok(opinion) = done {
                        self.on_opinion(opinion);
                    }
                }
                reported = pending_or(&mut self.reporting) => {
                    self.reporting = None;
                    self.on_reported(reported);
                }
                () = tokio::time::sleep(wait) => {}
            }
        }
    }
}

/// Waits for the future if there is one, otherwise forever.
async fn pending_or<F: std::future::Future + Unpin>(future: &mut Option<F>) -> F::Output {
    match future {
        Some(future) => future.await,
        None => std::future::pending().await,
    }
}
