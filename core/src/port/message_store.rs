//! The message store: accepts, keeps, shows and ends messages.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use uuid::Uuid;

use crate::backlog::{Backlog, BacklogBound, BacklogLimits, BacklogSize};
use crate::control::ArchiveRow;
use crate::fairness::{FlowCounts, FlowSample};
use crate::id::{MessageId, ServiceName};
use crate::message::{
    Attempt, Cursor, DeadGroups, DeadReason, Filter, Fingerprint, IdempotencyKey, NewMessage, Page, Record,
    Status,
};
use crate::time::Timestamp;

/// Why a store operation failed.
#[derive(Clone, Debug, thiserror::Error)]
pub enum StoreError {
    /// Certainly not done. `retryable` says whether waiting may help.
    #[error("message store is not available: {reason}")]
    Unavailable {
        /// Readable text.
        reason: String,
        /// Whether waiting may help.
        retryable: bool,
    },
    /// Certainly not done: this node is low on disk space.
    #[error("free disk is below the limit")]
    DiskLow,
    /// Certainly not done: too many operations are waiting on this node.
    #[error("store is overloaded")]
    Overloaded,
    /// Certainly not done: the write is larger than one entry may be.
    #[error("write of {bytes} bytes is too large")]
    TooLarge {
        /// Its size.
        bytes: usize,
    },
    /// It may have been done or not: that is not known yet.
    #[error("outcome unknown: {0}")]
    Unknown(String),
    /// The stored data is damaged.
    #[error("stored data is damaged: {0}")]
    Corrupt(String),
}

/// A message that the store accepted, now or earlier under the same key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Accepted {
    /// Its id (on a replay, that of the first message).
    pub id: MessageId,
    /// Its state when it was accepted.
    pub status: Status,
    /// When it was accepted.
    pub created_at: Timestamp,
    /// Whether the key was used before with the same body: nothing new was written.
    pub replayed: bool,
}

/// What an idempotency key was used for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyUse {
    /// Nothing, or the key is about to expire.
    Unused,
    /// A message with the same body. [`MessageStore::accept`] gives the first answer again, for at least
    /// another minute.
    SameBody,
    /// This message, whose body had this other fingerprint.
    OtherBody(MessageId, Fingerprint),
    /// A message of another tenant. A store reports it as [`Self::OtherBody`].
    OtherTenant,
}

impl KeyUse {
    /// Compares a key with the message and the fingerprint that are stored for it.
    #[must_use]
    pub fn of(key: &IdempotencyKey, stored: Option<(MessageId, Fingerprint)>) -> Self {
        match stored {
            None => Self::Unused,
            Some((_, fingerprint)) if fingerprint == key.fingerprint => Self::SameBody,
            Some((first, fingerprint)) => Self::OtherBody(first, fingerprint),
        }
    }
}

/// Why one message was refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AcceptRefusal {
    /// The key was used before with another body.
    #[error("idempotency key was used with another body")]
    KeyReused,
    /// The target's backlog has reached a bound.
    #[error("backlog of {target} is full: {bound}")]
    BacklogFull {
        target: ServiceName,
        bound: BacklogBound,
        /// How long to wait before another try.
        retry_after: Duration,
    },
    /// Another message of an atomic batch was refused.
    #[error("another message of the batch was refused")]
    BatchRefused,
    /// The store cannot hold one of its texts, for example because the database's encoding lacks a character.
    #[error("the store cannot hold a text of the message")]
    Unstorable,
    /// The message that it replaces is no dead letter.
    #[error("the message to replace is no dead letter")]
    NotReplaceable,
}

/// How the messages of a batch are accepted. A [denied](NewMessage::is_denied) copy is stored as a dead
/// letter, whatever its target's backlog holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AcceptMode {
    /// Each message on its own.
    Each,
    /// All or none: in one entry.
    Atomic,
    /// Each message on its own, and none is refused for a full backlog: it is stored as the dead letter
    /// `backlog_full`, and its [`Accepted::status`] says so. Not for held messages.
    DeadLetterIfFull,
    /// Each message on its own, whatever its target's backlog holds.
    Always,
}

/// How fresh a read must be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Consistency {
    /// Sees every write acknowledged before the read began.
    Linearizable,
    /// This node's own state, which may lag.
    Stale,
}

/// The result of cancelling a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CancelOutcome {
    /// Cancelled. `may_have_arrived` is true iff an earlier attempt ended without an answer.
    Cancelled {
        /// `false` guarantees that the target never receives it.
        may_have_arrived: bool,
    },
    /// Its state does not allow cancelling.
    Conflict(Status),
    /// No such message.
    NotFound,
}

/// The result of replaying or discarding a dead letter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeadLetterOutcome {
    /// Done; its new state.
    Done(Status),
    /// It is not a dead letter.
    Conflict(Status),
    /// Its `expires_at` has passed: a replay is refused.
    Expired,
    /// No such message.
    NotFound,
}

/// What one sweep did.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SweepReport {
    /// Messages that reached `expires_at`.
    pub expired: u64,
    /// Messages that reached `too_old_at`.
    pub dead_lettered: u64,
    /// The messages in `dead_lettered`, by target and reason. The embedded store counts them just before it
    /// ends them.
    pub dead: Vec<(ServiceName, DeadReason, u64)>,
    /// Final messages deleted after their retention.
    pub pruned: u64,
    /// Whether there is more to do than fits in one sweep.
    pub more: bool,
    /// When the next message will reach an end, if known.
    pub next: Option<Timestamp>,
}

/// The messages of a target that wait only for their next retry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, serde::Serialize, serde::Deserialize)]
pub enum RetryScope {
    /// Those whose last attempt ended with a nack that named no delay, up to [`Self::MAX_FREE_ATTEMPTS`].
    Nacked,
    /// Those whose next attempt the hub has planned.
    Planned,
    /// Also those for which the target asked for time, with `Retry-After` or a snooze.
    All,
}

impl RetryScope {
    /// [`Self::Nacked`] leaves out a message after this many attempts that used no retry. Otherwise, one that
    /// always fails would never become a dead letter while consumers keep starting.
    pub const MAX_FREE_ATTEMPTS: i32 = 100;

    /// That limit, if it applies.
    #[must_use]
    pub fn max_free_attempts(self) -> Option<i32> {
        (self == Self::Nacked).then_some(Self::MAX_FREE_ATTEMPTS)
    }
}

/// What one write erases.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Erasure {
    /// The messages. One that has not reached a final state stays as it is.
    pub messages: Vec<MessageId>,
    /// An erased saga. It takes the place of the row in the archive, or is added.
    pub saga: Option<ArchiveRow>,
    /// The time that the messages show, unless they were erased before.
    pub at: Timestamp,
    /// Whether the messages lose their ordering keys. Needs the formats of 0.7.
    pub removes_ordering_keys: bool,
}

/// Where messages are kept. Every method reports everything that it does; [`StoreError`] says what is certain
/// after a failure.
#[async_trait]
pub trait MessageStore: Send + Sync + 'static {
    /// Writes messages durably (group commit). Returns one result for each, in order.
    async fn accept(
        &self,
        messages: Vec<NewMessage>,
        mode: AcceptMode,
        deadline: Instant,
    ) -> Result<Vec<Result<Accepted, AcceptRefusal>>, StoreError>;

    /// What each key was used for, in order. Sees every write acknowledged before the call.
    async fn find_repeats(
        &self,
        keys: &[IdempotencyKey],
        deadline: Instant,
    ) -> Result<Vec<KeyUse>, StoreError>;

    /// One message with its attempts.
    async fn get(
        &self,
        id: MessageId,
        consistency: Consistency,
        deadline: Instant,
    ) -> Result<Option<Record>, StoreError>;

    /// Like [`get`](Self::get) for each of these messages, in order. Each has a result of its own, so a
    /// damaged one hides no other.
    async fn get_many(
        &self,
        ids: &[MessageId],
        consistency: Consistency,
        deadline: Instant,
    ) -> Vec<Result<Option<Record>, StoreError>> {
        let mut records = Vec::new();
        for id in ids {
            records.push(self.get(*id, consistency, deadline).await);
        }
        records
    }

    /// A page without attempts, of at most [`MAX_PAGE_BYTES`](crate::message::MAX_PAGE_BYTES); may lag behind
    /// writes.
    async fn list(&self, filter: &Filter, after: Option<Cursor>, limit: u32) -> Result<Page, StoreError>;

    /// The last attempt of each message that has one; may lag behind writes.
    async fn last_attempts(
        &self,
        ids: &[MessageId],
        deadline: Instant,
    ) -> Result<HashMap<MessageId, Attempt>, StoreError> {
        let mut attempts = HashMap::new();
        for id in ids {
            let record = self.get(*id, Consistency::Stale, deadline).await?;
            attempts.extend(record.and_then(|mut record| record.attempts.pop()).map(|last| (*id, last)));
        }
        Ok(attempts)
    }

    /// Gives each record of a list its last attempt.
    async fn load_last_attempts(&self, records: &mut [Record], deadline: Instant) -> Result<(), StoreError> {
        let ids: Vec<_> = records.iter().map(|record| record.message.id).collect();
        let mut attempts = self.last_attempts(&ids, deadline).await?;

        for record in records {
            record.attempts = attempts.remove(&record.message.id).into_iter().collect();
        }
        Ok(())
    }

    /// The places at which these messages first joined their ordering keys. Places rise in the order of the
    /// writes, whatever the nodes' clocks say, and outlast the end and the replay of a message. One that an
    /// earlier version has stored may have none.
    async fn key_places(
        &self,
        ids: &[MessageId],
        deadline: Instant,
    ) -> Result<HashMap<MessageId, i64>, StoreError>;

    /// The senders of the stored messages, sorted by name. A sender needs no registration, so only the store
    /// knows all of them. May lag behind writes.
    async fn senders(&self) -> Result<Vec<ServiceName>, StoreError>;

    /// Groups the `most` newest dead letters (for one target, if given) by target, type and cause.
    /// `visible_to` is that of a [`Filter`]. May lag behind writes.
    async fn dead_groups(
        &self,
        target: Option<&ServiceName>,
        visible_to: Option<&ServiceName>,
        most: u32,
    ) -> Result<DeadGroups, StoreError>;

    /// Whether the store may have lost writes about this message that the control state does not know of.
    /// Only a store whose replicas can lag behind an acknowledgement has to find that out.
    async fn may_lack_writes(&self, _id: MessageId, _deadline: Instant) -> bool {
        false
    }

    /// Cancels a message that no node holds a claim on.
    async fn cancel(&self, id: MessageId, deadline: Instant) -> Result<CancelOutcome, StoreError>;

    /// Like [`cancel`](Self::cancel) for each of these messages. The results are in order, but the writes
    /// need not be.
    async fn cancel_many(
        &self,
        ids: &[MessageId],
        deadline: Instant,
    ) -> Vec<Result<CancelOutcome, StoreError>> {
        let mut outcomes = Vec::new();
        for id in ids {
            outcomes.push(self.cancel(*id, deadline).await);
        }
        outcomes
    }

    /// Like [`cancel`](Self::cancel), but a message that was ever claimed is a conflict.
    async fn cancel_untried(&self, id: MessageId, deadline: Instant) -> Result<CancelOutcome, StoreError>;

    /// Sends a dead letter again: same id, attempts kept, `retry_count` reset. It joins the end of its
    /// ordering key, unless it blocks that key.
    async fn replay(&self, id: MessageId, deadline: Instant) -> Result<DeadLetterOutcome, StoreError>;

    /// Like [`replay`](Self::replay) for each of these messages. The results are in order, but the writes
    /// need not be.
    async fn replay_many(
        &self,
        ids: &[MessageId],
        deadline: Instant,
    ) -> Vec<Result<DeadLetterOutcome, StoreError>> {
        let mut outcomes = Vec::new();
        for id in ids {
            outcomes.push(self.replay(*id, deadline).await);
        }
        outcomes
    }

    async fn discard(&self, id: MessageId, deadline: Instant) -> Result<DeadLetterOutcome, StoreError>;

    /// Like [`discard`](Self::discard) for each of these messages. The results are in order, but the writes
    /// need not be.
    async fn discard_many(
        &self,
        ids: &[MessageId],
        deadline: Instant,
    ) -> Vec<Result<DeadLetterOutcome, StoreError>> {
        let mut outcomes = Vec::new();
        for id in ids {
            outcomes.push(self.discard(*id, deadline).await);
        }
        outcomes
    }

    /// Does what [`Record::erase`] does, in one write, and removes the correlation ids. A key lock stays
    /// until it ends. Returns the state of each message, in order; `None` if there is no such message.
    async fn erase(&self, erasure: Erasure, deadline: Instant) -> Result<Vec<Option<Status>>, StoreError>;

    /// The first `limit` rows of the archive whose ids are not below `from`, by id. Sees every write
    /// acknowledged before the call.
    async fn list_archive(
        &self,
        from: Uuid,
        limit: u32,
        deadline: Instant,
    ) -> Result<Vec<ArchiveRow>, StoreError>;

    /// Makes up to `limit` messages of a target due now that wait only for their next retry. Returns how
    /// many; there may be more if these are `limit`. Messages whose sender has set a time keep it.
    async fn expedite_retries(
        &self,
        target: &ServiceName,
        retries: RetryScope,
        limit: u32,
        deadline: Instant,
    ) -> Result<u32, StoreError>;

    /// A target's backlog, from counters; may lag.
    async fn backlog(&self, target: &ServiceName) -> Result<Backlog, StoreError>;

    /// Counts a target's messages whose `deliver_at` has not come yet; may lag. Reads those or its other open
    /// messages, whichever are fewer.
    async fn scheduled(&self, target: &ServiceName) -> Result<BacklogSize, StoreError>;

    /// The limit on the scheduled messages of each target. Without one, they count towards the limits of its
    /// backlog.
    fn scheduled_limit(&self) -> Option<BacklogSize>;

    /// The limits on all open messages of a target, up to which it takes one that is due. `limits` are those
    /// of its backlog.
    async fn limits_with_scheduled(
        &self,
        target: &ServiceName,
        limits: BacklogLimits,
    ) -> Result<BacklogLimits, StoreError> {
        match self.scheduled_limit() {
            Some(_) => Ok(limits.plus(self.scheduled(target).await?)),
            None => Ok(limits),
        }
    }

    /// Counts a target's messages that are claimed, or could be claimed now; may lag.
    async fn count_due(&self, target: &ServiceName) -> Result<u64, StoreError>;

    /// The claimed messages of each flow of a target; may lag behind writes.
    async fn count_claims(&self, target: &ServiceName) -> Result<FlowCounts, StoreError>;

    /// Samples the messages that wait for a target; may lag.
    async fn sample_flows(&self, target: &ServiceName) -> Result<FlowSample, StoreError>;

    /// The backlogs of all targets that have one or had one; may lag.
    async fn backlogs(&self) -> Result<Vec<(ServiceName, Backlog)>, StoreError>;

    /// How long the first deliverable message has been waiting for its turn, for each target that has one;
    /// may lag.
    async fn head_wait_times(&self) -> Result<Vec<(ServiceName, Duration)>, StoreError>;

    /// Ends messages whose time has run out and prunes final ones older than `retention`; at most `limit` of
    /// each. Done by the node in charge (embedded: the leader; other nodes return an empty report).
    /// `registered` tells a target that is gone (`no_target`) from one that was only slow (`too_old`).
    async fn sweep(
        &self,
        registered: &(dyn for<'t> Fn(&'t ServiceName) -> bool + Send + Sync),
        retention: Duration,
        limit: u32,
        deadline: Instant,
    ) -> Result<SweepReport, StoreError>;

    /// A target's next `limit` dead letters with ids below `before`, newest first, each with the bytes of its
    /// content and metadata as the store keeps them; may lag behind writes.
    async fn dead_letter_sizes(
        &self,
        target: &ServiceName,
        before: Option<MessageId>,
        limit: u32,
    ) -> Result<Vec<(MessageId, u64)>, StoreError>;

    /// Deletes up to `limit` messages that have been dead letters for at least `age`, beginning with those
    /// that were accepted first, and returns how many of each target. Those that block their ordering keys
    /// stay. Done by the node in charge, as for [`Self::sweep`].
    async fn drop_dead_letters(
        &self,
        age: Duration,
        limit: u32,
        deadline: Instant,
    ) -> Result<Vec<(ServiceName, u64)>, StoreError>;
}
