//! The loop: reports to the cluster what this node observes, asks for probes, and runs the timer while it leads. It sleeps
//! until something happens or is due.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt, stream};
use hub_core::breaker::{Config, ProbeOutcome, Report};
use hub_core::control::{BreakerCommand, Command, Refusal, Reply, State};
use hub_core::id::ServiceName;
use hub_core::port::{Committed, ProposeError, Submitted};
use hub_core::time::Timestamp;
use tokio::sync::watch;

use super::options::Ports;
use super::table::{PendingReports, Shared};
use crate::lifecycle::{ShutdownTokens, Worker};

/// Time limit for a report to the cluster: later, it would be outdated.
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(2);
/// The backoff after a failed report.
const RETRY_BACKOFF: Duration = Duration::from_millis(200);
/// The delay before the same outcome of a probe is reported again.
const OUTCOME_RESEND_INTERVAL: Duration = Duration::from_secs(1);
/// How long there must be no leader before this node decides on its own: an election is shorter.
const LEADERLESS_TIMEOUT: Duration = Duration::from_secs(2);
/// The wait when nothing is due.
const IDLE_TIMEOUT: Duration = Duration::from_secs(3_600);
/// Maximum breakers in one command of the timer.
const MAX_BATCH_SIZE: usize = 1_000;

type ProposalResult = Result<Committed<Reply>, ProposeError>;

/// A proposal that has ended.
enum Completion {
    Reported,
    ProbeRequested(ServiceName, ProposalResult),
    OutcomeReported,
    Advanced(ProposalResult),
    DefaultsSet((u64, Config), ProposalResult),
}

/// Reports to the cluster until it is dropped.
pub struct BreakerWorker {
    defaults: watch::Receiver<Config>,
    ports: Ports,
    shared: Arc<Shared>,
    calls: FuturesUnordered<BoxFuture<'static, Completion>>,
    /// Reports are on their way: the next ones include what gathers meanwhile.
    reporting: bool,
    probes_requested: HashSet<ServiceName>,
    /// Since when no leader is known.
    leaderless_since: Option<Instant>,
    /// Outcomes of probes that were reported, and when they may be reported again.
    reported_outcomes: HashMap<(ServiceName, u64), Instant>,
    /// The timer's last command is on its way, or was applied at this index and is not visible here yet.
    advancing: bool,
    advanced: u64,
    /// The defaults are on their way, or these were set in this term.
    setting_defaults: bool,
    defaults_set_in: Option<(u64, Config)>,
}

impl BreakerWorker {
    pub(super) fn new(defaults: watch::Receiver<Config>, ports: Ports, shared: Arc<Shared>) -> Self {
        Self {
            defaults,
            ports,
            shared,
            calls: FuturesUnordered::new(),
            reporting: false,
            probes_requested: HashSet::new(),
            leaderless_since: None,
            reported_outcomes: HashMap::new(),
            advancing: false,
            advanced: 0,
            setting_defaults: false,
            defaults_set_in: None,
        }
    }

    /// Starts the calls that are needed. Returns how long to sleep if nothing happens, and the state that it has seen.
    fn start_due_work(&mut self) -> (Duration, State) {
        let next_quorum_check = self.check_quorum();
        let state = self.ports.registry.borrow().clone();
        let PendingReports { reports, outcomes, next_check } =
            self.shared.collect_reports(&state, !self.reporting);
        if !reports.is_empty() {
            self.report(reports);
        }
        self.reported_outcomes.retain(|(service, epoch), _| {
            outcomes.iter().any(|(name, at, _)| (name, at) == (service, epoch))
        });
        let mut again = None;
        for (service, epoch, outcome) in outcomes {
            let at = self.report_outcome(service, epoch, outcome);
            again = Some(again.map_or(at, |first: Instant| first.min(at)));
        }
        for (service, epoch) in self.shared.take_probe_requests() {
            self.request_probe(service, epoch);
        }
        let due = self.lead(&state);
        let now = self.ports.clock.now();
        let until =
            |at: Option<Timestamp>| at.map_or(IDLE_TIMEOUT, |at| at.since(now).max(Duration::from_millis(1)));
        let instant = self.ports.clock.instant();
        let again = again.map_or(IDLE_TIMEOUT, |at| at.saturating_duration_since(instant));
        (until(next_check).min(until(due)).min(again).min(next_quorum_check), state)
    }

    /// Notes whether proposals can succeed. Returns when to check again.
    fn check_quorum(&mut self) -> Duration {
        if self.ports.control.leadership().leader.is_some() {
            self.leaderless_since = None;
            self.shared.set_quorum(true);
            return IDLE_TIMEOUT;
        }
        let now = self.ports.clock.instant();
        let since = *self.leaderless_since.get_or_insert(now);
        let left = LEADERLESS_TIMEOUT.saturating_sub(now.saturating_duration_since(since));
        if left.is_zero() {
            self.shared.set_quorum(false);
            return IDLE_TIMEOUT;
        }
        left
    }

    /// Does the leader's part. Returns when the next breaker is due.
    fn lead(&mut self, state: &State) -> Option<Timestamp> {
        let leadership = self.ports.control.leadership();
        if !leadership.ready {
            return None;
        }
        let defaults = *self.defaults.borrow();
        let wanted = (leadership.term, defaults);
        if state.breaker_defaults != defaults
            && state.cluster.is_some()
            && !self.setting_defaults
            && self.defaults_set_in != Some(wanted)
        {
            self.setting_defaults = true;
            let command = BreakerCommand::Defaults(defaults);
            self.propose(command, Some(leadership.term), "defaults", move |result| {
                Completion::DefaultsSet(wanted, result)
            });
        }
        let (due, next) = due_breakers(state, self.ports.clock.now().max(state.clock));
        if !due.is_empty() && !self.advancing && state.revision >= self.advanced {
            self.advancing = true;
            self.propose(
                BreakerCommand::Advance(due),
                Some(leadership.term),
                "advance",
                Completion::Advanced,
            );
        }
        next
    }

    fn report(&mut self, reports: Vec<Report>) {
        self.reporting = true;
        let command = BreakerCommand::Reports { node: self.ports.node, reports };
        self.propose(command, None, "reports", |_| Completion::Reported);
    }

    fn request_probe(&mut self, service: ServiceName, epoch: u64) {
        if self.probes_requested.insert(service.clone()) {
            let command = BreakerCommand::AskProbe { service: service.clone(), node: self.ports.node, epoch };
            self.propose(command, None, "ask_probe", move |result| {
                Completion::ProbeRequested(service, result)
            });
        }
    }

    /// Reports the outcome of a probe, unless it was reported just now. Returns when it may be reported again.
    fn report_outcome(&mut self, service: ServiceName, epoch: u64, outcome: ProbeOutcome) -> Instant {
        let now = self.ports.clock.instant();
        let key = (service.clone(), epoch);
        if let Some(again) = self.reported_outcomes.get(&key).filter(|again| **again > now) {
            return *again;
        }
        self.reported_outcomes.insert(key, now + OUTCOME_RESEND_INTERVAL);
        let command = BreakerCommand::ProbeDone { service, node: self.ports.node, epoch, outcome };
        self.propose(command, None, "probe_done", |_| Completion::OutcomeReported);
        now + OUTCOME_RESEND_INTERVAL
    }

    /// Proposes a command; if a term is given, only on the leader of that term.
    fn propose(
        &self,
        command: BreakerCommand,
        term: Option<u64>,
        kind: &'static str,
        done: impl FnOnce(ProposalResult) -> Completion + Send + 'static,
    ) {
        let control = Arc::clone(&self.ports.control);
        let shared = Arc::clone(&self.shared);
        let deadline = self.ports.clock.instant() + PROPOSE_TIMEOUT;
        let proposal = Submitted { request: self.ports.ids.request_id(), command: Command::Breaker(command) };
        let call = async move {
            let result = match term {
                None => control.propose(proposal, deadline).await,
                Some(term) => {
                    let results = control.propose_in_term(term, vec![proposal], deadline).await;
                    results.and_then(|list| {
                        list.into_iter().next().ok_or_else(|| ProposeError::Unknown("no answer".to_owned()))
                    })
                }
            };
            match &result {
                Ok(Committed { reply: Reply::Changed(0) | Reply::Refused(_), .. }) => {
                    shared.metrics.written(kind);
                    // It had no effect: the same command may be needed a moment later.
                    tokio::time::sleep(RETRY_BACKOFF).await;
                }
                Ok(_) => shared.metrics.written(kind),
                Err(error) => {
                    tracing::debug!(kind, %error, "breakers could not be reported to the cluster");
                    tokio::time::sleep(RETRY_BACKOFF).await;
                }
            }
            done(result)
        };
        self.calls.push(call.boxed());
    }

    fn on_completion(&mut self, done: Completion) {
        match done {
            Completion::Reported => self.reporting = false,
            Completion::OutcomeReported => {}
            Completion::ProbeRequested(service, result) => {
                self.probes_requested.remove(&service);
                match result {
                    Ok(Committed { reply: Reply::Breaker(record), .. }) => {
                        self.shared.on_probe_granted(&service, &record);
                    }
                    Ok(Committed { reply: Reply::Refused(Refusal::Breaker(refused)), .. }) => {
                        self.shared.on_probe_denied(&service, &refused);
                    }
                    _ => {}
                }
            }
            Completion::Advanced(result) => {
                self.advancing = false;
                self.advanced = result.map_or(self.advanced, |committed| committed.index);
            }
            Completion::DefaultsSet(wanted, result) => {
                self.setting_defaults = false;
                match result {
                    Ok(Committed { reply: Reply::Refused(refusal), .. }) => {
                        self.defaults_set_in = Some(wanted);
                        tracing::warn!(%refusal, "the defaults of circuit breakers were refused");
                    }
                    Ok(_) => {
                        self.defaults_set_in = Some(wanted);
                        tracing::info!("the cluster's breakers now have this node's defaults");
                    }
                    Err(_) => {}
                }
            }
        }
    }
}

#[async_trait]
impl Worker for BreakerWorker {
    /// Runs until it is dropped: its knowledge is in memory only, and other nodes repeat what was on its way.
    async fn run(mut self, _: ShutdownTokens) {
        let control = Arc::clone(&self.ports.control);
        let first = control.leadership();
        let leaders = stream::unfold((control, first), |(control, seen)| async move {
            let now = control.leadership_changed(seen).await;
            Some(((), (control, now)))
        });
        let mut leaders = std::pin::pin!(leaders);
        let mut registry = self.ports.registry.clone();
        let mut defaults = self.defaults.clone();
        let shared = Arc::clone(&self.shared);
        loop {
            let (wait, seen) = self.start_due_work();
            let advanced = self.advanced;
            let is_over =
                async { registry.wait_for(|now| needs_processing(&seen, now, advanced)).await.is_err() };
            tokio::select! {
                Some(done) = self.calls.next(), if !self.calls.is_empty() => self.on_completion(done),
                Some(()) = leaders.next() => {}
                () = shared.wake_worker.notified() => {}
                Ok(()) = defaults.changed() => {}
                is_over = is_over => if is_over {
                    return;
                },
                () = tokio::time::sleep(wait) => {}
            }
        }
    }
}

/// Whether the worker has to process the state `now` after it has processed `seen`. The more services there are, the longer this
/// takes and holds up deliveries, but most changes concern only transactions. `advanced`: the index of the timer's last command,
/// whose effect has to be visible before the next one.
pub(super) fn needs_processing(seen: &State, now: &State, advanced: u64) -> bool {
    let is_same = seen.breakers.ptr_eq(&now.breakers)
        && seen.services.ptr_eq(&now.services)
        && seen.breaker_defaults == now.breaker_defaults
        && seen.formats == now.formats
        && seen.cluster == now.cluster;
    !is_same || (seen.revision < advanced && advanced <= now.revision)
}

/// The breakers that are due, each at its epoch, and when the next one will be.
fn due_breakers(state: &State, now: Timestamp) -> (Vec<(ServiceName, u64)>, Option<Timestamp>) {
    let mut due = Vec::new();
    let mut next = None::<Timestamp>;
    for (service, record) in &state.breakers {
        let Some(at) = record.due_at() else { continue };
        if at > now {
            next = Some(next.map_or(at, |first| first.min(at)));
        } else if due.len() < MAX_BATCH_SIZE {
            due.push((service.clone(), record.epoch));
        }
    }
    (due, next)
}
