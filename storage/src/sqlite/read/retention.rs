//! Finds dead letters that are no longer kept.

use std::time::Duration;

use hub_core::id::{MessageId, ServiceName};
use hub_core::port::RetentionCutoff;
use hub_core::time::Timestamp;

use super::Reader;
use crate::listing::MAX_ID_TIME_SKEW;
use crate::sqlite::error::DbError;
use crate::sqlite::row::{self, blob, first_id_at};

// Statuses are literals, or SQLite would not use the partial indexes.
const SIZES: &str = "SELECT m.id, octet_length(m.content) + coalesce(octet_length(m.metadata), 0) \
     FROM messages m INDEXED BY messages_dead WHERE m.status = 'dead_letter' AND m.target_service = ?1 AND m.id < ?2 \
     ORDER BY m.id DESC LIMIT ?3";
const OLDER: &str = "SELECT m.id, m.target_service FROM messages m INDEXED BY messages_rare \
     WHERE m.status IN ('dead_letter', 'cancelled', 'expired', 'discarded') AND m.status = 'dead_letter' \
      AND m.id <= ?1 AND m.processed_at <= ?2 ORDER BY m.id LIMIT ?3";
const UP_TO: &str = "SELECT m.id, m.target_service FROM messages m INDEXED BY messages_dead \
     WHERE m.status = 'dead_letter' AND m.target_service = ?1 AND m.id <= ?2 ORDER BY m.id LIMIT ?3";

impl Reader {
    /// The sizes of dead letters; see the port.
    pub(in crate::sqlite) async fn dead_letter_sizes(
        &self,
        target: &ServiceName,
        before: Option<MessageId>,
        limit: u32,
    ) -> Result<Vec<(MessageId, u64)>, DbError> {
        let before = before.map_or_else(|| vec![u8::MAX; 16], blob);
        let query = sqlx::query(SIZES).bind(target.as_str()).bind(before).bind(limit);
        let rows = query.fetch_all(&self.up_to_date_pool().await?).await;
        let rows = rows.map_err(DbError::sql("adding up dead letters"))?;
        let size = |found| Ok(row::get::<i64>(found, 1, "size")?.cast_unsigned());
        rows.iter().map(|found| Ok((row::message_id(row::get(found, 0, "id")?)?, size(found)?))).collect()
    }

    /// Up to `limit` dead letters that are no longer kept at `now`, the first accepted first, with their targets.
    pub(in crate::sqlite) async fn dead_letters_past(
        &self,
        cutoff: RetentionCutoff,
        now: Timestamp,
        limit: u32,
    ) -> Result<Vec<(MessageId, ServiceName)>, DbError> {
        let query = match &cutoff {
            RetentionCutoff::OlderThan(age) => {
                let died_by = now.minus(*age);
                // No message is accepted after it has died, so the age limits the ids, too.
                let up_to = first_id_at(died_by.plus(MAX_ID_TIME_SKEW + Duration::from_millis(1)));
                sqlx::query(OLDER).bind(up_to).bind(died_by.as_millis())
            }
            RetentionCutoff::UpTo(target, id) => sqlx::query(UP_TO).bind(target.as_str()).bind(blob(*id)),
        };
        let rows = query.bind(limit).fetch_all(&self.up_to_date_pool().await?).await;
        let rows = rows.map_err(DbError::sql("looking for old dead letters"))?;
        rows.iter()
            .map(|found| {
                Ok((row::message_id(row::get(found, 0, "id")?)?, row::service(found, 1, "target_service")?))
            })
            .collect()
    }
}
