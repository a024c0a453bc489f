//! One node that pushes to one instance, in virtual time. The scheduler, the pauses, the breaker and the
//! adaptive limit are the real ones, connected as in the dispatcher. Claims and proposals take no time.

use std::sync::Arc;
use std::time::Duration;

use hub_core::breaker::{
    CallContext, CallPermit, CallSample, CallSubject, CallTicket, Config, Context, Gate, LocalBreaker,
    NextReport, Record,
};
use hub_core::concurrency::{Bounds, Limiter, LoadSignal, Ticket};
use hub_core::delivery::{AttemptResult, Evidence, Outcome, RetryPolicy, TargetResponse};
use hub_core::fairness::{
    Attribution, FlowCounts, FlowKey, FlowRules, TenantCall, TenantKey, TenantOutcome, TenantPauses,
};
use hub_core::id::{InstanceId, MessageId, NodeId, ServiceName};
use hub_core::time::Timestamp;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use uuid::Uuid;

use super::service::{Handler, Service, TIMEOUT};
use super::store::{Message, Store};

pub(super) const SECOND: Duration = Duration::from_secs(1);
const STEP: Duration = Duration::from_millis(10);
const NODE: NodeId = NodeId(1);
const LEASE: Duration = Duration::from_secs(20);
const MAX_RETRIES: u32 = 12;
const SLOTS_PER_TRIAL: usize = 10;
const EXTRA_WHILE_STALLED: usize = 2;

/// An attempt that has begun.
#[derive(Debug)]
pub(super) struct Attempt {
    pub(super) tenant: Arc<str>,
    /// How long its message had been due.
    pub(super) waited: Duration,
    /// How many calls its tenant then had in progress, with this one.
    pub(super) leases: usize,
    pub(super) succeeds: bool,
}

/// What happened in one run.
#[derive(Debug, Default)]
pub(super) struct Period {
    pub(super) attempts: Vec<Attempt>,
    pub(super) dead_letters: usize,
    /// Whether the breaker held messages back, if only on this node.
    pub(super) was_blocked: bool,
}

impl Period {
    /// The attempts of the tenants whose names begin like this.
    pub(super) fn of(&self, prefix: &str) -> impl Iterator<Item = &Attempt> {
        self.attempts.iter().filter(move |attempt| attempt.tenant.starts_with(prefix))
    }

    pub(super) fn delivered(&self, prefix: &str) -> usize {
        self.of(prefix).filter(|attempt| attempt.succeeds).count()
    }
}

struct Call {
    message: Message,
    started: Timestamp,
    ends: Timestamp,
    response: TargetResponse,
    ticket: CallTicket,
    limiter_ticket: Option<Ticket>,
    is_trial: bool,
}

pub(super) struct Simulation {
    /// A test may change these between two runs.
    pub(super) service: Service,
    pub(super) max_concurrency: u16,
    pub(super) tenant_limit: Option<u32>,

    name: ServiceName,
    instance: InstanceId,
    config: Config,
    random: SmallRng,
    now: Timestamp,
    accepted: u128,
    store: Store,
    pauses: TenantPauses,
    breaker: LocalBreaker,
    record: Record,
    limiter: Limiter,
    /// In the order in which they began.
    calls: Vec<Call>,
    leases: FlowCounts,
    /// The latest start of a call that has succeeded.
    last_delivered: Timestamp,
    period: Period,
}

impl Simulation {
    pub(super) fn new(handler: Handler, seed: u64) -> Self {
        let mut random = SmallRng::seed_from_u64(seed);
        let max_concurrency = 10_000;
        Self {
            service: Service::new(handler),
            max_concurrency,
            tenant_limit: None,
            name: "hooks".parse().unwrap(),
            instance: InstanceId::from_url("http://hooks.example"),
            config: Config::default(),
            now: Timestamp::from_millis(1_800_000_000_000).plus(SECOND * random.random_range(0..100)),
            random,
            accepted: 0,
            store: Store::default(),
            pauses: TenantPauses::default(),
            breaker: LocalBreaker::default(),
            record: Record::default(),
            limiter: Limiter::new(bounds(max_concurrency)),
            calls: Vec::new(),
            leases: FlowCounts::default(),
            last_delivered: Timestamp::EPOCH,
            period: Period::default(),
        }
    }

    pub(super) fn send(&mut self, tenant: &str, count: usize) {
        self.send_from("shop", tenant, count, Duration::ZERO);
    }

    pub(super) fn send_from(&mut self, sender: &str, tenant: &str, count: usize, delay: Duration) {
        let flow = FlowKey::new(&sender.parse().unwrap(), Some(tenant));
        let tenant = Arc::<str>::from(tenant);

        for _ in 0..count {
            self.accepted += 1;
            let message = Message {
                id: MessageId(Uuid::from_u128(self.accepted)),
                tenant: Arc::clone(&tenant),
                flow,
                created_at: self.now,
                due: self.now.plus(delay),
                retries: 0,
                last_error: None,
            };
            self.store.put(message, self.now);
        }
    }

    pub(super) fn run(&mut self, seconds: u32) -> Period {
        for _ in 0..seconds {
            let end = self.now.plus(SECOND);
            while self.now < end {
                self.now = self.now.plus(STEP);
                self.end_calls();
                self.update_record();
                self.begin_calls();
            }

            self.store.list(self.now);
            self.pauses.expire(&self.config, self.now);
        }
        std::mem::take(&mut self.period)
    }

    /// Runs until `is_reached`. Returns `None` if that takes more than these seconds.
    pub(super) fn run_until(&mut self, seconds: u32, is_reached: impl Fn(&Self) -> bool) -> Option<Period> {
        let mut all = Period::default();
        for _ in 0..seconds {
            let Period { attempts, dead_letters, was_blocked } = self.run(1);
            all.attempts.extend(attempts);
            all.dead_letters += dead_letters;
            all.was_blocked |= was_blocked;

            if is_reached(self) {
                return Some(all);
            }
        }
        None
    }

    pub(super) fn paused(&self) -> Vec<String> {
        self.pauses.list().iter().map(|paused| paused.tenant.to_string()).collect()
    }

    pub(super) fn is_open(&self) -> bool {
        self.record.is_tripped()
    }

    fn gate(&self) -> Gate {
        self.breaker.gate(Some(&self.record), NODE, true, &self.config, self.now)
    }

    /// Does the work of the breaker's worker, and of the cluster.
    fn update_record(&mut self) {
        let now = self.now;
        let context = Context {
            service: &self.name,
            clock: now,
            nodes: 1,
            delivery_timeout: TIMEOUT,
            defaults: &self.config,
            discounts_ambiguous: true,
        };

        self.breaker.return_grant(&self.record, NODE, now);
        if let Some((epoch, outcome)) = self.breaker.unreported_outcome(Some(&self.record)) {
            self.record.complete_probe(&context, NODE, epoch, outcome).unwrap();
        } else if let NextReport::Due(report) =
            self.breaker.report(&self.name, Some(&self.record), NODE, &self.config, now)
        {
            self.breaker.on_reported(now);
            self.record.report(&context, NODE, &report).unwrap();
        }
        self.record.advance(&context, self.record.epoch);

        if let Gate::RequestProbe { epoch } = self.gate()
            && self.calls.is_empty()
        {
            self.breaker.on_probe_requested(epoch, now);
            self.record.request_probe(&context, NODE, epoch).unwrap();
            self.breaker.granted(self.record.epoch);
        }

        if self.breaker.sync(Some(&self.record), now) {
            self.limiter.restart();
            self.pauses = TenantPauses::default();
        }
        self.limiter.sync(bounds(self.max_concurrency), now);
    }

    fn begin_calls(&mut self) {
        let gate = self.gate();
        self.period.was_blocked |= gate != Gate::Allow(CallPermit::Normal);
        let Gate::Allow(permit) = gate else { return };

        let (free, is_probe) = self.allowance(permit);
        if free == 0 {
            return;
        }

        let rules = FlowRules { tenant_limit: self.tenant_limit, paused: self.pauses.paused().clone() };
        let max_trials = (usize::from(self.limiter.limit()) / SLOTS_PER_TRIAL).max(1);
        let trial = self.pauses.begin_trial(max_trials, LEASE, self.now);

        let mut claimed = Vec::new();
        if is_probe {
            claimed.extend(self.store.claim_probe(&rules, &self.leases, self.now));
        }
        if let Some(tenant) = trial {
            self.claim_trial(tenant, &mut claimed);
        }
        if !is_probe {
            claimed.extend(self.store.claim(free - claimed.len(), &rules, &self.leases, self.now));
        }

        let load = self.calls.len() - self.trials() + claimed.len();
        claimed.into_iter().for_each(|message| self.begin(message, permit, load as u16));
    }

    /// A paused tenant's message is the probe only if no other is due.
    fn claim_trial(&mut self, tenant: TenantKey, claimed: &mut Vec<Message>) {
        match claimed.is_empty().then(|| self.store.claim_trial(tenant, self.now)).flatten() {
            Some(message) => claimed.push(message),
            None => self.pauses.cancel_trial(tenant, self.now),
        }
    }

    /// How many calls may begin, and whether that is one which shows whether the service works.
    fn allowance(&self, permit: CallPermit) -> (usize, bool) {
        let stalled = || self.calls.iter().filter(|call| !call.is_trial && self.is_stalled(call));
        let are_all_stalled = !self.calls.is_empty() && stalled().count() == self.calls.len();
        if permit != CallPermit::Normal {
            let may_begin = self.calls.is_empty() || (permit == CallPermit::Trial && are_all_stalled);
            return (may_begin.into(), true);
        }

        let missing_timeouts = self.breaker.missing_timeouts(&self.config);
        let overtaken = stalled().filter(|call| call.started < self.last_delivered).count();
        let adaptive = self.limiter.limit().max(missing_timeouts.unwrap_or(1));
        let limit = usize::from(adaptive) + overtaken + self.trials();
        let free = |limit: usize| limit.min(self.max_concurrency.into()).saturating_sub(self.calls.len());

        match (missing_timeouts, free(limit)) {
            (Some(_), free) => (free.min(1), true),
            (None, 0) if are_all_stalled => (free(limit + EXTRA_WHILE_STALLED).min(1), true),
            (None, free) => (free, false),
        }
    }

    /// The calls to paused tenants. They may hang, so the adaptive limit leaves them out.
    fn trials(&self) -> usize {
        self.calls.iter().filter(|call| call.is_trial).count()
    }

    fn is_stalled(&self, call: &Call) -> bool {
        self.limiter.peak_latency().is_some_and(|peak| self.now.since(call.started) >= SECOND.max(peak * 2))
    }

    fn begin(&mut self, message: Message, permit: CallPermit, load: u16) {
        let now = self.now;
        let is_trial = message.flow.tenant().is_some_and(|tenant| self.pauses.paused().contains(&tenant));
        let ticket = self.breaker.begin(permit, &self.config, now);
        let limiter_ticket = (!is_trial).then(|| self.limiter.begin(load, now));
        let (ends, response) = self.service.call(&message.tenant, now, &mut self.random);

        self.period.attempts.push(Attempt {
            tenant: Arc::clone(&message.tenant),
            waited: now.since(message.due),
            leases: 1 + self.calls.iter().filter(|call| call.message.tenant == message.tenant).count(),
            succeeds: matches!(response, TargetResponse::Http { status: 200, .. }),
        });
        self.leases.add(message.flow, 1);
        self.calls.push(Call { message, started: now, ends, response, ticket, limiter_ticket, is_trial });
    }

    fn end_calls(&mut self) {
        while let Some(position) = self.calls.iter().position(|call| call.ends <= self.now) {
            let call = self.calls.remove(position);
            self.leases.remove(call.message.flow);

            let (result, subject) = self.classify(&call);
            let others_first = self.record_result(&call, &result, subject);
            self.settle(call, result, others_first);
        }
    }

    fn classify(&mut self, Call { message, response, .. }: &Call) -> (AttemptResult, CallSubject) {
        let (policy, now) = (RetryPolicy::default(), self.now);
        let jitter = |bound| self.random.random_range(0..bound);
        let result =
            AttemptResult::from_response(response, &policy, message.retries, MAX_RETRIES, now, jitter);

        let is_repeat = message.last_error == result.error;
        let subject = CallSubject { id: message.id.0, created_at: message.created_at, is_repeat };
        if result.evidence != Evidence::Ambiguous {
            return (result, subject);
        }
        (result.with_recurrence(self.breaker.record_ambiguous(&subject), || now.plus(SECOND)), subject)
    }

    /// Tells the pauses, the limiter and the breaker. Returns when a failed probe may be retried.
    fn record_result(
        &mut self,
        call: &Call,
        result: &AttemptResult,
        subject: CallSubject,
    ) -> Option<Timestamp> {
        let (now, permit, took) = (self.now, call.ticket.permit, call.ends.since(call.started));
        let tenant_call = call.message.flow.tenant().map(|tenant| TenantCall {
            tenant,
            name: &call.message.tenant,
            subject,
            instance: &self.instance,
            is_trial: call.is_trial,
            outcome: TenantOutcome::new(&call.response, result),
        });
        let attribution = self.pauses.record(tenant_call.as_ref(), result.evidence, &self.config, now);
        let attribution = if permit == CallPermit::Normal { attribution } else { Attribution::Service };

        let is_tenants_own = attribution == Attribution::Tenant;
        let load = if is_tenants_own && call.is_trial {
            LoadSignal::Unknown
        } else {
            LoadSignal::new(&call.response, result.evidence, took)
        };
        if let Some(ticket) = call.limiter_ticket {
            let signal = if result.evidence == Evidence::Repeated { LoadSignal::Unknown } else { load };
            self.limiter.finish(ticket, signal, now);
        }

        let is_earlier =
            |other: &Call| !other.is_trial && other.started <= call.started && !self.is_stalled(other);
        let awaits_earlier_call = matches!(call.response, TargetResponse::Http { status: 500.., .. })
            && !call.is_trial
            && self.calls.iter().any(is_earlier);
        let may_be_full = load == LoadSignal::Rejected && awaits_earlier_call;
        let evidence =
            attribution.for_breaker(if may_be_full { Evidence::Ambiguous } else { result.evidence });

        let sample = CallSample { evidence, took, retry_after: None };
        let context = CallContext {
            awaits_earlier_call,
            is_timeout: load == LoadSignal::TimedOut && !is_tenants_own,
            time_to_success: self.limiter.peak_latency().unwrap_or_default(),
            ..CallContext::default()
        };
        self.breaker.finish_with(call.ticket, &sample, &self.config, now, context);
        self.breaker.failed_probe_retry_at(
            permit,
            &sample,
            (&self.name, Some(&self.record)),
            &self.config,
            now,
        )
    }

    fn settle(&mut self, call: Call, result: AttemptResult, others_first: Option<Timestamp>) {
        match result.outcome {
            Outcome::Delivered => self.last_delivered = self.last_delivered.max(call.started),
            Outcome::RetryAt { at, counted } => {
                let due = at.max(others_first.unwrap_or(at));
                let retries = call.message.retries + u32::from(counted);
                self.store.put(Message { due, retries, last_error: result.error, ..call.message }, self.now);
            }
            _ => self.period.dead_letters += 1,
        }
    }
}

const fn bounds(ceiling: u16) -> Bounds {
    Bounds { floor: 1, ceiling, timeout: TIMEOUT, nodes: 1, instances: 1 }
}
