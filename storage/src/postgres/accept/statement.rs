//! The statement that inserts accepted messages.

use std::collections::HashSet;
use std::sync::LazyLock;
use std::time::Instant;

use sqlx::PgConnection;
use uuid::Uuid;

use super::batch::PendingRow;
use crate::postgres::error::{PgError, with_deadline};
use crate::postgres::tables::held::{self, HoldRow};
use crate::postgres::tables::messages::{self, MessageRow};
use crate::postgres::tables::{PgQuery, array};
use crate::postgres::{Ports, clock_offset, row, text};

static INSERT: LazyLock<String> = LazyLock::new(|| {
    let first_array = 13;
    format!(
        include_str!("../sql/insert.sql"),
        message_arrays = messages::COLUMNS.arrays(first_array),
        message_values = messages::COLUMNS.values("u"),
        message_columns = messages::COLUMNS.names(),
        hold_arrays = held::COLUMNS.arrays(messages::COLUMNS.end(first_array)),
        hold_values = held::COLUMNS.values("u"),
        hold_columns = held::COLUMNS.names(),
    )
});

fn insert_query(rows: &[&PendingRow], ports: &Ports, shard: i64) -> PgQuery {
    let message_rows: Vec<MessageRow<'_>> = rows.iter().map(|row| MessageRow::from(&row.message)).collect();
    let hold_rows: Vec<HoldRow<'_>> = rows
        .iter()
        .map(|row| HoldRow::new(row.message.hold.as_ref(), row.message.extras.as_deref()))
        .collect();
    let cause = |row: &PendingRow| row.is_dead_letter.then(|| row.message.dead_letter_cause());
    let now = ports.clock.moment();
    let query = sqlx::query(INSERT.as_str())
        .bind(ports.node.0.cast_signed())
        .bind(shard)
        .bind(now.date.as_millis())
        .bind(clock_offset::cluster_lead(now))
        .bind(array(rows, |row| row.message.idempotency.as_ref().map(|key| text::escape(&key.caller))))
        .bind(array(rows, |row| row.message.idempotency.as_ref().map(|key| text::escape(&key.key))))
        .bind(array(rows, |row| row.message.idempotency.as_ref().map(|key| key.fingerprint.0.as_slice())))
        .bind(array(rows, |row| row.claim_duration.map(row::millis)))
        .bind(array(rows, |row| row.publish_grace.map(row::millis)))
        .bind(array(&message_rows, MessageRow::may_have_invalid_jsonb))
        .bind(array(rows, |row| cause(row).map(|(reason, _)| reason.into_str())))
        .bind(array(rows, |row| cause(row).map(|(_, error)| error)));
    let query = messages::bind(query, &message_rows);
    held::bind(query, &hold_rows)
}

/// Inserts rows and updates the counters in `shard`. Returns the ids that were new.
pub(super) async fn insert(
    connection: &mut PgConnection,
    rows: impl Iterator<Item = &PendingRow>,
    ports: &Ports,
    shard: i64,
    deadline: Instant,
) -> Result<HashSet<Uuid>, PgError> {
    let query = insert_query(&rows.collect::<Vec<_>>(), ports, shard);
    let inserted = with_deadline("writing messages", deadline, query.fetch_all(connection)).await?;
    inserted.iter().map(row::scalar).collect()
}
