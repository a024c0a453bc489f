//! The calls to one participant: how many at a time, and how they get past an open breaker. A breaker may
//! stay open for minutes after the participant is back, and all that time the participants would keep the
//! transaction's locks. So one call at a time is tried despite the breaker, with a short backoff, and as soon
//! as one succeeds the others follow.

use std::sync::atomic::{AtomicBool, AtomicU16, Ordering};
use std::time::Duration;

use hub_core::backoff::Backoff;
use tokio::sync::{Mutex, MutexGuard, Notify};

/// Maximum calls of one kind at a time, from the node that leads.
const MAX_CONCURRENT_CALLS: u16 = 100;
/// How often to check whether the slow start allows more calls by now, if none of them ends.
const SLOW_START_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The backoff after a failed attempt.
const PROBE_BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(2));

/// The calls to one participant, by kind. A participant may be unable to vote until a decision frees a lock,
/// so no decision waits behind calls for votes.
#[derive(Default)]
pub(super) struct CallLimiters {
    /// Those that ask: participants for their votes, and senders about held messages.
    pub(super) queries: CallLimiter,
    /// Those that carry a decision.
    pub(super) decisions: CallLimiter,
}

/// The calls of one kind to one participant.
#[derive(Default)]
pub(super) struct CallLimiter {
    /// The next caller holds this lock until there is a slot. The others queue behind it.
    queue_lock: Mutex<()>,
    in_flight: AtomicU16,
    /// Wakes the next caller, because a slot is free.
    released: Notify,
    /// The number of attempts that have failed in a row. The caller that tries holds the lock until the
    /// response arrives.
    probe_lock: Mutex<u32>,
    /// Whether the last attempt succeeded.
    last_succeeded: AtomicBool,
}

/// The slot of a call that is under way. Dropped, it is free for another one.
pub(super) struct CallSlot<'a>(&'a CallLimiter);

impl Drop for CallSlot<'_> {
    fn drop(&mut self) {
        self.0.in_flight.fetch_sub(1, Ordering::AcqRel);
        self.0.released.notify_one();
    }
}

/// A call that is made past an open breaker.
pub(super) struct BreakerBypass<'a> {
    limiter: &'a CallLimiter,
    /// `None` if any number of calls may be tried.
    probe_guard: Option<MutexGuard<'a, u32>>,
}

impl CallLimiter {
    /// Waits for a slot. Callers get one in the order in which they came. `slow_start`: how many calls at a
    /// time the participant may get now, if its breaker has just closed.
    pub(super) async fn acquire(&self, slow_start: impl Fn() -> Option<u16>) -> CallSlot<'_> {
        let _next = self.queue_lock.lock().await;
        while self.in_flight.load(Ordering::Acquire)
            >= slow_start().unwrap_or(MAX_CONCURRENT_CALLS).min(MAX_CONCURRENT_CALLS)
        {
            // Whether a call has ended or not, check again.
            let _ = tokio::time::timeout(SLOW_START_POLL_INTERVAL, self.released.notified()).await;
        }
        self.in_flight.fetch_add(1, Ordering::AcqRel);
        CallSlot(self)
    }

    /// Waits until the caller may try. An attempt that is dropped without a result does not count.
    pub(super) async fn bypass_breaker(&self) -> BreakerBypass<'_> {
        if self.last_succeeded.load(Ordering::Acquire) {
            return BreakerBypass { limiter: self, probe_guard: None };
        }
        let guard = self.probe_lock.lock().await;
        if self.last_succeeded.load(Ordering::Acquire) {
            return BreakerBypass { limiter: self, probe_guard: None };
        }
        tokio::time::sleep(probe_delay(*guard)).await;
        BreakerBypass { limiter: self, probe_guard: Some(guard) }
    }
}

impl BreakerBypass<'_> {
    /// Whether the call may still be made: either it is this caller's turn, or other calls succeed.
    pub(super) fn is_valid(&self) -> bool {
        self.probe_guard.is_some() || self.limiter.last_succeeded.load(Ordering::Acquire)
    }

    /// Records whether the participant answered.
    pub(super) fn finish(self, succeeded: bool) {
        self.limiter.last_succeeded.store(succeeded, Ordering::Release);
        if let Some(mut failures) = self.probe_guard {
            *failures = if succeeded { 0 } else { failures.saturating_add(1) };
        }
    }
}

/// The delay before an attempt that follows this many failed ones.
fn probe_delay(failures: u32) -> Duration {
    failures.checked_sub(1).map_or(Duration::ZERO, |retry| PROBE_BACKOFF.delay(retry))
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_recovered_participant_gets_more_calls_step_by_step() {
        let limiter = CallLimiter::default();
        let first = limiter.acquire(|| Some(1)).await;
        assert!(limiter.acquire(|| Some(1)).now_or_never().is_none(), "one at a time");
        let mut all = vec![limiter.acquire(|| Some(2)).await];
        assert!(limiter.acquire(|| Some(2)).now_or_never().is_none(), "two at a time");
        drop(first);
        all.push(limiter.acquire(|| Some(2)).await);
        while all.len() < usize::from(MAX_CONCURRENT_CALLS) {
            all.push(limiter.acquire(|| None).await);
        }
        for slow_start in [None, Some(u16::MAX)] {
            assert!(
                limiter.acquire(|| slow_start).now_or_never().is_none(),
                "never more than {MAX_CONCURRENT_CALLS}"
            );
        }
    }

    #[tokio::test(start_paused = true)]
    async fn calls_past_an_open_breaker_go_one_at_a_time_with_backoff_until_one_succeeds() {
        let limiter = CallLimiter::default();
        for delay_ms in [0, 50, 100, 200] {
            assert_eq!(probe_delay(*limiter.probe_lock.lock().await).as_millis(), delay_ms);
            let guard = limiter.bypass_breaker().await;
            assert!(limiter.bypass_breaker().now_or_never().is_none(), "one at a time");
            guard.finish(false);
        }
        let last = limiter.bypass_breaker().await;
        let behind = limiter.bypass_breaker();
        last.finish(true);
        behind.await.finish(true);
        let many = [limiter.bypass_breaker(), limiter.bypass_breaker()]
            .map(|guard| guard.now_or_never().expect("all follow"));
        let [first, second] = many;
        first.finish(false);
        assert!(!second.is_valid(), "not after a call that failed");
        drop(second);
        let alone = limiter.bypass_breaker().await;
        assert!(limiter.bypass_breaker().now_or_never().is_none(), "one at a time again");
        alone.finish(true);
    }

    #[test]
    fn the_backoff_grows_to_its_maximum() {
        assert_eq!(probe_delay(19), Duration::from_secs(2));
    }
}
