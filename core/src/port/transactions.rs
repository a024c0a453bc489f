//! What transactions and sagas need from the rest of the hub: held messages and an archive in the message
//! store, and notifications of their progress.

use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use uuid::Uuid;

use super::StoreError;
use crate::backlog::BacklogSize;
use crate::control::{ArchiveRow, transaction_from_bytes};
use crate::id::{MessageId, SagaId, ServiceName};
use crate::message::{HoldKind, Status};
use crate::saga::Saga;
use crate::time::Timestamp;
use crate::transaction::{Outcome, Transaction, TransactionId};

/// A message that waits for a decision before it may be delivered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HeldMessage {
    pub id: MessageId,
    pub sender: ServiceName,
    /// Its target and its ordering key, if it has one.
    pub key: Option<(ServiceName, Arc<str>)>,
    /// Whose decision it waits for.
    pub hold: HoldKind,
    /// When it was accepted.
    pub created_at: Timestamp,
}

/// The decision on a held message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HoldResolution {
    /// Deliver it: it becomes `pending`, due at its scheduled time, or now. The time for which it was held
    /// does not count towards its age.
    Release,
    /// Never deliver it: it becomes `cancelled`.
    Drop {
        /// Why, as the message shows it: `rolled_back`, `not_attached`, `discarded`.
        reason: &'static str,
    },
}

/// What a decided transaction means for its messages.
impl From<Outcome> for HoldResolution {
    fn from(outcome: Outcome) -> Self {
        match outcome {
            Outcome::Committed => Self::Release,
            Outcome::Aborted => Self::Drop { reason: crate::hold::ROLLED_BACK },
        }
    }
}

/// The transactions' part of the message store. Everything written here is durable when a call returns.
///
/// A message that is accepted with a [`HoldKind`] is `held`: it cannot be claimed, published or cancelled,
/// and does not count. Like any other message, it is refused while its target's backlog is full, and it
/// expires. It does not count towards the backlog until it is released, and a released message is never
/// refused.
#[async_trait]
pub trait TransactionStore: Send + Sync + 'static {
    /// Applies decisions to held messages, at most 10,000. A message that is not held stays as is, so a
    /// decision may be repeated. Returns the state of each message afterwards, in order; `None` if there is
    /// no such message.
    async fn end_hold(
        &self,
        messages: Vec<(MessageId, HoldResolution)>,
        deadline: Instant,
    ) -> Result<Vec<Option<Status>>, StoreError>;

    /// Messages that were held before `before`, oldest first, only those after `after`; at most `limit`.
    /// Leaves out the copies that wait for a backfill.
    async fn held(
        &self,
        before: Timestamp,
        after: Option<MessageId>,
        limit: u32,
    ) -> Result<Vec<HeldMessage>, StoreError>;

    /// How much is held for each target, without the copies that wait for a backfill. Reads each held
    /// message, and sees every write acknowledged before the call.
    async fn held_sizes(&self, deadline: Instant) -> Result<Vec<(ServiceName, BacklogSize)>, StoreError>;

    /// Writes at most 1,000 groups of rows to the archive. The rows of a group are written together, and one
    /// that is already there stays as is.
    async fn write_archive(&self, groups: Vec<Vec<ArchiveRow>>, deadline: Instant) -> Result<(), StoreError>;

    /// The record of a row in the archive. Sees every write acknowledged before the call.
    async fn read_archive(&self, id: Uuid, deadline: Instant) -> Result<Option<Vec<u8>>, StoreError>;

    /// Stores transactions that have ended, at most 1,000.
    async fn archive(&self, ended: Vec<Arc<Transaction>>, deadline: Instant) -> Result<(), StoreError> {
        let groups = ended.iter().map(|transaction| ArchiveRow::for_transaction(transaction)).collect();
        self.write_archive(groups, deadline).await
    }

    /// An archived transaction, as it ended.
    async fn archived(
        &self,
        id: TransactionId,
        deadline: Instant,
    ) -> Result<Option<Transaction>, StoreError> {
        let read =
            self.read_archive(id.0, deadline).await?.as_deref().map(transaction_from_bytes).transpose();
        read.map_err(|error| StoreError::Corrupt(format!("archived transaction {id}: {error}")))
    }

    /// The archived transaction that `owner` began with this idempotency key, as it ended. Those that version
    /// 0.1 archived are not found by their keys.
    async fn archived_by_key(
        &self,
        owner: &str,
        key: &str,
        deadline: Instant,
    ) -> Result<Option<Transaction>, StoreError> {
        let found = self.archived(TransactionId::from_key(owner, key), deadline).await?;
        let is_meant = |found: &Transaction| {
            *found.owner == *owner && found.key.as_ref().is_some_and(|(name, _)| **name == *key)
        };
        match found.filter(is_meant) {
            Some(brief) => self.archived(brief.id, deadline).await,
            None => Ok(None),
        }
    }

    /// An archived saga, as it ended.
    async fn archived_saga(&self, id: SagaId, deadline: Instant) -> Result<Option<Saga>, StoreError> {
        let record = self.read_archive(id.0, deadline).await?;
        record.map_or(Ok(None), |record| ArchiveRow::read_saga(id.0, record))
    }

    /// The archived saga that `owner` started with this idempotency key.
    async fn archived_saga_by_key(
        &self,
        owner: &str,
        key: &str,
        deadline: Instant,
    ) -> Result<Option<Saga>, StoreError> {
        let Some(record) = self.read_archive(ArchiveRow::saga_key_id(owner, key), deadline).await? else {
            return Ok(None);
        };
        self.archived_saga(ArchiveRow::read_saga_id(&record)?, deadline).await
    }

    /// Deletes transactions and sagas that ended more than `retention` ago, at most `limit` of them. Returns
    /// whether there may be more. Done by the node in charge of the store, as for
    /// [`MessageStore::sweep`](super::MessageStore::sweep).
    async fn prune_archive(
        &self,
        retention: Duration,
        limit: u32,
        deadline: Instant,
    ) -> Result<bool, StoreError>;
}

/// How far to wait for a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WaitUntil {
    /// Its participants have voted, or it is decided.
    Voted,
    Decided,
    /// All participants know the decision.
    Ended,
}

impl WaitUntil {
    /// Whether the transaction has got this far.
    #[must_use]
    pub const fn is_reached(self, transaction: &Transaction) -> bool {
        use crate::transaction::Status as S;
        match self {
            Self::Voted => !matches!(transaction.status(), S::Active | S::Preparing),
            Self::Decided => transaction.decision().is_some(),
            Self::Ended => transaction.status().is_final(),
        }
    }
}

/// Tells about the progress of transactions and sagas, on any node.
#[async_trait]
pub trait TransactionNotifier: Send + Sync + 'static {
    /// Waits until `known` has got this far, or the deadline has passed. Returns the newest state that this
    /// node has seen. Does not poll.
    async fn wait(
        &self,
        last_seen: Arc<Transaction>,
        until: WaitUntil,
        deadline: Instant,
    ) -> Arc<Transaction>;

    /// Waits until the saga has ended or is stuck, in a state at or after `revision`. The caller limits the
    /// time.
    async fn wait_for_saga(&self, id: SagaId, revision: u64);
}
