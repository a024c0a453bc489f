//! The connection that writes. Writes and commits run in the background, one at a time, while further entries
//! are applied in memory. Whoever needs the database waits for the running one, and so sees all that has left
//! the working set.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use hub_core::port::AppliedMark;
use sqlx::SqliteConnection;
use tokio::sync::{Mutex, OwnedMutexGuard};
use tokio_util::task::TaskTracker;

use super::apply::MachineState;
use super::changes::ChangeSet;
use super::error::DbError;
use super::table::{backlog, machine};
use super::vacuum::Vacuum;
use super::wal_checkpoint::{self, WalCheckpointer};

/// The connection. Cheap to clone.
#[derive(Clone)]
pub(super) struct WriteConnection {
    session: Arc<Mutex<Session>>,
    /// The number of batches of entries that are committed, so that readers see them.
    committed_batches: Arc<AtomicU64>,
    tasks: TaskTracker,
}

/// The connection while no write runs.
pub(super) type SessionGuard = OwnedMutexGuard<Session>;

/// The connection, with the maintenance that follows its commits.
pub(super) struct Session {
    pub(super) connection: SqliteConnection,
    pub(super) checkpointer: WalCheckpointer,
    pub(super) vacuum: Vacuum,
    /// Set once no further checkpoint may begin.
    pub(super) is_closed: bool,
    in_transaction: bool,
    /// Why a write or a commit failed. Every later use fails for the same reason, and the next apply ends the
    /// node.
    failure: Option<DbError>,
}

/// What a transaction writes last.
pub(super) struct PendingCommit {
    pub(super) mark: AppliedMark,
    /// With only the counters that have changed.
    pub(super) machine: MachineState,
    /// The number of its commands.
    pub(super) commands: usize,
    /// The number of batches of entries in this transaction and all earlier ones.
    pub(super) batches: u64,
}

impl WriteConnection {
    pub(super) fn new(connection: SqliteConnection, checkpointer: WalCheckpointer, vacuum: Vacuum) -> Self {
        let session = Session {
            connection,
            checkpointer,
            vacuum,
            is_closed: false,
            in_transaction: false,
            failure: None,
        };
        Self {
            session: Arc::new(Mutex::new(session)),
            committed_batches: Arc::default(),
            tasks: TaskTracker::new(),
        }
    }

    /// Waits for the running write. Fails if any write has failed.
    pub(super) async fn lock(&self) -> Result<SessionGuard, DbError> {
        let session = Arc::clone(&self.session).lock_owned().await;
        session.check()?;
        Ok(session)
    }

    /// Like [`Self::lock`], within the open transaction. Not cancel safe.
    pub(super) async fn transaction(&self) -> Result<SessionGuard, DbError> {
        let mut session = self.lock().await?;
        session.begin().await?;
        Ok(session)
    }

    /// Fails if a write has failed. Does not wait for the running one.
    pub(super) fn check(&self) -> Result<(), DbError> {
        self.session.try_lock().map_or(Ok(()), |session| session.check())
    }

    /// Whether no write is running.
    pub(super) fn is_idle(&self) -> bool {
        self.session.try_lock().is_ok()
    }

    /// Whether readers see this many batches of entries.
    pub(super) fn has_committed(&self, batches: u64) -> bool {
        self.committed_batches.load(Ordering::Acquire) >= batches
    }

    /// Writes, and then commits if asked to. It runs as a task, so a caller that gives up leaves nothing half
    /// done.
    pub(super) fn spawn_write(
        &self,
        mut session: SessionGuard,
        changes: ChangeSet,
        commit: Option<PendingCommit>,
    ) {
        // This stays if the task panics or is dropped.
        let source = std::io::ErrorKind::Interrupted.into();
        session.failure = Some(DbError::File { during: "writing the applied entries", source });

        let committed_batches = Arc::clone(&self.committed_batches);
        self.tasks.spawn(async move {
            session.failure = session.write(changes, commit, &committed_batches).await.err();
        });
    }
}

impl Session {
    pub(super) const fn sql(&mut self) -> &mut SqliteConnection {
        &mut self.connection
    }

    fn check(&self) -> Result<(), DbError> {
        self.failure.as_ref().map_or(Ok(()), |failure| Err(failure.duplicate()))
    }

    async fn begin(&mut self) -> Result<(), DbError> {
        if !self.in_transaction {
            sqlx::query("BEGIN IMMEDIATE")
                .execute(self.sql())
                .await
                .map_err(DbError::sql("beginning to apply"))?;
            self.in_transaction = true;
        }
        Ok(())
    }

    async fn write(
        &mut self,
        changes: ChangeSet,
        commit: Option<PendingCommit>,
        committed_batches: &AtomicU64,
    ) -> Result<(), DbError> {
        self.begin().await?;
        changes.write(self.sql()).await?;
        let Some(commit) = commit else { return Ok(()) };
        backlog::upsert(self.sql(), &commit.machine.backlog).await?;
        machine::write_mark(self.sql(), &commit.mark, &commit.machine).await?;
        sqlx::query("COMMIT")
            .execute(self.sql())
            .await
            .map_err(DbError::sql("committing the applied entries"))?;
        self.in_transaction = false;
        committed_batches.store(commit.batches, Ordering::Release);

        let wal = wal_checkpoint::status(self.sql()).await?;
        if self.checkpointer.after_commit(commit.commands, wal)? {
            self.checkpointer.run_inline(&mut self.connection).await?;
        }

        // Releasing pages writes to the write-ahead log, which only grows while a long read prevents
        // checkpoints.
        if !wal.is_nearly_complete() {
            return self.vacuum.measure(&mut self.connection).await.map(drop);
        }
        self.vacuum.after_commit(&mut self.connection, commit.machine.clock).await
    }
}
