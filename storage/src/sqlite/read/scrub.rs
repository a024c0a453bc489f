//! Finds damaged messages, and repairs them: overwrites this node's copy with that of another node, or
//! restores an id in which a bit has flipped.

use std::collections::BTreeMap;
use std::sync::LazyLock;
use std::time::Duration;

use hub_core::id::MessageId;
use hub_core::message::{Message, Record};
use sqlx::{Connection, SqliteConnection};
use uuid::Uuid;

use super::Reader;
use crate::sqlite::column::{self, blob};
use crate::sqlite::error::DbError;
use crate::sqlite::record::records;
use crate::sqlite::table::messages::{self, checksum, read_unchecked, readable_id};
use crate::sqlite::table::{attempts, erasures};

/// Delay between two steps of the damage check, so that other reads can proceed. Large messages prolong it
/// (20 MB/s).
pub(super) const STEP_DELAY: Duration = Duration::from_millis(20);
const DELAY_PER_BYTE: Duration = Duration::from_nanos(50);
/// Selects the next 500 messages to check, with their sizes.
static SELECT_SCRUB_BATCH: LazyLock<String> = LazyLock::new(|| {
    format!(
        "SELECT m.id AS id, m.seq AS seq, {} AS size FROM messages m WHERE m.seq > ? ORDER BY m.seq LIMIT 500",
        messages::size()
    )
});
/// Approximate maximum size of the messages that one step reads, in bytes. A step always has room for one
/// message.
const MAX_STEP_BYTES: u64 = 4 << 20;

/// Selects a message from the row itself. Through an index, the id would be that of the index.
pub(super) static SELECT_MESSAGE_BY_SEQ: LazyLock<String> = LazyLock::new(|| {
    format!("SELECT {} FROM messages m NOT INDEXED WHERE m.seq = ?", messages::select_message())
});

impl Reader {
    /// Reads every message once, so that damage is found while other nodes still have an intact copy. Forces
    /// no commits: this takes hours in a large database, and each commit would write many pages for few
    /// messages.
    pub(in crate::sqlite) async fn scrub_messages(&self) -> Result<(), DbError> {
        let during = "looking through the messages";
        let mut after = i64::MIN;
        loop {
            let step = sqlx::query(SELECT_SCRUB_BATCH.as_str()).bind(after).fetch_all(&self.pool()).await;
            let step = step.map_err(DbError::sql(during))?;
            if step.is_empty() {
                return Ok(());
            }
            let mut numbers = BTreeMap::new();
            let mut bytes = 0;
            for row in &step {
                after = column::get(row, "seq")?;
                numbers.extend(readable_id(row).map(|id| (id, after)));
                bytes += column::get::<Option<i64>>(row, "size")?.unwrap_or_default().unsigned_abs();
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

    /// Replaces this node's copy with another node's, and reads it again to check that this has repaired it.
    pub(in crate::sqlite) async fn replace(&self, replica: &Record) -> Result<(), DbError> {
        let (paused, mut connection) = self.exclusive_connection().await?;
        if let Err(DbError::Corrupt(reason)) = overwrite(&mut connection, replica).await {
            // An index still refers to the row as it was before the damage.
            tracing::warn!(%reason, "rebuilding the indexes of the messages");
            self.reindex(&mut connection, "REINDEX messages").await?;
            overwrite(&mut connection, replica).await?;
        }
        drop(paused);
        self.recheck(replica.message.id).await
    }

    /// Fails if the message is still damaged. Otherwise, it no longer counts as damaged.
    pub(in crate::sqlite) async fn recheck(&self, id: MessageId) -> Result<(), DbError> {
        self.record(id).await?;
        self.damaged().mark_repaired(id);
        Ok(())
    }

    /// Restores the id in the row with this number, if that is all its damage. The message then counts as
    /// damaged under its true id, because entries may have missed the row in the meantime. Other nodes cannot
    /// help: they know only the true id.
    pub(super) async fn restore_id(&self, seq: i64) -> Result<(), DbError> {
        let during = "restoring the id of a message";
        let row = sqlx::query(SELECT_MESSAGE_BY_SEQ.as_str()).bind(seq).fetch_optional(&self.pool()).await;
        let Some(row) = row.map_err(DbError::sql(during))? else { return Ok(()) };
        // The caller reports any other damage.
        let Ok((message, stored)) = read_unchecked(&row) else { return Ok(()) };
        let wrong = message.id;
        let Some(id) = find_original_id(message, stored) else { return Ok(()) };
        let (_paused, mut connection) = self.exclusive_connection().await?;
        // An index may have either id, and the update must find the entries that it replaces.
        self.reindex(&mut connection, "REINDEX messages").await?;
        let update = sqlx::query("UPDATE messages SET id = ? WHERE seq = ? AND id = ?");
        let update = update.bind(blob(id)).bind(seq).bind(blob(wrong));
        update.execute(&mut connection).await.map_err(DbError::sql(during))?;
        self.damaged().mark_repaired(wrong);
        self.damaged().report(id, &DbError::Corrupt(format!("message {id} was stored as {wrong}")));
        Ok(())
    }
}

/// The id that differs in one bit, and with which the message matches the checksum. A flipped bit elsewhere
/// never gives a match, because CRC32C detects all errors of two bits.
fn find_original_id(mut message: Message, stored: i64) -> Option<MessageId> {
    let wrong = message.id.0.as_u128();
    (0..u128::BITS).map(|bit| MessageId(Uuid::from_u128(wrong ^ (1 << bit)))).find(|id| {
        message.id = *id;
        i64::from(checksum(&message)) == stored
    })
}

async fn overwrite(connection: &mut SqliteConnection, replica: &Record) -> Result<(), DbError> {
    let during = "rewriting a message";
    let mut transaction = connection.begin_with("BEGIN IMMEDIATE").await.map_err(DbError::sql(during))?;

    // The other node may not have applied the erasure yet.
    let mut replica = replica.clone();
    if let Some(at) = erasures::find(&mut transaction, replica.message.id).await? {
        // Only the row shows whether the erasure has removed the key: those before 0.7 leave it.
        let is_key_removed = messages::lacks_ordering_key(&mut transaction, replica.message.id).await?;
        replica.erase(at, is_key_removed);
    }

    messages::overwrite(&mut transaction, &replica).await.map_err(DbError::sql(during))?;
    for attempt in &replica.attempts {
        attempts::overwrite(&mut transaction, replica.message.id, attempt)
            .await
            .map_err(DbError::sql(during))?;
    }
    transaction.commit().await.map_err(DbError::sql(during))
}
