//! Rate limits of deliveries: permits for targets that have a limit. They are fetched for several deliveries
//! at a time, so that a slot can be given without waiting for anybody, and expire after a moment, so that no
//! node hoards them.

use std::collections::HashMap;
use std::time::Duration;

use hub_core::control::State;
use hub_core::id::ServiceName;
use hub_core::limit::{DemandResult, LimitKey, LimitOutcome, LimitRequest, PermitDemand};
use hub_core::port::{CacheError, SharedCache};
use hub_core::registry::Service;
use hub_core::time::Timestamp;
use parking_lot::Mutex;

use crate::failure_log::log_failure;

/// How long fetched permits are valid.
const PERMIT_TTL: Duration = Duration::from_secs(1);
/// The backoff before permits are requested again if nobody could decide.
const RETRY_BACKOFF: Duration = Duration::from_millis(200);

/// The permits of this node.
#[derive(Debug, Default)]
pub(super) struct RateLimiter {
    caches: Mutex<HashMap<ServiceName, PermitCache>>,
}

/// The permits that this node holds for one target.
#[derive(Debug)]
struct PermitCache {
    /// The rate at which they were fetched.
    rate: u32,
    permits: u32,
    /// Until when they are valid.
    expires_at: Timestamp,
    /// More have been requested.
    is_fetching: bool,
    /// There are none before this time.
    not_before: Timestamp,
}

/// Whether deliveries to a target may begin, or what they have to wait for.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum PermitDecision {
    /// This many deliveries may begin: not more than requested.
    Granted(u32),
    /// Permits must be fetched first.
    Fetch(LimitRequest),
    /// They are being fetched: a notification follows.
    Pending,
    /// There are none before this time.
    NotBefore(Timestamp),
}

impl RateLimiter {
    /// Takes a permit that is available. Always true if no rate is set.
    pub(super) fn try_acquire_one(&self, service: &Service, now: Timestamp) -> bool {
        let Some(rate) = service.delivery.rate_per_second else { return true };
        let mut caches = self.caches.lock();
        let cached =
            caches.get_mut(&service.name).filter(|cached| cached.rate == rate && now < cached.expires_at);
        match cached {
            Some(cached) if cached.permits > 0 => {
                cached.permits -= 1;
                true
            }
            _ => false,
        }
    }

    /// Takes permits for up to `count` deliveries, or says how to get some.
    pub(super) fn acquire(&self, service: &Service, count: u32, now: Timestamp) -> PermitDecision {
        let Some((per_second, rate)) = service.delivery.rate_per_second.zip(service.delivery.rate()) else {
            return PermitDecision::Granted(count);
        };
        let mut caches = self.caches.lock();
        let fresh = || PermitCache {
            rate: per_second,
            permits: 0,
            expires_at: now,
            is_fetching: false,
            not_before: now,
        };
        let cached = caches.entry(service.name.clone()).or_insert_with(fresh);
        if cached.rate != per_second {
            *cached = PermitCache { is_fetching: cached.is_fetching, ..fresh() };
        }
        if cached.permits > 0 && now < cached.expires_at {
            let granted = cached.permits.min(count);
            cached.permits -= granted;
            return PermitDecision::Granted(granted);
        }
        if cached.is_fetching {
            return PermitDecision::Pending;
        }
        if cached.not_before > now {
            return PermitDecision::NotBefore(cached.not_before);
        }
        cached.is_fetching = true;
        let permits = count.clamp(1, rate.burst());
        let demand = PermitDemand { key: LimitKey::Delivery(service.name.clone()), rate, permits };
        PermitDecision::Fetch(LimitRequest { caller: None, targets: vec![demand], atomic: true })
    }

    /// Records the result of a request.
    pub(super) fn on_fetched(
        &self,
        target: &ServiceName,
        permits: u32,
        result: Result<DemandResult, CacheError>,
        now: Timestamp,
    ) {
        let mut caches = self.caches.lock();
        let Some(cached) = caches.get_mut(target) else { return };
        cached.is_fetching = false;
        match result {
            Ok(DemandResult { outcome: LimitOutcome::Granted, .. }) => {
                cached.permits = permits;
                cached.expires_at = now.plus(PERMIT_TTL);
                cached.not_before = now;
            }
            Ok(DemandResult { retry_after, .. }) => {
                cached.not_before = now.plus(retry_after.max(Duration::from_millis(1)));
            }
            Err(error) => {
                log_failure!(%error, service = %target, "permits could not be requested");
                cached.not_before = now.plus(RETRY_BACKOFF);
            }
        }
    }

    /// Returns permits that were not used: others may use them while they are valid.
    pub(super) fn release(&self, target: &ServiceName, count: u32) {
        if let Some(cached) = self.caches.lock().get_mut(target) {
            cached.permits = cached.permits.saturating_add(count).min(cached.rate);
        }
    }

    /// Forgets targets that no longer have a limit, or are gone.
    pub(super) fn retain_limited(&self, state: &State) {
        let limited = |target: &ServiceName| {
            state.services.get(target).is_some_and(|service| service.delivery.rate_per_second.is_some())
        };
        self.caches.lock().retain(|target, _| limited(target));
    }
}

/// Requests permits for one target. Returns how many, and the result.
pub(super) async fn fetch(
    cache: &dyn SharedCache,
    request: &LimitRequest,
) -> (u32, Result<DemandResult, CacheError>) {
    let count = request.targets.first().map_or(0, |demand| demand.permits);
    let result = cache.take_permits(request).await.and_then(|decision| {
        let result = decision.targets.into_iter().next();
        result.ok_or_else(|| CacheError("no answer".to_owned()))
    });
    (count, result)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::delivery::tests::service;

    fn limited(per_second: u32) -> Service {
        let mut service = service("limited", &["http://10.0.0.1"]);
        service.delivery.rate_per_second = Some(per_second);
        service
    }

    fn at(millis: i64) -> Timestamp {
        Timestamp::from_millis(1_000_000 + millis)
    }

    fn result(outcome: LimitOutcome, wait: u64) -> Result<DemandResult, CacheError> {
        Ok(DemandResult {
            outcome,
            remaining: 0,
            retry_after: Duration::from_millis(wait),
            reset_after: Duration::ZERO,
        })
    }

    fn requested_permits(pay: PermitDecision) -> u32 {
        let PermitDecision::Fetch(request) = pay else { panic!("{pay:?}") };
        request.targets[0].permits
    }

    #[test]
    fn without_a_rate_nothing_is_asked() {
        let limiter = RateLimiter::default();
        let free = service("free", &["http://10.0.0.1"]);
        assert!(limiter.try_acquire_one(&free, at(0)));
        assert_eq!(limiter.acquire(&free, 7, at(0)), PermitDecision::Granted(7));
        assert!(limiter.caches.lock().is_empty());
    }

    #[test]
    fn permits_are_fetched_once_spent_and_good_for_a_moment() {
        let limiter = RateLimiter::default();
        let target = limited(50);
        assert!(!limiter.try_acquire_one(&target, at(0)), "nothing was fetched yet");
        assert_eq!(requested_permits(limiter.acquire(&target, 40, at(0))), 5, "a tenth of a second's worth");
        assert_eq!(limiter.acquire(&target, 40, at(0)), PermitDecision::Pending);
        limiter.on_fetched(&target.name, 5, result(LimitOutcome::Granted, 0), at(1));
        assert_eq!(limiter.acquire(&target, 3, at(2)), PermitDecision::Granted(3));
        assert!(limiter.try_acquire_one(&target, at(2)));
        limiter.release(&target.name, 1);
        assert_eq!(limiter.acquire(&target, 40, at(3)), PermitDecision::Granted(2));
        assert_eq!(requested_permits(limiter.acquire(&target, 2, at(4))), 2, "no more than are needed");
        limiter.on_fetched(&target.name, 2, result(LimitOutcome::Rejected, 30), at(5));
        assert_eq!(limiter.acquire(&target, 2, at(6)), PermitDecision::NotBefore(at(35)));
        assert_eq!(requested_permits(limiter.acquire(&target, 2, at(35))), 2);
        limiter.on_fetched(&target.name, 2, result(LimitOutcome::Granted, 0), at(36));
        assert!(!limiter.try_acquire_one(&target, at(1_036)), "they were valid for a second");
        limiter.on_fetched(&target.name, 2, Err(CacheError("gone".to_owned())), at(1_040));
        assert_eq!(limiter.acquire(&target, 2, at(1_041)), PermitDecision::NotBefore(at(1_240)));
    }

    #[test]
    fn cached_permits_are_dropped_when_the_rate_changes_or_is_removed() {
        let limiter = RateLimiter::default();
        let target = limited(50);
        limiter.acquire(&target, 5, at(0));
        limiter.on_fetched(&target.name, 5, result(LimitOutcome::Granted, 0), at(0));
        assert!(!limiter.try_acquire_one(&limited(1), at(1)), "fetched at another rate");
        assert_eq!(requested_permits(limiter.acquire(&limited(1), 9, at(1))), 1);
        limiter.retain_limited(&State::default());
        assert!(limiter.caches.lock().is_empty());
    }
}
