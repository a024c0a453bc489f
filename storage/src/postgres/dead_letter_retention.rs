//! Reads the sizes of dead letters, and deletes those that are too old.

use std::time::{Duration, Instant};

use hub_core::id::{MessageId, ServiceName};
use uuid::Uuid;

use super::error::PgError;
use super::inner::Inner;
use super::pool_handle::PoolHandle;
use super::row;

/// Measures the columns as they are stored. To measure the texts themselves, the server would have to
/// decompress large ones.
pub(super) const SELECT_SIZES: &str = "SELECT e.id, pg_column_size(m.content)::int8 + coalesce(pg_column_size(m.metadata_text), 0) AS bytes \
     FROM endings e JOIN messages m ON m.id = ANY (ARRAY[e.id]) \
     WHERE e.status = 'dead_letter' AND (e.target, e.id) >= ($1, '00000000-0000-0000-0000-000000000000') \
      AND (e.target, e.id) < ($1, $2::uuid) \
      AND (SELECT l.id FROM key_locks l WHERE l.id = e.id) IS NULL ORDER BY e.target DESC, e.id DESC LIMIT $3";
/// Deletes those that died at least $3 milliseconds ago. No message is accepted after it has died, so the age
/// limits the ids, too.
pub(super) const DROP_OLDER: &str = concat!(
    "WITH old AS MATERIALIZED (SELECT e.id FROM endings e \
      WHERE (e.status, e.id) >= ('dead_letter', '00000000-0000-0000-0000-000000000000') \
      AND (e.status, e.id) <= ('dead_letter', hub_id_at(hub_now() - $3 * interval '1 millisecond' + interval '61 seconds')) \
      AND e.ended_at <= hub_now() - $3 * interval '1 millisecond' \
      AND (SELECT l.id FROM key_locks l WHERE l.id = e.id) IS NULL ORDER BY e.status, e.id LIMIT $1),\n",
    include_str!("sql/drop_dead_letters.sql")
);

/// The sizes of dead letters; see the port.
pub(super) async fn sizes(
    pool: &PoolHandle,
    target: &ServiceName,
    before: Option<MessageId>,
    limit: u32,
    deadline: Instant,
) -> Result<Vec<(MessageId, u64)>, PgError> {
    let before = before.map_or(Uuid::max(), |id| id.0);
    let query =
        || sqlx::query(SELECT_SIZES).bind(target.as_str().to_owned()).bind(before).bind(i64::from(limit));
    let rows = pool.read("adding up dead letters", deadline, query).await?;
    let size = |row| Ok(row::get::<i64>(row, "bytes")?.cast_unsigned());
    rows.iter().map(|row| Ok((row::message_id(row, "id")?, size(row)?))).collect()
}

/// Deletes dead letters; see the port.
pub(super) async fn drop_dead_letters(
    inner: &Inner,
    age: Duration,
    limit: u32,
    deadline: Instant,
) -> Result<Vec<(ServiceName, u64)>, PgError> {
    let shard = inner.shards.acquire();
    let query = sqlx::query(DROP_OLDER).bind(i64::from(limit)).bind(shard.number).bind(row::millis(age));
    let rows = inner.work.write("deleting old dead letters", deadline, query).await?;
    inner.shards.release(shard);
    let count = |row| Ok(row::get::<i64>(row, "count")?.cast_unsigned());
    rows.iter().map(|row| Ok((row::service(row, "target_service")?, count(row)?))).collect()
}
