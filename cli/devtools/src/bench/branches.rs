//! Which outcome of each transaction its participants and its caller received: they must agree.

use std::collections::BTreeMap;
use std::time::Duration;

use hub_core::transaction::{Call, Outcome};
use parking_lot::Mutex;
use tokio::sync::Notify;

/// One transaction, as participants and caller saw it. Branches are bits.
#[derive(Clone, Copy, Debug, Default)]
struct Entry {
    committed: u64,
    aborted: u64,
    slowest: Duration,
    reported: Option<Outcome>,
}

/// Counts that follow from all entries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Agreement {
    /// Transactions reported to their callers as committed.
    pub(super) committed: u64,
    /// Of these, the number that were not committed at all branches.
    pub(super) lost: u64,
    /// Committed at one branch, although another branch or the caller received another outcome.
    pub(super) half_done: u64,
    /// Committed at all branches, but the caller never got an answer.
    pub(super) unanswered: u64,
}

impl Agreement {
    const fn is_settled(&self) -> bool {
        self.lost == 0 && self.half_done == 0
    }
}

/// Every transaction of a measurement.
#[derive(Debug, Default)]
pub(super) struct BranchLedger {
    state: Mutex<LedgerState>,
    changed: Notify,
}

#[derive(Debug, Default)]
struct LedgerState {
    entries: BTreeMap<u128, Entry>,
    lose_one: bool,
}

impl BranchLedger {
    /// Records a call to a branch, and how long the branch took to answer.
    pub(super) fn record_call(&self, id: u128, branch: u32, call: Call, took: Duration) {
        let bit = 1_u64.checked_shl(branch).unwrap_or(0);
        let mut book = self.state.lock();
        if call == Call::Commit && std::mem::take(&mut book.lose_one) {
            return;
        }
        let entry = book.entries.entry(id).or_default();
        match call {
            Call::Prepare => entry.slowest = entry.slowest.max(took),
            Call::Commit => entry.committed |= bit,
            Call::Abort => entry.aborted |= bit,
        }
        drop(book);
        if call != Call::Prepare {
            self.changed.notify_waiters();
        }
    }

    /// Records the outcome that the caller received. Returns how long the slowest participant took to vote.
    pub(super) fn record_outcome(&self, id: u128, outcome: Outcome) -> Duration {
        let mut book = self.state.lock();
        let entry = book.entries.entry(id).or_default();
        entry.reported = Some(outcome);
        entry.slowest
    }

    /// Self-check: the next commit is not recorded.
    pub(super) fn lose_one(&self) {
        self.state.lock().lose_one = true;
    }

    /// Compares the outcomes of transactions with this number of branches.
    pub(super) fn agreement(&self, branches: u32) -> Agreement {
        let all = u64::MAX.checked_shr(64_u32.saturating_sub(branches)).unwrap_or(0);
        let mut sum = Agreement::default();
        for entry in self.state.lock().entries.values() {
            let commits = entry.reported == Some(Outcome::Committed);
            sum.committed += u64::from(commits);
            sum.lost += u64::from(commits && entry.committed != all);
            let otherwise = entry.aborted != 0 || entry.reported == Some(Outcome::Aborted);
            let in_part = entry.reported.is_none() && entry.committed != all;
            sum.half_done += u64::from(entry.committed != 0 && (otherwise || in_part));
            sum.unanswered += u64::from(entry.reported.is_none() && entry.committed == all);
        }
        sum
    }

    /// Waits until all agree, or no participant was called for `idle_timeout`.
    pub(super) async fn wait_settled(&self, branches: u32, idle_timeout: Duration) -> Agreement {
        loop {
            let changed = self.changed.notified();
            let agreement = self.agreement(branches);
            if agreement.is_settled() || tokio::time::timeout(idle_timeout, changed).await.is_err() {
                return agreement;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The agreement of two branches after these calls, in this order.
    fn found(calls: &[(u32, Call)], reported: Option<Outcome>) -> Agreement {
        let branches = BranchLedger::default();
        for (branch, call) in calls {
            branches.record_call(1, *branch, *call, Duration::ZERO);
        }
        if let Some(reported) = reported {
            branches.record_outcome(1, reported);
        }
        branches.agreement(2)
    }

    #[test]
    fn only_what_all_were_told_alike_is_well() {
        use Call::{Abort, Commit, Prepare};
        let committed = Some(Outcome::Committed);
        let well = Agreement { committed: 1, ..Agreement::default() };
        assert_eq!(found(&[(0, Prepare), (1, Prepare), (1, Commit), (0, Commit)], committed), well);
        assert_eq!(found(&[(0, Commit), (0, Commit)], committed), Agreement { lost: 1, ..well });
        assert_eq!(found(&[(0, Commit), (1, Abort)], committed), Agreement { lost: 1, half_done: 1, ..well });
        let half = Agreement { half_done: 1, ..Agreement::default() };
        assert_eq!(found(&[(0, Commit)], None), half);
        assert_eq!(found(&[(0, Commit), (1, Commit)], Some(Outcome::Aborted)), half);
        assert_eq!(found(&[(0, Abort), (1, Abort)], Some(Outcome::Aborted)), Agreement::default());
        let unanswered = Agreement { unanswered: 1, ..Agreement::default() };
        assert_eq!(found(&[(0, Commit), (1, Commit)], None), unanswered);
    }

    #[test]
    fn the_slowest_vote_counts_and_a_lost_commit_is_seen() {
        let branches = BranchLedger::default();
        branches.record_call(1, 0, Call::Prepare, Duration::from_millis(2));
        branches.record_call(1, 63, Call::Prepare, Duration::from_millis(1));
        branches.lose_one();
        branches.record_call(1, 0, Call::Commit, Duration::ZERO);
        assert_eq!(branches.record_outcome(1, Outcome::Committed), Duration::from_millis(2));
        assert_eq!(branches.agreement(1).lost, 1);
        branches.record_call(1, 0, Call::Commit, Duration::ZERO);
        assert!(branches.agreement(1).is_settled());
    }
}
