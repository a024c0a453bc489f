//! Writes the write-ahead log back to the database file while entries are applied, so that no commit waits for it.
//!
//! A second connection copies most of the log on its own thread. Under load it never quite reaches the end, and the log can
//! restart only when everything is copied. So when the log has grown long, the writer copies the short remainder itself,
//! between two transactions.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use futures::FutureExt;
use futures::future::BoxFuture;
use sqlx::{ConnectOptions, Row, SqliteConnection};
use tokio::sync::oneshot;
use tokio_util::task::TaskTracker;

use super::database;
use super::fault::Fault;

/// A pass begins after this many commits or commands; each writes at least about one page. The numbers are small because the
/// replicated log on the same disk cannot be synced before the write-ahead log.
const COMMITS: usize = 20;
const COMMANDS: usize = 1_000;
/// A write-ahead log with this many pages counts as long.
const LONG: i64 = 8_000;

const DURING: &str = "writing back to the database file";

/// The result of a pass over the write-ahead log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Pass {
    /// Pages in the log.
    pub(super) pages: i64,
    /// The number of these that are now in the database file.
    pub(super) copied: i64,
    /// Whether another pass was in progress.
    pub(super) busy: bool,
}

impl Pass {
    /// Whether everything committed before the pass is in the database file.
    pub(super) fn complete(self) -> bool {
        !self.busy && self.pages == self.copied
    }
}

type Running = BoxFuture<'static, Result<(SqliteConnection, Pass), Fault>>;

/// Runs passes alongside the writer.
pub(super) struct WriteBack {
    database: PathBuf,
    /// The database file, to sync it. It stays open: closing any descriptor of a file releases all of SQLite's locks on it.
    file: Arc<File>,
    idle: Option<SqliteConnection>,
    running: Option<Running>,
    commits: usize,
    commands: usize,
}

impl WriteBack {
    pub(super) fn open(database: &Path) -> Result<Self, Fault> {
        let file = Arc::new(File::open(database).map_err(Fault::file("opening the database file"))?);
        Ok(Self { database: database.to_owned(), file, idle: None, running: None, commits: 0, commands: 0 })
    }

    /// Must be called after each commit, with its number of commands. Begins a pass when one is due. Returns `true` if the
    /// last one found that the log is long, so that the writer must do its part now. Never waits.
    pub(super) fn committed(&mut self, commands: usize) -> Result<bool, Fault> {
        self.commits += 1;
        self.commands += commands;
        let due = self.commits >= COMMITS || self.commands >= COMMANDS;
        if self.running.is_none() && due {
            (self.commits, self.commands) = (0, 0);
            self.running = Some(run(self.database.clone(), self.idle.take()).boxed());
        }
        let ended = self.running.as_mut().and_then(FutureExt::now_or_never);
        match ended {
            Some(result) => Ok(self.end(result)?.pages >= LONG),
            None => Ok(false),
        }
    }

    /// Begins a pass after the one in progress, and syncs the database file. Returns whether everything committed before this
    /// call is then durable in that file; a reader of an old state can prevent that. Commits may go on meanwhile.
    pub(super) fn sync(&mut self, tasks: &TaskTracker) -> impl Future<Output = Result<bool, Fault>> + use<> {
        let database = self.database.clone();
        let file = Arc::clone(&self.file);
        let before = self.running.take();
        let idle = self.idle.take();
        let (tell, told) = oneshot::channel();
        let task = tasks.spawn(async move {
            let done = run_and_sync(database, file, before, idle).await;
            let _unless_gone =
                tell.send(done.as_ref().map(|(_, pass)| pass.complete()).map_err(Fault::again));
            done
        });
        self.running = Some(async { task.await.map_err(ended_early)? }.boxed());
        async { told.await.map_err(ended_early)? }
    }

    /// Waits for the pass in progress, because two at a time would interfere with each other.
    pub(super) async fn settle(&mut self) -> Result<(), Fault> {
        if let Some(running) = self.running.as_mut() {
            let result = running.await;
            self.end(result)?;
        }
        Ok(())
    }

    fn end(&mut self, result: Result<(SqliteConnection, Pass), Fault>) -> Result<Pass, Fault> {
        self.running = None;
        let (connection, pass) = result?;
        self.idle = Some(connection);
        Ok(pass)
    }
}

async fn run(database: PathBuf, idle: Option<SqliteConnection>) -> Result<(SqliteConnection, Pass), Fault> {
    let mut connection = match idle {
        Some(connection) => connection,
        None => {
            // The writer's options would wait for its open transaction, which may last as long as no entry comes.
            let opened = database::options(&database).connect().await;
            opened.map_err(Fault::sql("opening the database again"))?
        }
    };
    let pass = pass(&mut connection).await?;
    Ok((connection, pass))
}

async fn run_and_sync(
    database: PathBuf,
    file: Arc<File>,
    before: Option<Running>,
    mut idle: Option<SqliteConnection>,
) -> Result<(SqliteConnection, Pass), Fault> {
    if let Some(before) = before {
        idle = Some(before.await?.0);
    }
    let (connection, pass) = run(database, idle).await?;
    // SQLite does not sync the file if a commit has made the log longer during the pass.
    if pass.complete() {
        let synced = tokio::task::spawn_blocking(move || file.sync_all());
        synced.await.map_err(ended_early)?.map_err(Fault::file(DURING))?;
    }
    Ok((connection, pass))
}

fn ended_early(error: impl std::error::Error + Send + Sync + 'static) -> Fault {
    Fault::File { during: DURING, source: std::io::Error::other(error) }
}

/// Copies as much of the write-ahead log as no reader still needs. Syncs first the log, then the file.
pub(super) async fn pass(connection: &mut SqliteConnection) -> Result<Pass, Fault> {
    let row = sqlx::query("PRAGMA wal_checkpoint(PASSIVE)")
        .fetch_one(connection)
        .await
        .map_err(Fault::sql(DURING))?;
    let column = |at: usize| row.try_get::<i64, _>(at).map_err(Fault::column("wal_checkpoint"));
    Ok(Pass { busy: column(0)? != 0, pages: column(1)?, copied: column(2)? })
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn with_table(path: &Path) -> SqliteConnection {
        let mut connection = database::writer_options(path).create_if_missing(true).connect().await.unwrap();
        sqlx::query("CREATE TABLE t (text TEXT)").execute(&mut connection).await.unwrap();
        connection
    }

    fn of_a_deleted_file() -> WriteBack {
        WriteBack::open(tempfile::NamedTempFile::new().unwrap().path()).unwrap()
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
        let mut beside = WriteBack::open(&path).unwrap();
        for _ in 1..COMMITS {
            insert(&mut writer).await;
            beside.committed(1).unwrap();
            assert!(beside.running.is_none());
        }
        let before = std::fs::metadata(&path).unwrap().len();
        while beside.idle.is_none() {
            insert(&mut writer).await;
            assert!(!beside.committed(1).unwrap(), "the log is not long");
        }
        assert!(std::fs::metadata(&path).unwrap().len() > before, "nothing was copied");
    }

    #[tokio::test]
    async fn the_writer_does_its_part_when_the_log_is_long() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("messages.db");
        let mut writer = with_table(&path).await;
        sqlx::query("INSERT INTO t VALUES (zeroblob(40000000))").execute(&mut writer).await.unwrap();
        let mut beside = WriteBack::open(&path).unwrap();
        let mut long = beside.committed(COMMANDS).unwrap();
        while !long && beside.idle.is_none() {
            insert(&mut writer).await;
            long = beside.committed(1).unwrap();
        }
        assert!(long);
        assert!(pass(&mut writer).await.unwrap().complete());
    }

    #[tokio::test]
    async fn a_sync_waits_for_the_pass_in_progress_and_commits_wait_for_neither() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("messages.db");
        let mut writer = with_table(&path).await;
        let mut beside = WriteBack::open(&path).unwrap();
        let (release, released) = oneshot::channel();
        let slow = run(path.clone(), None);
        beside.running = Some(released.then(|_| slow).boxed());
        let mut synced = Box::pin(beside.sync(&TaskTracker::new()));
        for _ in 0..=COMMITS {
            insert(&mut writer).await;
            beside.committed(1).unwrap();
        }
        assert!((&mut synced).now_or_never().is_none());
        release.send(()).unwrap();
        assert!(synced.await.unwrap());
        beside.settle().await.unwrap();
        assert!(beside.idle.is_some(), "the connection serves the next pass");
    }

    #[tokio::test]
    async fn a_sync_that_fails_also_fails_the_writer() {
        let mut beside = of_a_deleted_file();
        assert!(beside.sync(&TaskTracker::new()).await.is_err());
        assert!(beside.settle().await.is_err());
    }

    #[tokio::test]
    async fn a_second_connection_that_fails_is_not_passed_over() {
        let mut beside = of_a_deleted_file();
        // Its thread determines how soon it fails.
        let failed = match beside.committed(COMMANDS) {
            Ok(long) => {
                assert!(!long);
                beside.settle().await
            }
            Err(fault) => Err(fault),
        };
        assert!(matches!(failed, Err(Fault::Sql { .. })), "{failed:?}");
        let mut commands = COMMANDS;
        while beside.committed(commands).is_ok() {
            commands = 1;
            tokio::task::yield_now().await;
        }
        assert!(beside.running.is_none(), "a failed pass is over");
    }
}
