//! Makes one attempt: checks again that the target may be called, sends the request, interprets the answer, and remembers which
//! instance failed.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use hub_core::breaker::{self, Subject};
use hub_core::current::Current;
use hub_core::delivery::{
    Admission, AttemptOutcome, DeadReason, Evidence, Outcome, Reaction, SettleOutcome, Settlement,
    TargetAnswer, TransportError,
};
use hub_core::id::{InstanceId, MessageId, NodeId};
use hub_core::message::Attempt;
use hub_core::outlier::{Cooldown, CooldownCause, Load};
use hub_core::port::{Claimed, IdSource, Span, SpanKind, Tracer};
use hub_core::registry::{Instance, Service};
use hub_core::time::{Moment, Timestamp};
use hub_outbound::delivery::Delivery;
use hub_outbound::{Answer, Call, Outbound, answered, asked, retry_after};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::mpsc::UnboundedSender;
use tokio_util::sync::CancellationToken;

use super::gone::{Teller, Verdict};
use super::metrics::Metrics;
use super::shared::{AtInstance, Held, Shared};
use super::slots::Response;
use crate::worker::breaker::Begun;
use crate::worker::dead_letters::DeadLetters;

/// After a fault of the hub itself (name server down, address not allowed, out of file handles), this node does not call the
/// instance for this long. Otherwise, every waiting message would run into the same fault.
const FAULT_PAUSE: Duration = Duration::from_secs(5);

/// How long a message waits after its target has answered 410 (Gone). By then, the target is paused.
const GONE_PAUSE: Duration = Duration::from_secs(1);

pub(super) struct Attempter {
    pub(super) shared: Arc<Shared>,
    pub(super) outbound: Outbound,
    pub(super) ids: Arc<dyn IdSource>,
    pub(super) node: NodeId,
    pub(super) tracer: Option<Arc<dyn Tracer>>,
    pub(super) metrics: Arc<Metrics>,
    pub(super) max_retries: Current<u8>,
    /// Cancels attempts in progress.
    pub(super) abort: CancellationToken,
    pub(super) settle: UnboundedSender<Settlement>,
    pub(super) gone: Teller,
    pub(super) dead: UnboundedSender<DeadLetters>,
    pub(super) failures: Failures,
}

/// Why an attempt did not start.
enum NotStarted {
    Expired,
    Released,
}

/// Everything an attempt needs.
struct Ready {
    service: Arc<Service>,
    instance: Instance,
    timeout: Duration,
    started_at: Timestamp,
    /// The span of the attempt, if there is a trace collector. It ends when this is dropped.
    span: Option<Arc<dyn Span>>,
}

impl Attempter {
    /// Attempts one claimed message and passes the result to the settler. The slot is free as soon as the target has answered.
    pub(super) async fn run(self: Arc<Self>, claimed: Claimed, held: Held) {
        let settlement = match self.prepare(&claimed, &held) {
            Ok((ready, begun)) => self.attempt(&claimed, &held, ready, begun).await,
            Err(NotStarted::Expired) => unused(claimed.claim, SettleOutcome::Expired),
            Err(NotStarted::Released) => {
                self.shared.pace.put_back(held.target(), 1);
                self.metrics.released.inc();
                unused(claimed.claim, SettleOutcome::Released)
            }
        };
        drop(held);
        self.end(settlement);
    }

    /// Passes a result to the settler, which outlives every attempt.
    fn end(&self, settlement: Settlement) {
        self.shared.unwritten.add(settlement.claim.lease_end);
        let _ = self.settle.send(settlement);
    }

    /// Releases an unused claim.
    pub(super) fn release(&self, claimed: Claimed) {
        self.metrics.released.inc();
        self.end(unused(claimed.claim, SettleOutcome::Released));
    }

    /// Checks once more whether to send the request, because time may have passed since the claim was requested.
    fn prepare(&self, claimed: &Claimed, held: &Held) -> Result<(Ready, Begun), NotStarted> {
        let now = self.shared.clock.now();
        if claimed.message.expires_at.is_some_and(|end| end <= now) {
            return Err(NotStarted::Expired);
        }
        let service = self.shared.service(held.target()).ok_or(NotStarted::Released)?;
        if self.abort.is_cancelled() || self.shared.may_call(&service) != Admission::Yes {
            return Err(NotStarted::Released);
        }
        // The attempt gets its full time even if the message expires meanwhile. Otherwise, the target would count as failing only
        // because the hub did not wait for its answer.
        let timeout = Duration::from_millis(u64::from(service.delivery.timeout_ms));
        // After the end of the lease, another node could deliver the same message.
        if claimed.claim.lease_end.since(now) < timeout {
            return Err(NotStarted::Released);
        }
        // Like a retry, a test adds nothing to the budget of retries, and is not the trial of an instance.
        let is_retry =
            claimed.retry_count > 0 || claimed.last_error.is_some() || claimed.message.id.is_test();
        let begun = self.shared.breakers.begin(&service, is_retry).ok_or(NotStarted::Released)?;
        let timeout = begun.end_by().map_or(timeout, |end| end.since(now).min(timeout));
        let instance = self.choose(&service, claimed, &begun).ok_or(NotStarted::Released)?;
        let span = self.tracer.as_deref().map(|tracer| span(tracer, claimed));
        Ok((Ready { service, instance, timeout, started_at: now, span }, begun))
    }

    fn choose(&self, service: &Service, claimed: &Claimed, begun: &Begun) -> Option<Instance> {
        let failed = self.failures.take(claimed.message.id);
        let table = self.shared.table();
        let target = table.target(&service.name);
        let now = self.shared.clock.instant();
        let load =
            |id: &InstanceId| target.map_or_else(Load::default, |target| target.instances.load(id, now));
        let below = |bound| self.ids.below(bound);
        let retries = claimed.retry_count;
        self.shared.breakers.choose(service, Some(begun), failed.as_ref(), retries, load, below).cloned()
    }

    async fn attempt(&self, claimed: &Claimed, held: &Held, ready: Ready, begun: Begun) -> Settlement {
        // A test changes nothing for other messages, so the breaker and the record of the instance leave it out.
        let counts = !claimed.message.id.is_test();
        // But if the test is the breaker's probe, it reports its end: otherwise, the probe would seem to have been cut off.
        let begun = Some(begun).filter(|begun| counts || begun.end_by().is_some());
        let mut at = counts.then(|| AtInstance::start(held, ready.instance.id.clone()));
        self.metrics.in_flight.inc();
        let left_at = self.shared.clock.instant();
        let (answer, departed) = self.call(claimed, &ready).await;
        let took = self.shared.clock.instant().saturating_duration_since(left_at);
        self.metrics.in_flight.dec();
        match (&answer, &mut at) {
            (Some(Ok(answer)), Some(at)) => {
                at.answered(Response { took, is_success: (200..300).contains(&answer.status) });
            }
            // The other requests at this instance will probably get no answer either.
            (Some(Err(TransportError::Timeout)), Some(at)) if at.is_lost(&ready.service) => {
                self.shared.breakers.leave_out(&ready.service, &ready.instance);
            }
            _ => {}
        }
        match answer {
            Some(answer) => self.ended(claimed, ready, begun, answer, took),
            None if departed => self.cut_short(claimed, ready, took),
            None => {
                self.metrics.released.inc();
                unused(claimed.claim.clone(), SettleOutcome::Released)
            }
        }
    }

    /// Returns the answer, or `None` if the attempt was cancelled, and whether the request may have left.
    async fn call(&self, claimed: &Claimed, ready: &Ready) -> (Option<Result<Answer, TransportError>>, bool) {
        let Some(call) = self.request(claimed, ready) else {
            // The instance's URL is not valid.
            return (Some(Err(TransportError::NameNotFound)), false);
        };
        let departure = call.departure.clone();
        let span = ready.span.as_deref();
        if let Some(span) = span {
            asked(span, &call);
        }
        tokio::select! {
            answer = self.outbound.call(call) => {
                let status = answer.as_ref().map(|answer| answer.status).map_err(|error| *error);
                if let Some(span) = span {
                    answered(span, status);
                }
                (Some(answer), departure.has_left())
            }
            () = self.abort.cancelled() => {
                if let Some(span) = span {
                    span.fail("given_up");
                }
                (None, departure.has_left())
            }
        }
    }

    fn request(&self, claimed: &Claimed, ready: &Ready) -> Option<Call> {
        let context = ready.span.as_ref().map(|span| span.context());
        let delivery = Delivery {
            message: &claimed.message,
            attempt: claimed.claim.attempt,
            service: &ready.service,
            instance: &ready.instance,
            now: self.shared.clock.moment(),
            context: context.as_deref().or(claimed.message.traceparent.as_deref()),
        };
        delivery.call(ready.timeout)
    }

    /// Stops calling the instance for a while if its answer asks for that, or after a fault of the hub itself.
    fn pause(&self, ready: &Ready, reaction: &Reaction, now: Timestamp) {
        let cooldown = if reaction.attempt == AttemptOutcome::HubFault {
            Some((FAULT_PAUSE, CooldownCause::HubFault))
        } else {
            reaction.cooldown.map(|pause| (pause, CooldownCause::Asked))
        };
        if let Some((pause, cause)) = cooldown {
            let cooldown = Cooldown { until: now.plus(pause), cause };
            self.shared.breakers.leave_alone(&ready.service, &ready.instance, cooldown);
        }
    }

    /// Interprets an answer or a failure by the service's rules for retries.
    fn react(
        &self,
        claimed: &Claimed,
        service: &Service,
        answer: &Result<Answer, TransportError>,
        heard: &TargetAnswer,
        now: Timestamp,
    ) -> Reaction {
        let policy = &service.retry;
        let max_retries = claimed.message.max_retries.or(policy.max_retries);
        let max_retries = u32::from(max_retries.unwrap_or_else(|| *self.max_retries.get()));
        let retries_done = claimed.retry_count;
        let below = |bound| self.ids.below(bound);
        match answer {
            Ok(answer) if answer.deferred => {
                Reaction::to_deferral(policy, retries_done, max_retries, now, below)
            }
            _ => Reaction::to(heard, policy, retries_done, max_retries, now, below),
        }
    }

    /// Decides whether an ambiguous failure counts against the service, by what the message and the service did before.
    fn attribute(
        &self,
        reaction: Reaction,
        claimed: &Claimed,
        service: &Service,
        begun: &Begun,
        now: Timestamp,
    ) -> Reaction {
        let subject = Subject {
            id: claimed.message.id.0,
            created_at: claimed.message.created_at,
            is_repeat: claimed.last_error == reaction.error,
        };
        // The count of retries may stand still, so the backoff grows with the attempts.
        let step = claimed.claim.attempt.saturating_sub(1);
        let backoff_end = || now.plus(service.retry.delay(step, None, |bound| self.ids.below(bound)));
        reaction.given(begun.record_ambiguous(service, &subject), backoff_end)
    }

    /// Decides what a 410 means for its message, and pauses the service if it is gone.
    fn on_gone(
        &self,
        claimed: &Claimed,
        ready: &Ready,
        reaction: &Reaction,
        now: Timestamp,
    ) -> SettleOutcome {
        let message = &claimed.message;
        let is_repeat = claimed.last_error == reaction.error;
        let last_success = self.shared.breakers.last_success(&ready.service);
        match Verdict::of(&ready.service, message.created_at, is_repeat, last_success, now) {
            Verdict::Undecided { until } => SettleOutcome::RetryAt { at: until, counted: false },
            Verdict::Service
                if self.gone.pause(&self.shared, &ready.service, &ready.instance, message.id) =>
            {
                SettleOutcome::RetryAt { at: now.plus(GONE_PAUSE), counted: false }
            }
            Verdict::Service | Verdict::Message => self.give_up(&ready.service, DeadReason::Gone, reaction),
        }
    }

    /// Makes the message a dead letter, and logs that.
    fn give_up(&self, service: &Service, reason: DeadReason, reaction: &Reaction) -> SettleOutcome {
        let service = service.name.clone();
        // The receiver outlives every attempt.
        let _ = self.dead.send(DeadLetters { service, reason, count: 1, error: reaction.error.clone() });
        SettleOutcome::Dead(reason)
    }

    /// Applies an answer or a failure to the message and to the target. A test does not affect the target, and has a `begun`
    /// only if it is the breaker's probe.
    fn ended(
        &self,
        claimed: &Claimed,
        ready: Ready,
        begun: Option<Begun>,
        answer: Result<Answer, TransportError>,
        took: Duration,
    ) -> Settlement {
        let Moment { time: now, date } = self.shared.clock.moment();
        let heard = match &answer {
            Ok(answer) => TargetAnswer::Http {
                status: answer.status,
                retry_after: answer.retry_after.as_deref().and_then(|value| retry_after(value, date)),
            },
            Err(error) => TargetAnswer::Failed(*error),
        };
        let mut reaction = self.react(claimed, &ready.service, &answer, &heard, now);
        let policy = &ready.service.retry;
        let asked = if let TargetAnswer::Http { retry_after, .. } = heard { retry_after } else { None };
        let is_test = claimed.message.id.is_test();
        if let Some(begun) = begun.as_ref().filter(|_| !is_test && reaction.evidence == Evidence::Ambiguous) {
            reaction = self.attribute(reaction, claimed, &ready.service, begun, now);
        }
        // A 410 pauses the service, and must not pass for a success after the service is resumed.
        let is_counted = !is_test && reaction.outcome != Outcome::Gone;
        let evidence = |said| if is_counted { said } else { Evidence::NotCounted };
        let call = breaker::Call::new(evidence(reaction.evidence), took, asked, policy);
        let after_others = begun.and_then(|begun| begun.finish_at(&call, evidence(reaction.at_instance)));
        if !is_test {
            self.pause(&ready, &reaction, now);
        }
        let mut waits_as_asked = false;
        let outcome = match reaction.outcome {
            Outcome::Delivered => {
                self.metrics.delivered(&ready.service.name, now.since(claimed.message.created_at));
                SettleOutcome::Delivered
            }
            Outcome::RetryAt { at, counted } => {
                if ready.service.instances.len() > 1 {
                    self.failures.remember(claimed.message.id, ready.instance.id.clone());
                }
                // The pause that an instance asks for does not hold for the others: they may get the message earlier.
                let for_all =
                    reaction.cooldown.is_none() || self.shared.breakers.cooldown(&ready.service).is_some();
                waits_as_asked = for_all && asked.is_some();
                let below = |bound| self.ids.below(bound);
                let at = if for_all { at } else { now.plus(policy.delay(claimed.retry_count, None, below)) };
                let has_called = reaction.attempt != AttemptOutcome::HubFault;
                let in_budget = has_called.then(|| now.plus(self.shared.breakers.book_retry(&ready.service)));
                let at = [in_budget, after_others].into_iter().flatten().fold(at, Timestamp::max);
                SettleOutcome::RetryAt { at, counted }
            }
            // A failed test leaves no dead letter, so there is nothing to log.
            Outcome::Gone if is_test => SettleOutcome::Dead(DeadReason::Gone),
            Outcome::DeadLetter(reason) if is_test => SettleOutcome::Dead(reason),
            Outcome::Gone => self.on_gone(claimed, &ready, &reaction, now),
            Outcome::DeadLetter(reason) => self.give_up(&ready.service, reason, &reaction),
        };
        let mut attempt = self.row(claimed, ready, reaction.attempt, answer, took);
        if waits_as_asked {
            attempt.error_class = Some(Attempt::RETRY_AFTER.into());
        }
        Settlement { claim: claimed.claim.clone(), outcome, attempt: Some(attempt), error: reaction.error }
    }

    /// Ends an attempt that was cancelled when its request may already have left. The message is attempted again, and this
    /// attempt does not count as a retry. Its record shows that the target may have got the message.
    fn cut_short(&self, claimed: &Claimed, ready: Ready, took: Duration) -> Settlement {
        let outcome = SettleOutcome::RetryAt { at: self.shared.clock.now(), counted: false };
        let answer = Err(TransportError::Broken);
        let attempt = self.row(claimed, ready, AttemptOutcome::NoAnswer, answer, took);
        let error = Some("the hub stopped before the target answered".into());
        Settlement { claim: claimed.claim.clone(), outcome, attempt: Some(attempt), error }
    }

    fn row(
        &self,
        claimed: &Claimed,
        ready: Ready,
        outcome: AttemptOutcome,
        answer: Result<Answer, TransportError>,
        took: Duration,
    ) -> Attempt {
        self.metrics.attempted(&ready.service.name, outcome, took);
        if let Some(span) = ready.span {
            span.set("hub.outcome", outcome.as_str().into());
        }
        let number = claimed.claim.attempt;
        row((number, self.node), ready.instance.id, ready.started_at, outcome, answer, took)
    }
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

/// Creates the record of an attempt.
pub(super) fn row(
    (number, node): (u32, NodeId),
    instance: InstanceId,
    started_at: Timestamp,
    outcome: AttemptOutcome,
    answer: Result<Answer, TransportError>,
    took: Duration,
) -> Attempt {
    let (http_status, error_class, response) = match answer {
        Ok(answer) => (Some(answer.status), None, text(&answer.body)),
        Err(error) => (None, Some(error.as_str().into()), None),
    };
    let duration_ms = u32::try_from(took.as_millis()).unwrap_or(u32::MAX);
    let instance = Some(instance);
    Attempt { number, node, instance, started_at, duration_ms, outcome, http_status, error_class, response }
}

fn unused(claim: hub_core::delivery::Claim, outcome: SettleOutcome) -> Settlement {
    Settlement { claim, outcome, attempt: None, error: None }
}

/// The start of the target's answer as text. Replaces NUL and whatever is not UTF-8.
fn text(body: &[u8]) -> Option<Arc<str>> {
    if body.is_empty() {
        return None;
    }
    let text = String::from_utf8_lossy(body);
    Some(if text.contains('\0') { text.replace('\0', "\u{fffd}").into() } else { text.into() })
}

/// Maximum number of messages in one generation. Messages must be forgotten at some point, because this node may never make their
/// next attempt.
const GENERATION: usize = 5_000;

/// The instance at which each message failed last, so that the next attempt goes to another one. A full generation replaces the
/// one before it.
#[derive(Debug, Default)]
pub(super) struct Failures(Mutex<Generations>);

#[derive(Debug, Default)]
struct Generations {
    new: HashMap<MessageId, InstanceId>,
    old: HashMap<MessageId, InstanceId>,
}

impl Failures {
    fn lock(&self) -> MutexGuard<'_, Generations> {
        self.0.lock()
    }

    /// Remembers a failed attempt.
    pub(super) fn remember(&self, message: MessageId, instance: InstanceId) {
        let mut generations = self.lock();
        if generations.new.len() >= GENERATION {
            generations.old = std::mem::take(&mut generations.new);
        }
        generations.new.insert(message, instance);
    }

    /// Takes the instance that failed last, for the next attempt.
    pub(super) fn take(&self, message: MessageId) -> Option<InstanceId> {
        let mut generations = self.lock();
        let new = generations.new.remove(&message);
        let old = generations.old.remove(&message);
        new.or(old)
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    fn message(number: usize) -> MessageId {
        MessageId(Uuid::from_u128(number as u128))
    }

    #[test]
    fn new_failures_are_remembered_however_many_came_before() {
        let failures = Failures::default();
        let first: InstanceId = "a".parse().unwrap();
        let second: InstanceId = "b".parse().unwrap();
        for number in 0..10 * GENERATION {
            failures.remember(message(number), first.clone());
            let generations = failures.lock();
            assert!(generations.new.len() + generations.old.len() <= 2 * GENERATION);
        }
        assert_eq!(failures.take(message(0)), None, "the oldest are forgotten");
        let last = message(10 * GENERATION - 1);
        failures.remember(last, second.clone());
        assert_eq!(failures.take(last), Some(second), "the last failure counts");
        assert_eq!(failures.take(last), None);
    }
}
