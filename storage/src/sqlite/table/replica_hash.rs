//! The table `replica_hash`: one row with the rolling hash of the entries up to the applied mark.

use sqlx::SqliteConnection;

use crate::sqlite::checksum::Checksum;
use crate::sqlite::column;
use crate::sqlite::error::DbError;

fn checksum(hash: i64) -> i64 {
    Checksum::new().int(hash).0.into()
}

pub(in crate::sqlite) async fn read(connection: &mut SqliteConnection) -> Result<Option<u64>, DbError> {
    let row = sqlx::query("SELECT hash, checksum FROM replica_hash").fetch_optional(connection).await;
    let Some(row) = row.map_err(DbError::sql("reading the replica's hash"))? else { return Ok(None) };

    let hash: i64 = column::get(&row, "hash")?;
    if column::get::<i64>(&row, "checksum")? != checksum(hash) {
        return Err(DbError::Corrupt("the replica's hash does not match its checksum".to_owned()));
    }
    Ok(Some(hash.cast_unsigned()))
}

pub(in crate::sqlite) async fn write(connection: &mut SqliteConnection, hash: u64) -> Result<(), DbError> {
    let hash = hash.cast_signed();
    let query = sqlx::query("REPLACE INTO replica_hash (one, hash, checksum) VALUES (1, ?, ?)");
    let written = query.bind(hash).bind(checksum(hash)).execute(connection).await;
    written.map(drop).map_err(DbError::sql("writing the replica's hash"))
}
