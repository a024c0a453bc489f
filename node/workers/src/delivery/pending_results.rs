//! Results of attempts that are not written yet, and how long this node claims no messages because of them.
//!
//! While the store is away, claims expire, but nothing removes them, so it still takes the results
//! afterwards. But claiming more first makes the store end all expired claims. Messages whose results are
//! still waiting would then be delivered again, although this node knows that they have arrived.

mod rejections;

use std::collections::BTreeMap;
use std::time::Duration;

use hub_core::delivery::{Claim, Settlement};
use hub_core::port::{Check, StoreError};
use hub_core::time::Timestamp;
use parking_lot::Mutex;

use self::rejections::Rejections;

/// While writes fail, this node starts no more attempts once this many results are waiting. They take about
/// 20 MB.
const MAX_PENDING: usize = 10_000;
/// A claim can take this long to reach the store.
const MAX_CLAIM_LATENCY: Duration = Duration::from_secs(5);
/// After an outage, PostgreSQL ends no claim for this long.
const STORE_EXPIRY_GRACE: Duration = Duration::from_secs(5);
/// Once the store has granted claims for this long, it has certainly ended those that had expired
/// before.
const EXPIRY_CERTAIN_AFTER: Duration = MAX_CLAIM_LATENCY.saturating_add(STORE_EXPIRY_GRACE);
/// The longest time for which claims wait. If the store rejects only these results, they must not hold up all
/// deliveries.
const MAX_CLAIM_DELAY: Duration = Duration::from_secs(60);
/// After that, messages are claimed for at least this long, even if results are still waiting. If the store
/// grants claims, this time begins only after [`EXPIRY_CERTAIN_AFTER`]: until then, no result is given up.
const TRIAL_PERIOD: Duration = Duration::from_secs(5);
/// Once the results are written, claims wait for this much longer, so that other nodes can write theirs.
const PEER_GRACE: Duration = Duration::from_secs(2);

/// The results that are not written yet.
#[derive(Debug, Default)]
pub(super) struct PendingResults(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// The number of results for each end of a claim.
    claim_ends: BTreeMap<Timestamp, usize>,
    count: usize,
    /// The number of batches that have failed and are being written again.
    failing: usize,
    /// When such a batch ends, other results may still be queued behind it. This is the latest end of their
    /// claims.
    behind: Timestamp,
    /// Claims wait until then. During the trial that follows, this is when it began.
    until: Option<Timestamp>,
    /// When the store granted the first claim since claims last waited.
    granting_since: Option<Timestamp>,
    /// The store has ended all claims that had expired by then.
    expired_through: Timestamp,
    rejections: Rejections,
}

impl State {
    fn is_full(&self) -> bool {
        self.failing > 0 && self.count >= MAX_PENDING
    }

    /// Whether claiming more could end the claim of a result that is waiting because writes fail, or failed
    /// until just now.
    fn could_expire(&self, now: Timestamp) -> bool {
        let first = self.claim_ends.keys().next();
        first.is_some_and(|end| {
            *end <= now.plus(MAX_CLAIM_LATENCY) && (self.failing > 0 || *end <= self.behind)
        })
    }

    /// When the trial that began at `start` ends.
    fn trial_end(&self, start: Timestamp) -> Timestamp {
        self.granting_since.map_or(start, |since| since.plus(EXPIRY_CERTAIN_AFTER)).plus(TRIAL_PERIOD)
    }
}

impl PendingResults {
    /// Adds a result that is to be written. `lease_end` is that of its claim.
    pub(super) fn add(&self, lease_end: Timestamp) {
        let mut state = self.0.lock();
        *state.claim_ends.entry(lease_end).or_default() += 1;
        state.count += 1;
    }

    /// A batch has failed for the first time, and will be written again.
    pub(super) fn on_batch_failed(&self) {
        self.0.lock().failing += 1;
    }

    /// Such a batch was written, or given up. Returns whether claims wait.
    pub(super) fn on_retry_ended(&self) -> bool {
        let mut state = self.0.lock();
        state.failing = state.failing.saturating_sub(1);
        state.behind = state.claim_ends.keys().next_back().copied().unwrap_or_default();
        state.until.is_some()
    }

    /// These results no longer wait. Returns whether claims wait.
    pub(super) fn remove(&self, claim_ends: impl Iterator<Item = Timestamp>) -> bool {
        let mut state = self.0.lock();
        for end in claim_ends {
            let Some(count) = state.claim_ends.get_mut(&end) else { continue };
            *count -= 1;
            if *count == 0 {
                state.claim_ends.remove(&end);
            }
            state.count -= 1;
        }
        state.until.is_some()
    }

    /// The store has just granted this many claims. Before that, it has ended those that had expired,
    /// unless it was away until a moment ago.
    pub(super) fn on_granted(&self, claims: usize, now: Timestamp) {
        if claims == 0 {
            return;
        }
        let mut state = self.0.lock();
        let since = *state.granting_since.get_or_insert(now);
        let ended = now.minus(EXPIRY_CERTAIN_AFTER);
        if ended >= since {
            state.expired_through = ended;
        }
    }

    /// The store has ended all claims that had expired by this time. It no longer needs results under such a
    /// claim.
    pub(super) fn expired_through(&self) -> Timestamp {
        self.0.lock().expired_through
    }

    /// Records why the store has not taken the result under this claim. Returns whether it rejects those of
    /// only a few messages.
    pub(super) fn record_rejection(&self, claim: &Claim, error: &StoreError, now: Timestamp) -> bool {
        let reason = match error {
            StoreError::Unavailable { reason, .. } => reason.clone(),
            error => error.to_string(),
        };
        self.0.lock().rejections.record(claim, reason, now)
    }

    /// The store has taken these results.
    pub(super) fn on_accepted(&self, results: &[Settlement]) {
        let mut state = self.0.lock();
        for result in results {
            state.rejections.clear(result.claim.message);
        }
    }

    /// The check that names messages whose results the store has rejected; `None` if there are none.
    pub(super) fn check(&self, now: Timestamp) -> Option<Check> {
        self.0.lock().rejections.check(now)
    }

    /// Whether no further attempt may start, because too many results wait.
    pub(super) fn is_full(&self) -> bool {
        self.0.lock().is_full()
    }

    /// How long claims have to wait; `None` if messages may be claimed now.
    pub(super) fn claim_delay(&self, now: Timestamp) -> Option<Duration> {
        let mut state = self.0.lock();
        let must_wait = state.could_expire(now) || state.is_full();
        let until = match state.until {
            None if !must_wait => return None,
            Some(until) if !must_wait => until.min(now.plus(PEER_GRACE)),
            // Claims are already waiting, or the trial is still running.
            Some(until) if state.trial_end(until) > now => until,
            _ => now.plus(MAX_CLAIM_DELAY),
        };
        let left = until.since(now);
        state.until = (must_wait || !left.is_zero()).then_some(until);
        if left.is_zero() {
            return None;
        }
        state.granting_since = None;
        Some(left)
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
    fn new_claims_wait_for_results_whose_claims_end_while_the_store_is_away() {
        let pending = PendingResults::default();
        pending.add(at(0).plus(LEASE));
        assert_eq!(pending.claim_delay(at(30)), None, "no write has failed");
        pending.on_batch_failed();
        assert_eq!(pending.claim_delay(at(14)), None);
        assert_eq!(pending.claim_delay(at(15)), Some(MAX_CLAIM_DELAY));
        assert_eq!(pending.claim_delay(at(40)), Some(Duration::from_secs(35)));
        assert!(pending.remove([at(0).plus(LEASE)].into_iter()), "claims wait");
        assert_eq!(pending.claim_delay(at(41)), Some(PEER_GRACE));
        assert_eq!(pending.claim_delay(at(43)), None);
        assert_eq!(pending.claim_delay(at(43)), None);
    }

    #[test]
    fn a_failure_that_is_over_holds_up_no_claims_although_there_is_always_a_result() {
        let pending = PendingResults::default();
        pending.add(at(20));
        pending.on_batch_failed();
        pending.add(at(21));
        pending.remove([at(20)].into_iter());
        assert!(!pending.on_retry_ended(), "no claim waits");
        pending.add(at(60));
        pending.remove([at(21)].into_iter());
        assert_eq!(pending.claim_delay(at(59)), None);
    }

    #[test]
    fn claims_also_wait_for_the_results_behind_a_failed_batch() {
        let pending = PendingResults::default();
        [20, 21].into_iter().for_each(|second| pending.add(at(second)));
        pending.on_batch_failed();
        pending.remove([at(20)].into_iter());
        pending.on_retry_ended();
        assert_eq!(pending.claim_delay(at(30)), Some(MAX_CLAIM_DELAY));
        pending.remove([at(21)].into_iter());
        assert_eq!(pending.claim_delay(at(30)), Some(PEER_GRACE));
    }

    #[test]
    fn results_that_the_store_rejects_do_not_hold_up_claims_for_ever() {
        let pending = PendingResults::default();
        pending.add(at(0));
        pending.on_batch_failed();
        let waits: Vec<bool> = (0..200).map(|second| pending.claim_delay(at(second)).is_some()).collect();
        assert!(waits[..60].iter().all(|waits| *waits) && !waits[60..65].contains(&true));
        assert!(waits[65..125].iter().all(|waits| *waits) && !waits[125..130].contains(&true));
        pending.on_granted(0, at(126));
        assert_eq!(pending.expired_through(), Timestamp::EPOCH, "it may not have been asked");
        pending.on_granted(1, at(116));
        pending.on_granted(1, at(126));
        assert_eq!(pending.expired_through(), at(116));
    }

    #[test]
    fn results_are_given_up_only_after_the_store_had_time_to_end_their_claims() {
        let pending = PendingResults::default();
        pending.add(at(0));
        pending.on_batch_failed();
        assert_eq!(pending.claim_delay(at(0)), Some(MAX_CLAIM_DELAY));
        assert_eq!(pending.claim_delay(at(60)), None);
        pending.on_granted(1, at(61));
        assert_eq!(pending.expired_through(), Timestamp::EPOCH, "the store may have come back just now");
        assert_eq!(
            pending.claim_delay(at(71)),
            None,
            "it still has to show that it rejects only these results"
        );
        pending.on_granted(1, at(71));
        assert_eq!(pending.expired_through(), at(61));
        assert_eq!(pending.claim_delay(at(76)), Some(MAX_CLAIM_DELAY));
        assert_eq!(pending.claim_delay(at(136)), None);
        pending.on_granted(1, at(136));
        assert_eq!(pending.expired_through(), at(61), "it may have been away again");
    }

    #[test]
    fn a_limited_number_of_results_waits() {
        let pending = PendingResults::default();
        (0..MAX_PENDING).for_each(|_| pending.add(at(1_000)));
        assert!(!pending.is_full() && pending.claim_delay(at(0)).is_none(), "they are being written");
        pending.on_batch_failed();
        assert!(pending.is_full() && pending.claim_delay(at(0)).is_some());
        pending.remove([at(1_000)].into_iter());
        assert!(!pending.is_full());
    }
}
