//! Results of attempts that are not written yet, and how long this node claims no messages because of them.
//!
//! While the store is away, leases expire, but nothing ends their claims, so it still takes the results afterwards. But the next
//! claim first makes the store end all expired leases. Messages whose results are still waiting would then be delivered again,
//! although this node knows that they have arrived.

mod refused;

use std::collections::BTreeMap;
use std::time::Duration;

use hub_core::delivery::{Claim, Settlement};
use hub_core::port::{Check, StoreError};
use hub_core::time::Timestamp;
use parking_lot::{Mutex, MutexGuard};

use self::refused::Refused;
use super::Handle;

/// While writes fail, this node starts no more attempts once this many results are waiting. They take about 20 MB.
const MOST: usize = 10_000;
/// A claim can take this long to reach the store.
const CLAIM: Duration = Duration::from_secs(5);
/// After an outage, PostgreSQL ends no lease for this long.
const GRACE: Duration = Duration::from_secs(5);
/// Once the store has granted claims for this long, it has certainly ended the leases that had expired before.
const CERTAIN: Duration = CLAIM.saturating_add(GRACE);
/// The longest time for which claims wait. If the store refuses only these results, they must not hold up all deliveries.
const PATIENCE: Duration = Duration::from_secs(60);
/// After that, messages are claimed for at least this long, even if results are still waiting. If the store grants claims, this
/// time begins only after [`CERTAIN`]: until then, no result is given up.
const TRIAL: Duration = Duration::from_secs(5);
/// Once the results are written, claims wait for this much longer, so that other nodes can write theirs.
const OTHERS: Duration = Duration::from_secs(2);

/// The results that are not written yet.
#[derive(Debug, Default)]
pub(super) struct Unwritten(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// The number of results for each end of a lease.
    leases: BTreeMap<Timestamp, usize>,
    count: usize,
    /// The number of batches that have failed and are being written again.
    failing: usize,
    /// When such a batch ends, other results may still be queued behind it. This is the latest end of their leases.
    behind: Timestamp,
    /// Claims wait until then. During the trial that follows, this is when it began.
    until: Option<Timestamp>,
    /// When the store granted the first claim since claims last waited.
    granting: Option<Timestamp>,
    /// The store has ended all leases that had expired by then.
    lapsed: Timestamp,
    refused: Refused,
}

impl State {
    fn is_full(&self) -> bool {
        self.failing > 0 && self.count >= MOST
    }

    /// Whether the next claim could end the lease of a result that is waiting because writes fail, or failed until just now.
    fn could_lapse(&self, now: Timestamp) -> bool {
        let first = self.leases.keys().next();
        first.is_some_and(|end| *end <= now.plus(CLAIM) && (self.failing > 0 || *end <= self.behind))
    }

    /// When the trial that began at `start` ends.
    fn trial_end(&self, start: Timestamp) -> Timestamp {
        self.granting.map_or(start, |since| since.plus(CERTAIN)).plus(TRIAL)
    }
}

impl Unwritten {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock()
    }

    /// Adds a result that is to be written. `lease_end` is that of its claim.
    pub(super) fn add(&self, lease_end: Timestamp) {
        let mut state = self.state();
        *state.leases.entry(lease_end).or_default() += 1;
        state.count += 1;
    }

    /// A batch has failed for the first time, and will be written again.
    pub(super) fn failed(&self) {
        self.state().failing += 1;
    }

    /// Such a batch was written, or given up. Returns whether claims wait.
    pub(super) fn ended(&self) -> bool {
        let mut state = self.state();
        state.failing = state.failing.saturating_sub(1);
        state.behind = state.leases.keys().next_back().copied().unwrap_or_default();
        state.until.is_some()
    }

    /// These results no longer wait. Returns whether claims wait.
    pub(super) fn remove(&self, lease_ends: impl Iterator<Item = Timestamp>) -> bool {
        let mut state = self.state();
        for end in lease_ends {
            let Some(count) = state.leases.get_mut(&end) else { continue };
            *count -= 1;
            if *count == 0 {
                state.leases.remove(&end);
            }
            state.count -= 1;
        }
        state.until.is_some()
    }

    /// The store has just granted this many claims. Before that, it has ended those whose leases had expired, unless it was away
    /// until a moment ago.
    pub(super) fn granted(&self, claims: usize, now: Timestamp) {
        if claims == 0 {
            return;
        }
        let mut state = self.state();
        let since = *state.granting.get_or_insert(now);
        let ended = now.minus(CERTAIN);
        if ended >= since {
            state.lapsed = ended;
        }
    }

    /// The store has ended all leases that had expired by this time. It no longer needs results under such a lease.
    pub(super) fn lapsed(&self) -> Timestamp {
        self.state().lapsed
    }

    /// Records why the store has not taken the result under this claim. Returns whether it refuses those of only a few messages.
    pub(super) fn refused(&self, claim: &Claim, error: &StoreError, now: Timestamp) -> bool {
        let reason = match error {
            StoreError::Unavailable { reason, .. } => reason.clone(),
            error => error.to_string(),
        };
        self.state().refused.record(claim, reason, now)
    }

    /// The store has taken these results.
    pub(super) fn taken(&self, results: &[Settlement]) {
        let mut state = self.state();
        for result in results {
            state.refused.clear(result.claim.message);
        }
    }

    /// Whether no further attempt may start, because too many results wait.
    pub(super) fn is_full(&self) -> bool {
        self.state().is_full()
    }

    /// How long claims have to wait; `None` if messages may be claimed now.
    pub(super) fn wait(&self, now: Timestamp) -> Option<Duration> {
        let mut state = self.state();
        let must_wait = state.could_lapse(now) || state.is_full();
        let until = match state.until {
            None if !must_wait => return None,
            Some(until) if !must_wait => until.min(now.plus(OTHERS)),
            // Claims are already waiting, or the trial is still running.
            Some(until) if state.trial_end(until) > now => until,
            _ => now.plus(PATIENCE),
        };
        let left = until.since(now);
        state.until = (must_wait || !left.is_zero()).then_some(until);
        if left.is_zero() {
            return None;
        }
        state.granting = None;
        Some(left)
    }
}

impl Handle {
    /// The check that names messages whose results the store does not take; `None` if there are none.
    #[must_use]
    pub fn results_check(&self) -> Option<Check> {
        let shared = self.shared();
        let now = shared.clock.now();
        shared.unwritten.state().refused.check(now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEASE: Duration = Duration::from_secs(20);

    fn at(second: u64) -> Timestamp {
        Timestamp::from_millis(1_800_000_000_000).plus(Duration::from_secs(second))
    }

    #[test]
    fn claims_wait_for_results_whose_leases_end_while_the_store_is_away() {
        let unwritten = Unwritten::default();
        unwritten.add(at(0).plus(LEASE));
        assert_eq!(unwritten.wait(at(30)), None, "no write has failed");
        unwritten.failed();
        assert_eq!(unwritten.wait(at(14)), None);
        assert_eq!(unwritten.wait(at(15)), Some(PATIENCE));
        assert_eq!(unwritten.wait(at(40)), Some(Duration::from_secs(35)));
        assert!(unwritten.remove([at(0).plus(LEASE)].into_iter()), "claims wait");
        assert_eq!(unwritten.wait(at(41)), Some(OTHERS));
        assert_eq!(unwritten.wait(at(43)), None);
        assert_eq!(unwritten.wait(at(43)), None);
    }

    #[test]
    fn a_failure_that_is_over_holds_up_no_claims_although_there_is_always_a_result() {
        let unwritten = Unwritten::default();
        unwritten.add(at(20));
        unwritten.failed();
        unwritten.add(at(21));
        unwritten.remove([at(20)].into_iter());
        assert!(!unwritten.ended(), "no claim waits");
        unwritten.add(at(60));
        unwritten.remove([at(21)].into_iter());
        assert_eq!(unwritten.wait(at(59)), None);
    }

    #[test]
    fn claims_also_wait_for_the_results_behind_a_failed_batch() {
        let unwritten = Unwritten::default();
        [20, 21].into_iter().for_each(|second| unwritten.add(at(second)));
        unwritten.failed();
        unwritten.remove([at(20)].into_iter());
        unwritten.ended();
        assert_eq!(unwritten.wait(at(30)), Some(PATIENCE));
        unwritten.remove([at(21)].into_iter());
        assert_eq!(unwritten.wait(at(30)), Some(OTHERS));
    }

    #[test]
    fn results_that_the_store_refuses_do_not_hold_up_claims_for_ever() {
        let unwritten = Unwritten::default();
        unwritten.add(at(0));
        unwritten.failed();
        let waits: Vec<bool> = (0..200).map(|second| unwritten.wait(at(second)).is_some()).collect();
        assert!(waits[..60].iter().all(|waits| *waits) && !waits[60..65].contains(&true));
        assert!(waits[65..125].iter().all(|waits| *waits) && !waits[125..130].contains(&true));
        unwritten.granted(0, at(126));
        assert_eq!(unwritten.lapsed(), Timestamp::EPOCH, "it may not have been asked");
        unwritten.granted(1, at(116));
        unwritten.granted(1, at(126));
        assert_eq!(unwritten.lapsed(), at(116));
    }

    #[test]
    fn results_are_given_up_only_after_the_store_had_time_to_end_their_leases() {
        let unwritten = Unwritten::default();
        unwritten.add(at(0));
        unwritten.failed();
        assert_eq!(unwritten.wait(at(0)), Some(PATIENCE));
        assert_eq!(unwritten.wait(at(60)), None);
        unwritten.granted(1, at(61));
        assert_eq!(unwritten.lapsed(), Timestamp::EPOCH, "the store may have come back just now");
        assert_eq!(unwritten.wait(at(71)), None, "it still has to show that it refuses only these results");
        unwritten.granted(1, at(71));
        assert_eq!(unwritten.lapsed(), at(61));
        assert_eq!(unwritten.wait(at(76)), Some(PATIENCE));
        assert_eq!(unwritten.wait(at(136)), None);
        unwritten.granted(1, at(136));
        assert_eq!(unwritten.lapsed(), at(61), "it may have been away again");
    }

    #[test]
    fn a_limited_number_of_results_waits() {
        let unwritten = Unwritten::default();
        (0..MOST).for_each(|_| unwritten.add(at(1_000)));
        assert!(!unwritten.is_full() && unwritten.wait(at(0)).is_none(), "they are being written");
        unwritten.failed();
        assert!(unwritten.is_full() && unwritten.wait(at(0)).is_some());
        unwritten.remove([at(1_000)].into_iter());
        assert!(!unwritten.is_full());
    }
}
