//! The loop: reports to the cluster what this node observes, asks for probes, and runs the timer while it leads. It sleeps
//! until something happens or is due.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt, stream};
use hub_core::breaker::{Config, Outcome, Report};
use hub_core::control::{BreakerCommand, Command, Refusal, Reply, State};
use hub_core::id::ServiceName;
use hub_core::port::{Committed, ProposeError, Submitted};
use hub_core::time::Timestamp;
use tokio::sync::watch;

use super::options::Ports;
use super::table::{Shared, Tell};
use super::timer;
use crate::lifecycle::{Tokens, Work};

/// Time limit for a report to the cluster: later, it would be outdated.
const TELL: Duration = Duration::from_secs(2);
/// The pause after a failed report.
const PAUSE: Duration = Duration::from_millis(200);
/// The pause before the same outcome of a probe is reported again.
const AGAIN: Duration = Duration::from_secs(1);
/// How long there must be no leader before this node decides on its own: an election is shorter.
const LEADERLESS: Duration = Duration::from_secs(2);
/// The wait when nothing is due.
const LONG: Duration = Duration::from_secs(3_600);

type Answer = Result<Committed<Reply>, ProposeError>;

/// A proposal that has ended.
enum Done {
    Reported,
    Asked(ServiceName, Answer),
    Told,
    Advanced(Answer),
    Set((u64, Config), Answer),
}

/// Reports to the cluster until it is dropped.
pub struct Worker {
    defaults: watch::Receiver<Config>,
    ports: Ports,
    shared: Arc<Shared>,
    calls: FuturesUnordered<BoxFuture<'static, Done>>,
    /// Reports are on their way: the next ones include what gathers meanwhile.
    reporting: bool,
    asking: HashSet<ServiceName>,
    /// Since when no leader is known.
    leaderless: Option<Instant>,
    /// Outcomes of probes that were reported, and when they may be reported again.
    told: HashMap<(ServiceName, u64), Instant>,
    /// The timer's last command is on its way, or was applied at this index and is not visible here yet.
    advancing: bool,
    advanced: u64,
    /// The defaults are on their way, or these were set in this term.
    setting: bool,
    set_in: Option<(u64, Config)>,
}

impl Worker {
    pub(super) fn new(defaults: watch::Receiver<Config>, ports: Ports, shared: Arc<Shared>) -> Self {
        Self {
            defaults,
            ports,
            shared,
            calls: FuturesUnordered::new(),
            reporting: false,
            asking: HashSet::new(),
            leaderless: None,
            told: HashMap::new(),
            advancing: false,
            advanced: 0,
            setting: false,
            set_in: None,
        }
    }

    /// Starts the calls that are needed. Returns how long to sleep if nothing happens, and the state that it has seen.
    fn pump(&mut self) -> (Duration, State) {
        let alone = self.look_for_leader();
        let state = self.ports.registry.borrow().clone();
        let Tell { reports, outcomes, next } = self.shared.tell(&state, !self.reporting);
        if !reports.is_empty() {
            self.report(reports);
        }
        self.told.retain(|(service, epoch), _| {
            outcomes.iter().any(|(name, at, _)| (name, at) == (service, epoch))
        });
        let mut again = None;
        for (service, epoch, outcome) in outcomes {
            let at = self.tell_outcome(service, epoch, outcome);
            again = Some(again.map_or(at, |first: Instant| first.min(at)));
        }
        for (service, epoch) in self.shared.take_asks() {
            self.ask(service, epoch);
        }
        let due = self.lead(&state);
        let now = self.ports.clock.now();
        let until = |at: Option<Timestamp>| at.map_or(LONG, |at| at.since(now).max(Duration::from_millis(1)));
        let instant = self.ports.clock.instant();
        let again = again.map_or(LONG, |at| at.saturating_duration_since(instant));
        (until(next).min(until(due)).min(again).min(alone), state)
    }

    /// Notes whether proposals can succeed. Returns when to check again.
    fn look_for_leader(&mut self) -> Duration {
        if self.ports.control.leadership().leader.is_some() {
            self.leaderless = None;
            self.shared.set_quorum(true);
            return LONG;
        }
        let now = self.ports.clock.instant();
        let since = *self.leaderless.get_or_insert(now);
        let left = LEADERLESS.saturating_sub(now.saturating_duration_since(since));
        if left.is_zero() {
            self.shared.set_quorum(false);
            return LONG;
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
            && !self.setting
            && self.set_in != Some(wanted)
        {
            self.setting = true;
            let command = BreakerCommand::Defaults(defaults);
            self.propose(command, Some(leadership.term), "defaults", move |answer| Done::Set(wanted, answer));
        }
        let (due, next) = timer::due(state, self.ports.clock.now().max(state.clock));
        if !due.is_empty() && !self.advancing && state.revision >= self.advanced {
            self.advancing = true;
            self.propose(BreakerCommand::Advance(due), Some(leadership.term), "advance", Done::Advanced);
        }
        next
    }

    fn report(&mut self, reports: Vec<Report>) {
        self.reporting = true;
        let command = BreakerCommand::Reports { node: self.ports.node, reports };
        self.propose(command, None, "reports", |_| Done::Reported);
    }

    fn ask(&mut self, service: ServiceName, epoch: u64) {
        if self.asking.insert(service.clone()) {
            let command = BreakerCommand::AskProbe { service: service.clone(), node: self.ports.node, epoch };
            self.propose(command, None, "ask_probe", move |answer| Done::Asked(service, answer));
        }
    }

    /// Reports the outcome of a probe, unless it was reported just now. Returns when it may be reported again.
    fn tell_outcome(&mut self, service: ServiceName, epoch: u64, outcome: Outcome) -> Instant {
        let now = self.ports.clock.instant();
        let key = (service.clone(), epoch);
        if let Some(again) = self.told.get(&key).filter(|again| **again > now) {
            return *again;
        }
        self.told.insert(key, now + AGAIN);
        let command = BreakerCommand::ProbeDone { service, node: self.ports.node, epoch, outcome };
        self.propose(command, None, "probe_done", |_| Done::Told);
        now + AGAIN
    }

    /// Proposes a command; if a term is given, only on the leader of that term.
    fn propose(
        &self,
        command: BreakerCommand,
        term: Option<u64>,
        kind: &'static str,
        done: impl FnOnce(Answer) -> Done + Send + 'static,
    ) {
        let control = Arc::clone(&self.ports.control);
        let shared = Arc::clone(&self.shared);
        let deadline = self.ports.clock.instant() + TELL;
        let proposal = Submitted { request: self.ports.ids.request_id(), command: Command::Breaker(command) };
        let call = async move {
            let answer = match term {
                None => control.propose(proposal, deadline).await,
                Some(term) => {
                    let answers = control.propose_in_term(term, vec![proposal], deadline).await;
                    answers.and_then(|list| {
                        list.into_iter().next().ok_or_else(|| ProposeError::Unknown("no answer".to_owned()))
                    })
                }
            };
            match &answer {
                Ok(Committed { reply: Reply::Changed(0) | Reply::Refused(_), .. }) => {
                    shared.metrics.written(kind);
                    // It had no effect: the same command may be needed a moment later.
                    tokio::time::sleep(PAUSE).await;
                }
                Ok(_) => shared.metrics.written(kind),
                Err(error) => {
                    tracing::debug!(kind, %error, "breakers could not be reported to the cluster");
                    tokio::time::sleep(PAUSE).await;
                }
            }
            done(answer)
        };
        self.calls.push(call.boxed());
    }

    fn done(&mut self, done: Done) {
        match done {
            Done::Reported => self.reporting = false,
            Done::Told => {}
            Done::Asked(service, answer) => {
                self.asking.remove(&service);
                match answer {
                    Ok(Committed { reply: Reply::Breaker(record), .. }) => {
                        self.shared.granted(&service, &record);
                    }
                    Ok(Committed { reply: Reply::Refused(Refusal::Breaker(refused)), .. }) => {
                        self.shared.refused(&service, &refused);
                    }
                    _ => {}
                }
            }
            Done::Advanced(answer) => {
                self.advancing = false;
                self.advanced = answer.map_or(self.advanced, |committed| committed.index);
            }
            Done::Set(wanted, answer) => {
                self.setting = false;
                match answer {
                    Ok(Committed { reply: Reply::Refused(refusal), .. }) => {
                        self.set_in = Some(wanted);
                        tracing::warn!(%refusal, "the defaults of circuit breakers were refused");
                    }
                    Ok(_) => {
                        self.set_in = Some(wanted);
                        tracing::info!("the cluster's breakers now have this node's defaults");
                    }
                    Err(_) => {}
                }
            }
        }
    }
}

#[async_trait]
impl Work for Worker {
    /// Runs until it is dropped: its knowledge is in memory only, and other nodes repeat what was on its way.
    async fn run(mut self, _: Tokens) {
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
            let (wait, seen) = self.pump();
            let advanced = self.advanced;
            let is_over = async { registry.wait_for(|now| is_news(&seen, now, advanced)).await.is_err() };
            tokio::select! {
                Some(done) = self.calls.next(), if !self.calls.is_empty() => self.done(done),
                Some(()) = leaders.next() => {}
                () = shared.news.notified() => {}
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
pub(super) fn is_news(seen: &State, now: &State, advanced: u64) -> bool {
    let is_same = seen.breakers.ptr_eq(&now.breakers)
        && seen.services.ptr_eq(&now.services)
        && seen.breaker_defaults == now.breaker_defaults
        && seen.formats == now.formats
        && seen.cluster == now.cluster;
    !is_same || (seen.revision < advanced && advanced <= now.revision)
}
