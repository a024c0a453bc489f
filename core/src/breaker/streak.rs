//! Tells a message that keeps failing from a service that does, by the messages that have failed since the
//! last success.

use std::collections::BTreeSet;
use std::time::Duration;

use uuid::Uuid;

use crate::delivery::{Evidence, Recurrence};
use crate::time::Timestamp;

/// Most subjects that a streak remembers: the highest `failure_threshold`.
const MAX_SUBJECTS: usize = 1_000;
/// For how many timeouts a silent target may still be working off the calls that have timed out. Less than
/// three, so that its breaker is open by then.
const OVERLOAD_TIMEOUTS: f64 = 2.8;

/// What a call was about: a message, or a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CallSubject {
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
    /// Set if it includes a timeout.
    silence: Option<Silence>,
}

/// A time in which calls have timed out, and none has succeeded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Silence {
    since: Timestamp,
    last_timeout_at: Timestamp,
    timeout: Duration,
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

    /// Records a call that timed out at `now`.
    pub(super) fn record_timeout(&mut self, timeout: Duration, now: Timestamp) {
        let began = now.minus(timeout).max(self.last_success.unwrap_or_default());
        // A time without calls is no silence.
        let ongoing = self.silence.filter(|silence| began.since(silence.last_timeout_at) <= timeout);
        let since = ongoing.map_or(began, |silence| silence.since);
        self.silence = Some(Silence { since, last_timeout_at: now, timeout });
    }

    /// Until when too many calls explain it as well as an outage; `None` if it includes no timeout.
    pub(super) fn may_be_overload_until(&self) -> Option<Timestamp> {
        self.silence.map(|silence| silence.since.plus(silence.timeout.mul_f64(OVERLOAD_TIMEOUTS)))
    }

    /// Whether a second round of calls has timed out.
    pub(super) fn is_silent(&self) -> bool {
        self.silence
            .is_some_and(|silence| silence.last_timeout_at.since(silence.since) > silence.timeout * 3 / 2)
    }

    /// Whether bad messages or too many calls can have caused every failure.
    pub(super) const fn is_ambiguous(&self) -> bool {
        !self.has_certain_failure
    }
}
