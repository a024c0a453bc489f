//! Finds out whether an earlier leader, or an earlier try, has already dealt with a message.

use super::{Action, JobItem};
use crate::message::{Record, Status};

/// How a message of a page ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ItemOutcome {
    /// The job's action was applied to the message.
    Done,
    /// The message had changed, or expired.
    Skipped,
    /// The store refused it for good.
    Failed,
    /// Not counted: a later pass of the job finds it again, if it is still open.
    Postponed,
}

/// How a message of the current page was dealt with; `None` if it is still to be done. For a replay, a letter
/// that has died again counts as done, because it was sent again.
#[must_use]
pub fn prior_outcome(action: Action, item: JobItem, now: Option<&Record>) -> Option<ItemOutcome> {
    // The item of an erasure may be a saga, and a backfill counts a missing publication as failed.
    let Some(record) = now else {
        return (!matches!(action, Action::Erase | Action::Backfill)).then_some(ItemOutcome::Skipped);
    };

    match (action, record.status) {
        (Action::Replay | Action::Discard, Status::DeadLetter) if record.processed_at == Some(item.at) => {
            None
        }
        (Action::Cancel, Status::Pending | Status::Retrying | Status::Delivering) => None,
        (Action::Replay, Status::Discarded) => Some(ItemOutcome::Skipped),
        (Action::Replay, _) | (Action::Discard, Status::Discarded) | (Action::Cancel, Status::Cancelled) => {
            Some(ItemOutcome::Done)
        }
        // Something else happened to it first.
        (Action::Discard | Action::Cancel, _) => Some(ItemOutcome::Skipped),
        // Trying again is safe: the store recognises the new message by its key or id, and an erasure changes
        // nothing twice.
        (Action::Resend | Action::Erase | Action::Backfill, _) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::super::record::tests::{dead, order};
    use super::*;

    #[test]
    fn a_letter_that_died_again_is_not_sent_a_second_time() {
        let letter = dead(1, 5_000);
        let item = JobItem::new(&order(Action::Replay), &letter);
        assert_eq!(prior_outcome(Action::Replay, item, Some(&letter)), None);
        assert_eq!(prior_outcome(Action::Replay, item, Some(&dead(1, 5_001))), Some(ItemOutcome::Done));
        let sent = Record { status: Status::Pending, processed_at: None, ..letter.clone() };
        assert_eq!(prior_outcome(Action::Replay, item, Some(&sent)), Some(ItemOutcome::Done));
        assert_eq!(prior_outcome(Action::Cancel, item, Some(&sent)), None);
        assert_eq!(prior_outcome(Action::Cancel, item, Some(&letter)), Some(ItemOutcome::Skipped));
        assert_eq!(prior_outcome(Action::Discard, item, None), Some(ItemOutcome::Skipped));
    }

    #[test]
    fn a_job_takes_no_credit_for_what_others_did() {
        let letter = dead(1, 5_000);
        let item = JobItem::new(&order(Action::Discard), &letter);
        let discarded = Record { status: Status::Discarded, ..dead(1, 6_000) };
        let sent = Record { status: Status::Delivered, ..dead(1, 6_000) };
        for (action, now, verdict) in [
            (Action::Discard, &discarded, ItemOutcome::Done),
            (Action::Discard, &sent, ItemOutcome::Skipped),
            (Action::Discard, &dead(1, 6_000), ItemOutcome::Skipped),
            (Action::Replay, &discarded, ItemOutcome::Skipped),
            (Action::Replay, &sent, ItemOutcome::Done),
        ] {
            assert_eq!(prior_outcome(action, item, Some(now)), Some(verdict), "{action:?} {}", now.status);
        }
    }
}
