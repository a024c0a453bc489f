//! Reads messages for display, and checks all for damage.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::time::Duration;

use hub_core::id::MessageId;
use hub_core::message::Record;

use super::Reader;
use crate::sqlite::error::DbError;
use crate::sqlite::record::{id_of, records, with_attempts};
use crate::sqlite::row;

/// Pause between two steps of the damage check, so that other reads can proceed. Large messages prolong it (20 MB/s).
const STEP_DELAY: Duration = Duration::from_millis(20);
const DELAY_PER_BYTE: Duration = Duration::from_nanos(50);
/// Selects the next 50 messages to check, with the sizes of their contents.
const SELECT_SCRUB_BATCH: &str =
    "SELECT m.id, m.seq, octet_length(m.content) FROM messages m WHERE m.seq > ? ORDER BY m.seq LIMIT 50";
/// Approximate maximum size of the messages that one step reads, in bytes. A step always has room for one message.
const MAX_STEP_BYTES: u64 = 4 << 20;

impl Reader {
    /// One message with its attempts. Senders often ask for a message that they have just sent, so this forces no commit: the
    /// writer answers if the message has changes that readers do not see yet.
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

    /// Reads every message once, so that damage is found while other nodes still have an intact copy. Forces no commits: this
    /// takes hours in a large database, and each commit would write many pages for few messages.
    pub(in crate::sqlite) async fn scrub_messages(&self) -> Result<(), DbError> {
        let during = "looking through the messages";
        let mut after = i64::MIN;
        loop {
            let step = sqlx::query(SELECT_SCRUB_BATCH).bind(after).fetch_all(&self.pool()).await;
            let step = step.map_err(DbError::sql(during))?;
            if step.is_empty() {
                return Ok(());
            }
            let mut numbers = BTreeMap::new();
            let mut bytes = 0;
            for found in &step {
                after = row::get(found, 1, "seq")?;
                numbers.extend(id_of(found, 0).map(|id| (id, after)));
                bytes += row::get::<Option<i64>>(found, 2, "size")?.unwrap_or_default().unsigned_abs();
                if bytes >= MAX_STEP_BYTES {
                    break;
                }
            }
            let mut connection = self.pool().acquire().await.map_err(DbError::sql(during))?;
            let ids: Vec<MessageId> = numbers.keys().copied().collect();
            // Damage is recorded where it is found.
            let (intact, _) = records(&mut connection, &ids, self.damaged()).await?;
            drop(connection);
            for record in intact {
                numbers.remove(&record.message.id);
            }
            for number in numbers.into_values() {
                self.restore_id(number).await?;
            }
            tokio::time::sleep(STEP_DELAY + DELAY_PER_BYTE * u32::try_from(bytes).unwrap_or(u32::MAX)).await;
        }
    }
}
