//! The table `pending_compaction`: since when the file may hold erased content. It describes the file, not
//! the replicated state, so each node clears it by itself, and a snapshot carries it along with the file's
//! unused space.

use hub_core::time::Timestamp;
use sqlx::SqliteConnection;

use crate::sqlite::error::DbError;

pub(in crate::sqlite) async fn read(connection: &mut SqliteConnection) -> Result<Option<Timestamp>, DbError> {
    let since = sqlx::query_scalar("SELECT since FROM pending_compaction").fetch_optional(connection).await;
    Ok(since.map_err(DbError::sql("reading the pending compaction"))?.map(Timestamp::from_millis))
}

pub(in crate::sqlite) async fn write(
    connection: &mut SqliteConnection,
    since: Timestamp,
) -> Result<(), DbError> {
    let query =
        sqlx::query("REPLACE INTO pending_compaction (one, since) VALUES (1, ?)").bind(since.as_millis());
    query.execute(connection).await.map(drop).map_err(DbError::sql("writing the pending compaction"))
}

pub(in crate::sqlite) async fn clear(connection: &mut SqliteConnection) -> Result<(), DbError> {
    let cleared = sqlx::query("DELETE FROM pending_compaction").execute(connection).await;
    cleared.map(drop).map_err(DbError::sql("clearing the pending compaction"))
}
