//! Makes one attempt: checks again that the target may be called, sends the request, and interprets the
//! response.

use std::sync::Arc;
use std::time::Duration;

use hub_core::breaker::{self, CallSubject};
use hub_core::concurrency::LoadSignal;
use hub_core::control::Admission;
use hub_core::delivery::{
    AttemptResult, Claim, Deferral, Evidence, Outcome, RetryState, SettleOutcome, Settlement, Snooze,
    TargetResponse, TransportError, Unreadable, retry_before_expiry,
};
use hub_core::fairness::{TenantCall, TenantOutcome};
use hub_core::id::{InstanceId, NodeId, ServiceName};
use hub_core::message::{Attempt, AttemptOutcome, DeadReason, reply_text};
use hub_core::outlier::{Cooldown, CooldownCause, InstanceLoad};
use hub_core::port::{Claimed, IdSource, Span, SpanKind, Tracer};
use hub_core::registry::{Instance, Service};
use hub_core::reloadable::Reloadable;
use hub_core::stats::Recorder;
use hub_core::time::{Moment, Timestamp};
use hub_outbound::delivery::Delivery;
use hub_outbound::{
    BodyEnd, BodyWait, Call, CallResponse, FullResponse, MAX_KEPT_BODY, Outbound, retry_after, trace_request,
    trace_response,
};
use tokio::sync::mpsc::UnboundedSender;
use tokio_util::sync::CancellationToken;

use super::failed_instances::FailedInstances;
use super::gone::{GoneReporter, GoneScope};
use super::instances::ResponseSummary;
use super::metrics::Metrics;
use super::shared::{InstanceGuard, Shared, SlotGuard};
use crate::breaker::{CallDetails, CallEnd, CallGuard, EarlierAttempts};
use crate::dead_letter_log::DeadLetterEvent;

/// After a fault of the hub itself (name server down, address not allowed, out of file handles), this node
/// does not call the instance for this long. Otherwise, every waiting message would run into the same fault.
const LOCAL_FAULT_COOLDOWN: Duration = Duration::from_secs(5);

/// How long a message waits after its target has answered 410 (Gone). By then, the target is paused.
const GONE_RETRY_DELAY: Duration = Duration::from_secs(1);

pub(super) struct AttemptRunner {
    pub(super) shared: Arc<Shared>,
    pub(super) outbound: Outbound,
    pub(super) ids: Arc<dyn IdSource>,
    pub(super) node: NodeId,
    pub(super) tracer: Option<Arc<dyn Tracer>>,
    pub(super) metrics: Arc<Metrics>,
    pub(super) stats: Recorder,
    pub(super) max_retries: Reloadable<u8>,
    /// Cancels attempts in progress.
    pub(super) abort: CancellationToken,
    pub(super) settle: UnboundedSender<Settlement>,
    pub(super) gone: GoneReporter,
    pub(super) dead: UnboundedSender<DeadLetterEvent>,
    pub(super) failed_instances: FailedInstances,
}

/// Why an attempt did not start.
enum NotStarted {
    Expired,
    Exhausted,
    Released,
    /// Its saga does not allow it at the moment, or it is a publication.
    Withheld(Box<Settlement>),
}

/// Everything an attempt needs.
struct PreparedAttempt {
    service: Arc<Service>,
    instance: Instance,
    timeout: Duration,
    started_at: Timestamp,
    /// Whether its tenant is paused.
    is_trial: bool,
    /// The span of the attempt, if there is a trace collector. It ends when this is dropped.
    span: Option<Arc<dyn Span>>,
}

impl AttemptRunner {
    /// Attempts one claimed message and passes the result to the settler. The slot is free as soon as the
    /// target has answered. `load` is how much of the target's limit is in use.
    pub(super) async fn run(self: Arc<Self>, claimed: Claimed, slot: SlotGuard, load: u16) {
        let is_trial = slot.is_trial();
        let mut settlement = match self.prepare(&claimed, &slot) {
            Ok((prepared, mut guard)) => {
                if !is_trial {
                    guard.count_towards_limit(&prepared.service, load);
                }
                self.attempt(&claimed, &slot, prepared, guard).await
            }
            Err(NotStarted::Expired) => {
                Settlement::without_attempt(claimed.claim.clone(), SettleOutcome::Expired)
            }
            Err(NotStarted::Exhausted) => {
                self.exhaust(claimed.claim.clone(), slot.target(), claimed.last_error.clone())
            }
            Err(NotStarted::Withheld(settlement)) => {
                self.shared.limiter.release(slot.target(), 1);
                *settlement
            }
            Err(NotStarted::Released) => {
                self.shared.limiter.release(slot.target(), 1);
                self.metrics.released.inc();
                Settlement::without_attempt(claimed.claim.clone(), SettleOutcome::Released)
            }
        };
        drop(slot);

        let message = &claimed.message;
        // The consumer of a deferred message cannot nack or extend before the deferral is stored.
        let is_deferred = matches!(settlement.outcome, SettleOutcome::Extend { .. });
        settlement.urgent = is_deferred
            || message.ordering_key.is_some()
            || message.keeps_reply()
            || self.is_tenant_limited(&claimed);
        self.submit(settlement);

        // The next trial needs its time, or the tenant's other messages may go.
        if is_trial || self.shared.is_tenant_paused(&claimed) {
            self.shared.poll_now();
        }
    }

    /// Whether the next message of its tenant may be waiting for this claim to end.
    fn is_tenant_limited(&self, claimed: &Claimed) -> bool {
        let has_limit = |service: Arc<Service>| service.delivery.tenant_concurrency.is_some();
        claimed.flow.tenant().is_some() && self.shared.service(&claimed.message.target).is_some_and(has_limit)
    }

    /// Makes a message a dead letter without another attempt, because its consumer's leases have used up its
    /// retries, or its service allows fewer than before.
    fn exhaust(&self, claim: Claim, target: &ServiceName, error: Option<Arc<str>>) -> Settlement {
        self.shared.limiter.release(target, 1);
        Settlement::without_attempt(claim, self.dead_letter(target, DeadReason::Exhausted, error))
    }

    /// Passes a result to the settler, which outlives every attempt.
    fn submit(&self, settlement: Settlement) {
        self.shared.pending_results.add(settlement.claim.lease_end);
        let _ = self.settle.send(settlement);
    }

    /// Releases an unused claim.
    pub(super) fn release(&self, claimed: Claimed) {
        self.metrics.released.inc();
        self.submit(Settlement::without_attempt(claimed.claim, SettleOutcome::Released));
    }

    /// Checks once more whether to send the request, because time may have passed since the claim was
    /// requested.
    fn prepare(
        &self,
        claimed: &Claimed,
        slot: &SlotGuard,
    ) -> Result<(PreparedAttempt, CallGuard), NotStarted> {
        let now = self.shared.clock.now();
        if claimed.message.expires_at.is_some_and(|end| end <= now) {
            return Err(NotStarted::Expired);
        }
        let service = self.shared.service(slot.target()).ok_or(NotStarted::Released)?;
        if self.abort.is_cancelled() || self.shared.may_call(&service) != Admission::Allowed {
            return Err(NotStarted::Released);
        }
        if let Some(settlement) = self.shared.settlement_if_withheld(claimed) {
            return Err(NotStarted::Withheld(Box::new(settlement)));
        }
        if let Some(settlement) = self.shared.settlement_if_publication(claimed) {
            if let SettleOutcome::Dead(reason) = settlement.outcome {
                self.dead_letter(slot.target(), reason, settlement.error.clone());
            }
            return Err(NotStarted::Withheld(Box::new(settlement)));
        }
        if claimed.retry_count > self.allowed_retries(claimed, &service) {
            return Err(NotStarted::Exhausted);
        }
        // The attempt gets its full time even if the message expires meanwhile. Otherwise, the target would
        // count as failing only because the hub did not wait for its response.
        let timeout = Duration::from_millis(u64::from(service.delivery.timeout_ms));
        // After the end of the claim, another node could deliver the same message.
        if claimed.claim.lease_end.since(now) < timeout {
            return Err(NotStarted::Released);
        }
        // Like a retry, a test or the trial of a tenant adds nothing to the budget of retries, and is not the
        // trial of an instance.
        let is_trial = slot.is_trial();
        let is_retry = claimed.retry_count > 0
            || claimed.last_error.is_some()
            || claimed.message.id.is_test()
            || is_trial;
        let guard = self.shared.breakers.try_acquire(&service, is_retry).ok_or(NotStarted::Released)?;
        let timeout = guard.deadline().map_or(timeout, |end| end.since(now).min(timeout));
        let instance = self.choose_instance(&service, claimed, &guard).ok_or(NotStarted::Released)?;
        let span = self.tracer.as_deref().map(|tracer| span(tracer, claimed));
        Ok((PreparedAttempt { service, instance, timeout, started_at: now, is_trial, span }, guard))
    }

    fn allowed_retries(&self, claimed: &Claimed, service: &Service) -> u32 {
        service.retry.allowed_retries(claimed.message.max_retries, *self.max_retries.get())
    }

    fn choose_instance(&self, service: &Service, claimed: &Claimed, guard: &CallGuard) -> Option<Instance> {
        let failed = self.failed_instances.get(claimed.message.id);
        let table = self.shared.table.lock();
        let target = table.target(&service.name);
        let now = self.shared.clock.instant();
        let load = |id: &InstanceId| {
            target.map_or_else(InstanceLoad::default, |target| target.instances.load(id, now))
        };
        let random_below = |bound| self.ids.random_below(bound);
        let was_unreadable = claimed.last_error.as_deref().and_then(Unreadable::from_description).is_some();
        let earlier = EarlierAttempts { failed: &failed, retries: claimed.retry_count, was_unreadable };
        self.shared.breakers.choose_instance(service, Some(guard), earlier, load, random_below).cloned()
    }

    async fn attempt(
        &self,
        claimed: &Claimed,
        slot: &SlotGuard,
        prepared: PreparedAttempt,
        guard: CallGuard,
    ) -> Settlement {
        // A test changes nothing for other messages, so the breaker and the record of the instance leave it
        // out.
        let counts = !claimed.message.id.is_test();
        // But if the test is the breaker's probe, it reports its end: otherwise, the probe would seem to have
        // been cut off.
        let guard = Some(guard).filter(|guard| counts || guard.deadline().is_some());
        // A paused tenant's call that hangs must not make its instance look unresponsive.
        let mut instance_guard =
            (counts && !prepared.is_trial).then(|| InstanceGuard::start(slot, prepared.instance.id.clone()));
        self.metrics.in_flight.inc();
        let sent_at = self.shared.clock.instant();
        let (result, maybe_sent) = self.call(claimed, &prepared).await;
        let took = self.shared.clock.instant().saturating_duration_since(sent_at);
        self.metrics.in_flight.dec();
        match (&result, &mut instance_guard) {
            (Some(Ok(FullResponse { response, .. })), Some(instance_guard)) => {
                instance_guard.set_response(ResponseSummary {
                    took,
                    is_success: (200..300).contains(&response.status),
                });
            }
            // The other requests at this instance will probably get no response either.
            (Some(Err(TransportError::Timeout)), Some(instance_guard))
                if instance_guard.is_unresponsive(&prepared.service) =>
            {
                self.shared.breakers.eject(&prepared.service, &prepared.instance);
            }
            _ => {}
        }

        let is_server_error = matches!(&result, Some(Ok(full)) if full.response.status >= 500);
        let awaits_earlier_call =
            instance_guard.is_some_and(|guard| is_server_error && guard.has_earlier_call(&prepared.service));
        match result {
            Some(result) => self.complete(claimed, prepared, guard, result, took, awaits_earlier_call),
            None if maybe_sent => self.complete_cancelled(claimed, prepared, took),
            None => {
                self.metrics.released.inc();
                Settlement::without_attempt(claimed.claim.clone(), SettleOutcome::Released)
            }
        }
    }

    /// Returns the response, or `None` if the attempt was cancelled, and whether the request may have left.
    async fn call(
        &self,
        claimed: &Claimed,
        prepared: &PreparedAttempt,
    ) -> (Option<Result<FullResponse, TransportError>>, bool) {
        let Some(call) = self.request(claimed, prepared) else {
            // The instance's URL is not valid.
            return (Some(Err(TransportError::NameNotFound)), false);
        };
        let send_state = call.send_state.clone();
        let span = prepared.span.as_deref();
        if let Some(span) = span {
            trace_request(span, &call);
        }
        let body_wait = if claimed.message.keeps_reply() { BodyWait::Whole } else { BodyWait::Brief };
        tokio::select! {
            result = self.outbound.exchange(call, body_wait) => {
                let status = result.as_ref().map(|full| full.response.status).map_err(|error| *error);
                if let Some(span) = span {
                    trace_response(span, status);
                }
                (Some(result), send_state.maybe_sent())
            }
            () = self.abort.cancelled() => {
                if let Some(span) = span {
                    span.fail("given_up");
                }
                (None, send_state.maybe_sent())
            }
        }
    }

    fn request(&self, claimed: &Claimed, prepared: &PreparedAttempt) -> Option<Call> {
        let context = prepared.span.as_ref().map(|span| span.context());
        let delivery = Delivery {
            message: &claimed.message,
            attempt: claimed.claim.attempt,
            snoozes: claimed.snoozes,
            service: &prepared.service,
            instance: &prepared.instance,
            now: self.shared.clock.moment(),
            context: context.as_deref().or(claimed.message.traceparent.as_deref()),
        };
        delivery.to_call(prepared.timeout)
    }

    /// Stops calling the instance for a while if its response asks for that, or after a fault of the hub
    /// itself.
    fn apply_cooldown(&self, prepared: &PreparedAttempt, classified: &AttemptResult, now: Timestamp) {
        let cooldown = if classified.attempt == AttemptOutcome::HubFault {
            Some((LOCAL_FAULT_COOLDOWN, CooldownCause::HubFault))
        } else {
            classified.cooldown.map(|duration| (duration, CooldownCause::Throttled))
        };
        if let Some((duration, cause)) = cooldown {
            let cooldown = Cooldown { until: now.plus(duration), cause };
            self.shared.breakers.cool_down(&prepared.service, &prepared.instance, cooldown);
        }
    }

    /// The snooze that a response asks for. `Hub-Unreadable` takes precedence, as in a nack.
    fn requested_snooze(claimed: &Claimed, response: &CallResponse) -> Option<Snooze> {
        let value = response.snooze.as_ref().filter(|_| response.unreadable.is_none())?;
        Some(Snooze::parse(value.as_bytes(), !claimed.message.id.is_test()))
    }

    /// Interprets a response or a failure by the service's rules for retries.
    fn classify_result(
        &self,
        claimed: &Claimed,
        service: &Service,
        result: &Result<CallResponse, TransportError>,
        target_response: &TargetResponse,
        snooze: Option<Snooze>,
        now: Timestamp,
    ) -> AttemptResult {
        let policy = &service.retry;
        let max_retries = self.allowed_retries(claimed, service);
        let retries_done = claimed.retry_count;
        let random_below = |bound| self.ids.random_below(bound);

        if let Some(snooze) = snooze {
            return AttemptResult::from_snooze(snooze, policy, retries_done, max_retries, now, random_below);
        }
        match result {
            Ok(CallResponse { defer: Some(value), .. }) => {
                let deferral = Deferral::parse(value);
                AttemptResult::from_deferral(deferral, policy, retries_done, max_retries, now, random_below)
            }
            Ok(CallResponse { unreadable: Some(value), status, .. }) => {
                let part = Unreadable::parse(value.as_bytes());
                let extras = claimed.message.extras.as_deref();
                let age = now.since(claimed.message.created_at);
                let state =
                    RetryState { extras, age, attempt: claimed.claim.attempt, retries_done, max_retries };
                AttemptResult::from_unreadable(part, *status, state, policy, now, random_below)
            }
            _ => AttemptResult::from_response(
                target_response,
                policy,
                retries_done,
                max_retries,
                now,
                random_below,
            ),
        }
    }

    /// Decides whether an ambiguous failure counts against the service, by what the message and the service
    /// did before.
    fn attribute(
        &self,
        classified: AttemptResult,
        claimed: &Claimed,
        service: &Service,
        guard: &CallGuard,
        now: Timestamp,
    ) -> AttemptResult {
        let subject = call_subject(claimed, &classified);
        // The count of retries may stand still, so the backoff grows with the attempts.
        let step = claimed.claim.attempt.saturating_sub(1);
        let backoff_end =
            || now.plus(service.retry.backoff(step, None, |bound| self.ids.random_below(bound)));
        classified.with_recurrence(guard.record_ambiguous(service, &subject), backoff_end)
    }

    /// Decides what a 410 means for its message, and pauses the service if it is gone.
    fn on_gone(
        &self,
        claimed: &Claimed,
        prepared: &PreparedAttempt,
        classified: &AttemptResult,
        now: Timestamp,
    ) -> SettleOutcome {
        let message = &claimed.message;
        let is_repeat = claimed.last_error == classified.error;
        let last_success = self.shared.breakers.last_success(&prepared.service);
        match GoneScope::classify(&prepared.service, message.created_at, is_repeat, last_success, now) {
            GoneScope::Undecided { until } => SettleOutcome::RetryAt { at: until, counted: false },
            GoneScope::Service => {
                self.gone.pause(&prepared.service, &prepared.instance, message.id);
                SettleOutcome::RetryAt { at: now.plus(GONE_RETRY_DELAY), counted: false }
            }
            GoneScope::Message => {
                self.dead_letter(&prepared.service.name, DeadReason::Gone, classified.error.clone())
            }
        }
    }

    /// Makes the message a dead letter, and logs that.
    fn dead_letter(
        &self,
        service: &ServiceName,
        reason: DeadReason,
        error: Option<Arc<str>>,
    ) -> SettleOutcome {
        // The receiver outlives every attempt.
        let _ = self.dead.send(DeadLetterEvent { service: service.clone(), reason, count: 1, error });
        SettleOutcome::Dead(reason)
    }

    /// Applies a response or a failure to the message and to the target. A test does not affect the target,
    /// and has a `guard` only if it is the breaker's probe.
    fn complete(
        &self,
        claimed: &Claimed,
        prepared: PreparedAttempt,
        guard: Option<CallGuard>,
        result: Result<FullResponse, TransportError>,
        took: Duration,
        awaits_earlier_call: bool,
    ) -> Settlement {
        let is_whole =
            |full: &&FullResponse| claimed.message.keeps_reply() && full.body_end == BodyEnd::Complete;
        let reply =
            result.as_ref().ok().filter(is_whole).and_then(|full| {
                reply_text(&full.response.body, full.content_type.as_ref().map(AsRef::as_ref))
            });
        let result = result.map(|full| full.response);
        let Moment { time: now, date } = self.shared.clock.moment();
        let snooze = result.as_ref().ok().and_then(|response| Self::requested_snooze(claimed, response));
        let target_response = match &result {
            Ok(response) => TargetResponse::Http {
                status: response.status,
                retry_after: match snooze {
                    // `Hub-Snooze` overrides `Retry-After`.
                    Some(snooze) => snooze.delay(),
                    None => response.retry_after.as_deref().and_then(|value| retry_after(value, date)),
                },
            },
            Err(error) => TargetResponse::Failed(*error),
        };
        let mut classified =
            self.classify_result(claimed, &prepared.service, &result, &target_response, snooze, now);
        let policy = &prepared.service.retry;
        let requested_delay = match target_response {
            TargetResponse::Http { retry_after, .. } if classified.unreadable.is_none() => retry_after,
            _ => None,
        };
        let is_test = claimed.message.id.is_test();
        if let Some(guard) = guard.as_ref().filter(|_| !is_test && classified.evidence == Evidence::Ambiguous)
        {
            classified = self.attribute(classified, claimed, &prepared.service, guard, now);
        }

        // A 410 pauses the service, and must not pass for a success after the service is resumed.
        let is_counted = !is_test && classified.outcome != Outcome::Gone;
        let evidence = |observed| if is_counted { observed } else { Evidence::NotCounted };
        let call = breaker::CallSample::new(evidence(classified.evidence), took, requested_delay, policy);
        let load = if classified.is_declined() {
            // No work was done, so its latency would make the other messages look queued.
            LoadSignal::Unknown
        } else {
            LoadSignal::new(&target_response, call.evidence, took)
        };
        let tenant =
            is_counted.then(|| tenant_call(claimed, &prepared, &target_response, &classified)).flatten();
        let details =
            CallDetails { at_instance: evidence(classified.at_instance), load, awaits_earlier_call, tenant };
        let CallEnd { others_first, is_stray_rejection } =
            guard.map(|guard| guard.finish_with(&call, details)).unwrap_or_default();
        // A stray 429 that names no time is no reason to stop the other messages.
        if is_stray_rejection {
            classified.cooldown = None;
        }
        if !is_test {
            self.apply_cooldown(&prepared, &classified, now);
        }

        let mut honours_retry_after = false;
        let outcome = match classified.outcome {
            Outcome::Deferred { until } if !is_test => {
                self.metrics.deferred(&prepared.service.name, took);
                return Settlement::without_attempt(claimed.claim.clone(), SettleOutcome::Extend { until });
            }
            // A test shows that the target takes messages, and does not wait for its work.
            Outcome::Delivered | Outcome::Deferred { .. } => {
                self.metrics.delivered(&prepared.service.name, now.since(claimed.message.created_at));
                SettleOutcome::Delivered
            }
            Outcome::RetryAt { at, .. } if classified.is_snoozed => {
                let at = at.max(now.plus(self.shared.min_backoff(&claimed.message)));
                return Settlement {
                    claim: claimed.claim.clone(),
                    outcome: SettleOutcome::RetryAt { at, counted: false },
                    attempt: Some(self.snooze_record(claimed, prepared, result, took)),
                    error: classified.error,
                    urgent: false,
                };
            }
            Outcome::RetryAt { at, counted } => {
                if claimed.message.ordering_key.is_some() {
                    self.metrics.key_blocked(&prepared.service.name);
                }
                if prepared.service.instances.len() > 1 {
                    self.failed_instances.insert(claimed.message.id, prepared.instance.id.clone());
                }

                // The delay that an instance asks for does not hold for the others: they may get the message
                // earlier.
                let for_all = classified.cooldown.is_none()
                    || self.shared.breakers.cooldown(&prepared.service).is_some();
                honours_retry_after = for_all && requested_delay.is_some();
                let random_below = |bound| self.ids.random_below(bound);
                let at = if for_all {
                    at
                } else {
                    now.plus(policy.backoff(claimed.retry_count, None, random_below))
                };

                let at = others_first.map_or(at, |others_first| at.max(others_first));
                let at =
                    self.retry_time(claimed, &prepared.service, &classified, at, honours_retry_after, now);
                SettleOutcome::RetryAt { at, counted }
            }
            // A failed test leaves no dead letter, so there is nothing to log.
            Outcome::Gone if is_test => SettleOutcome::Dead(DeadReason::Gone),
            Outcome::DeadLetter(reason) if is_test => SettleOutcome::Dead(reason),
            Outcome::Gone => self.on_gone(claimed, &prepared, &classified, now),
            Outcome::DeadLetter(reason) => {
                self.dead_letter(&prepared.service.name, reason, classified.error.clone())
            }
        };
        let mut attempt = self.attempt_record(claimed, prepared, classified.attempt, result, took);
        if honours_retry_after {
            attempt.error_class = Some(Attempt::RETRY_AFTER.into());
        } else if let Some(part) = classified.unreadable {
            attempt.error_class = Some(part.error_class().into());
        }
        if claimed.message.keeps_reply()
            && matches!(classified.attempt, AttemptOutcome::Delivered | AttemptOutcome::Rejected)
        {
            keep_reply(&mut attempt, reply);
        }
        Settlement {
            claim: claimed.claim.clone(),
            outcome,
            attempt: Some(attempt),
            error: classified.error,
            urgent: false,
        }
    }

    /// When a message is retried whose backoff ends `at`. `is_requested`: whether the target has asked for
    /// that time.
    fn retry_time(
        &self,
        claimed @ Claimed { message, .. }: &Claimed,
        service: &Service,
        classified: &AttemptResult,
        mut at: Timestamp,
        is_requested: bool,
        now: Timestamp,
    ) -> Timestamp {
        // The budget protects a target that fails. Messages that it declines, or those of a paused tenant,
        // would use it up, and delay the retries of others.
        let is_exempt = classified.is_declined() || self.shared.is_tenant_paused(claimed);
        if classified.attempt != AttemptOutcome::HubFault && !is_exempt {
            at = at.max(now.plus(self.shared.breakers.reserve_retry(service)));
        }
        if !is_requested {
            at = retry_before_expiry(at, message.created_at, message.expires_at, now);
        }

        at.max(now.plus(self.shared.min_backoff(message)))
    }

    /// Ends an attempt that was cancelled when its request may already have left. The message is attempted
    /// again, and this attempt does not count as a retry. Its record shows that the target may have got the
    /// message.
    fn complete_cancelled(&self, claimed: &Claimed, prepared: PreparedAttempt, took: Duration) -> Settlement {
        let outcome = SettleOutcome::RetryAt { at: self.shared.clock.now(), counted: false };
        let result = Err(TransportError::Broken);
        let attempt = self.attempt_record(claimed, prepared, AttemptOutcome::NoAnswer, result, took);
        let error = Some("the hub stopped before the target answered".into());
        Settlement { claim: claimed.claim.clone(), outcome, attempt: Some(attempt), error, urgent: false }
    }

    fn attempt_record(
        &self,
        claimed: &Claimed,
        prepared: PreparedAttempt,
        outcome: AttemptOutcome,
        result: Result<CallResponse, TransportError>,
        took: Duration,
    ) -> Attempt {
        self.metrics.attempted(&prepared.service.name, outcome, took);
        if !claimed.message.id.is_test() {
            self.stats.count_attempt(&claimed.message.flow(), outcome, Some(took));
        }
        if let Some(span) = prepared.span {
            span.set("hub.outcome", outcome.into_str().into());
        }
        let number = claimed.claim.attempt;
        attempt_record((number, self.node), prepared.instance.id, prepared.started_at, outcome, result, took)
    }

    /// Like [`Self::attempt_record`]. The statistics know only deliveries and failures, so they leave it out.
    fn snooze_record(
        &self,
        claimed: &Claimed,
        prepared: PreparedAttempt,
        result: Result<CallResponse, TransportError>,
        took: Duration,
    ) -> Attempt {
        let PreparedAttempt { service, instance, started_at, span, .. } = prepared;
        self.metrics.snoozed(&service.name, took);
        if let Some(span) = span {
            span.set("hub.outcome", Attempt::SNOOZED.into());
        }

        let made = (claimed.claim.attempt, self.node);
        let attempt = attempt_record(made, instance.id, started_at, AttemptOutcome::Failed, result, took);
        Attempt { error_class: Some(Attempt::SNOOZED.into()), ..attempt }
    }
}

fn call_subject(claimed: &Claimed, classified: &AttemptResult) -> CallSubject {
    CallSubject {
        id: claimed.message.id.0,
        created_at: claimed.message.created_at,
        is_repeat: claimed.last_error == classified.error,
    }
}

/// `None` if the store knows of no tenant, and so could not skip its messages.
fn tenant_call<'a>(
    claimed: &'a Claimed,
    prepared: &'a PreparedAttempt,
    response: &TargetResponse,
    classified: &AttemptResult,
) -> Option<TenantCall<'a>> {
    Some(TenantCall {
        tenant: claimed.flow.tenant()?,
        name: claimed.message.tenant()?,
        subject: call_subject(claimed, classified),
        instance: &prepared.instance.id,
        is_trial: prepared.is_trial,
        outcome: TenantOutcome::new(response, classified),
    })
}

fn span(tracer: &dyn Tracer, claimed: &Claimed) -> Arc<dyn Span> {
    let message = &claimed.message;
    let span =
        tracer.begin(format!("deliver {}", message.target), SpanKind::Client, message.traceparent.as_deref());
    span.set("messaging.system", "message-hub".into());
    span.set("messaging.operation.name", "deliver".into());
    span.set("messaging.destination.name", message.target.as_str().into());
    span.set("messaging.message.id", message.id.to_string().into());
    span.set("hub.attempt", i64::from(claimed.claim.attempt).into());
    span
}

pub(super) fn attempt_record(
    (number, node): (u32, NodeId),
    instance: InstanceId,
    started_at: Timestamp,
    outcome: AttemptOutcome,
    result: Result<CallResponse, TransportError>,
    took: Duration,
) -> Attempt {
    let (http_status, error_class, response) = match result {
        Ok(response) => (Some(response.status), None, body_text(&response.body)),
        Err(error) => (None, Some(error.into_str().into()), None),
    };
    let duration_ms = u32::try_from(took.as_millis()).unwrap_or(u32::MAX);
    let instance = Some(instance);
    Attempt { number, node, instance, started_at, duration_ms, outcome, http_status, error_class, response }
}

/// Makes the response of an attempt a reply: all of its body, or none of it.
fn keep_reply(attempt: &mut Attempt, body: Option<Arc<str>>) {
    attempt.error_class = body.is_none().then(|| Attempt::REPLY_CUT.into());
    attempt.response = body.filter(|body| !body.is_empty());
}

/// The start of the target's response as text. Replaces NUL and whatever is not UTF-8.
fn body_text(body: &[u8]) -> Option<Arc<str>> {
    if body.is_empty() {
        return None;
    }
    let text = String::from_utf8_lossy(body.get(..MAX_KEPT_BODY).unwrap_or(body));
    Some(if text.contains('\0') { text.replace('\0', "\u{fffd}").into() } else { text.into() })
}
