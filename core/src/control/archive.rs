//! The rows that every store keeps of an ended transaction or saga.

use uuid::{Uuid, Version};

use super::wire::saga_to_bytes;
use super::{saga_archive, saga_from_bytes, transaction_to_bytes};
use crate::digest::archive_key_id;
use crate::id::SagaId;
use crate::port::StoreError;
use crate::saga::Saga;
use crate::time::Timestamp;
use crate::transaction::{Transaction, TransactionId};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ArchiveRow {
    /// The id of the transaction or saga, or one that is made from its key.
    pub id: Uuid,
    /// When it ended. All of its rows are kept for the same time from then on.
    pub ended_at: Timestamp,
    /// What the store keeps, and never reads.
    pub record: Vec<u8>,
}

impl ArchiveRow {
    /// The rows of a transaction, which must be written together; none if it has not ended. The first holds
    /// all of it. If it was begun with an idempotency key, a second row leads from the key to the first. It
    /// is a transaction, too, so that earlier versions can read it, but without the parts that can be large.
    #[must_use]
    pub fn for_transaction(transaction: &Transaction) -> Vec<Self> {
        let Some(ended_at) = transaction.ended_at() else { return Vec::new() };
        let row = |id: TransactionId, of: &Transaction| Self {
            id: id.0,
            ended_at,
            record: transaction_to_bytes(of),
        };
        let mut rows = vec![row(transaction.id, transaction)];
        if let Some((key, _)) = &transaction.key {
            let brief = Transaction {
                metadata: None,
                branches: Vec::new(),
                messages: Vec::new(),
                ..transaction.clone()
            };
            rows.push(row(TransactionId::from_key(&transaction.owner, key), &brief));
        }
        rows
    }

    /// The same for a saga. The rows that lead from its idempotency key and from its key hold only its id.
    #[must_use]
    pub fn for_saga(saga: &Saga) -> Vec<Self> {
        let Some(ended_at) = saga.ended_at() else { return Vec::new() };
        let mut rows = vec![Self { id: saga.id.0, ended_at, record: saga_to_bytes(saga) }];
        if let Some((key, _)) = &saga.definition.idempotency_key {
            rows.push(Self::leading_to(saga.id, Self::saga_key_id(&saga.definition.owner, key), ended_at));
        }
        rows.extend(saga_archive::key_index_id(saga).map(|id| Self::leading_to(saga.id, id, ended_at)));
        rows
    }

    /// A row that holds only the id of a saga.
    pub(super) fn leading_to(saga: SagaId, id: Uuid, ended_at: Timestamp) -> Self {
        Self { id, ended_at, record: saga.0.into() }
    }

    /// Reads the record of such a row.
    pub(crate) fn read_saga_id(record: &[u8]) -> Result<SagaId, StoreError> {
        let id = Uuid::from_slice(record);
        id.map(SagaId).map_err(|error| StoreError::Corrupt(format!("archived key of a saga: {error}")))
    }

    /// The saga in this row; `None` if it holds something else.
    pub(crate) fn into_saga(self) -> Result<Option<Saga>, StoreError> {
        Self::read_saga(self.id, self.record)
    }

    pub(crate) fn read_saga(id: Uuid, record: Vec<u8>) -> Result<Option<Saga>, StoreError> {
        // The other rows have ids of other versions.
        if id.get_version() != Some(Version::SortRand) {
            return Ok(None);
        }

        let saga = saga_from_bytes(record);
        saga.map(Some).map_err(|error| StoreError::Corrupt(format!("archived saga {id}: {error}")))
    }

    pub(crate) fn saga_key_id(owner: &str, key: &str) -> Uuid {
        archive_key_id(&["saga", owner, key])
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;
    use crate::control::transaction_from_bytes;
    use crate::id::MessageId;
    use crate::transaction::{Decision, Outcome, Phase, Reason};

    fn ended() -> Transaction {
        let at = Timestamp::from_millis(5);
        let reason = Reason::RolledBack { by: "shop".into() };
        let decision = Decision { outcome: Outcome::Aborted, reason, at, index: 4 };
        Transaction {
            id: TransactionId::issue(7, 3, 1),
            owner: "shop".into(),
            key: Some(("order-7".into(), 9)),
            metadata: Some("{}".into()),
            version: 2,
            epoch: 1,
            timeout_s: 60,
            created_at: at,
            frozen_at: None,
            prepared_at: None,
            phase: Phase::Decided { decision, settled: true, ended_at: Some(at) },
            branches: Vec::new(),
            messages: vec![MessageId(Uuid::from_u128(1)); 1_000],
        }
    }

    #[test]
    fn a_short_second_row_leads_from_the_key_to_the_transaction() {
        let whole = ended();
        let rows = ArchiveRow::for_transaction(&whole);
        let read = |row: &ArchiveRow| transaction_from_bytes(&row.record).unwrap();
        assert_eq!((rows.len(), TransactionId(rows[0].id), read(&rows[0])), (2, whole.id, whole.clone()));
        assert_eq!(
            (TransactionId(rows[1].id), rows[1].ended_at),
            (TransactionId::from_key("shop", "order-7"), rows[0].ended_at)
        );
        let brief = read(&rows[1]);
        assert_eq!((brief.id, &brief.owner, &brief.key), (whole.id, &whole.owner, &whole.key));
        assert!(rows[1].record.len() < 256, "{} bytes", rows[1].record.len());
    }

    #[test]
    fn without_a_key_there_is_one_row_and_before_the_end_none() {
        let whole = Transaction { key: None, ..ended() };
        assert_eq!(ArchiveRow::for_transaction(&whole).len(), 1);
        let open = Transaction { phase: Phase::Active { until: whole.created_at }, ..ended() };
        assert!(ArchiveRow::for_transaction(&open).is_empty());
    }
}
