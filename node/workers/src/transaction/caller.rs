//! Calls participants until they answer: one call per branch at a time, with backoff, and within the
//! participant's limit on concurrent calls. An open breaker does not stop the calls: a participant that has
//! voted needs the decision.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use hub_core::backoff::Backoff;
use hub_core::breaker::{CallSample, CallSubject, Gate, Mode, Phase};
use hub_core::control::State;
use hub_core::delivery::{Evidence, TargetResponse};
use hub_core::id::ServiceName;
use hub_core::outlier::InstanceLoad;
use hub_core::port::{Clock, HeldMessage, IdSource, Span, SpanKind, Tracer};
use hub_core::registry::{Instance, Service};
use hub_core::time::Timestamp;
use hub_core::transaction::{
    BranchEnd, Call, CallResult, Outcome, Participant, Phase2Result, PrepareResult, RecoveryStatus,
    Transaction, Vote,
};
use hub_outbound::participant::{Callback, check_back_request, parse_response, unsampled_context};
use hub_outbound::{self as outbound, BodyEnd, Outbound, retry_after, trace_request, trace_response};
use parking_lot::Mutex;
use tracing::Instrument;

use super::limiter::{BreakerBypass, CallLimiter, CallLimiters, CallSlot};
use super::metrics::Metrics;
use crate::StateReceiver;
use crate::breaker::{self, CallGuard, EarlierAttempts};

/// The timeout of a call that does not set one.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(5);
/// The first backoff before a call is repeated; it doubles each time.
const INITIAL_BACKOFF: Duration = Duration::from_millis(50);
/// The longest backoff while votes are collected.
const MAX_VOTE_BACKOFF: Duration = Duration::from_secs(1);
/// The longest backoff while a decision is delivered: a participant that returns gets the decision within
/// this time.
const MAX_DECISION_BACKOFF: Duration = Duration::from_secs(5);
/// The delay between two calls to a branch whose responses make no sense.
pub(super) const STUCK_RETRY_INTERVAL: Duration = Duration::from_secs(60);
/// After this many unclear responses, operators see the cause. The first ones may come from a proxy or a
/// broken connection, so the call is just repeated.
const MAX_UNCLEAR_RESPONSES: usize = 6;
/// The delay before an open breaker is checked again.
const BREAKER_POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Why a participant is unavailable until it registers again.
const UNREGISTERED: &str = "the service is not registered any more";

#[derive(Clone)]
pub(super) struct BranchTask {
    /// Its transaction, as agreed by the cluster.
    pub(super) transaction: Arc<Transaction>,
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
enum CallPurpose {
    /// The vote of a participant, or how it has ended. `failed`: an earlier call for the same purpose failed,
    /// and the breaker has counted that. One transaction must not open a breaker by itself, which would abort
    /// others.
    Vote { failed: bool },
    /// The delivery of a decision.
    Decision,
    /// The check-back with the sender of a held message.
    CheckBack,
}

impl CallPurpose {
    /// Whether the call may bypass an open breaker.
    const fn may_bypass_breaker(self) -> bool {
        !matches!(self, Self::CheckBack)
    }

    /// The calls that this one shares its limit with.
    fn limiter(self, limiters: &CallLimiters) -> &CallLimiter {
        match self {
            Self::Vote { .. } | Self::CheckBack => &limiters.queries,
            Self::Decision => &limiters.decisions,
        }
    }
}

/// The result of a call.
struct CallOutcome {
    response: CallResult,
    /// How long the service asked its callers to wait.
    retry_after: Option<Duration>,
    /// Whether the breaker has counted a failure.
    failed: bool,
}

impl CallOutcome {
    const fn not_sent(why: &'static str) -> Self {
        Self { response: CallResult::NoResponse(why), retry_after: None, failed: false }
    }
}

/// Unclear responses of one branch.
#[derive(Default)]
struct UnclearResponses {
    count: usize,
    last: Option<Arc<str>>,
}

impl UnclearResponses {
    /// Counts a response; returns the cause once too many responses were unclear.
    fn record(&mut self, response: &CallResult) -> Option<Arc<str>> {
        let cause = response.unclear_reason()?;
        self.count += 1;
        self.last = Some(Arc::clone(&cause));
        (self.count >= MAX_UNCLEAR_RESPONSES).then_some(cause)
    }

    /// Adds the cause of earlier unclear responses to how a branch has ended, because an operator needs both.
    fn explain(&self, end: BranchEnd) -> BranchEnd {
        match (end, &self.last) {
            (BranchEnd::Stuck { reason }, Some(cause)) => {
                BranchEnd::Stuck { reason: format!("{cause}; {reason}").into() }
            }
            (end, _) => end,
        }
    }
}

pub(super) struct ParticipantCaller {
    pub(super) control_state: StateReceiver,
    pub(super) outbound: Outbound,
    pub(super) breakers: breaker::Handle,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) ids: Arc<dyn IdSource>,
    pub(super) tracer: Option<Arc<dyn Tracer>>,
    pub(super) metrics: Metrics,
    pub(super) limiters: Mutex<HashMap<ServiceName, Arc<CallLimiters>>>,
}

impl ParticipantCaller {
    /// Asks a participant for its vote until it answers; `None` once the deadline has passed. No request is
    /// sent after the deadline.
    pub(super) async fn collect_vote(&self, task: &BranchTask) -> Option<Vote> {
        let left = task.deadline.since(self.clock.now());
        tokio::time::timeout(left, self.request_vote(task)).await.ok()
    }

    async fn request_vote(&self, task: &BranchTask) -> Vote {
        let mut backoff = Backoff::new(INITIAL_BACKOFF, MAX_VOTE_BACKOFF);
        let mut call = Some(Call::Prepare);
        let mut unclear_responses = UnclearResponses::default();
        let mut has_failed = false;
        loop {
            // A participant that is already working on its vote may finish, even if it gets no new work.
            let withdrawn = call.and_then(|_| self.withdrawal_reason(&task.participant.service));
            if let Some(reason) = withdrawn {
                return Vote::No { reason: reason.into() };
            }
            let called = self.call(task, call, CallPurpose::Vote { failed: has_failed }).await;
            let Ok(CallOutcome { response, retry_after, failed }) = called else {
                return Vote::No { reason: UNREGISTERED.into() };
            };
            has_failed |= failed;
            if let Some(reason) = unclear_responses.record(&response) {
                return Vote::No { reason };
            }
            let is_registered = self
                .service(&task.participant.service)
                .is_ok_and(|service| service.transactions_path.is_some());
            let meaning = if call.is_some() {
                response.to_prepare(is_registered)
            } else {
                response.to_status_of_vote()
            };
            call = match meaning {
                PrepareResult::Voted(vote) => return vote,
                PrepareResult::Working => None,
                PrepareResult::Unknown => Some(Call::Prepare),
            };
            self.back_off(&mut backoff, retry_after).await;
        }
    }

    /// Sends a participant the decision until it has acknowledged it.
    pub(super) async fn send_decision(&self, task: &BranchTask, decision: Call) -> BranchEnd {
        let mut backoff = Backoff::new(INITIAL_BACKOFF, MAX_DECISION_BACKOFF);
        let mut call = Some(decision);
        let mut unclear_responses = UnclearResponses::default();
        loop {
            let Ok(CallOutcome { response, .. }) = self.call(task, call, CallPurpose::Decision).await else {
                return BranchEnd::Stuck { reason: UNREGISTERED.into() };
            };
            if let Some(reason) = unclear_responses.record(&response) {
                return BranchEnd::Stuck { reason };
            }
            let meaning = match call {
                Some(call) => response.to_decision(call),
                None => response.to_status_of_decision(decision),
            };
            call = match meaning {
                Phase2Result::Ended(end) if call.is_none() => return unclear_responses.explain(end),
                Phase2Result::Ended(end) => return end,
                // Ask for the status at once.
                Phase2Result::Ambiguous => {
                    call = None;
                    continue;
                }
                Phase2Result::Working => None,
                Phase2Result::Unknown => Some(decision),
            };
            // A participant keeps its locks until it has the decision, so it gets no longer backoff even if
            // it asks for one.
            self.back_off(&mut backoff, None).await;
        }
    }

    /// Asks a participant for the outcome that it knows, until it answers; `None` if it knows none. The
    /// cluster may have lost the decision.
    pub(super) async fn query_outcome(&self, task: &BranchTask) -> Option<Outcome> {
        let mut backoff = Backoff::new(INITIAL_BACKOFF, MAX_DECISION_BACKOFF);
        let mut has_failed = false;
        let mut unclear = 0;
        loop {
            let response = match self.call(task, None, CallPurpose::Vote { failed: has_failed }).await {
                Ok(called) => {
                    has_failed |= called.failed;
                    called.response
                }
                Err(Unregistered) => CallResult::NoResponse(UNREGISTERED),
            };
            match response.to_status_of_lost_decision() {
                RecoveryStatus::Decided(outcome) => return Some(outcome),
                RecoveryStatus::Undecided => return None,
                RecoveryStatus::Unknown => unclear += 1,
            }
            if unclear == MAX_UNCLEAR_RESPONSES {
                tracing::warn!(
                    transaction = %task.transaction.id, service = %task.participant.service, answer = ?response,
                    "a participant does not say whether it committed before the recovery, so its transaction stays open: \
                     `message-hub transactions rollback` ends it without the answer"
                );
            }
            self.back_off(&mut backoff, None).await;
        }
    }

    /// Waits before the decision is sent to a branch again. The wait ends early if a removed service
    /// registers again.
    pub(super) async fn wait_before_resend(&self, service: &ServiceName, delay: Duration) {
        let mut control_state = self.control_state.clone();
        let registered_at = |state: &State| state.services.get(service).map(|found| found.created_at);
        let before = registered_at(&control_state.borrow_and_update());
        let returned = async {
            let is_back = |state: &State| registered_at(state).is_some_and(|now| Some(now) != before);
            if control_state.wait_for(is_back).await.is_err() {
                // The state channel closes only when the node ends.
                tokio::time::sleep(Duration::MAX).await;
            }
        };
        // Either way, the wait is over.
        let _ = tokio::time::timeout(delay, returned).await;
    }

    /// Asks the sender of a held message whether to release or cancel it.
    pub(super) async fn check_back(&self, held: &HeldMessage, path: &str) -> CallResult {
        let request = |service: &Service, instance: &Instance, timeout| {
            Some((check_back_request(held, path, (service, instance), self.clock.moment(), timeout)?, None))
        };
        let subject = CallSubject { id: held.id.0, created_at: held.created_at, is_repeat: true };
        let called =
            self.call_service(&held.sender, DEFAULT_TIMEOUT, CallPurpose::CheckBack, subject, request).await;
        called.map_or(CallResult::NoResponse("not_registered"), |called| called.response)
    }

    /// Waits before a call is repeated: for as long as the participant `requested`, and then for the usual
    /// backoff.
    async fn back_off(&self, backoff: &mut Backoff, requested: Option<Duration>) {
        let delay = backoff.next_delay();
        let spread = u64::try_from(delay.as_micros()).unwrap_or(u64::MAX);
        let jittered = delay / 2 + Duration::from_micros(self.ids.random_below(spread) / 2);
        tokio::time::sleep(requested.unwrap_or_default().saturating_add(jittered)).await;
    }

    /// Calls a participant; asks for its status if `call` is `None`.
    async fn call(
        &self,
        task: &BranchTask,
        call: Option<Call>,
        purpose: CallPurpose,
    ) -> Result<CallOutcome, Unregistered> {
        let participant = &task.participant;
        let phase = call.map_or("status", <&str>::from);
        let limit =
            participant.timeout_ms.map_or(DEFAULT_TIMEOUT, |millis| Duration::from_millis(millis.into()));
        let request = |service: &Service, instance: &Instance, timeout| {
            let span = self.tracer.as_deref().map(|tracer| begin_span(tracer, task, phase));
            let context = span.as_ref().map(|span| span.context());
            let without_span =
                || unsampled_context(task.transaction.id, self.ids.random_below(u64::MAX - 1) + 1).into();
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
        let subject = CallSubject {
            id: task.transaction.id.0,
            created_at: task.transaction.created_at,
            is_repeat: purpose != CallPurpose::Vote { failed: false },
        };
        let called = self.call_service(&participant.service, limit, purpose, subject, request);
        let called = called.instrument(span.clone()).await?;
        let response = &called.response;
        span.in_scope(|| tracing::debug!(answer = ?response, "called"));
        self.metrics.called(&participant.service, call, response);
        Ok(called)
    }

    fn service(&self, name: &ServiceName) -> Result<Arc<Service>, Unregistered> {
        self.control_state.borrow().services.get(name).cloned().ok_or(Unregistered)
    }

    /// Makes one request, once there is a slot for it and the breaker lets it through. Calls to participants
    /// may bypass an open breaker.
    async fn call_service(
        &self,
        name: &ServiceName,
        limit: Duration,
        purpose: CallPurpose,
        subject: CallSubject,
        request: impl FnOnce(&Service, &Instance, Duration) -> Option<Request>,
    ) -> Result<CallOutcome, Unregistered> {
        if purpose != CallPurpose::Decision {
            let service = self.service(name)?;
            self.request_probe(&service).await;
        }
        let limiters = self.limiters_for(name);
        let (bypass, slot) = self.acquire(&limiters, name, purpose).await?;
        let service = self.service(name)?;
        let guard = if bypass.is_none() { self.breakers.try_acquire(&service, false) } else { None };
        if guard.is_none() && bypass.is_none() {
            drop(slot);
            // The breaker has just opened. A caller that may bypass it tries again after the usual backoff.
            if !(purpose.may_bypass_breaker() && self.is_tripped(&service)) {
                self.wait_for_breaker(&service).await;
            }
            return Ok(CallOutcome::not_sent("breaker_open"));
        }
        let below = |bound| self.ids.random_below(bound);
        let Some(instance) = self.breakers.choose_instance(
            &service,
            guard.as_ref(),
            EarlierAttempts::default(),
            |_| InstanceLoad::default(),
            below,
        ) else {
            return Ok(CallOutcome::not_sent("no_instance"));
        };
        let now = self.clock.now();
        let probe_deadline = guard.as_ref().and_then(CallGuard::deadline);
        let timeout = probe_deadline.map_or(limit, |end| end.since(now).min(limit));
        let Some(request) = request(&service, instance, timeout) else {
            return Ok(CallOutcome::not_sent("no_address"));
        };
        let (response, mut observed, retry_after) = self.send(&service, request).await;
        if let Some(bypass) = bypass {
            bypass.finish(observed.evidence == Evidence::Success);
        }
        let failed =
            guard.is_some() && !matches!(observed.evidence, Evidence::Success | Evidence::NotCounted);
        if let Some(guard) = guard {
            if observed.evidence == Evidence::Ambiguous {
                observed.evidence = guard.record_ambiguous(&service, &subject).evidence();
            }
            // A transaction does not need to know when the service's messages may be tried again.
            let _ = match purpose {
                CallPurpose::Vote { failed: true } => guard.finish_repeat(&observed),
                _ => guard.finish(&observed),
            };
        }
        Ok(CallOutcome { response, retry_after, failed })
    }

    /// Sends the request. Returns the response, what it says about the service, and how long the service
    /// asked its callers to wait.
    async fn send(
        &self,
        service: &Service,
        (request, span): Request,
    ) -> (CallResult, CallSample, Option<Duration>) {
        if let Some(span) = &span {
            trace_request(&**span, &request);
        }
        let began = self.clock.instant();
        let result = self.outbound.call_with_body(request).await;
        let took = self.clock.instant().saturating_duration_since(began);
        let requested =
            result.as_ref().ok().and_then(|full_response| full_response.response.retry_after.as_deref());
        let retry_after = requested.and_then(|value| retry_after(value, self.clock.moment().date));
        let target_response = match &result {
            Ok(outbound::FullResponse { body_end: BodyEnd::Failed(error), .. }) | Err(error) => {
                TargetResponse::Failed(*error)
            }
            Ok(full_response) => TargetResponse::Http { status: full_response.response.status, retry_after },
        };
        if let Some(span) = span {
            trace_response(
                &*span,
                match target_response {
                    TargetResponse::Http { status, .. } => Ok(status),
                    TargetResponse::Failed(error) => Err(error),
                },
            );
        }
        let observed =
            CallSample::new(Evidence::from_response(&target_response), took, retry_after, &service.retry);
        (parse_response(&result), observed, retry_after)
    }

    /// Waits for a slot. If the breaker is open and the call may bypass it, first waits for a turn to do so.
    async fn acquire<'a>(
        &self,
        limiters: &'a CallLimiters,
        name: &ServiceName,
        purpose: CallPurpose,
    ) -> Result<(Option<BreakerBypass<'a>>, CallSlot<'a>), Unregistered> {
        let limiter = purpose.limiter(limiters);
        let slow_start = || {
            if purpose == CallPurpose::Decision {
                return None;
            }
            let service = self.service(name).ok()?;
            self.breakers.slow_start(&service)
        };
        loop {
            let must_bypass = purpose.may_bypass_breaker() && self.is_tripped(&*self.service(name)?);
            let bypass = if must_bypass { Some(limiter.bypass_breaker().await) } else { None };
            let slot = limiter.acquire(slow_start).await;
            let Some(bypass) = bypass else { return Ok((None, slot)) };
            // Both waits may have been long, so check again.
            if !self.is_tripped(&*self.service(name)?) {
                return Ok((None, slot));
            }
            if bypass.is_valid() {
                return Ok((Some(bypass), slot));
            }
        }
    }

    /// Why this participant may get no new work, as shown to operators; `None` if it may.
    fn withdrawal_reason(&self, name: &ServiceName) -> Option<&'static str> {
        match self.control_state.borrow().services.get(name) {
            None => Some(UNREGISTERED),
            Some(service) => service.paused.then_some("the service is paused"),
        }
    }

    /// Why it makes no sense to begin asking this participant now, as shown to operators; `None` if it does.
    /// The hub then aborts the transaction before it asks anybody, or the other participants would keep their
    /// locks while it waits. Once anybody has been asked, a failing health check or an open breaker no longer
    /// counts as a no: the participant may have voted already.
    pub(super) fn unavailable_reason(&self, name: &ServiceName) -> Option<&'static str> {
        let withdrawn = self.withdrawal_reason(name);
        if withdrawn.is_some() {
            return withdrawn;
        }
        let service = self.control_state.borrow().services.get(name).cloned()?;
        if !service.instances.values().any(Instance::is_available) {
            Some("the service has no healthy instance")
        } else {
            self.is_breaker_blocking(&service).then_some("the service's circuit breaker is open")
        }
    }

    /// Whether the breaker lets no call through. Once it may be probed, the caller waits for the probe
    /// instead.
    fn is_breaker_blocking(&self, service: &Service) -> bool {
        if !matches!(self.breakers.limit(service).gate, Gate::BlockedUntil(_)) {
            return false;
        }
        let state = self.control_state.borrow();
        let phase = state.breakers.get(&service.name).map(|record| &record.phase);
        !matches!(phase, Some(Phase::Open { retry_at, .. }) if *retry_at <= self.clock.now())
    }

    /// Whether the breaker opened by itself. A breaker that an operator keeps open lets no call through.
    fn is_tripped(&self, service: &Service) -> bool {
        let is_forced = |state: &State| {
            state.breakers.get(&service.name).is_some_and(|record| record.mode == Mode::ForcedOpen)
        };
        !matches!(self.breakers.limit(service).gate, Gate::Allow(_))
            && !is_forced(&self.control_state.borrow())
    }

    /// Asks the cluster for the probe of an open breaker, if one is due. The next call is then the probe,
    /// which must begin within seconds.
    async fn request_probe(&self, service: &Service) {
        if let Gate::RequestProbe { epoch } = self.breakers.limit(service).gate {
            self.breakers.request_probe(service, epoch);
            tokio::time::sleep(BREAKER_POLL_INTERVAL).await;
        }
    }

    async fn wait_for_breaker(&self, service: &Service) {
        if let Gate::BlockedUntil(at) = self.breakers.limit(service).gate {
            tokio::time::sleep(at.since(self.clock.now()).clamp(BREAKER_POLL_INTERVAL, MAX_DECISION_BACKOFF))
                .await;
        }
    }

    fn limiters_for(&self, service: &ServiceName) -> Arc<CallLimiters> {
        let mut limiters = self.limiters.lock();
        Arc::clone(limiters.entry(service.clone()).or_default())
    }
}

fn begin_span(tracer: &dyn Tracer, task: &BranchTask, phase: &str) -> Arc<dyn Span> {
    let BranchTask { transaction, participant, .. } = task;
    let parent = tracer.transaction(transaction.id.0.as_u128());
    let span = tracer.begin(format!("{phase} {}", participant.service), SpanKind::Client, Some(&parent));
    span.set("hub.transaction.id", transaction.id.to_string().into());
    span.set("hub.transaction.branch", participant.id.to_string().into());
    span.set("hub.transaction.phase", phase.into());
    span
}
