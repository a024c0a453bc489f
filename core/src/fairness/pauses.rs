//! Tells a tenant whose messages all fail from a service that is down, and pauses that tenant.
//!
//! One customer's broken endpoint fails as many calls as that customer has messages. So before its pause, a
//! tenant counts for the circuit breaker like a single message, and not at all once the service has worked
//! during that pause. A service that is down fails its connections, or the messages of many tenants.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use imbl::OrdSet;
use serde::{Deserialize, Serialize};

use super::TenantKey;
use crate::breaker::{CallSubject, Config};
use crate::delivery::{AttemptResult, Evidence, TargetResponse};
use crate::id::InstanceId;
use crate::message::AttemptOutcome;
use crate::time::Timestamp;

/// The time from a pause to its first trial. It doubles with each failure, up to the breaker's
/// `reset_timeout_s`.
const FIRST_BACKOFF: Duration = Duration::from_secs(1);
/// Errors return sooner than successes. So the calls from before an outage may still succeed for this long
/// after it has paused a tenant, and do not show that the tenant is the cause.
const LATE_SUCCESS_PERIOD: Duration = Duration::from_secs(10);
/// With this many tenants that have failed but are not paused, their counts begin anew.
const MAX_FAILING: usize = 10_000;

/// What an attempt shows about its tenant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TenantOutcome {
    /// The service has handled the message, or rejected it for good.
    Success,
    /// The tenant may be the cause of the failure.
    Failure,
    /// The same for a 502 or 504, which a proxy also gives for a service that is down.
    GatewayFailure,
    /// Nothing: no connection, throttling, or a message that the service has declined.
    Unknown,
}

impl TenantOutcome {
    /// Interprets a response.
    #[must_use]
    pub const fn new(response: &TargetResponse, result: &AttemptResult) -> Self {
        match (result.attempt, result.evidence) {
            _ if result.is_declined() => Self::Unknown,
            (AttemptOutcome::NotSent | AttemptOutcome::HubFault, _) | (_, Evidence::Throttle) => {
                Self::Unknown
            }
            (AttemptOutcome::Delivered | AttemptOutcome::Rejected, Evidence::Success) => Self::Success,
            _ if matches!(response, TargetResponse::Http { status: 502 | 504, .. }) => Self::GatewayFailure,
            _ => Self::Failure,
        }
    }
}

/// A finished attempt of a message that has a tenant.
#[derive(Clone, Copy, Debug)]
pub struct TenantCall<'a> {
    pub tenant: TenantKey,
    pub name: &'a str,
    pub subject: CallSubject,
    /// The instance that was called.
    pub instance: &'a InstanceId,
    /// Whether the tenant was paused when the attempt began.
    pub is_trial: bool,
    /// What the attempt shows.
    pub outcome: TenantOutcome,
}

/// How far the result of a call counts for its service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Attribution {
    /// Like that of a message without a tenant.
    Service,
    /// It is a failure of a tenant, but an outage could explain it as well.
    Shared {
        /// Whether it counts for the breaker.
        counts_for_breaker: bool,
        /// Whether it counts for its instance.
        counts_for_instance: bool,
    },
    /// It is a failure of a paused tenant.
    Tenant,
}

impl Attribution {
    /// What is left of the call's evidence for the breaker.
    #[must_use]
    pub const fn for_breaker(self, evidence: Evidence) -> Evidence {
        match (self, evidence) {
            (Self::Tenant, _) => Evidence::NotCounted,
            (Self::Shared { counts_for_breaker: false, .. }, Evidence::Failure | Evidence::Ambiguous) => {
                Evidence::Repeated
            }
            _ => evidence,
        }
    }

    /// What is left of its evidence for the instance.
    #[must_use]
    pub const fn for_instance(self, evidence: Evidence) -> Evidence {
        match self {
            Self::Tenant | Self::Shared { counts_for_instance: false, .. } => Evidence::NotCounted,
            Self::Service | Self::Shared { .. } => evidence,
        }
    }
}

/// A tenant that a node has paused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PausedTenant {
    pub tenant: Arc<str>,
    /// When the pause began.
    pub since: Timestamp,
}

#[derive(Debug)]
struct Pause {
    name: Arc<str>,
    since: Timestamp,
    last_failure: Timestamp,
    backoff: Duration,
    next_trial_at: Timestamp,
    /// When the trial in progress counts as lost.
    trial_deadline: Option<Timestamp>,
}

impl Pause {
    fn is_on_trial(&self, now: Timestamp) -> bool {
        self.trial_deadline.is_some_and(|deadline| deadline > now)
    }
}

/// A tenant that has failed lately.
#[derive(Debug, Default)]
struct TenantFailures {
    /// The messages and instances that have failed since its last success.
    messages: HashSet<uuid::Uuid>,
    instances: Vec<InstanceId>,
    last_success: Option<Timestamp>,
    last_failure: Timestamp,
}

/// The failing tenants of one target, as one node sees them.
#[derive(Debug, Default)]
pub struct TenantPauses {
    failing: HashMap<TenantKey, TenantFailures>,
    pauses: HashMap<TenantKey, Pause>,
    /// The keys of `pauses`, which every claim needs.
    paused: OrdSet<TenantKey>,
    /// The tenants whose failures since the service's last success may be those of an outage.
    streak: HashSet<TenantKey>,
    last_success: Option<Timestamp>,
}

impl TenantPauses {
    #[must_use]
    pub const fn paused(&self) -> &OrdSet<TenantKey> {
        &self.paused
    }

    /// The same for display, the oldest pause first.
    #[must_use]
    pub fn list(&self) -> Vec<PausedTenant> {
        let show = |pause: &Pause| PausedTenant { tenant: Arc::clone(&pause.name), since: pause.since };

        let mut all: Vec<_> = self.pauses.values().map(show).collect();
        all.sort_by(|one, other| (one.since, &one.tenant).cmp(&(other.since, &other.tenant)));
        all
    }

    /// Records a call that has ended. `evidence` is what it would prove without a tenant.
    pub fn record(
        &mut self,
        call: Option<&TenantCall<'_>>,
        evidence: Evidence,
        config: &Config,
        now: Timestamp,
    ) -> Attribution {
        let attribution = call.map_or(Attribution::Service, |call| self.record_for_tenant(call, config, now));

        if attribution.for_breaker(evidence) == Evidence::Success {
            self.streak.clear();
            self.last_success = Some(now);
        }
        attribution
    }

    fn record_for_tenant(&mut self, call: &TenantCall<'_>, config: &Config, now: Timestamp) -> Attribution {
        if call.outcome == TenantOutcome::Success {
            self.resume(call.tenant);
            if let Some(failing) = self.failing.get_mut(&call.tenant) {
                *failing = TenantFailures {
                    last_success: Some(now),
                    last_failure: now,
                    ..TenantFailures::default()
                };
            }
            return Attribution::Service;
        }

        let has_failed = call.outcome != TenantOutcome::Unknown;
        let Some(pause) = self.pauses.get_mut(&call.tenant) else {
            return if has_failed { self.record_failure(call, config, now) } else { Attribution::Service };
        };

        pause.last_failure = now;
        if call.is_trial && pause.trial_deadline.take().is_some() {
            pause.backoff = (pause.backoff * 2).min(config.reset_timeout());
            pause.next_trial_at = now.plus(pause.backoff);
        }
        if !has_failed {
            return Attribution::Service;
        }

        let may_be_outage = self.last_success < Some(pause.since.plus(LATE_SUCCESS_PERIOD));
        if call.is_trial && may_be_outage && (self.streak.insert(call.tenant) || self.is_gateway_outage(call))
        {
            return Attribution::Shared { counts_for_breaker: true, counts_for_instance: false };
        }
        Attribution::Tenant
    }

    fn record_failure(&mut self, call: &TenantCall<'_>, config: &Config, now: Timestamp) -> Attribution {
        if self.failing.len() >= MAX_FAILING && !self.failing.contains_key(&call.tenant) {
            self.failing.clear();
            self.streak.clear();
        }
        let failing = self.failing.entry(call.tenant).or_default();
        failing.last_failure = now;

        // A message that keeps failing while others of its tenant succeed is the cause itself.
        let is_poison = call.subject.is_repeat && failing.last_success > Some(call.subject.created_at);
        let is_new_message = !is_poison && failing.messages.insert(call.subject.id);
        let counts_for_instance = !failing.instances.contains(call.instance);
        if counts_for_instance {
            failing.instances.push(call.instance.clone());
        }

        if failing.messages.len() >= config.failure_threshold as usize {
            self.pause(call, now);
        }

        // After a late success, retries may be all that is left to show an outage.
        let joins_streak = is_new_message || call.outcome == TenantOutcome::GatewayFailure;
        let is_new_tenant = joins_streak && self.streak.insert(call.tenant);
        let is_outage = self.is_gateway_outage(call);
        Attribution::Shared {
            counts_for_breaker: (is_new_tenant && is_new_message) || is_outage,
            counts_for_instance: counts_for_instance || is_outage,
        }
    }

    fn is_gateway_outage(&self, call: &TenantCall<'_>) -> bool {
        call.outcome == TenantOutcome::GatewayFailure && self.streak.len() > 1
    }

    fn pause(&mut self, call: &TenantCall<'_>, now: Timestamp) {
        let pause = Pause {
            name: call.name.into(),
            since: now,
            last_failure: now,
            backoff: FIRST_BACKOFF,
            next_trial_at: now.plus(FIRST_BACKOFF),
            trial_deadline: None,
        };
        self.pauses.insert(call.tenant, pause);
        self.paused.insert(call.tenant);
    }

    fn resume(&mut self, tenant: TenantKey) {
        if self.pauses.remove(&tenant).is_some() {
            self.paused.remove(&tenant);
            self.failing.entry(tenant).or_default().messages.clear();
        }
    }

    /// Begins the trial that has been due longest, unless `max_trials` are in progress. It counts as lost
    /// after `timeout`.
    pub fn begin_trial(&mut self, max_trials: usize, timeout: Duration, now: Timestamp) -> Option<TenantKey> {
        if self.pauses.values().filter(|pause| pause.is_on_trial(now)).count() >= max_trials {
            return None;
        }

        let due = self.pauses.iter_mut().filter(|(_, one)| one.next_trial_at <= now && !one.is_on_trial(now));
        let (tenant, pause) = due.min_by_key(|(tenant, pause)| (pause.next_trial_at, **tenant))?;
        pause.trial_deadline = Some(now.plus(timeout));
        Some(*tenant)
    }

    /// Ends a trial for which the tenant had no due message.
    pub fn cancel_trial(&mut self, tenant: TenantKey, now: Timestamp) {
        if let Some(pause) = self.pauses.get_mut(&tenant) {
            pause.trial_deadline = None;
            pause.next_trial_at = now.plus(FIRST_BACKOFF);
        }
    }

    /// When the next trial becomes due, after `now`.
    #[must_use]
    pub fn next_trial_at(&self, now: Timestamp) -> Option<Timestamp> {
        self.pauses.values().map(|pause| pause.next_trial_at).filter(|at| *at > now).min()
    }

    /// Forgets the tenants that have had no failure for long, because their messages are gone.
    pub fn expire(&mut self, config: &Config, now: Timestamp) {
        // While a trial is in progress, the others may only wait for their turn.
        if !self.pauses.values().any(|pause| pause.is_on_trial(now)) {
            let idle = self
                .pauses
                .iter()
                .filter(|(_, one)| now.since(one.last_failure) > config.reset_timeout() * 2);
            for tenant in Vec::from_iter(idle.map(|(tenant, _)| *tenant)) {
                self.resume(tenant);
            }
        }

        let retention = Duration::from_secs(config.max_open_s.into());
        self.failing.retain(|_, failing| now.since(failing.last_failure) <= retention);
    }
}

#[cfg(test)]
mod tests;
