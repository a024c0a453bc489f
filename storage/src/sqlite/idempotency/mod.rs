//! Finds idempotency keys at a cost that does not depend on their form.
//!
//! In a B-tree, each random key changes another page, when it comes and when it expires. So keys are appended
//! to a [log](super::table::idempotency_log), and expire from its start. The newest ones are indexed in
//! memory. Once they are many, they are sealed as a [generation]: its index is written once, and only a
//! filter stays in memory. So a new key needs no read.
//!
//! Filters and indexes only name candidates; the row with the whole key decides. Each node seals when it
//! likes.

mod generation;

use std::collections::{BTreeSet, HashMap};

use futures::TryStreamExt as _;
use hub_core::time::Timestamp;
use sqlx::SqliteConnection;

use super::error::DbError;
use super::migrations;
use super::table::idempotency::{self, KeyRow, ScopedKey};
use super::table::{idempotency_generations as generations, idempotency_log as log};

pub(super) use generation::{Bucket, BucketId, Generation};
use generation::{KeyHash, OpenGeneration};

/// Leads to the rows of the idempotency keys in one database.
#[derive(Default)]
pub(super) struct IdempotencyIndex {
    /// Oldest first.
    sealed: Vec<Generation>,
    open: OpenGeneration,
    /// Whether all keys are in the log. Those from before the upgrade to 0.4 stay in the table `idempotency`
    /// until they expire.
    is_complete: bool,
}

impl IdempotencyIndex {
    /// Reads the filters, and the keys that are newer than those. Indexes the keys of a damaged generation
    /// again.
    pub(super) async fn load(connection: &mut SqliteConnection) -> Result<Self, DbError> {
        let mut index = Self::default();
        if !migrations::has_v0_4_schema(connection).await? {
            return Ok(index);
        }

        let mut next_seq = i64::MIN;
        for generation in generations::load(connection).await? {
            index.read_keys(connection, next_seq..generation.first_seq).await?;
            index.seal(connection).await?;

            next_seq = generation.last_seq + 1;
            index.sealed.push(generation);
        }
        index.read_keys(connection, next_seq..i64::MAX).await?;

        index.check_old_table(connection).await?;
        Ok(index)
    }

    /// Adds a key whose row in the log has this number. The row may be written later, but before the next
    /// lookup.
    pub(super) fn insert(&mut self, key: &ScopedKey, seq: i64) {
        self.open.insert(KeyHash::of(key), seq);
    }

    /// `false` if the key is certainly not stored.
    pub(super) fn may_contain(&self, key: &ScopedKey) -> bool {
        let hash = KeyHash::of(key);

        !self.is_complete
            || self.open.candidates(hash).next().is_some()
            || self.sealed.iter().any(|generation| generation.may_contain(hash))
    }

    /// Those of the keys that are stored.
    pub(super) async fn find(
        &self,
        connection: &mut SqliteConnection,
        keys: &[ScopedKey],
    ) -> Result<HashMap<ScopedKey, KeyRow>, DbError> {
        let candidates = self.candidates(connection, keys).await?;
        let mut found = log::find(connection, &candidates).await?;

        if !self.is_complete {
            found.extend(idempotency::find(connection, keys).await?);
        }
        Ok(found)
    }

    /// How many keys are indexed only in memory.
    pub(super) fn unsealed_keys(&self) -> usize {
        self.open.len()
    }

    /// Writes the index of those keys, and keeps only their filter.
    pub(super) async fn seal(&mut self, connection: &mut SqliteConnection) -> Result<(), DbError> {
        let Some((generation, buckets)) = std::mem::take(&mut self.open).seal() else { return Ok(()) };

        generations::insert(connection, &generation, &buckets).await?;
        self.sealed.push(generation);
        Ok(())
    }

    /// Deletes the oldest `limit` keys in the log that were stored until `before`, and the generations that
    /// they leave empty. Returns the number of keys.
    pub(super) async fn prune(
        &mut self,
        connection: &mut SqliteConnection,
        before: Timestamp,
        limit: u32,
    ) -> Result<u64, DbError> {
        let Some(last_seq) = log::last_expired(connection, before, limit).await? else { return Ok(0) };

        let emptied = self.sealed.partition_point(|generation| generation.last_seq <= last_seq);
        if let Some(newest) = self.sealed.drain(..emptied).next_back() {
            generations::delete_until(connection, newest.last_seq).await?;
        }
        log::delete_until(connection, last_seq).await
    }

    /// Stops the lookups in the table `idempotency` if it is empty. The log must exist, and take all new
    /// keys.
    pub(super) async fn check_old_table(&mut self, connection: &mut SqliteConnection) -> Result<(), DbError> {
        self.is_complete = self.is_complete || idempotency::is_empty(connection).await?;
        Ok(())
    }

    async fn read_keys(
        &mut self,
        connection: &mut SqliteConnection,
        seqs: std::ops::Range<i64>,
    ) -> Result<(), DbError> {
        let mut keys = log::keys(connection, seqs);
        while let Some((seq, caller, key)) = keys.try_next().await? {
            self.open.insert(KeyHash::of_bytes(&caller, &key), seq);
        }
        Ok(())
    }

    /// The rows of the log that may hold the keys.
    async fn candidates<'a>(
        &self,
        connection: &mut SqliteConnection,
        keys: &'a [ScopedKey],
    ) -> Result<Vec<(i64, &'a ScopedKey)>, DbError> {
        let mut candidates = Vec::new();
        let mut hits = Vec::new();
        for key in keys {
            let hash = KeyHash::of(key);
            candidates.extend(self.open.candidates(hash).map(|seq| (seq, key)));

            let matching = self.sealed.iter().filter(|generation| generation.may_contain(hash));
            hits.extend(matching.map(|generation| (key, hash, generation)));
        }

        let ids: BTreeSet<_> = hits.iter().map(|(_, hash, generation)| generation.bucket_id(*hash)).collect();
        let buckets = generations::find_buckets(connection, &Vec::from_iter(ids)).await?;

        for (key, hash, generation) in hits {
            if let Some(bucket) = buckets.get(&generation.bucket_id(hash)) {
                candidates.extend(bucket.candidates(hash).map(|seq| (seq, key)));
            } else {
                tracing::warn!("the index of idempotency keys is damaged; searching without it");
                let seq = log::scan(connection, generation.first_seq..=generation.last_seq, key).await?;
                candidates.extend(seq.map(|seq| (seq, key)));
            }
        }
        Ok(candidates)
    }
}
