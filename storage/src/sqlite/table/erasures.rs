//! The table `erasures`: the messages that are erased.

use std::sync::LazyLock;

use hub_core::id::MessageId;
use hub_core::time::Timestamp;
use sqlx::SqliteConnection;

use crate::sqlite::bulk::{BulkStatement, bind_id};
use crate::sqlite::column::blob;
use crate::sqlite::error::DbError;
use crate::sqlite::migrations;

/// A message that was erased before keeps its time.
pub(in crate::sqlite) async fn insert(
    connection: &mut SqliteConnection,
    ids: &[MessageId],
    at: Timestamp,
) -> Result<(), DbError> {
    static INSERT: LazyLock<BulkStatement> = LazyLock::new(|| {
        BulkStatement::insert("recording erasures", "INSERT OR IGNORE INTO erasures", &["id", "erased_at"])
    });

    INSERT.execute(connection, ids, |query, id| bind_id(query, id).bind(at.as_millis())).await
}

pub(in crate::sqlite) async fn delete(
    connection: &mut SqliteConnection,
    ids: &[MessageId],
) -> Result<(), DbError> {
    static DELETE: LazyLock<BulkStatement> =
        LazyLock::new(|| BulkStatement::in_list("deleting erasures", "DELETE FROM erasures WHERE id"));

    DELETE.execute(connection, ids, bind_id).await
}

/// When the message was erased, if it was.
pub(in crate::sqlite) async fn find(
    connection: &mut SqliteConnection,
    id: MessageId,
) -> Result<Option<Timestamp>, DbError> {
    if !migrations::has_v0_4_schema(connection).await? {
        return Ok(None);
    }

    let query = sqlx::query_scalar("SELECT erased_at FROM erasures WHERE id = ?").bind(blob(id));
    let millis = query.fetch_optional(connection).await.map_err(DbError::sql("reading an erasure"))?;
    Ok(millis.map(Timestamp::from_millis))
}
