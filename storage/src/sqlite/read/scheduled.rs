//! Counts the messages that their senders have scheduled for later.

use hub_core::id::ServiceName;
use hub_core::port::Scheduled;
use hub_core::time::Timestamp;

use super::Reader;
use crate::sqlite::error::DbError;
use crate::sqlite::row;

/// Names every priority, so that the index skips the messages that are due.
const SCHEDULED: &str = "SELECT count(*), coalesce(sum(d.bytes), 0) FROM deliveries d INDEXED BY deliveries_due \
     WHERE d.target = ?1 AND d.priority IN (0, 1, 2, 3, 4, 5, 6, 7, 8, 9) AND d.owner IS NULL AND d.due > ?2 \
      AND d.status = 'pending'";

impl Reader {
    /// A target's messages that are scheduled for a time after `now`.
    pub(in crate::sqlite) async fn scheduled(
        &self,
        target: &ServiceName,
        now: Timestamp,
    ) -> Result<Scheduled, DbError> {
        let query = sqlx::query(SCHEDULED).bind(target.as_str()).bind(now.as_millis());
        let found = query.fetch_one(&self.up_to_date_pool().await?).await;
        let found = found.map_err(DbError::sql("counting scheduled messages"))?;
        Ok(Scheduled {
            count: row::get::<i64>(&found, 0, "count")?.cast_unsigned(),
            bytes: row::get::<i64>(&found, 1, "bytes")?.cast_unsigned(),
        })
    }
}
