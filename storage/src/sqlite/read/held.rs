//! Reads held messages and the archive of transactions.

use hub_core::id::MessageId;
use hub_core::message::HoldKind;
use hub_core::port::HeldMessage;
use hub_core::time::Timestamp;
use hub_core::transaction::TransactionId;
use sqlx::sqlite::SqliteRow;
use uuid::Uuid;

use super::Reader;
use crate::sqlite::error::DbError;
use crate::sqlite::row;

/// Ids begin with the time.
const SELECT_HELD: &str = "SELECT h.id, h.sender, h.created_at, h.transaction_id, h.check_path, h.check_at FROM held h \
     WHERE h.id > ?1 AND h.id < ?2 ORDER BY h.id LIMIT ?3";

const SELECT_ARCHIVED: &str = "SELECT a.record FROM archive a WHERE a.id = ?";

/// Counts the oldest rows, up to those of `?2` transactions, and tells whether there may be more. The second row of a transaction
/// does not count as one: its id has another UUID version than that of any transaction.
const COUNT_OLD_ARCHIVED: &str = "SELECT count(*), count(*) >= 2 * ?2 OR coalesce(max(c.transactions), 0) >= ?2 FROM \
     (SELECT count(*) FILTER (WHERE substr(hex(o.id), 13, 1) <> '5') OVER (ORDER BY o.ended_at, o.id) AS transactions FROM \
      (SELECT a.id, a.ended_at FROM archive a INDEXED BY archive_age WHERE a.ended_at < ?1 \
       ORDER BY a.ended_at, a.id LIMIT 2 * ?2) o) c WHERE c.transactions <= ?2";

/// Reads a hold from three columns that start at `at`.
pub(in crate::sqlite) fn read_hold(found: &SqliteRow, at: usize) -> Result<HoldKind, DbError> {
    if let Some(id) = row::get::<Option<&[u8]>>(found, at, "transaction_id")? {
        let id =
            Uuid::from_slice(id).map_err(|error| DbError::Corrupt(format!("transaction_id: {error}")))?;
        return Ok(HoldKind::Transaction(TransactionId(id)));
    }
    let path: &str = row::get(found, at + 1, "check_path")?;
    Ok(HoldKind::Sender { path: path.into(), check_at: row::time(found, at + 2, "check_at")? })
}

fn held(found: &SqliteRow) -> Result<HeldMessage, DbError> {
    Ok(HeldMessage {
        id: row::message_id(row::get(found, 0, "id")?)?,
        sender: row::service(found, 1, "sender")?,
        created_at: row::time(found, 2, "created_at")?,
        hold: read_hold(found, 3)?,
    })
}

impl Reader {
    /// Messages created before this time that are still held, oldest first.
    pub(in crate::sqlite) async fn held(
        &self,
        before: Timestamp,
        after: Option<MessageId>,
        limit: u32,
    ) -> Result<Vec<HeldMessage>, DbError> {
        let after = after.map(row::blob).unwrap_or_default();
        let query = sqlx::query(SELECT_HELD).bind(after).bind(row::first_id_at(before)).bind(limit);
        let rows = query
            .fetch_all(&self.up_to_date_pool().await?)
            .await
            .map_err(DbError::sql("reading held messages"))?;
        rows.iter().map(held).collect()
    }

    /// The record of an ended transaction.
    pub(in crate::sqlite) async fn archived(&self, id: TransactionId) -> Result<Option<Vec<u8>>, DbError> {
        let query = sqlx::query_scalar(SELECT_ARCHIVED).bind(id.0.as_bytes().to_vec());
        query
            .fetch_optional(&self.up_to_date_pool().await?)
            .await
            .map_err(DbError::sql("reading the archive"))
    }

    /// How many rows of the archive belong to the first `limit` transactions that ended before that time, and whether there may
    /// be more.
    pub(in crate::sqlite) async fn count_old_archived(
        &self,
        before: Timestamp,
        limit: u32,
    ) -> Result<(u32, bool), DbError> {
        let query = sqlx::query(COUNT_OLD_ARCHIVED).bind(before.as_millis()).bind(limit);
        let found = query.fetch_one(&self.up_to_date_pool().await?).await;
        let found = found.map_err(DbError::sql("counting old transactions"))?;
        Ok((row::get(&found, 0, "count")?, row::get(&found, 1, "more")?))
    }
}
