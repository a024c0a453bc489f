//! The leases of consumers. A lease is an ordinary claim whose owner is [`NodeId::CONSUMER`], so cancel,
//! expiry, order and backups treat it like any other. This module decides what a consumer's ack, nack and
//! extension mean.

use std::sync::Arc;
use std::time::Duration;

use super::unreadable::Retry;
use super::{Claim, RetryPolicy, RetryState, SettleOutcome, Settlement, Unreadable};
use crate::id::{MessageId, NodeId};
use crate::message::{Attempt, AttemptOutcome, DeadReason, Extras, Status, Summary};
use crate::time::Timestamp;

/// The longest time that a deferral or an extension can ask for at once.
pub const MAX_LEASE: Duration = Duration::from_secs(12 * 3600);

/// After an outage or a restore, the holder of a lease has this long to extend it.
pub const LEASE_GRACE_PERIOD: Duration = Duration::from_secs(10);

/// The error message of a message whose consumer let its lease expire.
pub const LEASE_EXPIRED_ERROR: &str = "the consumer's lease expired without an ack";

/// A consumer has done the work for a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ack {
    pub message: MessageId,
    /// The attempt that did the work, if the consumer names it.
    pub attempt: Option<u32>,
    /// The response of the attempt.
    pub reply: Option<Arc<str>>,
    /// Whether the consumer had a reply that it could not send.
    pub reply_dropped: bool,
}

impl Ack {
    /// An ack without an attempt and without a reply.
    #[must_use]
    pub const fn new(message: MessageId) -> Self {
        Self { message, attempt: None, reply: None, reply_dropped: false }
    }

    /// The `error_class` of the attempt that it ends.
    #[must_use]
    pub fn error_class(&self) -> Option<&'static str> {
        self.reply_dropped.then_some(Attempt::REPLY_CUT)
    }

    /// Whether it comes from an earlier attempt than `current`, whose holder may then still be at work.
    #[must_use]
    pub fn is_late(&self, current: u32) -> bool {
        self.attempt.is_some_and(|attempt| attempt < current)
    }

    /// Whether it also delivers a dead letter that has had `attempts`, and ended with `error`: a consumer may
    /// finish its work after the last lease has expired. Only an ack that names its attempt does so, because
    /// older log entries must replay unchanged.
    #[must_use]
    pub fn delivers_dead_letter(&self, attempts: u32, error: Option<&str>) -> bool {
        self.attempt.is_some_and(|attempt| attempt <= attempts) && error == Some(LEASE_EXPIRED_ERROR)
    }

    /// The row of the attempt that it ends.
    #[must_use]
    pub fn into_attempt(self, number: u32, started_at: Timestamp, now: Timestamp) -> Attempt {
        Attempt {
            error_class: self.error_class().map(Into::into),
            response: self.reply,
            ..consumer_attempt(number, AttemptOutcome::Delivered, started_at, now)
        }
    }
}

/// A consumer could not do the work for a message.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Nack {
    /// The time until the retry; the service's backoff if `None`.
    pub delay: Option<Duration>,
    /// Whether no retry can succeed.
    pub reject: bool,
    /// Whether `delay` uses no retry. Never set for a test message, which must end with its first attempt.
    pub snooze: bool,
    /// What the consumer could not read. If this is set, the hub decides instead of the fields above.
    pub unreadable: Option<Unreadable>,
    /// The response of the attempt. It may quote the content, so it is not part of the error message.
    pub reason: Option<Arc<str>>,
}

impl Nack {
    /// Whether the consumer chooses the time of the retry. The hub does not bring such a retry forward by
    /// itself.
    #[must_use]
    pub const fn sets_delay(&self) -> bool {
        self.delay.is_some() && self.unreadable.is_none()
    }

    /// Whether it snoozes the message.
    #[must_use]
    pub const fn is_snooze(&self) -> bool {
        self.snooze && self.sets_delay() && !self.reject
    }
}

/// Why a consumer cannot nack or extend.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaseRefusal {
    /// A node still holds the attempt. It may be about to store the deferral.
    HeldByNode,
    /// The attempt is not running; the message has this status.
    Lost(Status),
}

/// The current lease of a consumer on a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsumerLease {
    message: MessageId,
    attempt: u32,
    created_at: Timestamp,
    claimed_at: Timestamp,
    retry_count: u32,
    extras: Option<Arc<Extras>>,
}

impl ConsumerLease {
    /// The lease for this attempt.
    ///
    /// # Errors
    /// No consumer holds that attempt.
    pub fn find(message: MessageId, summary: &Summary, attempt: u32) -> Result<Self, LeaseRefusal> {
        match summary.claim.filter(|_| summary.attempt == attempt) {
            Some(claim) if claim.owner == NodeId::CONSUMER => Ok(Self {
                message,
                attempt,
                created_at: summary.created_at,
                claimed_at: claim.claimed_at,
                retry_count: summary.retry_count,
                extras: summary.extras.clone(),
            }),
            Some(_) => Err(LeaseRefusal::HeldByNode),
            None => Err(LeaseRefusal::Lost(summary.status)),
        }
    }

    /// The settlement that makes the lease end at `until`.
    #[must_use]
    pub const fn extend(&self, until: Timestamp) -> Settlement {
        let outcome = SettleOutcome::Extend { until };
        Settlement { claim: self.claim(until), outcome, attempt: None, error: None, urgent: true }
    }

    /// The settlement that returns the message unused.
    #[must_use]
    pub fn release(&self, now: Timestamp) -> Settlement {
        Settlement { urgent: true, ..Settlement::without_attempt(self.claim(now), SettleOutcome::Released) }
    }

    /// The settlement of a nack: a snooze, a retry while `max_retries` allows one, or else a dead letter.
    /// `random_below` returns a random number below its argument, for the jitter.
    pub fn nack(
        &self,
        nack: Nack,
        policy: &RetryPolicy,
        max_retries: u32,
        now: Timestamp,
        random_below: impl FnOnce(u64) -> u64,
    ) -> Settlement {
        let state = RetryState {
            extras: self.extras.as_deref(),
            age: now.since(self.created_at),
            attempt: self.attempt,
            retries_done: self.retry_count,
            max_retries,
        };

        let retry = match nack.unreadable {
            Some(part) => part.retry(state, policy, random_below),
            None if nack.is_snooze() => Ok(Retry { delay: nack.delay.unwrap_or_default(), counted: false }),
            None if nack.reject => Err(DeadReason::Rejected),
            None if self.retry_count >= max_retries => Err(DeadReason::Exhausted),
            None => Ok(Retry::counted(
                nack.delay.unwrap_or_else(|| policy.backoff(self.retry_count, None, random_below)),
            )),
        };
        let outcome = match retry {
            Ok(Retry { delay, counted }) => SettleOutcome::RetryAt { at: now.plus(delay), counted },
            Err(reason) => SettleOutcome::Dead(reason),
        };

        let (result, error) = match (retry, nack.unreadable) {
            (Err(DeadReason::Rejected), _) => (AttemptOutcome::Rejected, "the consumer rejected it"),
            (_, Some(part)) => (AttemptOutcome::Failed, part.describe()),
            (_, None) if nack.is_snooze() => (AttemptOutcome::Failed, "the consumer snoozed it"),
            (_, None) => (AttemptOutcome::Failed, "the consumer returned it with a nack"),
        };
        let error_class = if nack.is_snooze() {
            Some(Attempt::SNOOZED)
        } else if nack.sets_delay() && retry.is_ok() {
            Some(Attempt::RETRY_AFTER)
        } else {
            nack.unreadable.map(Unreadable::error_class)
        };
        let attempt = Attempt {
            error_class: error_class.map(Into::into),
            response: nack.reason,
            ..consumer_attempt(self.attempt, result, self.claimed_at, now)
        };

        Settlement {
            claim: self.claim(now),
            outcome,
            attempt: Some(attempt),
            error: Some(error.into()),
            urgent: true,
        }
    }

    /// Stores recognise a claim by its owner and attempt, whatever its `lease_end`.
    const fn claim(&self, lease_end: Timestamp) -> Claim {
        Claim { message: self.message, owner: NodeId::CONSUMER, term: 0, attempt: self.attempt, lease_end }
    }
}

fn consumer_attempt(number: u32, outcome: AttemptOutcome, started_at: Timestamp, now: Timestamp) -> Attempt {
    Attempt {
        number,
        node: NodeId::CONSUMER,
        instance: None,
        started_at,
        duration_ms: u32::try_from(now.since(started_at).as_millis()).unwrap_or(u32::MAX),
        outcome,
        http_status: None,
        error_class: None,
        response: None,
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;
    use crate::message::ClaimSummary;

    const ID: MessageId = MessageId(Uuid::from_u128(7));
    const NOW: Timestamp = Timestamp::EARLIEST_NOW;

    fn third_attempt(owner: Option<NodeId>) -> Summary {
        Summary {
            sender: "shop".parse().unwrap(),
            target: "printer".parse().unwrap(),
            created_at: NOW,
            expires_at: None,
            status: if owner.is_some() { Status::Delivering } else { Status::Retrying },
            attempt: 3,
            claim: owner.map(|owner| ClaimSummary { owner, claimed_at: NOW }),
            has_unanswered_attempt: false,
            retry_count: 2,
            max_retries: None,
            has_ordering_key: false,
            extras: None,
        }
    }

    fn nack(nack: Nack, max_retries: u32) -> Settlement {
        let lease = ConsumerLease::find(ID, &third_attempt(Some(NodeId::CONSUMER)), 3).unwrap();
        lease.nack(nack, &RetryPolicy::default(), max_retries, NOW, |bound| bound - 1)
    }

    #[test]
    fn only_the_current_attempt_of_a_consumer_is_a_lease() {
        let find = |owner, attempt| ConsumerLease::find(ID, &third_attempt(owner), attempt).err();
        assert_eq!(find(Some(NodeId::CONSUMER), 3), None);
        assert_eq!(find(Some(NodeId::CONSUMER), 2), Some(LeaseRefusal::Lost(Status::Delivering)));
        assert_eq!(find(Some(NodeId(1)), 3), Some(LeaseRefusal::HeldByNode));
        assert_eq!(find(Some(NodeId(1)), 2), Some(LeaseRefusal::Lost(Status::Delivering)));
        assert_eq!(find(None, 3), Some(LeaseRefusal::Lost(Status::Retrying)));
    }

    #[test]
    fn a_nack_waits_for_the_backoff_or_for_exactly_its_delay() {
        let retry_in =
            |seconds| SettleOutcome::RetryAt { at: NOW.plus(Duration::from_secs(seconds)), counted: true };
        assert_eq!(nack(Nack::default(), 3).outcome, retry_in(4));
        for seconds in [0, 3_600] {
            let delayed = nack(Nack { delay: Some(Duration::from_secs(seconds)), ..Nack::default() }, 3);
            assert_eq!(delayed.outcome, retry_in(seconds));
            assert_eq!(delayed.attempt.unwrap().error_class.as_deref(), Some("retry_after"));
        }
    }

    #[test]
    fn a_snooze_needs_no_retry_and_uses_none() {
        let delay = Duration::from_secs(60);

        let snoozed = nack(Nack { delay: Some(delay), snooze: true, ..Nack::default() }, 0);

        assert_eq!(snoozed.outcome, SettleOutcome::RetryAt { at: NOW.plus(delay), counted: false });
        assert!(snoozed.attempt.unwrap().is_snooze());
    }

    #[test]
    fn a_rejection_for_want_of_a_handler_is_retried_unless_retries_are_forbidden() {
        let no_handler = Nack { reject: true, unreadable: Some(Unreadable::Type), ..Nack::default() };

        let retried = nack(no_handler.clone(), 3);

        assert!(matches!(retried.outcome, SettleOutcome::RetryAt { counted: false, .. }), "{retried:?}");
        assert_eq!(Unreadable::of(&retried.attempt.unwrap()), Some(Unreadable::Type));
        assert_eq!(nack(no_handler, 0).outcome, SettleOutcome::Dead(DeadReason::Rejected));
    }

    #[test]
    fn a_rejection_and_a_nack_without_retries_left_make_a_dead_letter() {
        assert_eq!(nack(Nack::default(), 2).outcome, SettleOutcome::Dead(DeadReason::Exhausted));
        let rejected = nack(Nack { reject: true, reason: Some("no such page".into()), ..Nack::default() }, 3);
        assert_eq!(rejected.outcome, SettleOutcome::Dead(DeadReason::Rejected));
        assert_eq!(rejected.attempt.unwrap().response.as_deref(), Some("no such page"));
    }
}
