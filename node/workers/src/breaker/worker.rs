//! The loop: reports to the cluster what this node observes, asks for probes, and advances due breakers while
//! it leads. It sleeps until something happens or is due.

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
use crate::failure_log::log_failure;
use crate::lifecycle::{ShutdownTokens, Worker};

/// Time limit for a proposal: later, it would be outdated.
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(2);
/// The delay after a proposal that failed or had no effect.
const RETRY_BACKOFF: Duration = Duration::from_millis(200);
/// The delay before the same outcome of a probe is reported again.
const OUTCOME_RESEND_INTERVAL: Duration = Duration::from_secs(1);
/// How long there must be no leader before this node decides on its own: an election is shorter.
const LEADERLESS_TIMEOUT: Duration = Duration::from_secs(2);
/// The wait when nothing is due.
const IDLE_SLEEP: Duration = Duration::from_secs(3_600);
/// Maximum breakers in one `Advance` command.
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
    pending_proposals: FuturesUnordered<BoxFuture<'static, Completion>>,
    /// Reports are in flight: the next ones include what gathers meanwhile.
    reporting: bool,
    probes_requested: HashSet<ServiceName>,
    /// Since when no leader is known.
    leaderless_since: Option<Instant>,
    /// Outcomes of probes that were reported, and when they may be reported again.
    reported_outcomes: HashMap<(ServiceName, u64), Instant>,
    /// An `Advance` command is in flight.
    advancing: bool,
    /// The log index of the last one, which must be visible here before the next is proposed.
    last_advance_index: u64,
    /// A `Defaults` command is in flight.
    setting_defaults: bool,
    /// The term and the defaults of the last one that was applied or refused.
    applied_defaults: Option<(u64, Config)>,
}

impl BreakerWorker {
    pub(super) fn new(defaults: watch::Receiver<Config>, ports: Ports, shared: Arc<Shared>) -> Self {
        Self {
            defaults,
            ports,
            shared,
            pending_proposals: FuturesUnordered::new(),
            reporting: false,
            probes_requested: HashSet::new(),
            leaderless_since: None,
            reported_outcomes: HashMap::new(),
            advancing: false,
            last_advance_index: 0,
            setting_defaults: false,
            applied_defaults: None,
        }
    }

    /// Starts the proposals that are needed. Returns how long to sleep if nothing happens, and the state that
    /// it has seen.
    fn start_due_work(&mut self) -> (Duration, State) {
        let next_quorum_check = self.check_quorum();
        let state = self.ports.control_state.borrow().clone();
        let PendingReports { reports, outcomes, next_check } =
            self.shared.collect_reports(&state, !self.reporting);
        if !reports.is_empty() {
            self.report(reports);
        }
        self.reported_outcomes.retain(|(service, epoch), _| {
            outcomes.iter().any(|(name, at, _)| (name, at) == (service, epoch))
        });
        let mut resend = None;
        for (service, epoch, outcome) in outcomes {
            let at = self.report_outcome(service, epoch, outcome);
            resend = Some(resend.map_or(at, |first: Instant| first.min(at)));
        }
        for (service, epoch) in self.shared.take_probe_requests() {
            self.request_probe(service, epoch);
        }
        let due = self.run_leader_duties(&state);
        let now = self.ports.clock.now();
        let until =
            |at: Option<Timestamp>| at.map_or(IDLE_SLEEP, |at| at.since(now).max(Duration::from_millis(1)));
        let instant = self.ports.clock.instant();
        let resend = resend.map_or(IDLE_SLEEP, |at| at.saturating_duration_since(instant));
        (until(next_check).min(until(due)).min(resend).min(next_quorum_check), state)
    }

    /// Notes whether proposals can succeed. Returns when to check again.
    fn check_quorum(&mut self) -> Duration {
        if self.ports.control.leadership().leader.is_some() {
            self.leaderless_since = None;
            self.shared.set_quorum(true);
            return IDLE_SLEEP;
        }
        let now = self.ports.clock.instant();
        let since = *self.leaderless_since.get_or_insert(now);
        let left = LEADERLESS_TIMEOUT.saturating_sub(now.saturating_duration_since(since));
        if left.is_zero() {
            self.shared.set_quorum(false);
            return IDLE_SLEEP;
        }
        left
    }

    /// Does the leader's part. Returns when the next breaker is due.
    fn run_leader_duties(&mut self, state: &State) -> Option<Timestamp> {
        let leadership = self.ports.control.leadership();
        if !leadership.ready {
            return None;
        }
        let defaults = *self.defaults.borrow();
        let wanted = (leadership.term, defaults);
        if state.breaker_defaults != defaults
            && state.cluster.is_some()
            && !self.setting_defaults
            && self.applied_defaults != Some(wanted)
        {
            self.setting_defaults = true;
            let command = BreakerCommand::Defaults(defaults);
            self.propose(command, Some(leadership.term), "defaults", move |result| {
                Completion::DefaultsSet(wanted, result)
            });
        }
        let (due, next) = due_breakers(state, self.ports.clock.now().max(state.clock));
        if !due.is_empty() && !self.advancing && state.revision >= self.last_advance_index {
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
            let command =
                BreakerCommand::RequestProbe { service: service.clone(), node: self.ports.node, epoch };
            self.propose(command, None, "ask_probe", move |result| {
                Completion::ProbeRequested(service, result)
            });
        }
    }

    /// Reports the outcome of a probe, unless it was reported just now. Returns when it may be reported
    /// again.
    fn report_outcome(&mut self, service: ServiceName, epoch: u64, outcome: ProbeOutcome) -> Instant {
        let now = self.ports.clock.instant();
        let key = (service.clone(), epoch);
        if let Some(resend) = self.reported_outcomes.get(&key).filter(|resend| **resend > now) {
            return *resend;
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
                    log_failure!(kind, %error, "breakers could not be reported to the cluster");
                    tokio::time::sleep(RETRY_BACKOFF).await;
                }
            }
            done(result)
        };
        self.pending_proposals.push(call.boxed());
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
                self.last_advance_index = result.map_or(self.last_advance_index, |committed| committed.index);
            }
            Completion::DefaultsSet(wanted, result) => {
                self.setting_defaults = false;
                match result {
                    Ok(Committed { reply: Reply::Refused(refusal), .. }) => {
                        self.applied_defaults = Some(wanted);
                        tracing::warn!(%refusal, "the defaults of circuit breakers were refused");
                    }
                    Ok(_) => {
                        self.applied_defaults = Some(wanted);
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
        let leadership_changes = stream::unfold((control, first), |(control, seen)| async move {
            let now = control.leadership_changed(seen).await;
            Some(((), (control, now)))
        });
        let mut leadership_changes = std::pin::pin!(leadership_changes);
        let mut control_state = self.ports.control_state.clone();
        let mut defaults = self.defaults.clone();
        let shared = Arc::clone(&self.shared);
        loop {
            let (wait, seen) = self.start_due_work();
            let last_advance_index = self.last_advance_index;
            let is_closed = async {
                control_state.wait_for(|now| needs_processing(&seen, now, last_advance_index)).await.is_err()
            };
            tokio::select! {
                Some(done) = self.pending_proposals.next(), if !self.pending_proposals.is_empty() => self.on_completion(done),
                Some(()) = leadership_changes.next() => {}
                () = shared.wake_worker.notified() => {}
                Ok(()) = defaults.changed() => {}
                is_closed = is_closed => if is_closed {
                    return;
                },
                () = tokio::time::sleep(wait) => {}
            }
        }
    }
}

/// Whether the worker has to process the state `now` after it has processed `seen`. The more services there
/// are, the longer this takes and holds up deliveries, but most changes concern only transactions.
/// `advanced`: the index of the last `Advance`, whose effect has to be visible before the next one.
pub(super) fn needs_processing(seen: &State, now: &State, last_advance_index: u64) -> bool {
    let is_same = seen.breakers.ptr_eq(&now.breakers)
        && seen.services.ptr_eq(&now.services)
        && seen.breaker_defaults == now.breaker_defaults
        && seen.cluster == now.cluster;
    !is_same || (seen.revision < last_advance_index && last_advance_index <= now.revision)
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
