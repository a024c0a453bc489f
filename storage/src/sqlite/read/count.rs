//! Counts messages by status.

use hub_core::message::Status;

use super::Reader;
use crate::sqlite::error::DbError;
use crate::sqlite::row;

/// The status of an open message is in `deliveries`.
const COUNTS: &str = "SELECT coalesce(d.status, m.status), count(*) FROM messages m \
     LEFT JOIN deliveries d ON d.id = m.id GROUP BY 1 ORDER BY 1";

impl Reader {
    /// Counts all messages. This scans the whole table, so use it only for a store that is not in use.
    ///
    /// # Errors
    /// The database cannot be read.
    pub async fn counts(&self) -> Result<Vec<(Status, u64)>, DbError> {
        let rows = sqlx::query(COUNTS)
            .fetch_all(&self.up_to_date_pool().await?)
            .await
            .map_err(DbError::sql("counting messages"))?;
        let count = |found| Ok((row::status(found, 0)?, row::get::<i64>(found, 1, "count")?.unsigned_abs()));
        rows.iter().map(count).collect()
    }
}
