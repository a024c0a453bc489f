//! The state machine of the `messages` group: one SQLite database.

use std::path::PathBuf;
use std::sync::Arc;

use hub_core::port::{
    AppliedMark, Checkpoint, Entry, PendingSnapshot, SnapshotFile, SnapshotReader, StateMachine,
    StateMachineError,
};
use hub_core::replica::ReplicaHash;
use sqlx::Connection;
use tokio::sync::Mutex;

use super::apply::CacheLimits;
use super::backup::{self, NeededHistory};
use super::command::{Command, Reply};
use super::compaction::Compactor;
use super::damaged::DamagedMessages;
use super::error::DbError;
use super::feed::Feed;
use super::folder::DatabaseFolder;
use super::pin::SharedPin;
use super::read::Reader;
use super::snapshot;
use super::vacuum::FreeBytes;
use super::writer::Writer;

/// Settings of the database.
#[derive(Clone, Debug)]
pub struct Options {
    /// The folder; created if it does not exist.
    pub folder: PathBuf,
    /// Maximum number of concurrent reading connections; at least 1.
    pub readers: u32,
}

/// The state machine. See [`Options::open`].
pub struct SqliteMachine {
    writer: Writer,
    /// Locked while the current file is replaced, and before the writer.
    folder: Arc<Mutex<DatabaseFolder>>,
    mark: AppliedMark,
    feed: Arc<Feed>,
    hashes: Vec<ReplicaHash>,
    reader: Reader,
    pin: SharedPin,
}

impl Options {
    /// Opens or creates the database, and checks it. Applied entries are reported to `feed`.
    pub async fn open(self, feed: Arc<Feed>) -> Result<SqliteMachine, DbError> {
        self.open_with_cache(feed, CacheLimits::default()).await
    }

    /// Like [`Self::open`], with other limits than the default.
    pub async fn open_with_cache(
        self,
        feed: Arc<Feed>,
        cache: CacheLimits,
    ) -> Result<SqliteMachine, DbError> {
        let folder = DatabaseFolder::open(&self.folder)?;
        let free_bytes = FreeBytes::default();
        let damaged = DamagedMessages::default();
        let writer = Writer::open(&folder.database(), cache, free_bytes.clone(), damaged.clone()).await?;

        let paused = writer.pause().await?;
        let mark = paused.state.mark().clone();
        let hashes = Vec::from_iter(paused.state.replica_hash());
        drop(paused);

        let link = Some((writer.clone(), free_bytes, damaged));
        let reader = Reader::open(&folder.database(), self.readers.max(1), link);
        let folder = Arc::new(Mutex::new(folder));
        Ok(SqliteMachine { writer, folder, mark, feed, hashes, reader, pin: SharedPin::default() })
    }
}

impl SqliteMachine {
    /// The reader for this node's reads. It stays valid when a copy is installed.
    #[must_use]
    pub fn reader(&self) -> Reader {
        self.reader.clone()
    }

    /// Records where the history begins, if this is a backup of version 0.4 without it. It shows once the
    /// database is opened again.
    pub async fn mark_omitted_history(&self, needed: &NeededHistory) -> Result<(), DbError> {
        backup::mark_omitted_history(&self.folder.lock().await.database(), needed).await
    }

    /// The compactor of this node's database.
    #[must_use]
    pub fn compactor(&self) -> Compactor {
        Compactor {
            node: self.feed.node(),
            writer: self.writer.clone(),
            reader: self.reader.clone(),
            folder: Arc::clone(&self.folder),
        }
    }

    /// The writer, with which tests damage the database.
    #[cfg(test)]
    pub(super) const fn writer(&self) -> &Writer {
        &self.writer
    }

    /// Replaces the database with a copy. A bad copy changes nothing.
    async fn replace(&mut self, copy: SnapshotFile) -> Result<(), DbError> {
        let mut folder = self.folder.lock().await;
        let name = snapshot::receive(&folder, &copy).await?;
        let mut paused = self.writer.pause().await?;
        // A failure from here on leaves the machine between two states.
        paused.state.begin_step()?;
        folder.persist_temp(&name)?;
        folder.switch(&name)?;
        let path = folder.database();
        let old = paused.switch(&path).await?;
        self.reader.switch(&path).close().await;
        old.close().await.map_err(DbError::sql("closing the replaced database"))?;
        self.mark = paused.state.mark().clone();
        self.hashes = Vec::from_iter(paused.state.replica_hash());
        self.pin = SharedPin::default();
        self.feed.flows.forget_claim_counts();
        folder.clean()?;
        paused.state.end_step();
        Ok(())
    }

    fn ensure_intact(&self) -> Result<(), StateMachineError> {
        match self.reader.damage() {
            Some(reason) => Err(DbError::Corrupt(reason.to_owned()).into()),
            None => Ok(()),
        }
    }
}

impl StateMachine for SqliteMachine {
    type Command = Command;
    type Reply = Reply;

    fn applied(&self) -> AppliedMark {
        self.mark.clone()
    }

    async fn max_batch_bytes(&mut self) -> usize {
        self.writer.max_batch_bytes().await
    }

    async fn apply(
        &mut self,
        entries: Vec<Entry<Command>>,
        mark: AppliedMark,
    ) -> Result<Vec<Vec<Reply>>, StateMachineError> {
        self.ensure_intact()?;
        let (replies, mut effects) = self.writer.apply(self.feed.node(), entries, &mark).await?;
        self.mark = mark;
        self.hashes = std::mem::take(&mut effects.hashes);
        self.feed.publish(effects);
        Ok(replies)
    }

    fn hashes(&self) -> &[ReplicaHash] {
        &self.hashes
    }

    async fn begin_checkpoint(&mut self) -> Result<Checkpoint, StateMachineError> {
        self.ensure_intact()?;
        Ok(self.writer.begin_checkpoint().await?)
    }

    fn snapshot(&self) -> PendingSnapshot {
        let pin = self.pin.clone();
        let writer = self.writer.clone();
        Box::pin(async move { Ok(pin.acquire(&writer).await? as Arc<dyn SnapshotReader>) })
    }

    async fn install(&mut self, file: SnapshotFile) -> Result<(), StateMachineError> {
        self.ensure_intact()?;
        Ok(self.replace(file).await?)
    }

    async fn close(&mut self) -> Result<(), StateMachineError> {
        Ok(self.writer.close().await?)
    }
}
