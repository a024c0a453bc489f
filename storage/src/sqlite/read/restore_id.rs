//! Restores the id of a message in which a bit has flipped. Other nodes cannot help: they know the message only by its true id.

use hub_core::id::MessageId;
use hub_core::message::Message;
use uuid::Uuid;

use super::Reader;
use crate::sqlite::error::DbError;
use crate::sqlite::record::{SELECT_BY_SEQ, checksum, read_unchecked};
use crate::sqlite::row::blob;

const DURING: &str = "restoring the id of a message";

impl Reader {
    /// Restores the id in the row with this number, if that is all its damage. The message then counts as damaged under its true
    /// id, because entries may have missed the row in the meantime.
    pub(super) async fn restore_id(&self, seq: i64) -> Result<(), DbError> {
        let found = sqlx::query(SELECT_BY_SEQ).bind(seq).fetch_optional(&self.pool()).await;
        let Some(found) = found.map_err(DbError::sql(DURING))? else { return Ok(()) };
        // The caller reports any other damage.
        let Ok((message, stored)) = read_unchecked(&found, 0) else { return Ok(()) };
        let wrong = message.id;
        let Some(id) = find_original_id(message, stored) else { return Ok(()) };
        let (_paused, mut connection) = self.exclusive_connection().await?;
        // An index may have either id, and the update must find the entries that it replaces.
        sqlx::query("REINDEX messages").execute(&mut connection).await.map_err(DbError::sql(DURING))?;
        let update = sqlx::query("UPDATE messages SET id = ? WHERE seq = ? AND id = ?");
        let update = update.bind(blob(id)).bind(seq).bind(blob(wrong));
        update.execute(&mut connection).await.map_err(DbError::sql(DURING))?;
        self.damaged().mark_repaired(wrong);
        self.damaged().report(id, &DbError::Corrupt(format!("message {id} was stored as {wrong}")));
        Ok(())
    }
}

/// The id that differs in one bit, and with which the message matches the checksum. A flipped bit elsewhere never gives a match,
/// because CRC32C detects all errors of two bits.
fn find_original_id(mut message: Message, stored: i64) -> Option<MessageId> {
    let wrong = message.id.0.as_u128();
    (0..u128::BITS).map(|bit| MessageId(Uuid::from_u128(wrong ^ (1 << bit)))).find(|id| {
        message.id = *id;
        i64::from(checksum(&message)) == stored
    })
}
