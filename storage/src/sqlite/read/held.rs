//! Reads held messages and the archive of transactions.

use std::sync::LazyLock;

use hub_core::backlog::BacklogSize;
use hub_core::control::ArchiveRow;
use hub_core::id::{MessageId, ServiceName};
use hub_core::port::HeldMessage;
use hub_core::time::Timestamp;
use hub_core::transaction::TransactionId;
use uuid::Uuid;

use super::Reader;
use crate::sqlite::column;
use crate::sqlite::error::DbError;
use crate::sqlite::table::{archive, held, messages};

/// An id begins with its creation time, so a range of ids selects by age.
static SELECT_HELD: LazyLock<String> = LazyLock::new(|| {
    format!(
        "SELECT {}, m.target_service AS target, m.ordering_key AS ordering_key FROM held h LEFT JOIN messages m ON m.id = h.id \
         WHERE h.id > ?1 AND h.id < ?2 AND (h.transaction_id IS NOT NULL OR h.check_path IS NOT NULL) \
         ORDER BY h.id LIMIT +?3",
        held::select_all()
    )
});

/// `CROSS JOIN` keeps SQLite from reading all messages in the order of their targets.
static SELECT_SIZES: LazyLock<String> = LazyLock::new(|| {
    format!(
        "SELECT m.target_service AS target, count(*) AS count, sum({}) AS bytes \
         FROM held h CROSS JOIN messages m ON m.id = h.id \
         WHERE h.transaction_id IS NOT NULL OR h.check_path IS NOT NULL GROUP BY m.target_service",
        messages::size()
    )
});

const SELECT_ARCHIVED: &str = "SELECT a.record FROM archive a WHERE a.id = ?";

static LIST_ARCHIVE: LazyLock<String> = LazyLock::new(|| {
    format!("SELECT {} FROM archive a WHERE a.id >= ?1 ORDER BY a.id LIMIT +?2", archive::select_all())
});

/// Counts the oldest rows, up to those of `?2` transactions, and tells whether there may be more. The second
/// row of a transaction does not count as one: its id has another UUID version than that of any transaction.
const COUNT_OLD_ARCHIVED: &str = "SELECT count(*) AS count, \
     count(*) >= 2 * ?2 OR coalesce(max(c.transactions), 0) >= ?2 AS more FROM \
     (SELECT count(*) FILTER (WHERE substr(hex(o.id), 13, 1) <> '5') OVER (ORDER BY o.ended_at, o.id) AS transactions FROM \
      (SELECT a.id, a.ended_at FROM archive a INDEXED BY archive_age WHERE a.ended_at < ?1 \
       ORDER BY a.ended_at, a.id LIMIT 2 * ?2) o) c WHERE c.transactions <= ?2";

impl Reader {
    /// Messages created before this time that are still held, oldest first.
    pub(in crate::sqlite) async fn held(
        &self,
        before: Timestamp,
        after: Option<MessageId>,
        limit: u32,
    ) -> Result<Vec<HeldMessage>, DbError> {
        let after = after.map(column::blob).unwrap_or_default();
        let query =
            sqlx::query(SELECT_HELD.as_str()).bind(after).bind(column::first_id_at(before)).bind(limit);
        let rows = query
            .fetch_all(&self.up_to_date_pool().await?)
            .await
            .map_err(DbError::sql("reading held messages"))?;
        rows.iter().map(held::read).collect()
    }

    /// How much is held for each target.
    pub(in crate::sqlite) async fn held_sizes(&self) -> Result<Vec<(ServiceName, BacklogSize)>, DbError> {
        let rows = sqlx::query(SELECT_SIZES.as_str()).fetch_all(&self.up_to_date_pool().await?).await;

        let mut sizes = Vec::new();
        for row in &rows.map_err(DbError::sql("counting held messages"))? {
            // One damaged name must not stop the held messages of all targets.
            let Ok(target) = column::parse(row, "target") else { continue };
            sizes.push((
                target,
                BacklogSize {
                    count: column::unsigned(row, "count")?,
                    bytes: column::unsigned(row, "bytes")?,
                },
            ));
        }
        Ok(sizes)
    }

    /// The record of an ended transaction.
    pub(in crate::sqlite) async fn archived(&self, id: TransactionId) -> Result<Option<Vec<u8>>, DbError> {
        let query = sqlx::query_scalar(SELECT_ARCHIVED).bind(id.0.as_bytes().to_vec());
        query
            .fetch_optional(&self.up_to_date_pool().await?)
            .await
            .map_err(DbError::sql("reading the archive"))
    }

    pub(in crate::sqlite) async fn list_archive(
        &self,
        from: Uuid,
        limit: u32,
    ) -> Result<Vec<ArchiveRow>, DbError> {
        let query = sqlx::query(LIST_ARCHIVE.as_str()).bind(from.as_bytes().to_vec()).bind(limit);
        let rows = query.fetch_all(&self.up_to_date_pool().await?).await;

        rows.map_err(DbError::sql("reading the archive"))?.iter().map(archive::read).collect()
    }

    /// How many rows of the archive belong to the first `limit` transactions that ended before that time, and
    /// whether there may be more.
    pub(in crate::sqlite) async fn count_old_archived(
        &self,
        before: Timestamp,
        limit: u32,
    ) -> Result<(u32, bool), DbError> {
        let query = sqlx::query(COUNT_OLD_ARCHIVED).bind(before.as_millis()).bind(limit);
        let row = query.fetch_one(&self.up_to_date_pool().await?).await;
        let row = row.map_err(DbError::sql("counting old transactions"))?;
        Ok((column::get(&row, "count")?, column::get(&row, "more")?))
    }
}
