//! Reads messages for display, and checks all for damage.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::time::Duration;

use hub_core::id::MessageId;
use hub_core::message::Record;

use super::Reader;
use crate::sqlite::fault::Fault;
use crate::sqlite::record::{id_of, records, with_attempts};
use crate::sqlite::row;

/// Pause between two steps of the damage check, so that other reads can proceed. Large messages prolong it (20 MB/s).
const REST: Duration = Duration::from_millis(20);
const PER_BYTE: Duration = Duration::from_nanos(50);
/// Selects the next 50 messages to check, with the sizes of their contents.
const NEXT: &str =
    "SELECT m.id, m.seq, octet_length(m.content) FROM messages m WHERE m.seq > ? ORDER BY m.seq LIMIT 50";
/// Approximate maximum size of the messages that one step reads, in bytes. A step always has room for one message.
const STEP_BYTES: u64 = 4 << 20;

impl Reader {
    /// One message with its attempts. Senders often ask for a message that they have just sent, so this forces no commit: the
    /// writer answers if the message has changes that readers do not see yet.
    ///
    /// # Errors
    /// The database cannot be read, or the message is damaged.
    pub async fn record(&self, id: MessageId) -> Result<Option<Record>, Fault> {
        if let Some(writer) = &self.writer
            && let ControlFlow::Break(changed) = writer.record(id).await?
        {
            return Ok(changed);
        }
        let during = "reading a message";
        let mut moment = self.pool().begin().await.map_err(Fault::sql(during))?;
        let record = with_attempts(&mut moment, id, self.damaged()).await?;
        moment.commit().await.map_err(Fault::sql(during))?;
        Ok(record)
    }

    /// Reads every message once, so that damage is found while other nodes still have an intact copy. Forces no commits: this
    /// takes hours in a large database, and each commit would write many pages for few messages.
    pub(in crate::sqlite) async fn look_through(&self) -> Result<(), Fault> {
        let during = "looking through the messages";
        let mut after = i64::MIN;
        loop {
            let step = sqlx::query(NEXT).bind(after).fetch_all(&self.pool()).await;
            let step = step.map_err(Fault::sql(during))?;
            if step.is_empty() {
                return Ok(());
            }
            let mut numbers = BTreeMap::new();
            let mut bytes = 0;
            for found in &step {
                after = row::get(found, 1, "seq")?;
                numbers.extend(id_of(found, 0).map(|id| (id, after)));
                bytes += row::get::<Option<i64>>(found, 2, "size")?.unwrap_or_default().unsigned_abs();
                if bytes >= STEP_BYTES {
                    break;
                }
            }
            let mut connection = self.pool().acquire().await.map_err(Fault::sql(during))?;
            let ids: Vec<MessageId> = numbers.keys().copied().collect();
            // Damage is recorded where it is found.
            let (whole, _) = records(&mut connection, &ids, self.damaged()).await?;
            drop(connection);
            for record in whole {
                numbers.remove(&record.message.id);
            }
            for number in numbers.into_values() {
                self.restore_id(number).await?;
            }
            tokio::time::sleep(REST + PER_BYTE * u32::try_from(bytes).unwrap_or(u32::MAX)).await;
        }
    }
}
