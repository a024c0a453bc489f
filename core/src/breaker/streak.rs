//! Tells a message that keeps failing from a service that does, by the messages that have failed since the last success.

use std::collections::BTreeSet;
use std::time::Duration;

use uuid::Uuid;

use crate::delivery::{Evidence, Recurrence};
use crate::time::Timestamp;

/// Most subjects that a streak remembers: the highest `failure_threshold`.
const MAX_SUBJECTS: usize = 1_000;

/// What a call was about: a message, or a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CallSubject {
    /// Its id.
    pub id: Uuid,
    /// When it was created.
    pub created_at: Timestamp,
    /// Whether its previous call, on any node, may have failed in the same way.
    pub is_repeat: bool,
}

/// The failures of one target since its last success.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct FailureStreak {
    /// The subjects whose ambiguous failures it has counted.
    subjects: BTreeSet<Uuid>,
    /// Whether it includes a failure that no message can cause.
    has_certain_failure: bool,
    last_success: Option<Timestamp>,
}

impl FailureStreak {
    /// An empty streak after a success at this time.
    pub(super) fn after(last_success: Option<Timestamp>) -> Self {
        Self { last_success, ..Self::default() }
    }

    pub(super) const fn last_success(&self) -> Option<Timestamp> {
        self.last_success
    }

    /// Records an ambiguous failure of `subject`, and says how it relates to the calls before it.
    pub(super) fn record(&mut self, subject: &CallSubject) -> Recurrence {
        if subject.is_repeat && self.last_success > Some(subject.created_at) {
            let is_isolated = self.subjects.is_empty() && !self.has_certain_failure;
            return Recurrence::AfterSuccess { is_isolated };
        }
        if self.subjects.contains(&subject.id) {
            return Recurrence::InStreak;
        }
        if self.subjects.len() < MAX_SUBJECTS {
            self.subjects.insert(subject.id);
        }
        Recurrence::First
    }

    /// Counts a call that ended at `now`.
    pub(super) fn count(&mut self, evidence: Evidence, now: Timestamp) {
        match evidence {
            Evidence::Success => *self = Self::after(Some(now)),
            Evidence::Failure => self.has_certain_failure = true,
            Evidence::Ambiguous | Evidence::Repeated | Evidence::Throttle | Evidence::NotCounted => {}
        }
    }

    /// Whether a burst of bad messages explains it as well as an outage: every failure is ambiguous, and the target succeeded
    /// no more than `period` before `now`.
    pub(super) fn is_ambiguous(&self, period: Duration, now: Timestamp) -> bool {
        !self.has_certain_failure && self.last_success.is_some_and(|success| now.since(success) <= period)
    }
}
