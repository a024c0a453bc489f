//! Reads a whole database, message by message, to copy it into another store. The node must not be running.
//!
//! Damaged messages are left out. An open message has a second row, which tracks its delivery. If only that row is damaged, the
//! message is due again, unless it may still be held.

use std::path::Path;

use futures::TryStreamExt;
use futures::future::BoxFuture;
use hub_core::audit;
use hub_core::id::MessageId;
use hub_core::message::{Status, Transition};
use hub_core::port::AppliedMark;
use hub_core::time::Timestamp;
use sqlx::sqlite::SqliteRow;
use sqlx::{Connection, SqliteConnection};
use uuid::Uuid;

use super::bulk::BulkStatement;
use super::damaged::DamagedMessages;
use super::database;
use super::error::DbError;
use super::folder::DatabaseFolder;
use super::read::{read_audit, read_hold};
use super::record::{id_of, read_attempt, read_message};
use super::repair;
use super::row::{self, DeliveryRow, KeyRow, UNREPORTED_ERROR, blob, key_columns, open_columns};
use crate::copy::{
    ArchivedRow, Batch, CopyProgress, CumulativeTotals, DeliveryState, StoredKey, StoredMessage, Totals,
};

/// Maximum number of messages, and approximate maximum of bytes, in one part of a copy. A part always has room for one
/// message.
const MAX_BATCH_MESSAGES: u32 = 1_000;
const MAX_BATCH_BYTES: usize = 4 << 20;
/// Approximate size of a message and of an attempt, without their texts.
const MESSAGE_OVERHEAD: usize = 300;
const ATTEMPT_OVERHEAD: usize = 500;
/// Maximum number of keys in one part.
const MAX_BATCH_KEYS: u32 = 2_000;

const SELECT_MESSAGES: &str = concat!(
    "SELECT m.seq, m.id, m.sender_service, m.target_service, m.message_type, m.content, m.metadata, m.priority, \
     m.created_at, m.expires_at, m.max_retries, m.traceparent, m.checksum, m.correlation_id, m.deliver_at, \
     m.too_old_at, m.status, m.processed_at, m.retry_count, m.attempt, m.may_have_arrived, m.dead_reason, \
     m.error_message, m.last_request, ",
    open_columns!(),
    ", h.id IS NOT NULL, h.transaction_id, h.check_path, h.check_at FROM messages m LEFT JOIN deliveries d ON d.id = m.id \
     LEFT JOIN held h ON h.id = m.id WHERE m.seq > ? ORDER BY m.seq LIMIT ?"
);
/// Where the columns of the delivery row and of the hold begin.
const OPEN_AT: usize = 24;
const HOLD_AT: usize = 43;

static SELECT_ATTEMPTS: BulkStatement = BulkStatement::new(
    "reading attempts",
    "SELECT a.number, a.node, a.started_at, a.duration_ms, a.outcome, a.http_status, a.instance, a.error_class, \
     a.response, a.id FROM attempts a WHERE a.id IN (",
    "?",
    ")",
);

macro_rules! keys {
    ($where:literal) => {
        concat!(
            "SELECT i.caller, i.key, ",
            key_columns!(),
            " FROM idempotency i ",
            $where,
            " ORDER BY i.caller, i.key LIMIT "
        )
    };
}
const KEYS_FROM: &str = concat!(keys!(""), "? OFFSET ?");
const KEYS_AFTER: &str = concat!(keys!("WHERE (i.caller, i.key) > (?, ?)"), "?");

/// Maximum number of audit records in one part.
const MAX_BATCH_AUDITS: u32 = 1_000;
const AUDITS_AFTER: &str = "SELECT a.id, a.at, a.actor, a.action, a.target, a.reason FROM audit a \
     WHERE ?1 IS NULL OR a.id > ?1 ORDER BY a.id LIMIT ?2";

/// Maximum number of rows of the archive in one part.
const MAX_BATCH_ARCHIVED: u32 = 1_000;
const ARCHIVED_AFTER: &str =
    "SELECT a.id, a.ended_at, a.record FROM archive a WHERE ?1 IS NULL OR a.id > ?1 ORDER BY a.id LIMIT ?2";

const TOTALS: &str = "SELECT (SELECT count(*) FROM messages), (SELECT count(*) FROM deliveries), \
     (SELECT count(*) FROM messages m INDEXED BY messages_dead WHERE m.status = 'dead_letter'), \
     (SELECT count(*) FROM idempotency)";
const CUMULATIVE_TOTALS: &str =
    "SELECT b.target, b.accepted_total, b.delivered_total FROM backlog b ORDER BY b.target";

/// Iterates over a database that is not being written to.
pub struct Export {
    connection: SqliteConnection,
    mark: AppliedMark,
    clock: Timestamp,
    totals: Totals,
    damaged: DamagedMessages,
}

impl Export {
    /// Opens the current database of the folder and checks it.
    ///
    /// # Errors
    /// The database is not ours, from a newer version, or damaged, or the disk fails.
    pub async fn open(folder: &Path) -> Result<Self, DbError> {
        let folder = DatabaseFolder::open(folder)?;
        let mut connection = database::open_writer(&folder.database()).await?;
        let (mark, machine) = database::read_mark(&mut connection).await?;
        let during = "counting messages";
        let found = sqlx::query(TOTALS).fetch_one(&mut connection).await.map_err(DbError::sql(during))?;
        let one = |column| row::get::<i64>(&found, column, "count").map(i64::cast_unsigned);
        let totals = Totals { messages: one(0)?, open: one(1)?, dead_letters: one(2)?, keys: one(3)? };
        Ok(Self { connection, mark, clock: machine.clock, totals, damaged: DamagedMessages::default() })
    }

    /// The last log entry that the database has applied.
    #[must_use]
    pub const fn applied(&self) -> &AppliedMark {
        &self.mark
    }

    /// The newest time of any applied entry.
    #[must_use]
    pub const fn clock(&self) -> Timestamp {
        self.clock
    }

    /// The size of the database.
    #[must_use]
    pub const fn totals(&self) -> Totals {
        self.totals
    }

    /// Closes the files.
    ///
    /// # Errors
    /// The disk failed.
    pub async fn close(self) -> Result<(), DbError> {
        self.connection.close().await.map_err(DbError::sql("closing the database"))
    }

    /// The messages that were left out so far because they are damaged.
    #[must_use]
    pub fn damaged(&self) -> Vec<MessageId> {
        self.damaged.all()
    }

    /// The size of the database without the damaged messages, to check a copy of which `done` was written. If the copy is not
    /// complete, counts all intact messages again, because an earlier run may have left some out as well.
    ///
    /// # Errors
    /// The disk failed.
    pub fn intact_totals(&mut self, progress: CopyProgress) -> BoxFuture<'_, Result<Totals, DbError>> {
        Box::pin(async move {
            let Totals { messages, open, dead_letters, keys } = self.totals;
            if (progress.messages, progress.open, progress.dead_letters) == (messages, open, dead_letters) {
                return Ok(self.totals);
            }
            let mut intact = Totals { keys, ..Totals::default() };
            let mut batch = self.messages(0).await?;
            while let Some(last) = batch.messages.last() {
                let after = last.seq;
                for stored in &batch.messages {
                    intact.messages += 1;
                    intact.open += u64::from(stored.delivery.is_some());
                    intact.dead_letters +=
                        u64::from(stored.delivery.is_none() && stored.status == Status::DeadLetter);
                }
                batch = self.messages(after).await?;
            }
            Ok(intact)
        })
    }

    /// The next intact messages after sequence number `after`; none at the end.
    pub(crate) async fn messages(&mut self, mut after: i64) -> Result<Batch, DbError> {
        loop {
            let mut batch = Batch::default();
            let Some(last) = self.read_batch(after, &mut batch).await? else { return Ok(batch) };
            if !batch.messages.is_empty() {
                self.read_attempts(&mut batch).await?;
                return Ok(batch);
            }
            after = last;
        }
    }

    /// Reads the next messages into `batch`, and returns the number of the last row; `None` if there are no more.
    async fn read_batch(&mut self, after: i64, batch: &mut Batch) -> Result<Option<i64>, DbError> {
        let during = "reading messages";
        let mut last = None;
        let mut bytes = 0;
        let mut without_delivery = Vec::new();
        {
            let mut rows =
                sqlx::query(SELECT_MESSAGES).bind(after).bind(MAX_BATCH_MESSAGES).fetch(&mut self.connection);
            while let Some(found) = rows.try_next().await.map_err(DbError::sql(during))? {
                last = Some(row::get(&found, 0, "seq")?);
                let (stored, open) = match (read(&found), id_of(&found, 1)) {
                    (Ok(read), _) => read,
                    (Err(fault), Some(id)) => {
                        self.damaged.report(id, &fault);
                        continue;
                    }
                    (Err(fault), None) => return Err(fault),
                };
                // A claim is not copied. Its attempt may have reached the target, so record it.
                let interrupted =
                    open.as_ref().and_then(|open| Some(open.lease?.unreported_attempt(open.attempt)));
                batch.attempts.extend(interrupted.map(|attempt| (stored.message.id, attempt)));
                let stored = StoredMessage { delivery: open.map(delivery_state), ..stored };
                // Its delivery row is missing or damaged.
                if stored.delivery.is_none() && stored.hold.is_none() && stored.status.is_open() {
                    without_delivery.push(batch.messages.len());
                }
                bytes += estimated_size(&stored);
                batch.messages.push(stored);
                if bytes >= MAX_BATCH_BYTES {
                    break;
                }
            }
        }
        // Begin with the last one, because removing a message moves those behind it.
        for index in without_delivery.into_iter().rev() {
            let Some(stored) = batch.messages.get_mut(index) else { continue };
            let id = stored.message.id;
            if let Some(open) = repair::renewed(&mut self.connection, id, self.clock).await? {
                stored.delivery = Some(delivery_state(open));
            } else {
                let why = "nothing shows whether the held message was released";
                self.damaged.report(id, &DbError::Corrupt(why.to_owned()));
                batch.messages.remove(index);
            }
        }
        Ok(last)
    }

    /// Reads the attempts of these messages. Damaged ones are left out.
    async fn read_attempts(&mut self, batch: &mut Batch) -> Result<(), DbError> {
        let ids: Vec<MessageId> = batch.messages.iter().map(|stored| stored.message.id).collect();
        let rows =
            SELECT_ATTEMPTS.fetch(&mut self.connection, &ids, |query, id| query.bind(blob(*id))).await?;
        for found in &rows {
            let id = row::message_id(row::get(found, 9, "id")?)?;
            match read_attempt(found) {
                Ok(attempt) => batch.attempts.push((id, attempt)),
                Err(error) => tracing::error!(%id, %error, "an attempt is damaged"),
            }
        }
        Ok(())
    }

    /// Keys after the first `count`.
    pub(crate) async fn keys_from(&mut self, count: u64) -> Result<Vec<StoredKey>, DbError> {
        let query = sqlx::query(KEYS_FROM).bind(MAX_BATCH_KEYS).bind(count.cast_signed());
        let rows = query.fetch_all(&mut self.connection).await.map_err(DbError::sql("reading keys"))?;
        rows.iter().map(read_key).collect()
    }

    /// Keys after this one.
    pub(crate) async fn keys_after(
        &mut self,
        (caller, key): &(String, String),
    ) -> Result<Vec<StoredKey>, DbError> {
        let query = sqlx::query(KEYS_AFTER).bind(caller).bind(key).bind(MAX_BATCH_KEYS);
        let rows = query.fetch_all(&mut self.connection).await.map_err(DbError::sql("reading keys"))?;
        rows.iter().map(read_key).collect()
    }

    /// Audit records after the one with this id.
    pub(crate) async fn audits(&mut self, after: Option<Uuid>) -> Result<Vec<audit::Record>, DbError> {
        let after = after.map(|id| id.as_bytes().to_vec());
        let rows = sqlx::query(AUDITS_AFTER)
            .bind(after)
            .bind(MAX_BATCH_AUDITS)
            .fetch_all(&mut self.connection)
            .await;
        rows.map_err(DbError::sql("reading the audit log"))?.iter().map(read_audit).collect()
    }

    /// Rows of the archive after the one with this id.
    pub(crate) async fn archived(&mut self, after: Option<Uuid>) -> Result<Vec<ArchivedRow>, DbError> {
        let after = after.map(|id| id.as_bytes().to_vec());
        let rows = sqlx::query(ARCHIVED_AFTER)
            .bind(after)
            .bind(MAX_BATCH_ARCHIVED)
            .fetch_all(&mut self.connection)
            .await;
        let ended = |found: &SqliteRow| {
            Ok(ArchivedRow {
                id: row::message_id(row::get(found, 0, "id")?)?.0,
                ended_at: row::time(found, 1, "ended_at")?,
                record: row::get(found, 2, "record")?,
            })
        };
        rows.map_err(DbError::sql("reading the archive"))?.iter().map(ended).collect()
    }

    /// The totals of each target that cannot be counted from the rows. Leaves out targets whose name is damaged.
    pub(crate) async fn cumulative_totals(&mut self) -> Result<Vec<CumulativeTotals>, DbError> {
        let rows = sqlx::query(CUMULATIVE_TOTALS).fetch_all(&mut self.connection).await;
        let rows = rows.map_err(DbError::sql("reading the counters"))?;
        let mut totals = Vec::with_capacity(rows.len());
        for found in &rows {
            let target = match row::service(found, 0, "target") {
                Ok(target) => target,
                Err(fault) => {
                    tracing::warn!(%fault, "the totals of a service are left out");
                    continue;
                }
            };
            let count = |column| row::get::<i64>(found, column, "counter").map(i64::cast_unsigned);
            totals.push(CumulativeTotals { target, accepted: count(1)?, delivered: count(2)? });
        }
        Ok(totals)
    }
}

fn estimated_size(stored: &StoredMessage) -> usize {
    let attempts = stored.delivery.as_ref().map_or(stored.attempt, |waits| waits.attempt);
    let texts = stored.message.content.len() + stored.message.metadata.as_ref().map_or(0, |text| text.len());
    MESSAGE_OVERHEAD + texts + usize::try_from(attempts).unwrap_or(0).saturating_mul(ATTEMPT_OVERHEAD)
}

/// Reads a message, and its delivery row unless that is damaged.
fn read(found: &SqliteRow) -> Result<(StoredMessage, Option<DeliveryRow>), DbError> {
    let message = read_message(found, 1)?;
    let request: Option<&[u8]> = row::get(found, 23, "last_request")?;
    let stored = StoredMessage {
        seq: row::get(found, 0, "seq")?,
        message,
        correlation_id: row::text(found, 13, "correlation_id")?,
        deliver_at: row::optional_time(found, 14, "deliver_at")?,
        too_old_at: row::time(found, 15, "too_old_at")?,
        status: row::status(found, 16)?,
        processed_at: row::optional_time(found, 17, "processed_at")?,
        retry_count: row::get(found, 18, "retry_count")?,
        attempt: row::get(found, 19, "attempt")?,
        may_have_arrived: row::get(found, 20, "may_have_arrived")?,
        dead_reason: row::text(found, 21, "dead_reason")?,
        error: row::text(found, 22, "error_message")?,
        last_request: request
            .map(Uuid::from_slice)
            .transpose()
            .map_err(|error| DbError::Corrupt(format!("column last_request: {error}")))?,
        delivery: None,
        hold: if row::get(found, HOLD_AT, "held")? { Some(read_hold(found, HOLD_AT + 1)?) } else { None },
    };
    let open = DeliveryRow::read(found, OPEN_AT).unwrap_or_else(|fault| {
        tracing::warn!(%fault, "the message is due again");
        None
    });
    Ok((stored, open))
}

/// The delivery state of an open message after its claim, if any, was removed.
fn delivery_state(open: DeliveryRow) -> DeliveryState {
    let claimed = open.lease.is_some();
    let status = open.status.after(Transition::Release, open.retry_count > 0);
    DeliveryState {
        status: status.unwrap_or(open.status),
        due: open.due,
        ends_at: open.ends_at(),
        attempt: open.attempt,
        retry_count: open.retry_count,
        may_have_arrived: open.may_have_arrived || claimed,
        error: if claimed { Some(UNREPORTED_ERROR.into()) } else { open.error },
    }
}

fn read_key(found: &SqliteRow) -> Result<StoredKey, DbError> {
    let row = KeyRow::read(found, 2)?;
    Ok(StoredKey {
        caller: row::get(found, 0, "caller")?,
        key: row::get(found, 1, "key")?,
        fingerprint: row.fingerprint.0.to_vec(),
        message: row.message.0,
        accepted_at: row.accepted_at,
        stored_at: row.stored_at,
    })
}
