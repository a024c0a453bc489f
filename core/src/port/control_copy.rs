//! The copy of the control state in an external database, from which a cluster can be restored after all its
//! nodes are lost. Raft stays the authority: only a restore reads the copy's content.

use std::collections::HashSet;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use uuid::Uuid;

use super::StoreError;
use crate::time::Timestamp;

/// A leader writes the copy every second. No other cluster may replace it until it is this old.
pub const MIN_COPY_SILENCE: Duration = Duration::from_secs(10);

/// A [record](crate::control::RecordChange) of the control state, encrypted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EncryptedRecord {
    /// A keyed hash of the plaintext, so a record that changes gets another id.
    pub id: Uuid,
    /// The ciphertext.
    pub bytes: Vec<u8>,
}

/// Identifies one write of the copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CopyVersion {
    /// Rises by one with each write. A database that has lost writes uses numbers again.
    pub sequence: u64,
    /// The id of the root record.
    pub root: Uuid,
}

/// Whose state a copy has, and from which point of the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CopySource {
    pub cluster: Uuid,
    pub generation: u64,
    /// The term of the leader that wrote it.
    pub term: u64,
    /// The log index of the state.
    pub revision: u64,
}

/// What the database says about its copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CopyHeader {
    /// Its last write.
    pub version: CopyVersion,
    /// Where it comes from.
    pub source: CopySource,
    /// Whether the state has open sagas or transactions.
    pub has_open_work: bool,
    /// The time of that write, by the database's clock.
    pub written_at: Timestamp,
    /// How long ago that is.
    pub age: Duration,
}

/// A change of the copy, which is written whole or not at all.
#[derive(Clone, Debug)]
pub struct CopyUpdate {
    /// The write that it builds on; `None` if the database has no copy.
    pub base: Option<CopyVersion>,
    /// Where the state comes from. If the copy was another cluster's, that one is fenced.
    pub source: CopySource,
    /// Whether it has open sagas or transactions.
    pub has_open_work: bool,
    pub root: EncryptedRecord,
    /// How many other records the copy has afterwards.
    pub record_count: usize,
    pub added: Vec<EncryptedRecord>,
    /// The ids of those to delete.
    pub removed: Vec<Uuid>,
}

/// Where the copy is stored.
#[async_trait]
pub trait ControlCopyStore: Send + Sync + 'static {
    /// `None` if there is no copy.
    async fn copy_header(&self, deadline: Instant) -> Result<Option<CopyHeader>, StoreError>;

    /// The ids of all records but the root.
    async fn copy_record_ids(&self, deadline: Instant) -> Result<HashSet<Uuid>, StoreError>;

    /// Writes the update, as durably as a message. Returns `None`, and changes nothing, unless the copy is at
    /// the update's base.
    async fn update_copy(
        &self,
        update: CopyUpdate,
        deadline: Instant,
    ) -> Result<Option<CopyVersion>, StoreError>;
}

/// Holds back what must not be seen outside the cluster before the copy has it.
#[async_trait]
pub trait CopyBarrier: Send + Sync + 'static {
    /// Waits until the copy has the sagas and transactions of this log index, however long that takes.
    /// Returns at once if the cluster keeps no copy.
    async fn wait_for(&self, revision: u64);
}

/// The barrier of a cluster without an external database.
pub struct NoCopy;

#[async_trait]
impl CopyBarrier for NoCopy {
    async fn wait_for(&self, _: u64) {}
}
