//! Overwrites this node's damaged copy of a message with that of another node.

use hub_core::id::MessageId;
use hub_core::message::{Attempt, Message, Record, Status};
use hub_core::time::Timestamp;
use sqlx::{Connection, SqliteConnection};

use super::Reader;
use crate::sqlite::error::DbError;
use crate::sqlite::record::checksum;
use crate::sqlite::row::blob;

const DURING: &str = "rewriting a message";

const UPDATE_CONTENT: &str = "UPDATE messages SET sender_service = ?, target_service = ?, message_type = ?, content = ?, metadata = ?, \
     priority = ?, created_at = ?, expires_at = ?, max_retries = ?, traceparent = ?, checksum = ? WHERE id = ?";

/// A message with a row in `deliveries` is left unchanged: that row holds its status and follows the log. A readable status that
/// differs from the copy's stays too: the other node may have applied more of the log, or less.
const UPDATE_STATE: &str = "UPDATE messages SET status = ?2, processed_at = ?3, retry_count = ?4, dead_reason = ?5, \
     error_message = ?6, deliver_at = ?7 WHERE id = ?1 AND NOT EXISTS (SELECT 1 FROM deliveries d WHERE d.id = ?1) \
     AND EXISTS (SELECT 1 FROM held h WHERE h.id = ?1) = (?2 = 'held') \
     AND (status <> ?2 AND status IN ('held', 'delivered', 'cancelled', 'expired', 'dead_letter', 'discarded')) IS NOT TRUE";

const UPDATE_ATTEMPT: &str = "UPDATE attempts SET node = ?, started_at = ?, duration_ms = ?, outcome = ?, http_status = ?, \
     instance = ?, error_class = ?, response = ? WHERE id = ? AND number = ?";

impl Reader {
    /// Replaces this node's copy with another node's, and reads it again to check that this has repaired it.
    pub(in crate::sqlite) async fn replace(&self, replica: &Record) -> Result<(), DbError> {
        let (paused, mut connection) = self.exclusive_connection().await?;
        if let Err(DbError::Corrupt(reason)) = write(&mut connection, replica).await {
            // An index still refers to the row as it was before the damage.
            tracing::warn!(%reason, "rebuilding the indexes of the messages");
            let rebuilt = sqlx::query("REINDEX messages").execute(&mut connection).await;
            rebuilt.map_err(DbError::sql(DURING))?;
            write(&mut connection, replica).await?;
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
}

async fn write(connection: &mut SqliteConnection, replica: &Record) -> Result<(), DbError> {
    let mut transaction = connection.begin_with("BEGIN IMMEDIATE").await.map_err(DbError::sql(DURING))?;
    write_content(&mut transaction, &replica.message).await.map_err(DbError::sql(DURING))?;
    if replica.status == Status::Held || !replica.status.is_open() {
        write_state(&mut transaction, replica).await.map_err(DbError::sql(DURING))?;
    }
    for attempt in &replica.attempts {
        write_attempt(&mut transaction, replica.message.id, attempt).await.map_err(DbError::sql(DURING))?;
    }
    transaction.commit().await.map_err(DbError::sql(DURING))
}

async fn write_content(connection: &mut SqliteConnection, message: &Message) -> sqlx::Result<()> {
    sqlx::query(UPDATE_CONTENT)
        .bind(message.sender.as_str())
        .bind(message.target.as_str())
        .bind(&*message.message_type)
        .bind(&*message.content)
        .bind(message.metadata.as_deref())
        .bind(i64::from(message.priority.get()))
        .bind(message.created_at.as_millis())
        .bind(message.expires_at.map(Timestamp::as_millis))
        .bind(message.max_retries)
        .bind(message.traceparent.as_deref())
        .bind(i64::from(checksum(message)))
        .bind(blob(message.id))
        .execute(connection)
        .await
        .map(drop)
}

async fn write_state(connection: &mut SqliteConnection, replica: &Record) -> sqlx::Result<()> {
    sqlx::query(UPDATE_STATE)
        .bind(blob(replica.message.id))
        .bind(replica.status.as_str())
        .bind(replica.processed_at.map(Timestamp::as_millis))
        .bind(replica.retry_count)
        .bind(replica.dead_reason.as_deref())
        .bind(replica.error_message.as_deref())
        .bind(replica.deliver_at.map(Timestamp::as_millis))
        .execute(connection)
        .await
        .map(drop)
}

async fn write_attempt(
    connection: &mut SqliteConnection,
    id: MessageId,
    attempt: &Attempt,
) -> sqlx::Result<()> {
    sqlx::query(UPDATE_ATTEMPT)
        .bind(attempt.node.0.cast_signed())
        .bind(attempt.started_at.as_millis())
        .bind(attempt.duration_ms)
        .bind(attempt.outcome.as_str())
        .bind(attempt.http_status)
        .bind(attempt.instance.as_ref().map(ToString::to_string))
        .bind(attempt.error_class.as_deref())
        .bind(attempt.response.as_deref())
        .bind(blob(id))
        .bind(attempt.number)
        .execute(connection)
        .await
        .map(drop)
}
