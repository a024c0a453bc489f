//! Writes the write-ahead log back to the database file while entries are applied, so that no commit waits
//! for it.
//!
//! A second connection copies most of the log on its own thread. Under load it never quite reaches the end,
//! and the log can restart only when everything is copied. So when the log has grown long, the writer copies
//! the short remainder itself, between two transactions. It never copies the long remainder that a snapshot
//! or a backup leaves behind.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use futures::FutureExt;
use futures::future::BoxFuture;
use sqlx::{ConnectOptions, SqliteConnection};
use tokio::sync::oneshot;
use tokio_util::task::TaskTracker;

use super::error::DbError;
use super::{column, database};

/// A checkpoint begins after this many commits or commands; each writes at least about one page. The numbers
/// are small because the replicated log on the same disk cannot be synced before the write-ahead log.
const CHECKPOINT_AFTER_COMMITS: usize = 20;
const CHECKPOINT_AFTER_COMMANDS: usize = 1_000;
/// A write-ahead log with this many pages counts as long.
const LONG_WAL_PAGES: i64 = 8_000;
/// With this many pages left to copy, a checkpoint is due, and the writer leaves it to the second connection.
const MAX_INLINE_PAGES: i64 = 4_000;
/// At this length, the writer is faster than the disk and has to wait, unless a long read is the cause.
const MAX_WAL_PAGES: i64 = 16_000;

const DURING: &str = "writing back to the database file";

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct CheckpointResult {
    /// Pages in the log.
    pub(super) pages: i64,
    /// The number of these that are now in the database file.
    pub(super) copied: i64,
    /// Whether another checkpoint was in progress.
    pub(super) busy: bool,
}

impl CheckpointResult {
    /// Whether everything committed before the checkpoint is in the database file.
    pub(super) fn is_complete(self) -> bool {
        !self.busy && self.pages == self.copied
    }

    /// The pages that are not in the database file yet.
    const fn remainder(self) -> i64 {
        self.pages - self.copied
    }

    /// Whether the writer can copy the remainder without a stall.
    pub(super) const fn is_nearly_complete(self) -> bool {
        self.remainder() < MAX_INLINE_PAGES
    }
}

type RunningCheckpoint = BoxFuture<'static, Result<(SqliteConnection, CheckpointResult), DbError>>;

/// Runs checkpoints alongside the writer.
pub(super) struct WalCheckpointer {
    database: PathBuf,
    /// The database file, to sync it. It stays open: closing any descriptor of a file releases all of
    /// SQLite's locks on it.
    file: Arc<File>,
    idle: Option<SqliteConnection>,
    running: Option<RunningCheckpoint>,
    /// The remainder when the last checkpoint began, if that is known.
    last_remainder: i64,
    /// Whether a long read has kept a checkpoint from its work since the log was last short.
    was_held_back: bool,
    tasks: TaskTracker,
    commits: usize,
    commands: usize,
}

impl WalCheckpointer {
    pub(super) fn open(database: &Path) -> Result<Self, DbError> {
        let file = Arc::new(File::open(database).map_err(DbError::file("opening the database file"))?);
        Ok(Self {
            database: database.to_owned(),
            file,
            idle: None,
            running: None,
            last_remainder: i64::MAX,
            was_held_back: false,
            tasks: TaskTracker::new(),
            commits: 0,
            commands: 0,
        })
    }

    pub(super) fn path(&self) -> &Path {
        &self.database
    }

    pub(super) fn file(&self) -> Arc<File> {
        Arc::clone(&self.file)
    }

    /// Must be called after each commit, with its number of commands and the [`status`] of the log. Begins a
    /// checkpoint when one is due. Returns `true` if the writer must do its part now. Never waits.
    pub(super) fn after_commit(&mut self, commands: usize, wal: CheckpointResult) -> Result<bool, DbError> {
        self.commits += 1;
        self.commands += commands;
        self.was_held_back &= wal.pages >= MAX_INLINE_PAGES;

        if let Some(result) = self.running.as_mut().and_then(FutureExt::now_or_never) {
            // After a long read, each pass has to leave less than the last, or the log would grow without
            // end.
            let falls_behind = self.finish(result)?.is_complete() && wal.remainder() >= self.last_remainder;
            if wal.pages >= LONG_WAL_PAGES && (wal.is_nearly_complete() || falls_behind) {
                return Ok(true);
            }
        }
        if wal.pages >= MAX_WAL_PAGES && !self.was_held_back {
            return Ok(true);
        }

        let due = self.commits >= CHECKPOINT_AFTER_COMMITS
            || self.commands >= CHECKPOINT_AFTER_COMMANDS
            || !wal.is_nearly_complete();
        if self.running.is_none() && due {
            (self.commits, self.commands, self.last_remainder) = (0, 0, wal.remainder());
            let task = self.tasks.spawn(run(self.database.clone(), self.idle.take()));
            self.running = Some(async { task.await.map_err(task_failed)? }.boxed());
        }
        Ok(false)
    }

    /// Begins a checkpoint after the one in progress, and syncs the database file. Returns whether everything
    /// committed before this call is then durable in that file; a reader of an old state can prevent that.
    /// Commits may go on meanwhile.
    pub(super) fn sync(&mut self) -> impl Future<Output = Result<bool, DbError>> + use<> {
        let database = self.database.clone();
        let file = Arc::clone(&self.file);
        let before = self.running.take();
        let idle = self.idle.take();
        self.last_remainder = i64::MAX;
        let (sender, receiver) = oneshot::channel();
        let task = self.tasks.spawn(async move {
            let done = run_and_sync(database, file, before, idle).await;
            let _unless_gone = sender
                .send(done.as_ref().map(|(_, outcome)| outcome.is_complete()).map_err(DbError::duplicate));
            done
        });
        self.running = Some(async { task.await.map_err(task_failed)? }.boxed());
        async { receiver.await.map_err(task_failed)? }
    }

    /// The writer's part: copies the remainder on its connection.
    pub(super) async fn run_inline(
        &mut self,
        connection: &mut SqliteConnection,
    ) -> Result<CheckpointResult, DbError> {
        self.wait_idle().await?;
        let outcome = checkpoint(connection).await?;
        self.was_held_back |= !outcome.is_nearly_complete();
        Ok(outcome)
    }

    /// Waits for the checkpoint in progress, because two at a time would interfere with each other.
    pub(super) async fn wait_idle(&mut self) -> Result<(), DbError> {
        if let Some(running) = self.running.as_mut() {
            let result = running.await;
            self.finish(result)?;
        }
        Ok(())
    }

    fn finish(
        &mut self,
        result: Result<(SqliteConnection, CheckpointResult), DbError>,
    ) -> Result<CheckpointResult, DbError> {
        self.running = None;
        let (connection, outcome) = result?;
        self.idle = Some(connection);
        self.was_held_back |= !outcome.is_nearly_complete();
        Ok(outcome)
    }
}

async fn run(
    database: PathBuf,
    idle: Option<SqliteConnection>,
) -> Result<(SqliteConnection, CheckpointResult), DbError> {
    let mut connection = match idle {
        Some(connection) => connection,
        None => {
            // The writer's options would wait for its open transaction, which may last as long as no entry
            // comes.
            let opened = database::options(&database).connect().await;
            opened.map_err(DbError::sql("opening the database again"))?
        }
    };
    let outcome = checkpoint(&mut connection).await?;
    Ok((connection, outcome))
}

async fn run_and_sync(
    database: PathBuf,
    file: Arc<File>,
    before: Option<RunningCheckpoint>,
    mut idle: Option<SqliteConnection>,
) -> Result<(SqliteConnection, CheckpointResult), DbError> {
    if let Some(before) = before {
        idle = Some(before.await?.0);
    }
    let (connection, outcome) = run(database, idle).await?;
    // SQLite does not sync the file if a commit has made the log longer during the checkpoint.
    if outcome.is_complete() {
        let synced = tokio::task::spawn_blocking(move || file.sync_all());
        synced.await.map_err(task_failed)?.map_err(DbError::file(DURING))?;
    }
    Ok((connection, outcome))
}

fn task_failed(error: impl std::error::Error + Send + Sync + 'static) -> DbError {
    DbError::File { during: DURING, source: std::io::Error::other(error) }
}

/// Copies as much of the write-ahead log as no reader still needs. Syncs first the log, then the file.
async fn checkpoint(connection: &mut SqliteConnection) -> Result<CheckpointResult, DbError> {
    query(connection, "PRAGMA wal_checkpoint(PASSIVE)").await
}

/// How far the write-ahead log is copied. Copies nothing.
pub(super) async fn status(connection: &mut SqliteConnection) -> Result<CheckpointResult, DbError> {
    query(connection, "PRAGMA wal_checkpoint(NOOP)").await
}

async fn query(connection: &mut SqliteConnection, pragma: &'static str) -> Result<CheckpointResult, DbError> {
    let row = sqlx::query(pragma).fetch_one(connection).await.map_err(DbError::sql(DURING))?;
    Ok(CheckpointResult {
        busy: column::get(&row, "busy")?,
        pages: column::get(&row, "log")?,
        copied: column::get(&row, "checkpointed")?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn with_table(path: &Path) -> SqliteConnection {
        let mut connection = database::writer_options(path).create_if_missing(true).connect().await.unwrap();
        sqlx::query("CREATE TABLE t (text TEXT)").execute(&mut connection).await.unwrap();
        connection
    }

    fn of_a_deleted_file() -> WalCheckpointer {
        WalCheckpointer::open(tempfile::NamedTempFile::new().unwrap().path()).unwrap()
    }

    async fn insert(connection: &mut SqliteConnection) {
        let insert = sqlx::query("INSERT INTO t VALUES (hex(randomblob(2000)))");
        insert.execute(connection).await.unwrap();
    }

    #[tokio::test]
    async fn a_pass_begins_when_it_is_due_and_copies_while_the_writer_goes_on() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("messages.db");
        let mut writer = with_table(&path).await;
        let mut checkpointer = WalCheckpointer::open(&path).unwrap();
        for _ in 1..CHECKPOINT_AFTER_COMMITS {
            insert(&mut writer).await;
            checkpointer.after_commit(1, status(&mut writer).await.unwrap()).unwrap();
            assert!(checkpointer.running.is_none());
        }
        let before = std::fs::metadata(&path).unwrap().len();
        for _ in 0..CHECKPOINT_AFTER_COMMITS {
            insert(&mut writer).await;
            assert!(
                !checkpointer.after_commit(1, status(&mut writer).await.unwrap()).unwrap(),
                "the log is not long"
            );
        }
        checkpointer.wait_idle().await.unwrap();
        assert!(std::fs::metadata(&path).unwrap().len() > before, "nothing was copied");
    }

    #[tokio::test]
    async fn the_writer_checkpoints_by_itself_when_the_write_ahead_log_is_long() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("messages.db");
        let mut writer = with_table(&path).await;
        sqlx::query("INSERT INTO t VALUES (zeroblob(40000000))").execute(&mut writer).await.unwrap();
        let mut checkpointer = WalCheckpointer::open(&path).unwrap();
        let mut long =
            checkpointer.after_commit(CHECKPOINT_AFTER_COMMANDS, status(&mut writer).await.unwrap()).unwrap();
        while !long && checkpointer.idle.is_none() {
            insert(&mut writer).await;
            long = checkpointer.after_commit(1, status(&mut writer).await.unwrap()).unwrap();
        }
        assert!(long);
        assert!(checkpointer.run_inline(&mut writer).await.unwrap().is_complete());
    }

    #[tokio::test]
    async fn a_sync_waits_for_the_pass_in_progress_and_commits_wait_for_neither() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("messages.db");
        let mut writer = with_table(&path).await;
        let mut checkpointer = WalCheckpointer::open(&path).unwrap();
        let (release, released) = oneshot::channel();
        let slow = run(path.clone(), None);
        checkpointer.running = Some(released.then(|_| slow).boxed());
        let mut synced = Box::pin(checkpointer.sync());
        for _ in 0..=CHECKPOINT_AFTER_COMMITS {
            insert(&mut writer).await;
            checkpointer.after_commit(1, status(&mut writer).await.unwrap()).unwrap();
        }
        assert!((&mut synced).now_or_never().is_none());
        release.send(()).unwrap();
        assert!(synced.await.unwrap());
        checkpointer.wait_idle().await.unwrap();
        assert!(checkpointer.idle.is_some(), "the connection serves the next pass");
    }

    #[tokio::test]
    async fn a_sync_that_fails_also_fails_the_writer() {
        let mut checkpointer = of_a_deleted_file();
        assert!(checkpointer.sync().await.is_err());
        assert!(checkpointer.wait_idle().await.is_err());
    }

    #[tokio::test]
    async fn a_writer_that_outruns_the_disk_waits() {
        let mut checkpointer = of_a_deleted_file();
        checkpointer.running = Some(std::future::pending().boxed());
        let wal = |pages| CheckpointResult { pages, ..CheckpointResult::default() };
        assert!(!checkpointer.after_commit(1, wal(15_999)).unwrap());
        assert!(checkpointer.after_commit(1, wal(16_000)).unwrap());
    }

    #[tokio::test]
    async fn the_writer_does_not_copy_what_a_long_read_has_left_behind() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("messages.db");
        let mut writer = with_table(&path).await;
        let mut checkpointer = WalCheckpointer::open(&path).unwrap();
        let mut reader = database::options(&path).connect().await.unwrap();
        sqlx::raw_sql("BEGIN; SELECT count(*) FROM t").execute(&mut reader).await.unwrap();
        sqlx::query("INSERT INTO t VALUES (zeroblob(140000000))").execute(&mut writer).await.unwrap();
        assert!(!checkpointer.sync().await.unwrap(), "the reader holds the log back");
        checkpointer.wait_idle().await.unwrap();

        sqlx::raw_sql("COMMIT").execute(&mut reader).await.unwrap();
        insert(&mut writer).await;
        let wal = status(&mut writer).await.unwrap();
        assert!(wal.remainder() > 32_000, "the commit has copied the log: {wal:?}");
        assert!(!checkpointer.after_commit(1, wal).unwrap());

        checkpointer.wait_idle().await.unwrap();
        assert!(status(&mut writer).await.unwrap().is_complete());
    }

    #[tokio::test]
    async fn a_failure_of_the_checkpoint_connection_is_reported() {
        let mut checkpointer = of_a_deleted_file();
        // Its thread determines how soon it fails.
        let failed = match checkpointer.after_commit(CHECKPOINT_AFTER_COMMANDS, CheckpointResult::default()) {
            Ok(long) => {
                assert!(!long);
                checkpointer.wait_idle().await
            }
            Err(error) => Err(error),
        };
        assert!(matches!(failed, Err(DbError::Sql { .. })), "{failed:?}");
        let mut commands = CHECKPOINT_AFTER_COMMANDS;
        while checkpointer.after_commit(commands, CheckpointResult::default()).is_ok() {
            commands = 1;
            tokio::task::yield_now().await;
        }
        assert!(checkpointer.running.is_none(), "a failed pass is over");
    }
}
