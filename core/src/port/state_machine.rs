//! The replicated state machine, as the consensus layer drives it.

use std::future::Future;
use std::io;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;

use crate::codec::{Command, Reply, Submitted};
use crate::replica::ReplicaHash;
use crate::time::Timestamp;

/// One committed log entry.
#[derive(Clone, Debug)]
pub struct Entry<C> {
    /// Its log index.
    pub index: u64,
    /// The term it was written in.
    pub term: u64,
    /// The leader's time when it was proposed.
    pub now: Timestamp,
    /// Its commands, in order. Empty for entries of the consensus layer itself.
    pub commands: Vec<Submitted<C>>,
}

/// How far a state machine has applied. Stored in one step with the state it describes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AppliedMark {
    /// Index of the last applied entry; 0 when none was.
    pub index: u64,
    /// The consensus layer's own bookkeeping (log id, membership), returned unchanged.
    pub opaque: Bytes,
}

/// A whole copy of the state in one file.
#[derive(Clone, Debug)]
pub struct SnapshotFile {
    pub path: PathBuf,
    /// How far its state was applied.
    pub mark: AppliedMark,
    /// Length in bytes.
    pub bytes: u64,
    /// CRC32C of the whole file.
    pub crc32c: u32,
}

/// One consistent state, as the bytes of its [`SnapshotFile`]. They stay the same while entries are applied.
pub trait SnapshotReader: Send + Sync {
    /// How far the state was applied.
    fn mark(&self) -> &AppliedMark;

    /// Length in bytes.
    fn size(&self) -> u64;

    /// Fills `buffer` with the bytes from `offset` on. Blocks.
    fn read_exact_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()>;

    /// The disk space that later changes take because this reader exists.
    fn pinned_bytes(&self) -> u64 {
        0
    }

    /// Reads `limit` bytes from `offset` on, or as many as there are. Blocks.
    fn read_chunk(&self, offset: u64, limit: usize) -> io::Result<Bytes> {
        let left = usize::try_from(self.size().saturating_sub(offset)).unwrap_or(usize::MAX);
        let mut chunk = vec![0; left.min(limit)];
        self.read_exact_at(&mut chunk, offset)?;
        Ok(chunk.into())
    }
}

/// A snapshot that is opened only when this is awaited. Entries may be applied meanwhile.
pub type PendingSnapshot =
    Pin<Box<dyn Future<Output = Result<Arc<dyn SnapshotReader>, StateMachineError>> + Send>>;

/// The state machine cannot go on; the node must stop.
#[derive(Debug, thiserror::Error)]
pub enum StateMachineError {
    /// Reading or writing the state failed.
    #[error("state machine i/o failed during {during}")]
    Io {
        /// The operation that failed.
        during: &'static str,
        /// Why it failed.
        #[source]
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    /// The stored state contradicts itself or its checksum.
    #[error("state is damaged: {0}")]
    Corrupt(String),
}

/// The rest of a checkpoint that has begun. It returns how far the state survives a power loss: the log may
/// be purged up to there. `None` if the machine cannot promise anything new at the moment.
pub type Checkpoint = Pin<Box<dyn Future<Output = Result<Option<AppliedMark>, StateMachineError>> + Send>>;

/// A deterministic machine over a replicated log. It is driven by one task, in order.
pub trait StateMachine: Send + 'static {
    /// The commands that can be proposed to it.
    type Command: Command;
    type Reply: Reply;

    /// How far the stored state had been applied at start.
    fn applied(&self) -> AppliedMark;

    /// How many bytes of entries the next call of [`Self::apply`] should get at most. A larger entry comes
    /// alone.
    fn max_batch_bytes(&mut self) -> impl Future<Output = usize> + Send {
        std::future::ready(usize::MAX)
    }

    /// Applies entries in order, and stores `mark` together with their effects, now or later. Returns one
    /// list of replies for each entry, with one reply for each command. A refusal is a reply; an error stops
    /// the node.
    fn apply(
        &mut self,
        entries: Vec<Entry<Self::Command>>,
        mark: AppliedMark,
    ) -> impl Future<Output = Result<Vec<Vec<Self::Reply>>, StateMachineError>> + Send;

    /// The [rolling hash](crate::replica) after each entry of the last call of [`Self::apply`]. After a start
    /// or [`Self::install`], that of the stored state. Empty while the machine keeps no hash.
    fn hashes(&self) -> &[ReplicaHash];

    /// Begins to make the applied entries survive a power loss. No entry is applied during this call, so
    /// leave all waiting for the disk to the returned future.
    fn begin_checkpoint(&mut self) -> impl Future<Output = Result<Checkpoint, StateMachineError>> + Send;

    /// Begins a [`Checkpoint`] and waits for its end.
    fn checkpoint(&mut self) -> impl Future<Output = Result<Option<AppliedMark>, StateMachineError>> + Send {
        async { self.begin_checkpoint().await?.await }
    }

    /// The whole state, for a node that is too far behind to catch up from the log. It holds all that is
    /// applied, unless another snapshot is still open. It is never older than the last checkpoint.
    fn snapshot(&self) -> PendingSnapshot;

    /// Replaces the state with a copy, atomically even in a crash. The file is checked first, and may be
    /// moved away. Whoever has written it must have verified its checksum: a large one is not read again.
    fn install(&mut self, file: SnapshotFile) -> impl Future<Output = Result<(), StateMachineError>> + Send;

    /// Stores the applied state, so that others can open it. Called before the machine is dropped at an
    /// orderly end; otherwise the log is applied again.
    fn close(&mut self) -> impl Future<Output = Result<(), StateMachineError>> + Send {
        std::future::ready(Ok(()))
    }
}

/// A pure machine in memory; the consensus layer keeps its snapshots in files.
pub trait MemoryMachine: Default + Send + 'static {
    /// The commands that can be proposed to it.
    type Command: Command;
    type Reply: Reply;
    /// What readers see: cheap to clone, consistent.
    type View: Clone + Send + Sync + 'static;

    /// Applies one entry: one reply for each command. Cannot fail; a refusal is a reply.
    fn apply(&mut self, entry: &Entry<Self::Command>) -> Vec<Self::Reply>;
    /// The [rolling hash](crate::replica) of the applied entries, if the machine keeps one. It is part of the
    /// encoded state.
    fn replica_hash(&self) -> Option<u64> {
        None
    }
    /// The state as readers see it.
    fn view(&self) -> Self::View;
    /// The whole state, in versioned envelopes.
    fn encode(&self) -> Vec<u8>;
    /// Decodes the output of [`Self::encode`] from this or an earlier released version.
    fn decode(bytes: bytes::Bytes) -> Result<Self, crate::codec::CodecError>;
}
