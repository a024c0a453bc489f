//! What the archive keeps beside the sagas themselves: the index of their keys, the saga that a request by
//! key has met, and late signals. The archive writes a row only once, so the first writer always wins.

use std::ops::RangeInclusive;
use std::time::Instant;

use uuid::{Builder, Uuid};

use super::ArchiveRow;
use super::wire::{late_signal_from_bytes, late_signal_to_bytes};
use crate::digest::{archive_key_id, hash_parts};
use crate::id::{SagaId, ServiceName};
use crate::port::{MessageStore, StoreError, TransactionStore};
use crate::saga::{LateSignal, Saga};
use crate::time::Timestamp;

/// The id of an index row has 64 bits of the key's hash, 16 of the sender's, and 48 of the saga's start. So
/// the rows of a key are neighbours. Archives hold these ids, so never change how they are made.
const SENDER_BITS: u32 = 16;
const TIME_BITS: u32 = 48;
const MAX_TIME: u128 = (1 << TIME_BITS) - 1;

/// Rows in one read of the index. A key has few, and those that follow them can be whole sagas.
const INDEX_PAGE_SIZE: u32 = 16;

/// The id of the row that leads from its key to this saga. Later sagas have lower ids.
pub(super) fn key_index_id(saga: &Saga) -> Option<Uuid> {
    let ids = key_index_range(saga.definition.key.as_deref()?, Some(saga.definition.sender()?));
    let start = u128::try_from(saga.created_at.as_millis()).unwrap_or(0).min(MAX_TIME);
    Some(Uuid::from_u128(ids.end().as_u128() - start))
}

/// The ids of the index rows of a key, for one sender or for all.
fn key_index_range(key: &str, sender: Option<&ServiceName>) -> RangeInclusive<Uuid> {
    let hash = |parts: &[&str], bits: u32| u128::from_be_bytes(hash_parts(parts)) >> (128 - bits);
    let of_key = hash(&["saga key", key], 128 - SENDER_BITS - TIME_BITS) << (SENDER_BITS + TIME_BITS);

    let (first, free_bits) = match sender {
        Some(sender) => {
            (of_key | (hash(&["saga sender", sender.as_str()], SENDER_BITS) << TIME_BITS), TIME_BITS)
        }
        None => (of_key, SENDER_BITS + TIME_BITS),
    };

    // Like the other second rows, these are of version 5, which no saga or transaction is.
    let id = |bits: u128| Builder::from_sha1_bytes(bits.to_be_bytes()).into_uuid();
    id(first)..=id(first | ((1 << free_bits) - 1))
}

/// Reads and writes those rows.
#[derive(Clone, Copy)]
pub struct SagaArchive<'a> {
    /// Lists the archive.
    pub store: &'a dyn MessageStore,
    /// Reads and writes single rows.
    pub archive: &'a dyn TransactionStore,
    /// The deadline of all calls.
    pub deadline: Instant,
}

impl SagaArchive<'_> {
    /// The archived sagas that were started with this key, by one sender or by any. Check the key of each
    /// that you read: it may be erased, or only have the same hash.
    ///
    /// # Errors
    /// The store has failed.
    pub async fn ids_with_key(
        &self,
        key: &str,
        sender: Option<&ServiceName>,
    ) -> Result<Vec<SagaId>, StoreError> {
        let mut unread = Some(key_index_range(key, sender));
        let mut ids = Vec::new();
        while let Some(range) = unread.take() {
            let (page, rest) = self.index_page(range).await?;
            ids.extend(page);
            unread = rest;
        }
        Ok(ids)
    }

    /// The newest archived saga of this sender with this key.
    ///
    /// # Errors
    /// The store has failed.
    pub async fn newest_with_key(&self, sender: &ServiceName, key: &str) -> Result<Option<Saga>, StoreError> {
        let is_meant = |saga: &Saga| {
            saga.definition.key.as_deref() == Some(key) && saga.definition.sender() == Some(sender)
        };

        let mut unread = Some(key_index_range(key, Some(sender)));
        while let Some(range) = unread.take() {
            let (page, rest) = self.index_page(range).await?;
            for id in page {
                if let Some(saga) = self.archive.archived_saga(id, self.deadline).await?.filter(is_meant) {
                    return Ok(Some(saga));
                }
            }
            unread = rest;
        }
        Ok(None)
    }

    /// The sagas that the first rows of a range lead to, and the rest of the range if it may have more.
    async fn index_page(
        &self,
        range: RangeInclusive<Uuid>,
    ) -> Result<(Vec<SagaId>, Option<RangeInclusive<Uuid>>), StoreError> {
        let mut rows = self.store.list_archive(*range.start(), INDEX_PAGE_SIZE, self.deadline).await?;
        rows.retain(|row| range.contains(&row.id));

        let ids = rows.iter().map(|row| ArchiveRow::read_saga_id(&row.record)).collect::<Result<_, _>>()?;
        let last = rows.get(INDEX_PAGE_SIZE as usize - 1);
        Ok((ids, last.map(|last| Uuid::from_u128(last.id.as_u128() + 1)..=*range.end())))
    }

    /// Binds a request to `saga`, unless it has met another one before. Returns the saga that it is bound to.
    /// `request` are the texts that identify it.
    ///
    /// # Errors
    /// The store has failed.
    pub async fn bind(&self, request: &[&str], saga: SagaId, now: Timestamp) -> Result<SagaId, StoreError> {
        let id = archive_key_id(&[&["saga request"], request].concat());
        self.archive.write_archive(vec![vec![ArchiveRow::leading_to(saga, id, now)]], self.deadline).await?;

        let record = self.archive.read_archive(id, self.deadline).await?;
        let record = record.ok_or_else(|| StoreError::Unknown("the archive has lost a new row".into()))?;
        ArchiveRow::read_saga_id(&record)
    }

    /// Keeps the first late signal for the step with this index.
    ///
    /// # Errors
    /// The store has failed.
    pub async fn record_late_signal(
        &self,
        saga: SagaId,
        step: usize,
        signal: &LateSignal,
    ) -> Result<(), StoreError> {
        let row = ArchiveRow {
            id: late_signal_id(saga, step),
            ended_at: signal.received_at,
            record: late_signal_to_bytes(signal),
        };
        self.archive.write_archive(vec![vec![row]], self.deadline).await
    }

    /// The late signals of a saga, each with the index of its step. Reads nothing unless it compensates.
    ///
    /// # Errors
    /// The store has failed.
    pub async fn late_signals(&self, saga: &Saga) -> Result<Vec<(usize, LateSignal)>, StoreError> {
        let may_be_late = |step: &usize| saga.cause.is_some() && saga.lacks_signal(*step);

        let mut signals = Vec::new();
        for step in (0..saga.definition.steps.len()).filter(may_be_late) {
            if let Some(record) =
                self.archive.read_archive(late_signal_id(saga.id, step), self.deadline).await?
            {
                let signal = late_signal_from_bytes(&record).map_err(|error| {
                    StoreError::Corrupt(format!("late signal of saga {}: {error}", saga.id))
                })?;
                signals.push((step, signal));
            }
        }
        Ok(signals)
    }
}

fn late_signal_id(saga: SagaId, step: usize) -> Uuid {
    archive_key_id(&["late signal", &saga.to_string(), &step.to_string()])
}
