//! Replaces the database with a compact copy, while the node works on. Only that removes erased content from
//! the file: even with `secure_delete`, SQLite leaves copies of a row in pages that it has rebalanced.
//!
//! The copy starts from one committed state, and then applies the entries that the node has applied
//! meanwhile. Entries wait only for the last few of those, and for the switch.

use std::fs::File;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use hub_core::id::NodeId;
use hub_core::time::Timestamp;
use sqlx::{ConnectOptions as _, Connection as _};
use tokio::sync::Mutex;

use super::apply::CacheLimits;
use super::damaged::DamagedMessages;
use super::error::DbError;
use super::folder::DatabaseFolder;
use super::read::Reader;
use super::spool::Spool;
use super::table::pending_compaction;
use super::vacuum::FreeBytes;
use super::writer::Writer;
use super::{backup, database};

/// How long the old file stays open after the switch, and after each check that finds a read on it.
const READ_GRACE: Duration = Duration::from_secs(1);

const DURING: &str = "compacting the database";

/// Compacts the database of one node. Run one compaction at a time.
#[derive(Clone)]
pub struct Compactor {
    pub(super) node: NodeId,
    pub(super) writer: Writer,
    pub(super) reader: Reader,
    pub(super) folder: Arc<Mutex<DatabaseFolder>>,
}

/// A copy that has nearly caught up. Dropping it deletes it.
pub struct CompactedCopy {
    live: Compactor,
    writer: Writer,
    spool: Arc<Mutex<Spool>>,
    /// The last entry that the copy began with.
    start_index: u64,
    file: UnusedDatabase,
}

/// A database that is deleted when this is dropped, unless it has become the current one.
struct UnusedDatabase {
    folder: DatabaseFolder,
    name: Option<String>,
}

impl Drop for UnusedDatabase {
    fn drop(&mut self) {
        if let Some(name) = &self.name
            && let Err(error) = self.folder.remove(name)
        {
            tracing::warn!(name, %error, "cannot delete a database that is not in use; the next start does");
        }
    }
}

fn failure(reason: &str) -> DbError {
    DbError::File { during: DURING, source: io::Error::other(reason) }
}

impl Compactor {
    /// The first erasure whose bytes the file may still hold.
    pub async fn erased_since(&self) -> Option<Timestamp> {
        self.writer.erased_since().await
    }

    /// Writes the copy. It changes nothing else, so it may be cancelled. Needs the tables of version 0.4.
    ///
    /// # Errors
    /// The database cannot be read, or the copy cannot be written.
    pub async fn copy(&self) -> Result<CompactedCopy, DbError> {
        let locked = self.folder.lock().await;
        let spool = Spool::create(&locked.spool_path()).await.map_err(DbError::file(DURING))?;
        let spool = Arc::new(Mutex::new(spool));
        let name = locked.name_for(self.writer.start_spooling(&spool).await?);
        let folder = locked.clone();
        drop(locked);

        let (source, path) = (folder.database(), folder.path_of(&name));
        let file = UnusedDatabase { folder, name: Some(name) };
        let target = Arc::new(File::create_new(&path).map_err(DbError::file(DURING))?);
        backup::while_syncing(&target, backup::copy_all(&source, &path)).await?;
        drop(target);
        file.folder.sync()?;

        let mut connection = database::options(&path).connect().await.map_err(DbError::sql(DURING))?;
        pending_compaction::clear(&mut connection).await?;
        connection.close().await.map_err(DbError::sql(DURING))?;

        let writer =
            Writer::open(&path, CacheLimits::default(), FreeBytes::default(), DamagedMessages::default())
                .await?;
        let start_index = writer.pause().await?.state.mark().index;
        let copy = CompactedCopy { live: self.clone(), writer, spool, start_index, file };

        // The second pass takes what was applied during the sync, which may be long.
        copy.catch_up().await?;
        copy.writer.write_back().await?;
        copy.catch_up().await?;
        Ok(copy)
    }
}

impl CompactedCopy {
    /// Makes this the database of the node, and deletes the old one. Not cancel safe.
    ///
    /// # Errors
    /// A snapshot has replaced the database meanwhile, or the disk fails. A failure during the switch ends
    /// the node.
    pub async fn install(mut self) -> Result<(), DbError> {
        let Compactor { writer, reader, folder, .. } = &self.live;
        let mut folder = folder.lock().await;
        let mut live = writer.pause().await?;

        self.catch_up().await?;
        let copy = self.writer.pause_written_back().await?;
        let mut copy = copy.ok_or_else(|| failure("the copy cannot be synced"))?;
        if copy.state.mark() != live.state.mark() {
            return Err(failure("a snapshot has replaced the database meanwhile"));
        }

        // After a failure from here on, either file may be the current one, so both must stay.
        live.state.begin_step()?;
        let name = self.file.name.take().ok_or_else(|| failure("the copy is in use"))?;
        let old_name = folder.switch(&name)?;
        live.swap(&mut copy).await?;
        let old_readers = reader.switch(&folder.database());
        live.state.end_step();
        drop((live, copy, folder));

        // From here on, `self.writer` has the old file.
        self.file.name = Some(old_name);

        // Closing the pool would fail the reads that wait for a connection.
        tokio::time::sleep(READ_GRACE).await;
        while old_readers.num_idle() < old_readers.size() as usize {
            tokio::time::sleep(READ_GRACE).await;
        }
        old_readers.close().await;
        self.writer.close().await
    }

    async fn catch_up(&self) -> Result<(), DbError> {
        loop {
            let next = self.spool.lock().await.pop().await;
            let Some((entries, mark)) = next.map_err(DbError::file(DURING))? else { return Ok(()) };

            if mark.index > self.start_index {
                self.writer.apply(self.live.node, entries, &mark).await?;
            }
        }
    }
}
