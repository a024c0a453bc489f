//! Reads a whole database, message by message, to copy it into another store. The node must not be running.
//!
//! Damaged messages are left out. An open message has a second row, which tracks its delivery. If only that
//! row is damaged, the message is due again, unless it may still be held.

mod keys;

use std::path::Path;
use std::sync::LazyLock;

use futures::TryStreamExt;
use hub_core::audit;
use hub_core::control::ArchiveRow;
use hub_core::id::MessageId;
use hub_core::message::{Status, Transition};
use hub_core::port::AppliedMark;
use hub_core::time::Timestamp;
use sqlx::sqlite::SqliteRow;
use sqlx::{Connection, SqliteConnection};
use uuid::Uuid;

use self::keys::KeyCursor;
use super::bulk::{BulkStatement, bind_id};
use super::damaged::DamagedMessages;
use super::error::DbError;
use super::folder::DatabaseFolder;
use super::table::deliveries::{self, DeliveryRow, UNREPORTED_ERROR};
use super::table::messages::{self, read_message, readable_id};
use super::table::{self, archive, attempts, correlation, held, release_places};
use super::{column, database, repair};
use crate::copy::{
    Batch, CopyProgress, CumulativeTotals, DeliveryState, SourceTotals, StoredKey, StoredMessage,
};

/// Maximum number of messages, and approximate maximum of bytes, in one batch. A batch always has room for
/// one message.
const MAX_BATCH_MESSAGES: u32 = 1_000;
const MAX_BATCH_BYTES: usize = 4 << 20;
/// Approximate size of a message and of an attempt, without their texts.
const MESSAGE_OVERHEAD: usize = 300;
const ATTEMPT_OVERHEAD: usize = 500;
/// Maximum number of audit records in one batch.
const MAX_BATCH_AUDITS: u32 = 1_000;
/// Maximum number of rows of the archive in one batch.
const MAX_BATCH_ARCHIVED: u32 = 1_000;

static SELECT_MESSAGES: LazyLock<String> = LazyLock::new(|| {
    format!(
        "SELECT {}, {}, {} FROM messages m LEFT JOIN deliveries d ON d.id = m.id LEFT JOIN held h ON h.id = m.id \
         WHERE m.seq > ? ORDER BY m.seq LIMIT +?",
        messages::select_all(),
        deliveries::select_all(),
        held::select_all()
    )
});

static SELECT_ATTEMPTS: LazyLock<BulkStatement> = LazyLock::new(|| {
    let head = format!("SELECT {} FROM attempts a WHERE a.id", attempts::select_all());
    BulkStatement::in_list("reading attempts", &head)
});

static AUDITS_AFTER: LazyLock<String> = LazyLock::new(|| {
    format!(
        "SELECT {} FROM audit a WHERE ?1 IS NULL OR a.id > ?1 ORDER BY a.id LIMIT +?2",
        table::audit::select_all()
    )
});

static ARCHIVED_AFTER: LazyLock<String> = LazyLock::new(|| {
    format!(
        "SELECT {} FROM archive a WHERE ?1 IS NULL OR a.id > ?1 ORDER BY a.id LIMIT +?2",
        archive::select_all()
    )
});

const TOTALS: &str = "SELECT (SELECT count(*) FROM messages) AS messages, (SELECT count(*) FROM deliveries) AS open, \
     (SELECT count(*) FROM messages m INDEXED BY messages_dead WHERE m.status = 'dead_letter') AS dead_letters";

const CUMULATIVE_TOTALS: &str = "SELECT b.target AS target, b.accepted_total AS accepted, b.delivered_total AS delivered \
     FROM backlog b ORDER BY b.target";

/// Iterates over a database that is not being written to.
pub struct Export {
    connection: SqliteConnection,
    mark: AppliedMark,
    clock: Timestamp,
    totals: SourceTotals,
    keys: KeyCursor,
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
        let (mark, machine) = table::machine::read_mark(&mut connection).await?;
        let during = "counting messages";
        let row = sqlx::query(TOTALS).fetch_one(&mut connection).await.map_err(DbError::sql(during))?;
        let keys = KeyCursor::open(&mut connection).await?;
        let totals = SourceTotals {
            messages: column::unsigned(&row, "messages")?,
            open: column::unsigned(&row, "open")?,
            dead_letters: column::unsigned(&row, "dead_letters")?,
            keys: keys.total(),
        };
        Ok(Self { connection, mark, clock: machine.clock, totals, keys, damaged: DamagedMessages::default() })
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
    pub const fn totals(&self) -> SourceTotals {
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

    /// The size of the database without the damaged messages, to check a copy of which `progress` was
    /// written. If the copy is not complete, counts all intact messages again, because an earlier run may
    /// have left some out as well.
    ///
    /// # Errors
    /// The disk failed.
    pub async fn intact_totals(&mut self, progress: CopyProgress) -> Result<SourceTotals, DbError> {
        let SourceTotals { messages, open, dead_letters, keys } = self.totals;
        if (progress.messages, progress.open, progress.dead_letters) == (messages, open, dead_letters) {
            return Ok(self.totals);
        }
        let mut intact = SourceTotals { keys, ..SourceTotals::default() };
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
    }

    /// The next intact messages after sequence number `after`; none at the end.
    pub(crate) async fn messages(&mut self, mut after: i64) -> Result<Batch, DbError> {
        loop {
            let mut batch = Batch::default();
            let Some(last) = self.read_batch(after, &mut batch).await? else { return Ok(batch) };
            if !batch.messages.is_empty() {
                self.read_attempts(&mut batch).await?;
                self.read_places(&mut batch).await?;
                return Ok(batch);
            }
            after = last;
        }
    }

    async fn read_places(&mut self, batch: &mut Batch) -> Result<(), DbError> {
        let keyed = batch.messages.iter().filter(|stored| stored.message.ordering_key.is_some());
        let ids: Vec<_> = keyed.map(|stored| stored.message.id).collect();
        let places = release_places::find(&mut self.connection, &ids).await?;

        for stored in &mut batch.messages {
            stored.first_place = places.get(&stored.message.id).copied();
        }
        Ok(())
    }

    /// Reads the next messages into `batch`, and returns the number of the last row; `None` if there are no
    /// more.
    async fn read_batch(&mut self, after: i64, batch: &mut Batch) -> Result<Option<i64>, DbError> {
        let during = "reading messages";
        let mut last = None;
        let mut bytes = 0;
        let mut without_delivery = Vec::new();
        {
            let mut rows = sqlx::query(SELECT_MESSAGES.as_str())
                .bind(after)
                .bind(MAX_BATCH_MESSAGES)
                .fetch(&mut self.connection);
            while let Some(row) = rows.try_next().await.map_err(DbError::sql(during))? {
                last = Some(column::get(&row, "seq")?);
                let (stored, delivery) = match (read(&row), readable_id(&row)) {
                    (Ok(read), _) => read,
                    (Err(fault), Some(id)) => {
                        self.damaged.report(id, &fault);
                        continue;
                    }
                    (Err(fault), None) => return Err(fault),
                };
                // A claim is not copied. Its attempt may have reached the target, so record it.
                let interrupted = delivery
                    .as_ref()
                    .and_then(|delivery| Some(delivery.holder?.unreported_attempt(delivery.attempt)));
                batch.attempts.extend(interrupted.map(|attempt| (stored.message.id, attempt)));
                let stored = StoredMessage { delivery: delivery.map(delivery_state), ..stored };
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
            if let Some(delivery) = repair::rebuilt_delivery(&mut self.connection, id, self.clock).await? {
                stored.delivery = Some(delivery_state(delivery));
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
        let rows = SELECT_ATTEMPTS.fetch(&mut self.connection, &ids, bind_id).await?;
        for row in &rows {
            let id = column::message_id(row, "id")?;
            match attempts::read(row) {
                Ok(attempt) => batch.attempts.push((id, attempt)),
                Err(error) => tracing::error!(%id, %error, "an attempt is damaged"),
            }
        }
        Ok(())
    }

    /// Keys after the first `count`.
    pub(crate) async fn keys_from(&mut self, count: u64) -> Result<Vec<StoredKey>, DbError> {
        self.keys.seek(count);
        self.next_keys().await
    }

    /// Keys after those that were read last; none at the end.
    pub(crate) async fn next_keys(&mut self) -> Result<Vec<StoredKey>, DbError> {
        self.keys.next(&mut self.connection).await
    }

    /// Audit records after the one with this id.
    pub(crate) async fn audits(&mut self, after: Option<Uuid>) -> Result<Vec<audit::Record>, DbError> {
        let after = after.map(|id| id.as_bytes().to_vec());
        let rows = sqlx::query(AUDITS_AFTER.as_str())
            .bind(after)
            .bind(MAX_BATCH_AUDITS)
            .fetch_all(&mut self.connection)
            .await;
        rows.map_err(DbError::sql("reading the audit log"))?.iter().map(table::audit::read).collect()
    }

    /// Rows of the archive after the one with this id.
    pub(crate) async fn archived(&mut self, after: Option<Uuid>) -> Result<Vec<ArchiveRow>, DbError> {
        let after = after.map(|id| id.as_bytes().to_vec());
        let rows = sqlx::query(ARCHIVED_AFTER.as_str())
            .bind(after)
            .bind(MAX_BATCH_ARCHIVED)
            .fetch_all(&mut self.connection)
            .await;
        rows.map_err(DbError::sql("reading the archive"))?.iter().map(archive::read).collect()
    }

    /// The totals of each target that cannot be counted from the rows. Leaves out targets whose name is
    /// damaged.
    pub(crate) async fn cumulative_totals(&mut self) -> Result<Vec<CumulativeTotals>, DbError> {
        let rows = sqlx::query(CUMULATIVE_TOTALS).fetch_all(&mut self.connection).await;
        let rows = rows.map_err(DbError::sql("reading the counters"))?;
        let mut totals = Vec::with_capacity(rows.len());
        for row in &rows {
            let target = match column::parse(row, "target") {
                Ok(target) => target,
                Err(fault) => {
                    tracing::warn!(%fault, "the totals of a service are left out");
                    continue;
                }
            };
            totals.push(CumulativeTotals {
                target,
                accepted: column::unsigned(row, "accepted")?,
                delivered: column::unsigned(row, "delivered")?,
            });
        }
        Ok(totals)
    }
}

fn estimated_size(stored: &StoredMessage) -> usize {
    let attempts = stored.delivery.as_ref().map_or(stored.attempt, |delivery| delivery.attempt);
    let texts = stored.message.content.len() + stored.message.metadata.as_ref().map_or(0, |text| text.len());
    MESSAGE_OVERHEAD + texts + usize::try_from(attempts).unwrap_or(0).saturating_mul(ATTEMPT_OVERHEAD)
}

/// Reads a message, and its delivery row unless that is damaged.
fn read(row: &SqliteRow) -> Result<(StoredMessage, Option<DeliveryRow>), DbError> {
    let message = read_message(row)?;
    let seq = column::get(row, "seq")?;
    let correlation_id: Option<&str> = column::get(row, "correlation_id")?;
    let stored = StoredMessage {
        first_place: None,
        seq,
        message,
        correlation_id: correlation_id.map(|value| correlation::without_span(seq, value)),
        deliver_at: column::optional_time(row, "deliver_at")?,
        too_old_at: column::time(row, "too_old_at")?,
        status: column::parse(row, "status")?,
        processed_at: column::optional_time(row, "processed_at")?,
        retry_count: column::get(row, "retry_count")?,
        attempt: column::get(row, "attempt")?,
        may_have_arrived: column::get(row, "may_have_arrived")?,
        dead_reason: column::optional_text(row, "dead_reason")?,
        error: column::optional_text(row, "error_message")?,
        last_request: column::optional_uuid(row, "last_request")?,
        delivery: None,
        hold: held::read_joined_hold(row)?,
    };
    let delivery = deliveries::read(row).unwrap_or_else(|fault| {
        tracing::warn!(%fault, "the message is due again");
        None
    });
    Ok((stored, delivery))
}

/// The delivery state of an open message after its claim, if any, was removed.
fn delivery_state(delivery: DeliveryRow) -> DeliveryState {
    let ends_at = delivery.ends_at();
    let DeliveryRow {
        position,
        status,
        due,
        attempt,
        retry_count,
        may_have_arrived,
        holder,
        error,
        // These are part of `ends_at`.
        expires_at: _,
        too_old_at: _,
        // The message has these.
        id: _,
        seq: _,
        target: _,
        priority: _,
        created_at: _,
        bytes: _,
        flow: _,
    } = delivery;
    let claimed = holder.is_some();
    DeliveryState {
        status: status.after(Transition::Release, retry_count > 0).unwrap_or(status),
        due,
        ends_at,
        attempt,
        retry_count,
        may_have_arrived: may_have_arrived || claimed,
        error: if claimed { Some(UNREPORTED_ERROR.into()) } else { error },
        place: position.as_ref().map(|position| position.place),
        own_due: position.and_then(|position| position.own_due),
    }
}
