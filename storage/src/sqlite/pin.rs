//! Offers the live database file as a snapshot, without a second copy.
//!
//! A read transaction that begins while the write-ahead log is completely written back keeps every checkpoint
//! away from the database file. The file then stays one consistent state, and newer changes collect in the
//! write-ahead log.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use hub_core::port::{AppliedMark, SnapshotReader};
use sqlx::{ConnectOptions, SqliteConnection};
use tokio::sync::Mutex;

use super::error::DbError;
use super::writer::{PausedWriter, Writer};
use super::{database, table};

/// How often to try, and the backoff: short reads of an older state prevent a pin, too.
const PIN_ATTEMPTS: usize = 25;
const PIN_BACKOFF: Duration = Duration::from_millis(200);

const DURING: &str = "pinning the database file";

/// The pin of one database file. Clones share it.
#[derive(Clone, Default)]
pub(super) struct SharedPin(Arc<Mutex<Weak<PinnedDatabase>>>);

/// A database file that does not change while this exists.
pub(super) struct PinnedDatabase {
    _read_transaction: SqliteConnection,
    file: Arc<File>,
    size: u64,
    mark: AppliedMark,
    wal: PathBuf,
    /// The smallest size of the write-ahead log since the pin. Its file is used again before it grows.
    min_wal_bytes: AtomicU64,
}

impl SharedPin {
    /// Pins the current state. While an earlier pin exists, the file can hold no newer state, so that one is
    /// returned.
    pub(super) async fn acquire(&self, writer: &Writer) -> Result<Arc<PinnedDatabase>, DbError> {
        let mut current = self.0.lock().await;
        if let Some(pinned) = current.upgrade() {
            return Ok(pinned);
        }

        for _ in 0..PIN_ATTEMPTS {
            if let Some(paused) = writer.pause_written_back().await? {
                let pinned = Arc::new(PinnedDatabase::open(paused).await?);
                *current = Arc::downgrade(&pinned);
                return Ok(pinned);
            }
            tokio::time::sleep(PIN_BACKOFF).await;
        }
        Err(DbError::File {
            during: DURING,
            source: io::Error::other("a backup or another long read has to end first"),
        })
    }
}

impl PinnedDatabase {
    async fn open(paused: PausedWriter) -> Result<Self, DbError> {
        let path = paused.path();
        let mut connection =
            database::options(path).read_only(true).connect().await.map_err(DbError::sql(DURING))?;
        sqlx::query("BEGIN").execute(&mut connection).await.map_err(DbError::sql(DURING))?;
        let (mark, _) = table::machine::read_mark(&mut connection).await?;
        let pages = database::pragma(&mut connection, "PRAGMA page_count").await?;

        let wal = path.with_extension("db-wal");
        Ok(Self {
            _read_transaction: connection,
            file: paused.file(),
            size: pages.cast_unsigned() * database::PAGE_SIZE,
            mark,
            min_wal_bytes: fs::metadata(&wal).map_err(DbError::file(DURING))?.len().into(),
            wal,
        })
    }
}

impl SnapshotReader for PinnedDatabase {
    fn mark(&self) -> &AppliedMark {
        &self.mark
    }

    fn size(&self) -> u64 {
        self.size
    }

    fn read_exact_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        self.file.read_exact_at(buffer, offset)
    }

    fn pinned_bytes(&self) -> u64 {
        // The log is gone if a snapshot or a compaction has replaced this database.
        let bytes = fs::metadata(&self.wal).map_or(0, |wal| wal.len());
        bytes.saturating_sub(self.min_wal_bytes.fetch_min(bytes, Ordering::Relaxed))
    }
}
