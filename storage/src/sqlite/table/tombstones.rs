//! The table `tombstones`: the ids of the messages of sagas and schedules that the byte limit has taken.

use std::collections::HashSet;
use std::sync::LazyLock;

use hub_core::id::MessageId;
use hub_core::time::Timestamp;
use sqlx::SqliteConnection;

use crate::sqlite::bulk::{BulkStatement, bind_id};
use crate::sqlite::column;
use crate::sqlite::error::DbError;

/// Ids begin with the time, so the old rows come first.
const PRUNE: &str = "DELETE FROM tombstones WHERE id IN \
     (SELECT t.id FROM tombstones t WHERE t.id < ?1 AND t.trimmed_until <= ?2 ORDER BY t.id LIMIT +?3)";

pub(in crate::sqlite) async fn insert(
    connection: &mut SqliteConnection,
    ids: &[MessageId],
    trimmed_until: Timestamp,
) -> Result<(), DbError> {
    static INSERT: LazyLock<BulkStatement> = LazyLock::new(|| {
        BulkStatement::insert("writing tombstones", "REPLACE INTO tombstones", &["id", "trimmed_until"])
    });
    INSERT.execute(connection, ids, |query, id| bind_id(query, id).bind(trimmed_until.as_millis())).await
}

/// Those of the messages that have a tombstone.
pub(in crate::sqlite) async fn find(
    connection: &mut SqliteConnection,
    ids: &[MessageId],
) -> Result<HashSet<MessageId>, DbError> {
    static SELECT: LazyLock<BulkStatement> = LazyLock::new(|| {
        BulkStatement::in_list("reading tombstones", "SELECT t.id AS id FROM tombstones t WHERE t.id")
    });
    SELECT.fetch(connection, ids, bind_id).await?.iter().map(|row| column::message_id(row, "id")).collect()
}

/// Deletes up to `limit` tombstones of messages that had finished at `before`.
pub(in crate::sqlite) async fn prune(
    connection: &mut SqliteConnection,
    before: Timestamp,
    limit: u32,
) -> Result<(), DbError> {
    let pruned = sqlx::query(PRUNE)
        .bind(column::first_id_at(before))
        .bind(before.as_millis())
        .bind(limit)
        .execute(connection)
        .await;
    pruned.map(drop).map_err(DbError::sql("deleting old tombstones"))
}
