//! Reads messages by their ids, for delivery or display, and reports those that are damaged.

use std::collections::{BTreeMap, HashMap};
use std::sync::LazyLock;

use hub_core::id::{MessageId, NodeId};
use hub_core::message::{ClaimHolder, ClaimSummary, Message, Record, Summary};
use hub_core::time::Timestamp;
use sqlx::SqliteConnection;
use sqlx::sqlite::SqliteRow;

use super::bulk::{BulkStatement, bind_id};
use super::column::{self, blob};
use super::damaged::DamagedMessages;
use super::error::DbError;
use super::table::messages::{self, read_message, readable_id};
use super::table::{attempts, prefixed_list, select_list};

static SELECT_MESSAGES: LazyLock<BulkStatement> = LazyLock::new(|| {
    let head = format!("SELECT {} FROM messages m WHERE m.id", messages::select_message());
    BulkStatement::in_list("reading messages", &head)
});

/// Selects what [`read_record`] reads.
static SELECT_RECORDS: LazyLock<BulkStatement> = LazyLock::new(|| {
    let state = ["status", "retry_count", "error_message", "processed_at", "dead_reason", "deliver_at"];
    let delivery = ["status", "retry_count", "error_message", "due", "owner", "lease_end"];
    let head = format!(
        "SELECT {}, {}, {} FROM messages m LEFT JOIN deliveries d ON d.id = m.id WHERE m.id",
        messages::select_message(),
        select_list("m", &state),
        prefixed_list("d", &delivery)
    );
    BulkStatement::in_list("reading messages", &head)
});

/// Selects what [`read_summary`] reads.
static SELECT_SUMMARIES: LazyLock<BulkStatement> = LazyLock::new(|| {
    let head = format!(
        "SELECT {}, coalesce(d.status, m.status) AS status, coalesce(d.attempt, m.attempt) AS attempt, \
         coalesce(d.retry_count, m.retry_count) AS retry_count, m.ordering_key IS NOT NULL AS has_ordering_key, \
         coalesce(d.may_have_arrived, m.may_have_arrived) AS may_have_arrived, {} \
         FROM messages m LEFT JOIN deliveries d ON d.id = m.id WHERE m.id",
        select_list(
            "m",
            &["id", "sender_service", "target_service", "created_at", "expires_at", "max_retries", "extras"]
        ),
        select_list("d", &["owner", "claimed_at"])
    );
    BulkStatement::in_list("reading the states of messages", &head)
});

static SELECT_ATTEMPTS: LazyLock<String> = LazyLock::new(|| {
    format!("SELECT {} FROM attempts a WHERE a.id = ? ORDER BY a.number", attempts::select_all())
});

fn read_record(row: &SqliteRow) -> Result<Record, DbError> {
    let message = read_message(row)?;
    let owner = column::get::<Option<i64>>(row, "d.owner")?;
    let lease_end = column::optional_time(row, "d.lease_end")?;
    let holder = |(owner, until): (i64, _)| ClaimHolder { node: NodeId(owner.cast_unsigned()), until };
    // While a message has a delivery row, that row has its state.
    let (status, retry_count, error_message) = match column::get::<Option<&str>>(row, "d.status")? {
        Some(_) => ("d.status", "d.retry_count", "d.error_message"),
        None => ("status", "retry_count", "error_message"),
    };
    Ok(Record {
        message,
        status: column::parse(row, status)?,
        retry_count: column::get(row, retry_count)?,
        processed_at: column::optional_time(row, "processed_at")?,
        error_message: column::optional_text(row, error_message)?,
        dead_reason: column::optional_text(row, "dead_reason")?,
        deliver_at: column::optional_time(row, "deliver_at")?,
        retry_at: column::optional_time(row, "d.due")?.filter(|due| owner.is_none() && *due < Timestamp::MAX),
        holder: owner.zip(lease_end).map(holder),
        attempts: Vec::new(),
    })
}

/// Reads those of `ids` that exist and are intact, by id. Damaged ones are omitted and recorded in `damaged`,
/// so that they do not hold up the others.
pub(super) async fn messages(
    connection: &mut SqliteConnection,
    ids: &[MessageId],
    damaged: &DamagedMessages,
) -> Result<HashMap<MessageId, Message>, DbError> {
    let rows = SELECT_MESSAGES.fetch(connection, ids, bind_id).await?;
    let intact = |row: &SqliteRow| match read_message(row) {
        Ok(message) => Some((message.id, message)),
        Err(error) => {
            if let Some(id) = readable_id(row) {
                damaged.report(id, &error);
            }
            None
        }
    };
    Ok(rows.iter().filter_map(intact).collect())
}

/// Reads those of `ids` that exist and are intact, in any order and without attempts. If some are damaged,
/// records them in `damaged` and returns their errors.
pub(super) async fn records(
    connection: &mut SqliteConnection,
    ids: &[MessageId],
    damaged: &DamagedMessages,
) -> Result<(Vec<Record>, BTreeMap<MessageId, DbError>), DbError> {
    let rows = SELECT_RECORDS.fetch(connection, ids, bind_id).await?;
    let mut intact = Vec::with_capacity(rows.len());
    let mut damage = BTreeMap::new();
    for row in &rows {
        match (read_record(row), readable_id(row)) {
            (Ok(record), _) => intact.push(record),
            (Err(error), Some(id)) => {
                damaged.report(id, &error);
                damage.insert(id, error);
            }
            (Err(error), None) => return Err(error),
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
    if let Some(error) = damage.into_values().next() {
        return Err(error);
    }
    let Some(mut record) = found.pop() else { return Ok(None) };
    let attempts = sqlx::query(SELECT_ATTEMPTS.as_str()).bind(blob(id)).fetch_all(connection).await;
    let attempts: Result<_, _> =
        attempts.map_err(DbError::sql("reading attempts"))?.iter().map(attempts::read).collect();
    record.attempts = attempts.inspect_err(|error| damaged.report(id, error))?;
    Ok(Some(record))
}

fn read_summary(row: &SqliteRow) -> Result<Summary, DbError> {
    let owner = column::get::<Option<i64>>(row, "owner")?.map(|owner| NodeId(owner.cast_unsigned()));
    let claimed_at = column::optional_time(row, "claimed_at")?;
    Ok(Summary {
        sender: column::parse(row, "sender_service")?,
        target: column::parse(row, "target_service")?,
        created_at: column::time(row, "created_at")?,
        expires_at: column::optional_time(row, "expires_at")?,
        status: column::parse(row, "status")?,
        attempt: column::get(row, "attempt")?,
        claim: owner.zip(claimed_at).map(|(owner, claimed_at)| ClaimSummary { owner, claimed_at }),
        retry_count: column::get(row, "retry_count")?,
        max_retries: column::get(row, "max_retries")?,
        has_unanswered_attempt: column::get(row, "may_have_arrived")?,
        has_ordering_key: column::get(row, "has_ordering_key")?,
        extras: column::extras(row, "extras")?,
    })
}

/// Reads the summaries of those of `ids` that exist, by id.
pub(super) async fn summaries(
    connection: &mut SqliteConnection,
    ids: &[MessageId],
) -> Result<HashMap<MessageId, Summary>, DbError> {
    let rows = SELECT_SUMMARIES.fetch(connection, ids, bind_id).await?;
    rows.iter().map(|row| Ok((column::message_id(row, "id")?, read_summary(row)?))).collect()
}
