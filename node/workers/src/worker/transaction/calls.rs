//! The calls to one participant: how many at a time, and how they get past an open breaker. A breaker may stay open for minutes
//! after the participant is back, and all that time the participants would keep the transaction's locks. So one call at a time
//! is tried despite the breaker, with short pauses, and as soon as one succeeds the others follow.

use std::sync::atomic::{AtomicBool, AtomicU16, Ordering};
use std::time::Duration;

use tokio::sync::{Mutex, MutexGuard, Notify};

/// Maximum calls of one kind at a time, from the node that leads.
const AT_ONCE: u16 = 100;
/// How often to check whether the slow start allows more calls by now, if none of them ends.
const CHECK: Duration = Duration::from_millis(100);
/// The pause after a failed attempt; it doubles each time.
const FIRST_PAUSE: Duration = Duration::from_millis(50);
/// The longest pause.
const LONGEST_PAUSE: Duration = Duration::from_secs(2);

/// The calls to one participant, by kind. A participant may be unable to vote until a decision frees a lock, so no decision waits
/// behind calls for votes.
#[derive(Default)]
pub(super) struct Kinds {
    /// Those that ask: participants for their votes, and senders about held messages.
    pub(super) questions: Calls,
    /// Those that carry a decision.
    pub(super) decisions: Calls,
}

/// The calls of one kind to one participant.
#[derive(Default)]
pub(super) struct Calls {
    /// The next caller holds this lock until there is a place. The others queue behind it.
    door: Mutex<()>,
    under_way: AtomicU16,
    /// Wakes the next caller, because a place is free.
    left: Notify,
    /// The pause before the next attempt. The caller that tries holds the lock until the answer arrives.
    turn: Mutex<Duration>,
    /// Whether the last attempt succeeded.
    succeeds: AtomicBool,
}

/// The place of a call that is under way. Dropped, it is free for another one.
pub(super) struct Place<'a>(&'a Calls);

impl Drop for Place<'_> {
    fn drop(&mut self) {
        self.0.under_way.fetch_sub(1, Ordering::AcqRel);
        self.0.left.notify_one();
    }
}

/// A call that is made past an open breaker.
pub(super) struct Try<'a> {
    calls: &'a Calls,
    /// `None` if any number of calls may be tried.
    turn: Option<MutexGuard<'a, Duration>>,
}

impl Calls {
    /// Waits for a place. Callers get one in the order in which they came. `slow_start`: how many calls at a time the participant
    /// may get now, if its breaker has just closed.
    pub(super) async fn enter(&self, slow_start: impl Fn() -> Option<u16>) -> Place<'_> {
        let _next = self.door.lock().await;
        while self.under_way.load(Ordering::Acquire) >= slow_start().unwrap_or(AT_ONCE).min(AT_ONCE) {
            // Whether a call has ended or not, check again.
            let _ = tokio::time::timeout(CHECK, self.left.notified()).await;
        }
        self.under_way.fetch_add(1, Ordering::AcqRel);
        Place(self)
    }

    /// Waits until the caller may try. An attempt that is dropped without a result does not count.
    pub(super) async fn insist(&self) -> Try<'_> {
        if self.succeeds.load(Ordering::Acquire) {
            return Try { calls: self, turn: None };
        }
        let turn = self.turn.lock().await;
        if self.succeeds.load(Ordering::Acquire) {
            return Try { calls: self, turn: None };
        }
        tokio::time::sleep(*turn).await;
        Try { calls: self, turn: Some(turn) }
    }
}

impl Try<'_> {
    /// Whether the call may still be made: either it is this caller's turn, or other calls succeed.
    pub(super) fn holds(&self) -> bool {
        self.turn.is_some() || self.calls.succeeds.load(Ordering::Acquire)
    }

    /// Records whether the participant answered.
    pub(super) fn ended(self, well: bool) {
        self.calls.succeeds.store(well, Ordering::Release);
        if let Some(mut pause) = self.turn {
            *pause = if well { Duration::ZERO } else { after_failure(*pause) };
        }
    }
}

fn after_failure(pause: Duration) -> Duration {
    (pause * 2).clamp(FIRST_PAUSE, LONGEST_PAUSE)
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[tokio::test]
    async fn a_recovered_participant_gets_more_calls_step_by_step() {
        let calls = Calls::default();
        let first = calls.enter(|| Some(1)).await;
        assert!(calls.enter(|| Some(1)).now_or_never().is_none(), "one at a time");
        let mut all = vec![calls.enter(|| Some(2)).await];
        assert!(calls.enter(|| Some(2)).now_or_never().is_none(), "two at a time");
        drop(first);
        all.push(calls.enter(|| Some(2)).await);
        while all.len() < usize::from(AT_ONCE) {
            all.push(calls.enter(|| None).await);
        }
        for slow_start in [None, Some(u16::MAX)] {
            assert!(calls.enter(|| slow_start).now_or_never().is_none(), "never more than {AT_ONCE}");
        }
    }

    #[tokio::test]
    async fn one_tries_with_pauses_until_it_goes_well() {
        let calls = Calls::default();
        for pause in [0, 50, 100, 200] {
            assert_eq!(calls.turn.lock().await.as_millis(), pause);
            let turn = calls.insist().await;
            assert!(calls.insist().now_or_never().is_none(), "one at a time");
            turn.ended(false);
        }
        let last = calls.insist().await;
        let behind = calls.insist();
        last.ended(true);
        behind.await.ended(true);
        let many = [calls.insist(), calls.insist()].map(|turn| turn.now_or_never().expect("all follow"));
        let [first, second] = many;
        first.ended(false);
        assert!(!second.holds(), "not after a call that failed");
        drop(second);
        let alone = calls.insist().await;
        assert!(calls.insist().now_or_never().is_none(), "one at a time again");
        alone.ended(true);
    }

    #[test]
    fn pauses_grow_to_the_longest() {
        let pauses = std::iter::successors(Some(Duration::ZERO), |pause| Some(after_failure(*pause)));
        assert_eq!(pauses.take(20).last(), Some(LONGEST_PAUSE));
    }
}
