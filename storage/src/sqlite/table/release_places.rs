//! The table `release_places`: where held messages joined their ordering keys. For other messages, that is
//! their `seq`.

use std::collections::HashMap;
use std::sync::LazyLock;

use hub_core::id::MessageId;
use sqlx::SqliteConnection;

use crate::sqlite::bulk::{BulkStatement, bind_id};
use crate::sqlite::error::DbError;
use crate::sqlite::{column, migrations};

pub(in crate::sqlite) async fn insert(
    connection: &mut SqliteConnection,
    places: &[(MessageId, i64)],
) -> Result<(), DbError> {
    static INSERT: LazyLock<BulkStatement> = LazyLock::new(|| {
        BulkStatement::insert("writing places", "REPLACE INTO release_places", &["id", "place"])
    });

    INSERT.execute(connection, places, |query, (id, place)| bind_id(query, id).bind(*place)).await
}

pub(in crate::sqlite) async fn delete(
    connection: &mut SqliteConnection,
    ids: &[MessageId],
) -> Result<(), DbError> {
    static DELETE: LazyLock<BulkStatement> =
        LazyLock::new(|| BulkStatement::in_list("deleting places", "DELETE FROM release_places WHERE id"));

    DELETE.execute(connection, ids, bind_id).await
}

/// The first place of each message that exists, whether it was held or not.
pub(in crate::sqlite) async fn find(
    connection: &mut SqliteConnection,
    ids: &[MessageId],
) -> Result<HashMap<MessageId, i64>, DbError> {
    static ACCEPTED: LazyLock<BulkStatement> = LazyLock::new(|| {
        BulkStatement::in_list("reading places", "SELECT id, seq AS place FROM messages WHERE id")
    });
    static RELEASED: LazyLock<BulkStatement> = LazyLock::new(|| {
        BulkStatement::in_list("reading places", "SELECT id, place FROM release_places WHERE id")
    });

    let mut rows = ACCEPTED.fetch(connection, ids, bind_id).await?;
    if migrations::has_v0_4_schema(connection).await? {
        // In the map, a later row replaces an earlier one.
        rows.extend(RELEASED.fetch(connection, ids, bind_id).await?);
    }
    rows.iter().map(|row| Ok((column::message_id(row, "id")?, column::get(row, "place")?))).collect()
}
