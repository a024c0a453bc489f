//! Finds the ordering keys that make no progress.

use hub_core::id::{MessageId, ServiceName};
use hub_core::message::{BlockedKey, BlockedKeyCount};
use hub_core::time::Timestamp;

use super::Reader;
use crate::sqlite::column;
use crate::sqlite::error::DbError;

const LIST: &str = concat!(
    include_str!("blocked_keys.sql"),
    "SELECT b.*, (SELECT count(*) FROM (SELECT 1 FROM deliveries n INDEXED BY deliveries_key \
      WHERE n.target = b.target AND n.ordering_key = b.ordering_key AND n.place > b.place LIMIT +?4)) AS waiting \
     FROM (SELECT * FROM blocked WHERE target = ?2 ORDER BY since, id LIMIT +?3) b ORDER BY since, id"
);

const COUNT: &str = concat!(
    include_str!("blocked_keys.sql"),
    "SELECT target, count(*) AS keys, sum(cause = 'dead_letter') AS dead_letters, min(since) AS since \
     FROM blocked GROUP BY target ORDER BY target"
);

impl Reader {
    /// The blocked keys of a target, longest first.
    pub(in crate::sqlite) async fn blocked_keys(
        &self,
        target: &ServiceName,
        now: Timestamp,
        limit: u32,
    ) -> Result<Vec<BlockedKey>, DbError> {
        let rows = sqlx::query(LIST)
            .bind(now.minus(BlockedKey::MIN_WAIT).as_millis())
            .bind(target.as_str())
            .bind(limit)
            .bind(BlockedKey::MAX_COUNTED)
            .fetch_all(&self.up_to_date_pool().await?)
            .await
            .map_err(DbError::sql("listing blocked keys"))?;

        let read = |row| {
            Ok(BlockedKey {
                key: column::get(row, "ordering_key")?,
                head: column::message_id(row, "id")?,
                cause: column::parse(row, "cause")?,
                attempt: column::get(row, "attempt")?,
                blocked_for: now.since(column::time(row, "since")?),
                until: column::optional_time(row, "until")?,
                waiting: column::unsigned(row, "waiting")?,
            })
        };
        rows.iter().map(read).collect()
    }

    pub(in crate::sqlite) async fn late_acked(&self) -> Result<Vec<MessageId>, DbError> {
        let rows = sqlx::query("SELECT id FROM key_locks WHERE attempt IS NOT NULL")
            .fetch_all(&self.up_to_date_pool().await?)
            .await
            .map_err(DbError::sql("listing late acks"))?;
        rows.iter().map(|row| column::message_id(row, "id")).collect()
    }

    pub(in crate::sqlite) async fn blocked_key_counts(
        &self,
        now: Timestamp,
    ) -> Result<Vec<BlockedKeyCount>, DbError> {
        let rows = sqlx::query(COUNT)
            .bind(now.minus(BlockedKey::MIN_WAIT).as_millis())
            .fetch_all(&self.up_to_date_pool().await?)
            .await
            .map_err(DbError::sql("counting blocked keys"))?;

        let read = |row| {
            Ok(BlockedKeyCount {
                target: column::parse(row, "target")?,
                keys: column::unsigned(row, "keys")?,
                dead_letters: column::unsigned(row, "dead_letters")?,
                longest: now.since(column::time(row, "since")?),
            })
        };
        rows.iter().map(read).collect()
    }
}
