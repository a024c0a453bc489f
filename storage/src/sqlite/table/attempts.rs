//! The table `attempts`: the attempts to deliver each message, as they ended.

use std::collections::HashMap;
use std::sync::LazyLock;

use hub_core::id::{MessageId, NodeId};
use hub_core::message::{Attempt, AttemptOutcome};
use sqlx::SqliteConnection;
use sqlx::sqlite::SqliteRow;

use super::{assignments, select_list};
use crate::sqlite::bulk::{BulkStatement, Query, bind_id};
use crate::sqlite::column::{self, blob};
use crate::sqlite::error::DbError;

/// In the order of [`bind`].
pub(super) const COLUMNS: &[&str] = &[
    "id",
    "number",
    "node",
    "started_at",
    "duration_ms",
    "outcome",
    "http_status",
    "instance",
    "error_class",
    "response",
];

const OUTCOMES: [AttemptOutcome; 6] = [
    AttemptOutcome::Delivered,
    AttemptOutcome::Failed,
    AttemptOutcome::Rejected,
    AttemptOutcome::NotSent,
    AttemptOutcome::NoAnswer,
    AttemptOutcome::HubFault,
];

/// Selects all columns of an attempt `a`.
pub(in crate::sqlite) fn select_all() -> String {
    select_list("a", COLUMNS)
}

pub(in crate::sqlite) fn read(row: &SqliteRow) -> Result<Attempt, DbError> {
    let name: &str = column::get(row, "outcome")?;
    let outcome = OUTCOMES.into_iter().find(|outcome| outcome.into_str() == name);
    Ok(Attempt {
        number: column::get(row, "number")?,
        node: NodeId(column::unsigned(row, "node")?),
        instance: column::optional_parse(row, "instance")?,
        started_at: column::time(row, "started_at")?,
        duration_ms: column::get(row, "duration_ms")?,
        outcome: outcome.ok_or_else(|| DbError::Corrupt(format!("column outcome: {name:?}")))?,
        http_status: column::get(row, "http_status")?,
        error_class: column::optional_text(row, "error_class")?,
        response: column::optional_text(row, "response")?,
    })
}

/// The last attempt of each message that has one. Leaves out damaged rows, which a read of their message
/// reports.
pub(in crate::sqlite) async fn find_last(
    connection: &mut SqliteConnection,
    ids: &[MessageId],
) -> Result<HashMap<MessageId, Attempt>, DbError> {
    static SELECT: LazyLock<BulkStatement> = LazyLock::new(|| {
        let head = format!(
            "SELECT {} FROM attempts a WHERE a.number = (SELECT max(b.number) FROM attempts b WHERE b.id = a.id) AND a.id",
            select_all()
        );
        BulkStatement::in_list("reading attempts", &head)
    });

    let rows = SELECT.fetch(connection, ids, bind_id).await?;
    Ok(rows.iter().filter_map(|row| column::message_id(row, "id").ok().zip(read(row).ok())).collect())
}

/// The [number of snoozes](hub_core::port::Claimed::snoozes) of each message that has any.
pub(in crate::sqlite) async fn count_snoozes(
    connection: &mut SqliteConnection,
    ids: &[MessageId],
) -> Result<HashMap<MessageId, u32>, DbError> {
    static SELECT: LazyLock<BulkStatement> = LazyLock::new(|| {
        let head = format!(
            "SELECT s.id AS id, s.number - (SELECT count(*) FROM attempts a WHERE a.id = s.id AND a.number < s.number) \
             AS snoozes FROM attempts s WHERE s.error_class = '{}' AND s.id",
            Attempt::SNOOZED
        );
        BulkStatement::in_list("counting snoozes", &head)
    });

    let rows = SELECT.fetch(connection, ids, bind_id).await?;
    rows.iter().map(|row| Ok((column::message_id(row, "id")?, column::get(row, "snoozes")?))).collect()
}

fn bind(query: Query, id: MessageId, attempt: &Attempt) -> Query {
    let Attempt {
        number,
        node,
        instance,
        started_at,
        duration_ms,
        outcome,
        http_status,
        error_class,
        response,
    } = attempt;
    query
        .bind(blob(id))
        .bind(i64::from(*number))
        .bind(node.0.cast_signed())
        .bind(started_at.as_millis())
        .bind(i64::from(*duration_ms))
        .bind(outcome.into_str())
        .bind(http_status.map(i64::from))
        .bind(instance.as_ref().map(|instance| instance.as_str().to_owned()))
        .bind(error_class.clone())
        .bind(response.clone())
}

pub(in crate::sqlite) async fn upsert(
    connection: &mut SqliteConnection,
    attempts: &[(MessageId, Attempt)],
) -> Result<(), DbError> {
    static UPSERT: LazyLock<BulkStatement> =
        LazyLock::new(|| BulkStatement::insert("writing attempts", "REPLACE INTO attempts", COLUMNS));
    UPSERT.execute(connection, attempts, |query, (id, attempt)| bind(query, *id, attempt)).await
}

/// Deletes the stored snoozes of the messages that have a new one among `attempts`.
pub(in crate::sqlite) async fn delete_replaced_snoozes(
    connection: &mut SqliteConnection,
    attempts: &[(MessageId, Attempt)],
) -> Result<(), DbError> {
    static DELETE: LazyLock<BulkStatement> = LazyLock::new(|| {
        let head = format!("DELETE FROM attempts WHERE error_class = '{}' AND id", Attempt::SNOOZED);
        BulkStatement::in_list("deleting earlier snoozes", &head)
    });

    let ids: Vec<MessageId> =
        attempts.iter().filter(|(_, attempt)| attempt.is_snooze()).map(|(id, _)| *id).collect();
    if ids.is_empty() {
        return Ok(());
    }
    DELETE.execute(connection, ids.as_slice(), bind_id).await
}

/// Removes the responses to the attempts of these messages, unless [`Attempt::is_fan_out`] holds.
pub(in crate::sqlite) async fn erase(
    connection: &mut SqliteConnection,
    ids: &[MessageId],
) -> Result<(), DbError> {
    static ERASE: LazyLock<BulkStatement> = LazyLock::new(|| {
        let head = "UPDATE attempts SET response = NULL \
             WHERE NOT (outcome = 'delivered' AND node <> 0 AND instance IS NULL) AND id";
        BulkStatement::in_list("erasing responses", head)
    });
    ERASE.execute(connection, ids, bind_id).await
}

/// Overwrites an attempt with what another node has. It adds no row: that node may have applied more of the
/// log.
pub(in crate::sqlite) async fn overwrite(
    connection: &mut SqliteConnection,
    id: MessageId,
    attempt: &Attempt,
) -> sqlx::Result<()> {
    static OVERWRITE: LazyLock<String> =
        LazyLock::new(|| format!("UPDATE attempts SET {} WHERE id = ? AND number = ?", assignments(COLUMNS)));
    let query = bind(sqlx::query(OVERWRITE.as_str()), id, attempt).bind(blob(id)).bind(attempt.number);
    query.execute(connection).await.map(drop)
}
