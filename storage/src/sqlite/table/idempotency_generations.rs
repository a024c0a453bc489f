//! The tables `idempotency_generations` and `idempotency_buckets`: the [index](crate::sqlite::idempotency) of
//! the idempotency keys. It is made from the keys, so a read leaves out damaged rows instead of failing.

use std::collections::HashMap;
use std::sync::LazyLock;

use futures::TryStreamExt as _;
use sqlx::SqliteConnection;
use sqlx::sqlite::SqliteRow;

use crate::sqlite::bulk::{BulkStatement, Query};
use crate::sqlite::checksum::Checksum;
use crate::sqlite::column;
use crate::sqlite::error::DbError;
use crate::sqlite::idempotency::{Bucket, BucketId, Generation};

fn generation_checksum(generation: &Generation, filter: &[u8]) -> u32 {
    let mut sum = Checksum::new();
    sum.int(generation.first_seq).int(generation.last_seq).int(generation.bucket_count.into()).bytes(filter).0
}

fn bucket_checksum(id: BucketId, bucket: &Bucket) -> u32 {
    Checksum::new().int(id.first_seq).int(id.number.into()).bytes(&bucket.0).0
}

fn read_generation(row: &SqliteRow) -> Option<Generation> {
    let filter = column::get(row, "filter").ok()?;
    let generation = Generation::from_parts(
        column::get(row, "first_seq").ok()?,
        column::get(row, "last_seq").ok()?,
        column::get(row, "bucket_count").ok()?,
        filter,
    )?;

    (column::get(row, "checksum").ok() == Some(generation_checksum(&generation, filter)))
        .then_some(generation)
}

fn read_bucket(row: &SqliteRow) -> Option<(BucketId, Bucket)> {
    let id =
        BucketId { first_seq: column::get(row, "first_seq").ok()?, number: column::get(row, "number").ok()? };
    let bucket = Bucket(column::get(row, "entries").ok()?);

    (column::get(row, "checksum").ok() == Some(bucket_checksum(id, &bucket))).then_some((id, bucket))
}

/// Oldest first.
pub(in crate::sqlite) async fn load(connection: &mut SqliteConnection) -> Result<Vec<Generation>, DbError> {
    const SELECT: &str = "SELECT g.first_seq AS first_seq, g.last_seq AS last_seq, g.bucket_count AS bucket_count, \
         g.checksum AS checksum, g.filter AS filter FROM idempotency_generations g ORDER BY g.first_seq";

    let mut generations = Vec::new();
    let mut rows = sqlx::query(SELECT).fetch(connection);
    while let Some(row) =
        rows.try_next().await.map_err(DbError::sql("reading the filters of idempotency keys"))?
    {
        match read_generation(&row) {
            Some(generation) => generations.push(generation),
            None => tracing::error!("a filter of idempotency keys is damaged and is being rebuilt"),
        }
    }
    Ok(generations)
}

pub(in crate::sqlite) async fn find_buckets(
    connection: &mut SqliteConnection,
    ids: &[BucketId],
) -> Result<HashMap<BucketId, Bucket>, DbError> {
    static SELECT: LazyLock<BulkStatement> = LazyLock::new(|| {
        let head = "SELECT b.first_seq AS first_seq, b.number AS number, b.checksum AS checksum, b.entries AS entries FROM (VALUES ";
        let tail = ") v CROSS JOIN idempotency_buckets b ON b.first_seq = v.column1 AND b.number = v.column2";
        BulkStatement::values("reading the index of idempotency keys", head.to_owned(), 2, tail)
    });

    let rows = SELECT.fetch(connection, ids, |query, id| query.bind(id.first_seq).bind(id.number)).await?;
    Ok(rows.iter().filter_map(read_bucket).collect())
}

/// Replaces what is left of a damaged generation. Its own row comes last, so that a crash never leaves one
/// without its buckets.
pub(in crate::sqlite) async fn insert(
    connection: &mut SqliteConnection,
    generation: &Generation,
    buckets: &[(BucketId, Bucket)],
) -> Result<(), DbError> {
    const DURING: &str = "writing the index of idempotency keys";
    static INSERT_BUCKETS: LazyLock<BulkStatement> = LazyLock::new(|| {
        let columns = ["first_seq", "number", "checksum", "entries"];
        BulkStatement::insert(DURING, "REPLACE INTO idempotency_buckets", &columns)
    });

    let bind = |query: Query, (id, bucket): &(BucketId, Bucket)| {
        query.bind(id.first_seq).bind(id.number).bind(bucket_checksum(*id, bucket)).bind(bucket.0.clone())
    };
    INSERT_BUCKETS.execute(connection, buckets, bind).await?;

    let filter = generation.filter_bytes();
    sqlx::query("REPLACE INTO idempotency_generations (first_seq, last_seq, bucket_count, checksum, filter) VALUES (?, ?, ?, ?, ?)")
        .bind(generation.first_seq)
        .bind(generation.last_seq)
        .bind(generation.bucket_count)
        .bind(generation_checksum(generation, &filter))
        .bind(filter)
        .execute(connection)
        .await
        .map_err(DbError::sql(DURING))?;
    Ok(())
}

/// Deletes the generations that begin at this row or earlier.
pub(in crate::sqlite) async fn delete_until(
    connection: &mut SqliteConnection,
    seq: i64,
) -> Result<(), DbError> {
    const DELETE: &str = "DELETE FROM idempotency_generations WHERE first_seq <= ?1; \
         DELETE FROM idempotency_buckets WHERE first_seq <= ?1";

    let done = sqlx::query(DELETE).bind(seq).execute(connection).await;
    done.map(drop).map_err(DbError::sql("deleting the index of old idempotency keys"))
}
