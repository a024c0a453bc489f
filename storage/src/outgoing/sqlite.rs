//! A relay's use of an SQLite file.
//!
//! The connection is open only for the reads and for the writes of a round. An open one would keep the `-wal`
//! file alive after the application has stopped, and SQLite would apply that file to a backup which is put in
//! place.

use std::fs::{self, File, TryLockError};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime};

use sqlx::sqlite::{SqliteConnectOptions, SqliteRow};
use sqlx::{Connection as _, Executor as _, FromRow, Sqlite, SqliteConnection};

use super::Error;
use super::connection::{Argument, bind_all};

/// A commit becomes visible some time after its last write, and file times are coarse.
const SETTLE_TIME: Duration = Duration::from_secs(2);

pub(super) struct SqliteFile {
    path: PathBuf,
    connection: Option<SqliteConnection>,
    /// A file beside the database. A lock in the database itself would stop the application's writes.
    lock: Option<File>,
    /// The versions of the database and its WAL, and when they were first seen.
    last_change: Option<([Option<FileVersion>; 2], Instant)>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
struct FileVersion {
    inode: u64,
    size: u64,
    modified: SystemTime,
}

impl FileVersion {
    /// `None` for an empty file, too: any reader creates an empty WAL.
    fn read(path: &Path) -> Option<Self> {
        let metadata = fs::metadata(path).ok().filter(|metadata| metadata.len() > 0)?;
        Some(Self { inode: metadata.ino(), size: metadata.len(), modified: metadata.modified().ok()? })
    }
}

impl SqliteFile {
    pub(super) fn new(path: &Path) -> Self {
        Self { path: path.to_owned(), connection: None, lock: None, last_change: None }
    }

    /// Whether nothing was written of late. Opening the database takes a lock for a moment, and parses its
    /// whole schema.
    pub(super) fn is_unchanged(&mut self, now: Instant) -> Result<bool, Error> {
        let versions = [self.sibling("")?, self.sibling("-wal")?].map(|path| FileVersion::read(&path));

        match self.last_change {
            Some((seen, since)) if seen == versions => Ok(now >= since + SETTLE_TIME),
            _ => {
                self.last_change = Some((versions, now));
                Ok(false)
            }
        }
    }

    /// Checks the encoding, and returns an id that all relays of this file get, whatever their mounts.
    pub(super) async fn inspect(&mut self) -> Result<String, Error> {
        let widths: Vec<(i64,)> =
            self.fetch("SELECT length(CAST('a' AS BLOB)) FROM sqlite_schema LIMIT 1", &[]).await?;
        if widths.iter().any(|(width,)| *width != 1) {
            return Err(Error::Utf16);
        }

        let lock = self.open_lock()?.metadata().map_err(file_error(&self.path))?;
        Ok(format!("{}/{}.{}", lock.ino(), lock.ctime(), lock.ctime_nsec()))
    }

    pub(super) fn try_lock(&mut self) -> Result<bool, Error> {
        let file = self.open_lock()?;
        match file.try_lock() {
            Ok(()) => self.lock = Some(file),
            Err(TryLockError::WouldBlock) => {}
            Err(TryLockError::Error(error)) => return Err(file_error(&self.path)(error)),
        }
        Ok(self.lock.is_some())
    }

    /// With `synchronous = NORMAL` or `OFF`, a commit is visible before it is durable.
    pub(super) async fn flush(&mut self) -> Result<(), Error> {
        // Closing any descriptor of the database would drop the POSIX locks of an open connection.
        self.close().await?;

        // A checkpoint moves commits from the WAL to the database, so this order misses none.
        let database = self.sibling("")?;
        for path in [&self.sibling("-wal")?, &database, &database.with_file_name("")] {
            match tokio::fs::File::open(path).await {
                Ok(file) => file.sync_all().await.map_err(file_error(path))?,
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err(file_error(path)(error)),
            }
        }
        Ok(())
    }

    pub(super) async fn commit(&mut self) -> Result<(), Error> {
        self.close().await?;
        self.lock = None;
        Ok(())
    }

    /// Commits what the connection has written.
    pub(super) async fn close(&mut self) -> Result<(), Error> {
        if let Some(mut connection) = self.connection.take() {
            let committed = connection.execute("COMMIT").await;
            connection.close().await?;
            committed?;
        }
        Ok(())
    }

    /// Commits at once, because only that checks a deferred constraint.
    pub(super) async fn try_write(
        &mut self,
        sql: &'static str,
        arguments: &[Argument],
    ) -> Result<Vec<(i64,)>, Error> {
        let result = self.fetch(sql, arguments).await;
        let committed = self.close().await;
        result.and_then(|ids| committed.map(|()| ids))
    }

    pub(super) async fn fetch<T>(
        &mut self,
        sql: &'static str,
        arguments: &[Argument],
    ) -> Result<Vec<T>, Error>
    where
        T: for<'r> FromRow<'r, SqliteRow> + Send + Unpin,
    {
        let connection = match self.connection.take() {
            Some(connection) => connection,
            None => open(self.sibling("")?).await?,
        };
        let connection = self.connection.insert(connection);

        Ok(bind_all::<Sqlite, T>(sqlx::query_as(sql), arguments).fetch_all(connection).await?)
    }

    fn open_lock(&self) -> Result<File, Error> {
        let path = self.sibling(".relay-lock")?;
        File::options().append(true).create(true).open(&path).map_err(file_error(&path))
    }

    /// The database's real path, with a suffix.
    fn sibling(&self, suffix: &str) -> Result<PathBuf, Error> {
        let mut path = self.path.canonicalize().map_err(file_error(&self.path))?;
        path.as_mut_os_string().push(suffix);
        Ok(path)
    }
}

async fn open(path: PathBuf) -> Result<SqliteConnection, Error> {
    // A checkpoint moves the application's commits, too, and on macOS a plain fsync would not keep them
    // durable.
    let options = SqliteConnectOptions::new().filename(path).pragma("fullfsync", "on");
    let mut connection = SqliteConnection::connect_with(&options).await?;

    // It takes no write lock before its first write.
    connection.execute("BEGIN").await?;
    Ok(connection)
}

fn file_error(path: &Path) -> impl FnOnce(io::Error) -> Error {
    move |error| Error::File(std::path::absolute(path).unwrap_or_else(|_| path.to_owned()), error)
}
