//! Locks, reads and changes the rows of messages, in the caller's transaction. The number of statements does
//! not depend on the number of messages.

use std::collections::HashMap;
use std::time::Instant;

use hub_core::delivery::LEASE_EXPIRED_ERROR;
use hub_core::id::{MessageId, RequestId};
use hub_core::port::Clock;
use sqlx::PgConnection;
use sqlx::postgres::PgRow;

use super::decision::{Command, LockedDelivery, LockedMessage};
use super::statements;
use crate::postgres::clock_offset::ClockOffset;
use crate::postgres::error::{PgError, with_deadline};
use crate::postgres::row;
use crate::postgres::tables::array;
use crate::postgres::text::Charset;

const READING: &str = "reading messages";

/// The messages that exist, of those that were to be locked.
pub(super) struct LockedRows {
    pub(super) messages: HashMap<MessageId, LockedMessage>,
    pub(super) clock_offset: ClockOffset,
}

/// A command's change to the rows.
pub(super) struct Change<'a> {
    pub(super) command: Command<'a>,
    pub(super) request: RequestId,
    pub(super) shard: i64,
    pub(super) charset: Charset,
    pub(super) clock_offset: ClockOffset,
}

/// Locks the messages that nothing else is at work on, and returns them. Never waits for a lock.
pub(super) async fn lock_idle(
    connection: &mut PgConnection,
    ids: &[MessageId],
    deadline: Instant,
) -> Result<Vec<MessageId>, PgError> {
    let rows = sqlx::query(statements::LOCK_IDLE).bind(array(ids, |id| id.0)).fetch_all(connection);
    with_deadline(READING, deadline, rows).await?.iter().map(|row| row::message_id(row, "id")).collect()
}

/// Locks the open rows first, like every statement that touches both rows. `None` if no message exists.
pub(super) async fn lock(
    connection: &mut PgConnection,
    clock: &dyn Clock,
    ids: &[MessageId],
    deadline: Instant,
) -> Result<Option<LockedRows>, PgError> {
    let ids: Vec<_> = ids.iter().map(|id| id.0).collect();
    let open = sqlx::query(statements::LOCK_DELIVERIES).bind(&ids).fetch_all(&mut *connection);
    let open = with_deadline(READING, deadline, open).await?;
    let mut open = open.iter().map(read_delivery).collect::<Result<HashMap<_, _>, _>>()?;

    let before = clock.moment();
    let rows = sqlx::query(statements::LOCK_MESSAGES).bind(&ids).fetch_all(&mut *connection);
    let rows = with_deadline(READING, deadline, rows).await?;
    let Some(first) = rows.first() else { return Ok(None) };
    let database_now = row::time(first, "now")?;
    let clock_offset = ClockOffset::measure(before, database_now, clock.moment());

    let mut messages = HashMap::new();
    for row in &rows {
        let id = row::message_id(row, "id")?;
        let message = LockedMessage {
            open: open.remove(&id),
            status: row::status(row, "status")?,
            may_have_arrived: row::get(row, "may_have_arrived")?,
            last_request: row::get(row, "last_request")?,
            attempt: row::count(row, "attempt")?,
            error: row::get(row, "error_message")?,
            has_ordering_key: row::get(row, "has_ordering_key")?,
            expired: row::optional_time(row, "expires_at")?
                .is_some_and(|end| end <= clock_offset.to_cluster_time(database_now)),
        };
        messages.insert(id, message);
    }
    Ok(Some(LockedRows { messages, clock_offset }))
}

fn read_delivery(row: &PgRow) -> Result<(MessageId, LockedDelivery), PgError> {
    let delivery = LockedDelivery {
        status: row::status(row, "status")?,
        was_claimed: row::get::<i32>(row, "attempt")? > 0,
        retried: row::get::<i32>(row, "retry_count")? > 0,
        may_have_arrived: row::get(row, "may_have_arrived")?,
        lease_expired: row::get(row, "lease_expired")?,
    };
    Ok((row::message_id(row, "id")?, delivery))
}

impl Change<'_> {
    /// Changes these messages. Their key locks stay.
    pub(super) async fn write(
        &self,
        connection: &mut PgConnection,
        messages: &[(MessageId, &LockedMessage)],
        deadline: Instant,
    ) -> Result<(), PgError> {
        if messages.is_empty() {
            return Ok(());
        }
        let clock_offset = self.clock_offset.millis();

        let expired: Vec<_> = messages
            .iter()
            .filter(|(_, message)| message.open.as_ref().is_some_and(|open| open.lease_expired))
            .map(|(id, _)| id.0)
            .collect();
        if !expired.is_empty() {
            let query = sqlx::query(statements::EXPIRE_CLAIMS)
                .bind(expired)
                .bind(clock_offset)
                .bind(LEASE_EXPIRED_ERROR);
            with_deadline("ending leases", deadline, query.execute(&mut *connection)).await?;
        }

        let query = |statement: &'static str| {
            sqlx::query(statement)
                .bind(array(messages, |(id, _)| id.0))
                .bind(self.command.new_status().into_str())
                .bind(self.request.0)
                .bind(self.shard)
        };
        let query = match self.command {
            Command::Cancel | Command::CancelUntried => query(statements::CANCEL),
            Command::Replay => query(statements::REPLAY).bind(clock_offset),
            Command::Discard => query(statements::DISCARD),
            Command::AckDeadLetter(ack) => query(statements::ACK_DEAD_LETTER)
                .bind(ack.reply.as_deref().map(|reply| self.charset.sanitize(reply).into_owned()))
                .bind(ack.error_class())
                .bind(clock_offset),
        };
        with_deadline("changing messages", deadline, query.execute(connection)).await.map(drop)
    }
}
