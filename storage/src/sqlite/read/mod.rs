//! Reads the state applied on this node, using separate connections.

mod audit;
mod blocked_keys;
mod counts;
mod dead_letters;
mod held;
mod held_copies;
mod history;
mod indexes;
mod integrity;
mod keys;
mod list;
mod queue;
mod queue_reader;
mod scrub;

use std::collections::HashMap;
use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

pub use history::{FinishedMessage, HistoryBatch, HistoryCursor, Usage};
use hub_core::id::{MessageId, ServiceName};
use hub_core::message::{Attempt, Message, Record, Summary};
use hub_core::port::SnapshotReader;
use hub_core::time::Timestamp;
use parking_lot::RwLock;
use sqlx::sqlite::{SqlitePool, SqlitePoolOptions};
use sqlx::{ConnectOptions, SqliteConnection};
use tokio::sync::{Notify, SetOnce, watch};

use super::backup::{self, NeededHistory};
use super::command::GrantedClaim;
use super::damaged::DamagedMessages;
use super::error::DbError;
use super::record::with_attempts;
use super::table::{attempts, release_places};
use super::vacuum::FreeBytes;
use super::writer::{PausedWriter, Writer};
use super::{database, record};

/// Reads the database; cheap to clone.
#[derive(Clone)]
pub struct Reader {
    pool: Arc<RwLock<SqlitePool>>,
    connections: u32,
    /// `None` if nothing writes.
    writer: Option<Writer>,
    /// A description of damage to the database, once found.
    damage: Arc<SetOnce<String>>,
    free_bytes: FreeBytes,
    /// Individual damaged messages.
    damaged: DamagedMessages,
    /// Notified when a snapshot or a compaction has replaced the database.
    replaced: Arc<Notify>,
    is_rebuilding: watch::Sender<bool>,
}

fn pool(path: &Path, connections: u32) -> SqlitePool {
    SqlitePoolOptions::new()
        .max_connections(connections)
        .test_before_acquire(false)
        .acquire_timeout(Duration::from_secs(10))
        .connect_lazy_with(database::options(path).read_only(true).pragma("cache_size", "-4096"))
}

impl Reader {
    /// `link` is the writer, with its findings about the database; `None` if nothing writes.
    pub(super) fn open(
        path: &Path,
        connections: u32,
        link: Option<(Writer, FreeBytes, DamagedMessages)>,
    ) -> Self {
        let (writer, free_bytes, damaged) = match link {
            Some((writer, free_bytes, damaged)) => (Some(writer), free_bytes, damaged),
            None => Default::default(),
        };
        let pool = Arc::new(RwLock::new(pool(path, connections)));
        Self {
            pool,
            connections,
            writer,
            damage: Arc::default(),
            free_bytes,
            damaged,
            replaced: Arc::default(),
            is_rebuilding: watch::Sender::new(false),
        }
    }

    /// The newest time of any applied entry. Durations count in it, so it stands still while a leader's time
    /// is behind it.
    pub async fn clock(&self) -> Timestamp {
        match &self.writer {
            Some(writer) => writer.clock().await,
            None => Timestamp::EPOCH,
        }
    }

    /// One message with its attempts. Senders often ask for a message that they have just sent, so this
    /// forces no commit: the writer answers if the message has changes that readers do not see yet.
    ///
    /// # Errors
    /// The database cannot be read, or the message is damaged.
    pub async fn record(&self, id: MessageId) -> Result<Option<Record>, DbError> {
        if let Some(writer) = &self.writer
            && let ControlFlow::Break(changed) = writer.record(id).await?
        {
            return Ok(changed);
        }
        let during = "reading a message";
        let mut transaction = self.pool().begin().await.map_err(DbError::sql(during))?;
        let record = with_attempts(&mut transaction, id, self.damaged()).await?;
        transaction.commit().await.map_err(DbError::sql(during))?;
        Ok(record)
    }

    /// The places at which the messages first joined their ordering keys.
    pub(super) async fn key_places(&self, ids: &[MessageId]) -> Result<HashMap<MessageId, i64>, DbError> {
        let connection = self.up_to_date_pool().await?.acquire().await;
        let mut connection = connection.map_err(DbError::sql("reading places"))?;
        release_places::find(&mut connection, ids).await
    }

    /// The last attempt of each message that has one.
    pub(super) async fn last_attempts(
        &self,
        ids: &[MessageId],
    ) -> Result<HashMap<MessageId, Attempt>, DbError> {
        let connection = self.up_to_date_pool().await?.acquire().await;
        let mut connection = connection.map_err(DbError::sql("reading attempts"))?;
        attempts::find_last(&mut connection, ids).await
    }

    /// The number of snoozes of each granted message that has any. Reads nothing if none can have one.
    pub(super) async fn snoozes(&self, granted: &[GrantedClaim]) -> Result<HashMap<MessageId, u32>, DbError> {
        let ids: Vec<_> =
            granted.iter().filter(|grant| grant.may_have_snoozes()).map(|grant| grant.message).collect();
        if ids.is_empty() {
            return Ok(HashMap::new());
        }

        let connection = self.up_to_date_pool().await?.acquire().await;
        let mut connection = connection.map_err(DbError::sql("counting snoozes"))?;
        attempts::count_snoozes(&mut connection, &ids).await
    }

    /// Those of the messages that exist and are intact, by id. Like [`Self::record`], this forces no commit.
    pub(super) async fn messages(&self, ids: &[MessageId]) -> Result<HashMap<MessageId, Message>, DbError> {
        let (mut found, committed) = match &self.writer {
            Some(writer) => writer.uncommitted_messages(ids).await?,
            None => (HashMap::new(), ids.to_vec()),
        };
        if !committed.is_empty() {
            let mut connection = self.pool().acquire().await.map_err(DbError::sql("reading messages"))?;
            found.extend(record::messages(&mut connection, &committed, self.damaged()).await?);
        }
        Ok(found)
    }

    /// The summaries of those of the messages that exist, by id. Like [`Self::record`], this forces no
    /// commit.
    ///
    /// # Errors
    /// The database cannot be read.
    pub async fn summaries(&self, ids: &[MessageId]) -> Result<HashMap<MessageId, Summary>, DbError> {
        let (mut found, committed) = match &self.writer {
            Some(writer) => writer.uncommitted_summaries(ids).await?,
            None => (HashMap::new(), ids.to_vec()),
        };
        if !committed.is_empty() {
            let mut connection = self.pool().acquire().await.map_err(DbError::sql("reading messages"))?;
            found.extend(record::summaries(&mut connection, &committed).await?);
        }
        Ok(found)
    }

    /// The individual messages found to be damaged.
    pub(super) const fn damaged(&self) -> &DamagedMessages {
        &self.damaged
    }

    /// Free bytes within the database file.
    pub(super) fn free_bytes(&self) -> FreeBytes {
        self.free_bytes.clone()
    }

    /// Returns some free pages of the database file to the file system, if there are more than new data
    /// needs. Commits do the same, but slowly, and a node may have nothing to commit.
    pub(super) async fn shrink(&self) -> Result<(), DbError> {
        match &self.writer {
            Some(writer) if self.free_bytes.exceeds_reserve() => writer.shrink().await,
            _ => Ok(()),
        }
    }

    /// Describes damage to the database found by a read. The database must not be used any further.
    pub(super) fn damage(&self) -> Option<&str> {
        self.damage.get().map(String::as_str)
    }

    /// Waits until a check in the background finds damage to the database, and describes it.
    pub async fn wait_for_damage(&self) -> &str {
        self.damage.wait().await
    }

    /// Records damage.
    pub(super) fn report_damage(&self, error: &DbError) {
        if let DbError::Corrupt(reason) = error {
            tracing::error!(%reason, "the message database is damaged; this node stops");
            // The first reason is kept.
            let _first = self.damage.set(reason.clone());
        }
    }

    /// Switches reads to another file. Returns the connections to the old one, which the caller closes.
    pub(super) fn switch(&self, path: &Path) -> SqlitePool {
        let old = std::mem::replace(&mut *self.pool.write(), pool(path, self.connections));
        self.replaced.notify_one();
        old
    }

    /// Waits until another file has replaced the database. For one caller.
    pub(super) async fn replaced(&self) {
        self.replaced.notified().await;
    }

    /// Copies everything applied before this call into `dir`, for a backup: with all history, or `only` with
    /// the needed part.
    ///
    /// # Errors
    /// The database cannot be read, or the copy cannot be written.
    pub async fn copy(
        &self,
        dir: &Path,
        only: Option<NeededHistory>,
    ) -> Result<Arc<dyn SnapshotReader>, DbError> {
        let options = self.up_to_date_pool().await?.connect_options();
        backup::copy(options.get_filename(), dir, only).await
    }

    /// Whether a message for the target may wait and is not claimed. Reads nothing from the disk.
    pub(super) async fn has_waiting(&self, target: &ServiceName) -> bool {
        match &self.writer {
            Some(writer) => writer.has_waiting(target).await,
            None => true,
        }
    }

    /// See [`Writer::targets_of_heads`]. Reads nothing from the disk.
    pub(super) async fn targets_of_heads(&self, ids: &[MessageId]) -> Vec<ServiceName> {
        match &self.writer {
            Some(writer) => writer.targets_of_heads(ids).await,
            None => Vec::new(),
        }
    }

    /// The database with everything applied before this call.
    pub(super) async fn up_to_date_pool(&self) -> Result<SqlitePool, DbError> {
        if let Some(writer) = &self.writer {
            writer.make_visible().await?;
        }
        Ok(self.pool())
    }

    /// A connection that repairs rows and indexes. Nothing is applied while the first value exists.
    async fn exclusive_connection(&self) -> Result<(Option<PausedWriter>, SqliteConnection), DbError> {
        let paused = match &self.writer {
            Some(writer) => Some(writer.pause().await?),
            None => None,
        };
        let path = self.pool().connect_options().get_filename().to_owned();
        let connected = database::writer_options(&path).connect().await;
        Ok((paused, connected.map_err(DbError::sql("opening the database for a repair"))?))
    }

    fn pool(&self) -> SqlitePool {
        self.pool.read().clone()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};

    use hub_core::message::{Filter, ListOrder, Status};
    use hub_core::port::RetryScope;

    use super::*;

    /// 300 targets with a claimed message each.
    const CLAIMS: &str = "CREATE TEMP TABLE n AS WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 300) \
          SELECT i FROM n; \
         INSERT INTO backlog (target, depth, in_flight, accepted_total, delivered_total, dead_letters) \
          SELECT 'target-' || i, 1, 1, 1, 0, 0 FROM n; \
         INSERT INTO deliveries (id, seq, target, priority, status, created_at, due, too_old_at, ends_at, attempt, retry_count, \
          may_have_arrived, owner, term, claimed_at, lease_end, checksum) \
          SELECT CAST(i AS BLOB), i, 'target-' || i, 4, 'delivering', i, i, i, i, 1, 0, 0, 1, 1, i, i, 0 FROM n";

    /// 20,000 messages that are scheduled for later, and one that waits for a retry.
    const SCHEDULED: &str = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 20001) \
         INSERT INTO deliveries (id, seq, target, priority, status, created_at, due, too_old_at, ends_at, attempt, retry_count, \
          may_have_arrived, checksum) SELECT CAST(printf('%016d', i) AS BLOB), i, 'target', 4, \
          CASE WHEN i > 20000 THEN 'retrying' ELSE 'pending' END, i, i, i, i, 0, 0, 0, 0 FROM n";

    /// 40,000 messages with the same correlation id, in ten spans.
    const CORRELATED: &str = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 40000) \
         INSERT INTO messages (seq, id, sender_service, target_service, message_type, priority, status, created_at, too_old_at, \
          checksum, correlation_id, content) SELECT i, CAST(printf('%016d', i) AS BLOB), 'sender', 'target', 'type', 4, \
          'delivered', i, i, 0, printf('\u{FFFF}%x:order', i / 4096), '1' FROM n";

    /// A reader of a database with these rows, and a counter of the instructions that it takes, in thousands.
    async fn reader(folder: &Path, rows: &'static str) -> (Reader, Arc<AtomicU32>) {
        let path = folder.join("messages.db");
        let mut writer = database::open_writer(&path).await.unwrap();
        sqlx::raw_sql(rows).execute(&mut writer).await.unwrap();
        let reader = Reader::open(&path, 1, None);
        let thousands = Arc::new(AtomicU32::new(0));
        let counter = Arc::clone(&thousands);
        let mut connection = reader.pool().acquire().await.unwrap();
        connection.lock_handle().await.unwrap().set_progress_handler(1_000, move || {
            counter.fetch_add(1, Ordering::Relaxed);
            true
        });
        drop(connection);
        (reader, thousands)
    }

    #[tokio::test]
    async fn all_backlogs_are_read_without_reading_all_claims_for_each() {
        let folder = tempfile::tempdir().unwrap();
        let (reader, thousands) = reader(folder.path(), CLAIMS).await;
        let backlogs = reader.backlogs().await.unwrap();
        let oldest = |number| Some(Timestamp::from_millis(number));
        assert_eq!(backlogs.len(), 300);
        assert_eq!((backlogs[0].1.oldest, backlogs[1].1.oldest), (oldest(1), oldest(10)), "by name");
        let thousands = thousands.load(Ordering::Relaxed);
        assert!((1..100).contains(&thousands), "{thousands} thousand instructions");
    }

    #[tokio::test]
    async fn a_page_of_a_correlation_id_is_found_without_reading_all_its_messages() {
        let folder = tempfile::tempdir().unwrap();
        let (reader, thousands) = reader(folder.path(), CORRELATED).await;

        for order in [ListOrder::NewestFirst, ListOrder::OldestFirst] {
            let (correlation_id, status) = (Some("order".into()), Some(Status::Delivered));
            let filter = Filter { correlation_id, status, order, ..Filter::default() };
            assert!(reader.list(&filter, None, 10).await.unwrap().next.is_some());
        }
        let thousands = thousands.load(Ordering::Relaxed);
        assert!((1..50).contains(&thousands), "{thousands} thousand instructions");
    }

    #[tokio::test]
    async fn retries_are_found_without_reading_all_scheduled_messages() {
        let folder = tempfile::tempdir().unwrap();
        let (reader, thousands) = reader(folder.path(), SCHEDULED).await;
        let target = "target".parse().unwrap();
        let found = reader.retries(&target, RetryScope::All, Timestamp::EPOCH, 10).await.unwrap();
        assert_eq!(found.len(), 1);
        let thousands = thousands.load(Ordering::Relaxed);
        assert!(thousands < 10, "{thousands} thousand instructions");
    }
}
