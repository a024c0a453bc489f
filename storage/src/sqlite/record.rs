//! Reads messages and attempts from the rows of queries.

use std::collections::HashMap;

use hub_core::delivery::AttemptOutcome;
use hub_core::id::{MessageId, NodeId};
use hub_core::message::{Attempt, ClaimHolder, Message, Record};
use sqlx::SqliteConnection;
use sqlx::sqlite::SqliteRow;

use super::bulk::BulkStatement;
use super::damaged::DamagedMessages;
use super::error::DbError;
use super::row::{self, blob};

static SELECT_RECORDS: BulkStatement = BulkStatement::new(
    "reading messages",
    "SELECT m.id, m.sender_service, m.target_service, m.message_type, m.content, m.metadata, m.priority, \
     m.created_at, m.expires_at, m.max_retries, m.traceparent, m.checksum, m.status, m.retry_count, m.processed_at, \
     m.error_message, m.dead_reason, m.deliver_at, d.status, d.retry_count, d.error_message, d.due, d.owner, \
     d.lease_end \
     FROM messages m LEFT JOIN deliveries d ON d.id = m.id WHERE m.id IN (",
    "?",
    ")",
);

/// Selects the columns for [`read_message`] from the row itself. Through an index, the id would be that of the index.
pub(super) const SELECT_BY_SEQ: &str = "SELECT m.id, m.sender_service, m.target_service, m.message_type, m.content, m.metadata, \
     m.priority, m.created_at, m.expires_at, m.max_retries, m.traceparent, m.checksum \
     FROM messages m NOT INDEXED WHERE m.seq = ?";

const SELECT_ATTEMPTS: &str = "SELECT a.number, a.node, a.started_at, a.duration_ms, a.outcome, a.http_status, \
     a.instance, a.error_class, a.response FROM attempts a WHERE a.id = ? ORDER BY a.number";

const OUTCOMES: [AttemptOutcome; 6] = [
    AttemptOutcome::Delivered,
    AttemptOutcome::Failed,
    AttemptOutcome::Rejected,
    AttemptOutcome::NotSent,
    AttemptOutcome::NoAnswer,
    AttemptOutcome::HubFault,
];

/// Reads those of `ids` that exist and are intact, by id. Damaged ones are omitted and recorded in `damaged`, so that they do
/// not hold up the others.
pub(super) async fn messages(
    connection: &mut SqliteConnection,
    ids: &[MessageId],
    damaged: &DamagedMessages,
) -> Result<HashMap<MessageId, Message>, DbError> {
    let rows = SELECT_RECORDS.fetch(connection, ids, |query, id| query.bind(blob(*id))).await?;
    let intact = |found: &SqliteRow| match read_message(found, 0) {
        Ok(message) => Some((message.id, message)),
        Err(error) => {
            if let Some(id) = id_of(found, 0) {
                damaged.report(id, &error);
            }
            None
        }
    };
    Ok(rows.iter().filter_map(intact).collect())
}

/// The id in a column of a row that may be damaged.
pub(super) fn id_of(found: &SqliteRow, column: usize) -> Option<MessageId> {
    row::get(found, column, "id").and_then(row::message_id).ok()
}

/// Reads those of `ids` that exist and are intact, in any order and without attempts. If some are damaged, records them in
/// `damaged` and returns the error of one of them.
pub(super) async fn records(
    connection: &mut SqliteConnection,
    ids: &[MessageId],
    damaged: &DamagedMessages,
) -> Result<(Vec<Record>, Option<DbError>), DbError> {
    let rows = SELECT_RECORDS.fetch(connection, ids, |query, id| query.bind(blob(*id))).await?;
    let mut intact = Vec::with_capacity(rows.len());
    let mut damage = None;
    for found in &rows {
        match (read_record(found), id_of(found, 0)) {
            (Ok(record), _) => intact.push(record),
            (Err(fault), Some(id)) => {
                damaged.report(id, &fault);
                damage = Some(fault);
            }
            (Err(fault), None) => return Err(fault),
        }
    }
    Ok((intact, damage))
}

/// Reads one message with its attempts. Nothing may be written between the two queries.
pub(super) async fn with_attempts(
    connection: &mut SqliteConnection,
    id: MessageId,
    damaged: &DamagedMessages,
) -> Result<Option<Record>, DbError> {
    let (mut found, damage) = records(connection, &[id], damaged).await?;
    if let Some(fault) = damage {
        return Err(fault);
    }
    let Some(mut record) = found.pop() else { return Ok(None) };
    let attempts = sqlx::query(SELECT_ATTEMPTS).bind(blob(id)).fetch_all(connection).await;
    let attempts: Result<_, _> =
        attempts.map_err(DbError::sql("reading attempts"))?.iter().map(read_attempt).collect();
    record.attempts = attempts.inspect_err(|fault| damaged.report(id, fault))?;
    Ok(Some(record))
}

/// Reads the sender's part of a message and its checksum from twelve columns that start at `at`, in the order of [`SELECT_RECORDS`].
pub(super) fn read_message(found: &SqliteRow, at: usize) -> Result<Message, DbError> {
    let (message, stored) = read_unchecked(found, at)?;
    if i64::from(checksum(&message)) == stored {
        Ok(message)
    } else {
        Err(DbError::Corrupt(format!("message {} does not match its checksum", message.id)))
    }
}

/// The same, but returns the stored checksum instead of comparing it.
pub(super) fn read_unchecked(found: &SqliteRow, at: usize) -> Result<(Message, i64), DbError> {
    let message = Message {
        id: row::message_id(row::get(found, at, "id")?)?,
        sender: row::service(found, at + 1, "sender_service")?,
        target: row::service(found, at + 2, "target_service")?,
        message_type: row::get::<&str>(found, at + 3, "message_type")?.into(),
        content: row::get::<&str>(found, at + 4, "content")?.into(),
        metadata: row::text(found, at + 5, "metadata")?,
        priority: row::priority(found, at + 6)?,
        created_at: row::time(found, at + 7, "created_at")?,
        expires_at: row::optional_time(found, at + 8, "expires_at")?,
        max_retries: row::get(found, at + 9, "max_retries")?,
        traceparent: row::text(found, at + 10, "traceparent")?,
    };
    Ok((message, row::get(found, at + 11, "checksum")?))
}

pub(super) fn checksum(message: &Message) -> u32 {
    row::envelope_checksum(
        &[message.sender.as_str(), message.target.as_str(), &message.message_type, &message.content],
        message.metadata.as_deref(),
        message.traceparent.as_deref(),
        message.id,
        message.created_at,
    )
}

fn read_record(found: &SqliteRow) -> Result<Record, DbError> {
    let message = read_message(found, 0)?;
    let open = row::get::<Option<&str>>(found, 18, "status")?.is_some();
    let owner = row::get::<Option<i64>>(found, 22, "owner")?;
    let lease_end = row::optional_time(found, 23, "lease_end")?;
    let holder = |(owner, until): (i64, _)| ClaimHolder { node: NodeId(owner.cast_unsigned()), until };
    let (status, retry_count, error) = if open { (18, 19, 20) } else { (12, 13, 15) };
    Ok(Record {
        message,
        status: row::status(found, status)?,
        retry_count: row::get(found, retry_count, "retry_count")?,
        processed_at: row::optional_time(found, 14, "processed_at")?,
        error_message: row::text(found, error, "error_message")?,
        dead_reason: row::text(found, 16, "dead_reason")?,
        deliver_at: row::optional_time(found, 17, "deliver_at")?,
        retry_at: row::optional_time(found, 21, "due")?.filter(|_| owner.is_none()),
        holder: owner.zip(lease_end).map(holder),
        attempts: Vec::new(),
    })
}

/// Reads an attempt from nine columns, in the order of [`SELECT_ATTEMPTS`].
pub(super) fn read_attempt(found: &SqliteRow) -> Result<Attempt, DbError> {
    let word: &str = row::get(found, 4, "outcome")?;
    let outcome = OUTCOMES.into_iter().find(|outcome| outcome.as_str() == word);
    let instance = match row::get::<Option<&str>>(found, 6, "instance")? {
        Some(text) => Some(
            text.parse().map_err(|error| DbError::Corrupt(format!("column instance: {text:?} {error}")))?,
        ),
        None => None,
    };
    Ok(Attempt {
        number: row::get(found, 0, "number")?,
        node: NodeId(row::get::<i64>(found, 1, "node")?.cast_unsigned()),
        instance,
        started_at: row::time(found, 2, "started_at")?,
        duration_ms: row::get(found, 3, "duration_ms")?,
        outcome: outcome.ok_or_else(|| DbError::Corrupt(format!("column outcome: {word:?}")))?,
        http_status: row::get(found, 5, "http_status")?,
        error_class: row::text(found, 7, "error_class")?,
        response: row::text(found, 8, "response")?,
    })
}
