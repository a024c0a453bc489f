//! Calls participants until they answer: one call per branch at a time, with pauses, and within the participant's limit on
//! concurrent calls. An open breaker does not stop the calls: a participant that has voted needs the decision.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use hub_core::breaker::{Call as Seen, Gate, Mode, Subject};
use hub_core::control::State;
use hub_core::delivery::{Evidence, TargetAnswer};
use hub_core::id::ServiceName;
use hub_core::outlier::Load;
use hub_core::port::{Clock, Held, IdSource, Span, SpanKind, Tracer};
use hub_core::registry::{Instance, Service};
use hub_core::time::Timestamp;
use hub_core::transaction::{
    Answer, Call, End, Outcome, Participant, Prepared, Recalled, Told, Transaction, Vote,
};
use hub_outbound::participant::{Callback, check_back, read, unrecorded};
use hub_outbound::{self as outbound, Ending, Outbound, answered, asked, retry_after};
use parking_lot::Mutex;
use tracing::Instrument;

use super::calls::{Calls, Kinds, Place, Try};
use super::metrics::Metrics;
use super::reach::UNREGISTERED;
use crate::worker::Registry;
use crate::worker::breaker::{self, Begun};

/// The timeout of a call that does not set one.
const TIMEOUT: Duration = Duration::from_secs(5);
/// The first pause before a call is repeated; it doubles each time.
const FIRST_PAUSE: Duration = Duration::from_millis(50);
/// The longest pause while votes are collected.
const VOTE_PAUSE: Duration = Duration::from_secs(1);
/// The longest pause while a decision is delivered: a participant that returns gets the decision within this time.
const TELL_PAUSE: Duration = Duration::from_secs(5);
/// The pause between two calls to a branch whose answers make no sense.
pub(super) const STUCK_PAUSE: Duration = Duration::from_secs(60);
/// After this many unclear answers, operators see the cause. The first ones may come from a proxy or a broken connection, so the
/// call is just repeated.
const UNCLEAR: usize = 6;
/// The pause before an open breaker is checked again.
const BLOCKED: Duration = Duration::from_millis(200);

/// A branch to call.
#[derive(Clone)]
pub(super) struct Task {
    /// Its transaction, as agreed by the cluster.
    pub(super) transaction: Arc<Transaction>,
    /// The participant to call.
    pub(super) participant: Participant,
    /// The term in which this node leads.
    pub(super) epoch: u64,
    /// When the participant may ask for the outcome itself.
    pub(super) deadline: Timestamp,
}

/// A request, and the span that shows it to a trace collector.
type Request = (outbound::Call, Option<Arc<dyn Span>>);

/// No service of this name is registered.
struct Unregistered;

/// What a call is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Aim {
    /// The vote of a participant, or how it has ended. `failed`: an earlier call for the same answer failed, and the breaker has
    /// counted that. One transaction must not open a breaker by itself, which would abort others.
    Vote { failed: bool },
    /// The delivery of a decision.
    Decision,
    /// The question to the sender of a held message.
    Check,
}

impl Aim {
    /// Whether the call may bypass an open breaker.
    const fn insists(self) -> bool {
        !matches!(self, Self::Check)
    }

    /// The calls that this one shares its limit with.
    fn among(self, kinds: &Kinds) -> &Calls {
        match self {
            Self::Vote { .. } | Self::Check => &kinds.questions,
            Self::Decision => &kinds.decisions,
        }
    }
}

/// The result of a call.
struct Reached {
    answer: Answer,
    /// How long the service asked its callers to wait.
    retry_after: Option<Duration>,
    /// Whether the breaker has counted a failure.
    failed: bool,
}

impl Reached {
    const fn not_sent(why: &'static str) -> Self {
        Self { answer: Answer::Silence(why), retry_after: None, failed: false }
    }
}

/// Unclear answers of one branch.
#[derive(Default)]
struct Doubts {
    count: usize,
    last: Option<Arc<str>>,
}

impl Doubts {
    /// Counts an answer; returns the cause once too many answers were unclear.
    fn note(&mut self, answer: &Answer) -> Option<Arc<str>> {
        let cause = answer.doubt()?;
        self.count += 1;
        self.last = Some(Arc::clone(&cause));
        (self.count >= UNCLEAR).then_some(cause)
    }

    /// Adds the cause of earlier unclear answers to how a branch has ended, because an operator needs both.
    fn explain(&self, end: End) -> End {
        match (end, &self.last) {
            (End::Stuck { reason }, Some(cause)) => {
                End::Stuck { reason: format!("{cause}; {reason}").into() }
            }
            (end, _) => end,
        }
    }
}

/// Calls participants.
pub(super) struct Caller {
    pub(super) registry: Registry,
    pub(super) outbound: Outbound,
    pub(super) breakers: breaker::Handle,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) ids: Arc<dyn IdSource>,
    pub(super) tracer: Option<Arc<dyn Tracer>>,
    pub(super) metrics: Metrics,
    pub(super) calls: Mutex<HashMap<ServiceName, Arc<Kinds>>>,
}

impl Caller {
    /// Asks a participant for its vote until it answers; `None` once the deadline has passed. No request is sent after the
    /// deadline.
    pub(super) async fn collect(&self, task: &Task) -> Option<Vote> {
        let left = task.deadline.since(self.clock.now());
        tokio::time::timeout(left, self.ask_for_vote(task)).await.ok()
    }

    async fn ask_for_vote(&self, task: &Task) -> Vote {
        let mut pause = FIRST_PAUSE;
        let mut call = Some(Call::Prepare);
        let mut doubts = Doubts::default();
        let mut has_failed = false;
        loop {
            // A participant that is already working on its vote may finish, even if it gets no new work.
            let withdrawn = call.and_then(|_| self.withdrawn(&task.participant.service));
            if let Some(reason) = withdrawn {
                return Vote::No { reason: reason.into() };
            }
            let reached = self.call(task, call, Aim::Vote { failed: has_failed }).await;
            let Ok(Reached { answer, retry_after, failed }) = reached else {
                return Vote::No { reason: UNREGISTERED.into() };
            };
            has_failed |= failed;
            if let Some(reason) = doubts.note(&answer) {
                return Vote::No { reason };
            }
            let meaning = if call.is_some() { answer.to_prepare() } else { answer.to_status_of_vote() };
            call = match meaning {
                Prepared::Voted(vote) => return vote,
                Prepared::Working => None,
                Prepared::Unknown => Some(Call::Prepare),
            };
            self.rest(&mut pause, VOTE_PAUSE, retry_after).await;
        }
    }

    /// Sends a participant the decision until it has acknowledged it.
    pub(super) async fn tell(&self, task: &Task, decision: Call) -> End {
        let mut pause = FIRST_PAUSE;
        let mut call = Some(decision);
        let mut doubts = Doubts::default();
        loop {
            let Ok(Reached { answer, .. }) = self.call(task, call, Aim::Decision).await else {
                return End::Stuck { reason: UNREGISTERED.into() };
            };
            if let Some(reason) = doubts.note(&answer) {
                return End::Stuck { reason };
            }
            let meaning = match call {
                Some(call) => answer.to_decision(call),
                None => answer.to_status_of_decision(decision),
            };
            call = match meaning {
                Told::Ended(end) if call.is_none() => return doubts.explain(end),
                Told::Ended(end) => return end,
                // Ask for the status at once.
                Told::Ambiguous => {
                    call = None;
                    continue;
                }
                Told::Working => None,
                Told::Unknown => Some(decision),
            };
            // A participant keeps its locks until it has the decision, so it gets no longer pause even if it asks for one.
            self.rest(&mut pause, TELL_PAUSE, None).await;
        }
    }

    /// Asks a participant for the outcome that it knows, until it answers; `None` if it knows none. The cluster may have lost the
    /// decision.
    pub(super) async fn recall(&self, task: &Task) -> Option<Outcome> {
        let mut pause = FIRST_PAUSE;
        let mut has_failed = false;
        let mut unclear = 0;
        loop {
            let answer = match self.call(task, None, Aim::Vote { failed: has_failed }).await {
                Ok(reached) => {
                    has_failed |= reached.failed;
                    reached.answer
                }
                Err(Unregistered) => Answer::Silence(UNREGISTERED),
            };
            match answer.to_status_of_lost_decision() {
                Recalled::Decided(outcome) => return Some(outcome),
                Recalled::Undecided => return None,
                Recalled::Unknown => unclear += 1,
            }
            if unclear == UNCLEAR {
                tracing::warn!(
                    transaction = %task.transaction.id, service = %task.participant.service, ?answer,
                    "a participant does not say whether it committed before the recovery, so its transaction stays open: \
                     `message-hub transactions rollback` ends it without the answer"
                );
            }
            self.rest(&mut pause, TELL_PAUSE, None).await;
        }
    }

    /// Waits before the decision is sent to a branch again. The wait ends early if a removed service registers again.
    pub(super) async fn pause(&self, service: &ServiceName, pause: Duration) {
        let mut registry = self.registry.clone();
        let born = |state: &State| state.services.get(service).map(|found| found.created_at);
        let before = born(&registry.borrow_and_update());
        let returned = async {
            let is_back = |state: &State| born(state).is_some_and(|now| Some(now) != before);
            if registry.wait_for(is_back).await.is_err() {
                // The state channel closes only when the node ends.
                tokio::time::sleep(Duration::MAX).await;
            }
        };
        // Either way, the wait is over.
        let _ = tokio::time::timeout(pause, returned).await;
    }

    /// Asks the sender of a held message whether to release or cancel it.
    pub(super) async fn ask_sender(&self, held: &Held, path: &str) -> Answer {
        let request = |service: &Service, instance: &Instance, timeout| {
            Some((check_back(held, path, (service, instance), self.clock.moment(), timeout)?, None))
        };
        let subject = Subject { id: held.id.0, created_at: held.created_at, is_repeat: true };
        let reached = self.reach(&held.sender, TIMEOUT, Aim::Check, subject, request).await;
        reached.map_or(Answer::Silence("not_registered"), |reached| reached.answer)
    }

    /// Waits before a call is repeated: for as long as the participant `asked`, and then for the usual pause.
    async fn rest(&self, pause: &mut Duration, most: Duration, asked: Option<Duration>) {
        let spread = u64::try_from(pause.as_micros()).unwrap_or(u64::MAX);
        let own = *pause / 2 + Duration::from_micros(self.ids.below(spread) / 2);
        tokio::time::sleep(asked.unwrap_or_default().saturating_add(own)).await;
        *pause = (*pause * 2).min(most);
    }

    /// Calls a participant; asks for its status if `call` is `None`.
    async fn call(&self, task: &Task, call: Option<Call>, aim: Aim) -> Result<Reached, Unregistered> {
        let participant = &task.participant;
        let phase = call.map_or("status", Call::as_str);
        let limit = participant.timeout_ms.map_or(TIMEOUT, |millis| Duration::from_millis(millis.into()));
        let request = |service: &Service, instance: &Instance, timeout| {
            let span = self.tracer.as_deref().map(|tracer| begin_span(tracer, task, phase));
            let context = span.as_ref().map(|span| span.context());
            let without_span = || unrecorded(task.transaction.id, self.ids.below(u64::MAX - 1) + 1).into();
            let callback = Callback {
                transaction: &task.transaction,
                participant,
                call,
                service,
                instance,
                epoch: task.epoch,
                deadline: task.deadline,
                now: self.clock.moment(),
                context: &context.unwrap_or_else(without_span),
            };
            Some((callback.request(timeout)?, span))
        };
        let span = tracing::debug_span!("participant", transaction = %task.transaction.id, branch = %participant.id, phase);
        let subject = Subject {
            id: task.transaction.id.0,
            created_at: task.transaction.created_at,
            is_repeat: aim != Aim::Vote { failed: false },
        };
        let reached = self.reach(&participant.service, limit, aim, subject, request);
        let reached = reached.instrument(span.clone()).await?;
        let answer = &reached.answer;
        span.in_scope(|| tracing::debug!(?answer, "called"));
        self.metrics.called(&participant.service, call, answer);
        Ok(reached)
    }

    fn service(&self, name: &ServiceName) -> Result<Arc<Service>, Unregistered> {
        self.registry.borrow().services.get(name).cloned().ok_or(Unregistered)
    }

    /// Makes one request, once there is a place for it and the breaker lets it through. Calls to participants may bypass an open
    /// breaker.
    async fn reach(
        &self,
        name: &ServiceName,
        limit: Duration,
        aim: Aim,
        subject: Subject,
        request: impl FnOnce(&Service, &Instance, Duration) -> Option<Request>,
    ) -> Result<Reached, Unregistered> {
        if aim != Aim::Decision {
            let service = self.service(name)?;
            self.ask_for_probe(&service).await;
        }
        let kinds = self.calls_to(name);
        let (bypass, place) = self.enter(&kinds, name, aim).await?;
        let service = self.service(name)?;
        let begun = if bypass.is_none() { self.breakers.begin(&service, false) } else { None };
        if begun.is_none() && bypass.is_none() {
            drop(place);
            // The breaker has just opened. A caller that may bypass it tries again after the usual pause.
            if !(aim.insists() && self.is_tripped(&service)) {
                self.wait_for_breaker(&service).await;
            }
            return Ok(Reached::not_sent("breaker_open"));
        }
        let below = |bound| self.ids.below(bound);
        let Some(instance) =
            self.breakers.choose(&service, begun.as_ref(), None, 0, |_| Load::default(), below)
        else {
            return Ok(Reached::not_sent("no_instance"));
        };
        let now = self.clock.now();
        let end_by = begun.as_ref().and_then(Begun::end_by);
        let timeout = end_by.map_or(limit, |end| end.since(now).min(limit));
        let Some(request) = request(&service, instance, timeout) else {
            return Ok(Reached::not_sent("no_address"));
        };
        let (answer, mut seen, retry_after) = self.send(&service, request).await;
        if let Some(bypass) = bypass {
            bypass.ended(seen.evidence == Evidence::Success);
        }
        let failed = begun.is_some() && !matches!(seen.evidence, Evidence::Success | Evidence::NotCounted);
        if let Some(begun) = begun {
            if seen.evidence == Evidence::Ambiguous {
                seen.evidence = begun.record_ambiguous(&service, &subject).evidence();
            }
            // A transaction does not need to know when the service's messages may be tried again.
            let _ = match aim {
                Aim::Vote { failed: true } => begun.finish_repeat(&seen),
                _ => begun.finish(&seen),
            };
        }
        Ok(Reached { answer, retry_after, failed })
    }

    /// Sends the request. Returns the answer, what it says about the service, and how long the service asked its callers to wait.
    async fn send(&self, service: &Service, (request, span): Request) -> (Answer, Seen, Option<Duration>) {
        if let Some(span) = &span {
            asked(&**span, &request);
        }
        let began = self.clock.instant();
        let answer = self.outbound.hear(request).await;
        let took = self.clock.instant().saturating_duration_since(began);
        let asked = answer.as_ref().ok().and_then(|heard| heard.answer.retry_after.as_deref());
        let retry_after = asked.and_then(|value| retry_after(value, self.clock.moment().date));
        let heard = match &answer {
            Ok(outbound::Heard { ending: Ending::Failed(error), .. }) | Err(error) => {
                TargetAnswer::Failed(*error)
            }
            Ok(heard) => TargetAnswer::Http { status: heard.answer.status, retry_after },
        };
        if let Some(span) = span {
            answered(
                &*span,
                match heard {
                    TargetAnswer::Http { status, .. } => Ok(status),
                    TargetAnswer::Failed(error) => Err(error),
                },
            );
        }
        let seen = Seen::new(Evidence::of(&heard), took, retry_after, &service.retry);
        (read(&answer), seen, retry_after)
    }

    /// Waits for a place. If the breaker is open and the call may bypass it, first waits for a turn to do so.
    async fn enter<'a>(
        &self,
        kinds: &'a Kinds,
        name: &ServiceName,
        aim: Aim,
    ) -> Result<(Option<Try<'a>>, Place<'a>), Unregistered> {
        let calls = aim.among(kinds);
        let slow_start = || {
            if aim == Aim::Decision {
                return None;
            }
            let service = self.service(name).ok()?;
            self.breakers.slow_start(&service)
        };
        loop {
            let must_bypass = aim.insists() && self.is_tripped(&*self.service(name)?);
            let bypass = if must_bypass { Some(calls.insist().await) } else { None };
            let place = calls.enter(slow_start).await;
            let Some(bypass) = bypass else { return Ok((None, place)) };
            // Both waits may have been long, so check again.
            if !self.is_tripped(&*self.service(name)?) {
                return Ok((None, place));
            }
            if bypass.holds() {
                return Ok((Some(bypass), place));
            }
        }
    }

    /// Whether the breaker opened by itself. A breaker that an operator keeps open lets no call through.
    fn is_tripped(&self, service: &Service) -> bool {
        let is_forced = |state: &State| {
            state.breakers.get(&service.name).is_some_and(|record| record.mode == Mode::ForcedOpen)
        };
        !matches!(self.breakers.room(service).gate, Gate::Go(_)) && !is_forced(&self.registry.borrow())
    }

    /// Asks the cluster for the probe of an open breaker, if one is due. The next call is then the probe, which must begin within
    /// seconds.
    async fn ask_for_probe(&self, service: &Service) {
        if let Gate::Ask { epoch } = self.breakers.room(service).gate {
            self.breakers.ask(service, epoch);
            tokio::time::sleep(BLOCKED).await;
        }
    }

    async fn wait_for_breaker(&self, service: &Service) {
        if let Gate::ParkedUntil(at) = self.breakers.room(service).gate {
            tokio::time::sleep(at.since(self.clock.now()).clamp(BLOCKED, TELL_PAUSE)).await;
        }
    }

    fn calls_to(&self, service: &ServiceName) -> Arc<Kinds> {
        let mut calls = self.calls.lock();
        Arc::clone(calls.entry(service.clone()).or_default())
    }
}

fn begin_span(tracer: &dyn Tracer, task: &Task, phase: &str) -> Arc<dyn Span> {
    let Task { transaction, participant, .. } = task;
    let parent = tracer.transaction(transaction.id.0.as_u128());
    let span = tracer.begin(format!("{phase} {}", participant.service), SpanKind::Client, Some(&parent));
    span.set("hub.transaction.id", transaction.id.to_string().into());
    span.set("hub.transaction.branch", participant.id.to_string().into());
    span.set("hub.transaction.phase", phase.into());
    span
}
