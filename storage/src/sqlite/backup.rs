//! Copies the database for a backup. Unlike a follower, a backup's client may be slow without limit, and must
//! not get the free pages, which hold deleted messages. So it reads a copy, not the pinned file.

use std::collections::HashSet;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use hub_core::id::{MessageId, ServiceName};
use hub_core::job::HistoryRange;
use hub_core::port::{AppliedMark, SnapshotReader};
use hub_core::time::Timestamp;
use sqlx::{AssertSqlSafe, ConnectOptions, Connection, SqlSafeStr, SqliteConnection};

use super::bulk::{BulkStatement, bind_id};
use super::error::DbError;
use super::snapshot::{blocking, connect_immutable};
use super::table::retention::{self, Retention};
use super::{database, table};

/// A growing copy is synced this often. Gigabytes that reach the disk at once would hold up the syncs of the
/// Raft log.
const SYNC_INTERVAL: Duration = Duration::from_millis(50);

const DURING: &str = "copying the database";

/// Selects the messages that have not finished or lock a key, the copies of those that are publications, and
/// those that have finished since a time. The id of a copy begins with the time of its publication. Reads no
/// other history.
const SELECT_NEEDED: &str = "
    INSERT OR IGNORE INTO needed SELECT d.seq FROM live.deliveries d
        UNION ALL SELECT m.seq FROM live.held h CROSS JOIN live.messages m ON m.id = h.id
        UNION ALL SELECT m.seq FROM live.key_locks k CROSS JOIN live.messages m ON m.id = k.id
        UNION ALL SELECT m.seq FROM live.messages m INDEXED BY messages_dead WHERE m.status = 'dead_letter';
    INSERT OR IGNORE INTO needed SELECT c.seq
        FROM (SELECT DISTINCT m.created_at AS at FROM needed n CROSS JOIN live.messages m ON m.seq = n.seq) p
        CROSS JOIN live.messages c INDEXED BY messages_id
        WHERE c.id > unhex(printf('%012x', p.at)) AND c.id < unhex(printf('%012x', p.at + 1))
            AND c.extras ->> 'publication_id' IS NOT NULL;
    INSERT OR IGNORE INTO needed SELECT m.seq FROM live.messages m INDEXED BY messages_final
        WHERE m.status IN ('delivered', 'cancelled', 'expired', 'discarded') AND m.processed_at >= ?";

const SELECT_PUBLICATIONS: &str = "INSERT OR IGNORE INTO needed SELECT m.seq FROM live.messages m INDEXED BY messages_target \
     WHERE m.target_service = ? AND m.id > unhex(printf('%012x', max(?, 0))) AND m.id < unhex(printf('%012x', ? + 1))";

static SELECT_REFERENCED: LazyLock<BulkStatement> = LazyLock::new(|| {
    BulkStatement::in_list(
        DURING,
        "INSERT OR IGNORE INTO needed SELECT m.seq FROM live.messages m WHERE m.id",
    )
});

/// Which rows of a table go into a backup without history.
#[derive(Clone, Copy)]
pub(super) enum KeptRows {
    All,
    /// Those whose `seq` is that of a needed message.
    BySeq,
    /// Those whose `id` is that of a needed message.
    ById,
}

/// Every table of the schema. A test fails until a new one is listed here.
pub(super) const TABLES: &[(&str, KeptRows)] = &[
    ("archive", KeptRows::All),
    ("attempts", KeptRows::ById),
    ("audit", KeptRows::All),
    ("backlog", KeptRows::All),
    ("compressed_contents", KeptRows::BySeq),
    ("deliveries", KeptRows::All),
    ("erasures", KeptRows::ById),
    ("held", KeptRows::All),
    ("idempotency", KeptRows::All),
    ("idempotency_buckets", KeptRows::All),
    ("idempotency_generations", KeptRows::All),
    ("idempotency_log", KeptRows::All),
    ("key_locks", KeptRows::All),
    ("machine", KeptRows::All),
    ("message_flows", KeptRows::BySeq),
    ("message_hub_migrations", KeptRows::All),
    ("messages", KeptRows::BySeq),
    ("pending_compaction", KeptRows::All),
    ("release_places", KeptRows::ById),
    ("replica_hash", KeptRows::All),
    ("retention", KeptRows::All),
    ("tombstones", KeptRows::All),
];

static NEXT_COPY_ID: AtomicU64 = AtomicU64::new(0);

/// The finished messages that a backup without history keeps.
#[derive(Clone, Debug)]
pub struct NeededHistory {
    /// Those that have finished since this time.
    pub since: Timestamp,
    /// Those that the control state refers to.
    pub referenced: HashSet<MessageId>,
    /// The publications of running backfills, which go on after a restore.
    pub backfills: Vec<HistoryRange>,
}

/// A copy, which is deleted when this is dropped.
struct DatabaseCopy {
    path: PathBuf,
    file: Arc<File>,
    size: u64,
    mark: AppliedMark,
}

impl Drop for DatabaseCopy {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_file(&self.path) {
            tracing::warn!(path = %self.path.display(), %error, "cannot delete the copy for a backup");
        }
    }
}

impl SnapshotReader for DatabaseCopy {
    fn mark(&self) -> &AppliedMark {
        &self.mark
    }

    fn size(&self) -> u64 {
        self.size
    }

    fn read_exact_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        self.file.read_exact_at(buffer, offset)
    }
}

/// Writes a copy of `source` into `dir`, which is emptied at each start. Entries may be applied in the
/// meantime.
pub(super) async fn copy(
    source: &Path,
    dir: &Path,
    only: Option<NeededHistory>,
) -> Result<Arc<dyn SnapshotReader>, DbError> {
    let path = dir.join(format!("backup-{}", NEXT_COPY_ID.fetch_add(1, Ordering::Relaxed)));
    let file = Arc::new(File::create_new(&path).map_err(DbError::file(DURING))?);
    let mut copy = DatabaseCopy { path, file, size: 0, mark: AppliedMark::default() };

    let write = async {
        match only {
            None => copy_all(source, &copy.path).await,
            Some(needed) => copy_needed(source, &copy.path, needed).await,
        }
    };
    while_syncing(&copy.file, write).await?;

    let mut connection = connect_immutable(&copy.path).await?;
    (copy.mark, _) = table::machine::read_state(&mut connection).await?;
    connection.close().await.map_err(DbError::sql(DURING))?;
    copy.size = copy.file.metadata().map_err(DbError::file(DURING))?.len();
    Ok(Arc::new(copy))
}

/// Runs `write`, and syncs the file that it fills now and then.
pub(super) async fn while_syncing(
    file: &Arc<File>,
    write: impl Future<Output = Result<(), DbError>>,
) -> Result<(), DbError> {
    tokio::select! {
        written = write => written,
        error = keep_synced(file) => Err(error),
    }
}

async fn keep_synced(file: &Arc<File>) -> DbError {
    loop {
        tokio::time::sleep(SYNC_INTERVAL).await;
        let file = Arc::clone(file);
        if let Err(error) = blocking(DURING, move || file.sync_data()).await {
            return error;
        }
    }
}

pub(super) async fn copy_all(source: &Path, target: &Path) -> Result<(), DbError> {
    let mut connection =
        database::options(source).read_only(true).connect().await.map_err(DbError::sql(DURING))?;
    let _interrupt = database::interrupt_on_drop(&mut connection).await?;

    sqlx::query("VACUUM INTO ?")
        .bind(utf8(target)?)
        .execute(&mut connection)
        .await
        .map_err(DbError::sql(DURING))?;
    connection.close().await.map_err(DbError::sql(DURING))
}

async fn copy_needed(source: &Path, target: &Path, needed: NeededHistory) -> Result<(), DbError> {
    let options = database::options(target)
        .page_size(database::PAGE_SIZE as u32)
        .pragma("auto_vacuum", "INCREMENTAL")
        .pragma("temp_store", "memory");
    let mut connection = options.connect().await.map_err(DbError::sql(DURING))?;
    let _interrupt = database::interrupt_on_drop(&mut connection).await?;

    attach_live(&mut connection, source).await?;
    // All reads see the same state of `live`.
    let mut transaction = connection.begin().await.map_err(DbError::sql(DURING))?;
    select_needed(&mut transaction, &needed).await?;
    copy_schema(&mut transaction).await?;
    copy_rows(&mut transaction).await?;
    transaction.commit().await.map_err(DbError::sql(DURING))?;
    detach_live(&mut connection).await?;

    // The restored hub must know where its history begins.
    mark_trimmed(&mut connection, needed.since).await?;
    connection.close().await.map_err(DbError::sql(DURING))
}

/// A backup of version 0.4 does not say whether it has left out the history. It has if it lacks messages, and
/// holds only needed ones.
pub(super) async fn mark_omitted_history(path: &Path, needed: &NeededHistory) -> Result<(), DbError> {
    let mut connection = database::options(path)
        .pragma("temp_store", "memory")
        .connect()
        .await
        .map_err(DbError::sql(DURING))?;

    attach_live(&mut connection, path).await?;
    let mut transaction = connection.begin().await.map_err(DbError::sql(DURING))?;
    select_needed(&mut transaction, needed).await?;
    let lacks_history = sqlx::query_scalar(
        "SELECT count(*) = (SELECT count(*) FROM needed) AND count(*) < (SELECT total(accepted_total) FROM live.backlog) \
         FROM live.messages",
    );
    let lacks_history: bool =
        lacks_history.fetch_one(&mut *transaction).await.map_err(DbError::sql(DURING))?;
    transaction.commit().await.map_err(DbError::sql(DURING))?;
    detach_live(&mut connection).await?;

    if lacks_history {
        mark_trimmed(&mut connection, needed.since).await?;
    }
    connection.close().await.map_err(DbError::sql(DURING))
}

async fn mark_trimmed(connection: &mut SqliteConnection, until: Timestamp) -> Result<(), DbError> {
    let Some(old) = retention::read(connection).await? else { return Ok(()) };
    retention::write(connection, Retention { trimmed_until: old.trimmed_until.max(until), ..old }).await
}

/// Makes `source` the schema `live`.
async fn attach_live(connection: &mut SqliteConnection, source: &Path) -> Result<(), DbError> {
    let attach = sqlx::query("ATTACH ? AS live").bind(utf8(source)?);
    attach.execute(connection).await.map(drop).map_err(DbError::sql(DURING))
}

async fn detach_live(connection: &mut SqliteConnection) -> Result<(), DbError> {
    execute(connection, "DETACH live").await
}

/// Creates the temporary table `needed`, with the `seq` of each message of `live` that the backup keeps.
async fn select_needed(connection: &mut SqliteConnection, needed: &NeededHistory) -> Result<(), DbError> {
    execute(connection, "CREATE TEMP TABLE needed (seq INTEGER PRIMARY KEY)").await?;
    sqlx::query(SELECT_NEEDED)
        .bind(needed.since.as_millis())
        .execute(&mut *connection)
        .await
        .map_err(DbError::sql(DURING))?;
    SELECT_REFERENCED
        .execute(&mut *connection, &Vec::from_iter(needed.referenced.iter().copied()), bind_id)
        .await?;
    for range in &needed.backfills {
        sqlx::query(SELECT_PUBLICATIONS)
            .bind(range.target.as_ref().map(ServiceName::as_str))
            .bind(range.from.as_millis())
            .bind(range.until.as_millis())
            .execute(&mut *connection)
            .await
            .map_err(DbError::sql(DURING))?;
    }
    Ok(())
}

/// Creates the tables and indexes of `live`, and copies its header.
async fn copy_schema(connection: &mut SqliteConnection) -> Result<(), DbError> {
    // In this order, tables come before indexes.
    let select = sqlx::query_scalar(
        "SELECT sql FROM live.sqlite_schema WHERE name NOT LIKE 'sqlite%' ORDER BY type DESC",
    );
    let definitions: Vec<String> = select.fetch_all(&mut *connection).await.map_err(DbError::sql(DURING))?;
    for definition in definitions {
        execute(connection, AssertSqlSafe(definition)).await?;
    }

    let application = database::pragma(connection, "PRAGMA live.application_id").await?;
    let version = database::pragma(connection, "PRAGMA live.user_version").await?;
    let header = format!("PRAGMA main.application_id = {application}; PRAGMA main.user_version = {version}");
    execute(connection, AssertSqlSafe(header)).await
}

/// Copies the rows of `live`, without those of messages that are not `needed`.
async fn copy_rows(connection: &mut SqliteConnection) -> Result<(), DbError> {
    let select = sqlx::query_scalar(
        "SELECT name FROM live.sqlite_schema WHERE type = 'table' AND name NOT LIKE 'sqlite%'",
    );
    let tables: Vec<String> = select.fetch_all(&mut *connection).await.map_err(DbError::sql(DURING))?;

    for table in tables {
        let filter = match kept_rows(&table) {
            KeptRows::All => "",
            KeptRows::BySeq => "WHERE seq IN needed",
            KeptRows::ById => {
                "WHERE id IN (SELECT m.id FROM live.messages m NOT INDEXED WHERE m.seq IN needed)"
            }
        };
        let insert = format!("INSERT INTO main.{table} SELECT * FROM live.{table} {filter}");
        execute(connection, AssertSqlSafe(insert)).await?;
    }
    Ok(())
}

fn kept_rows(table: &str) -> KeptRows {
    match TABLES.iter().find(|(name, _)| *name == table) {
        Some((_, kept)) => *kept,
        // During a rolling upgrade, a newer version may have added it.
        None => {
            tracing::warn!(table, "the backup holds all rows of a table that this version does not know");
            KeptRows::All
        }
    }
}

async fn execute(connection: &mut SqliteConnection, sql: impl SqlSafeStr) -> Result<(), DbError> {
    sqlx::query(sql).execute(connection).await.map(drop).map_err(DbError::sql(DURING))
}

fn utf8(path: &Path) -> Result<&str, DbError> {
    path.to_str().ok_or_else(|| DbError::File {
        during: DURING,
        source: io::Error::new(io::ErrorKind::InvalidInput, "the folder's name is not UTF-8"),
    })
}
