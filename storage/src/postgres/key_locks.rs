//! Ends key locks. A strict dead letter (`sql/finish.sql`) or a late ack (`sql/ack.sql`) leaves one, and its
//! key gets no new head while it exists.

use std::time::Instant;

use hub_core::id::MessageId;
use sqlx::PgConnection;

use super::error::{PgError, with_deadline};
use super::inner::Inner;
use super::promoter;
use super::tables::array;

/// Ends the lock of each message in `$2`, and moves its successor in `$3` to the front of the same key.
pub(super) const UNLOCK: &str = concat!(
    "WITH picked AS MATERIALIZED (SELECT * FROM unnest($2::uuid[], $3::uuid[]) AS u(id, successor)),\n",
    include_str!("sql/unlock_keys.sql"),
    "UPDATE deliveries d SET place = $4 FROM gone g JOIN picked p ON p.id = g.id WHERE d.id = ANY (ARRAY[p.successor]) \
     AND (g.target = d.target AND g.ordering_key = d.ordering_key) IS TRUE"
);

pub(super) const EXPIRE: &str = concat!(
    "WITH picked AS MATERIALIZED (SELECT l.id FROM key_locks l WHERE l.expires_at <= (SELECT hub_now()) \
     LIMIT $2 FOR UPDATE SKIP LOCKED),\n",
    include_str!("sql/unlock_keys.sql"),
    "SELECT id FROM gone"
);

const UNLOCK_ACKED: &str = "DELETE FROM key_locks WHERE id = ANY ($1) AND attempt IS NOT NULL RETURNING id";

/// Lower than every other place. The list of a key keeps `i64::MIN` for its head.
const FRONT_PLACE: i64 = i64::MIN + 1;

/// Ends the lock of each dead letter that has one. Its successor, which this transaction has put at the end
/// of the key, then takes its place.
pub(super) async fn unlock(
    connection: &mut PgConnection,
    letters: &[(MessageId, Option<MessageId>)],
    shard: i64,
    deadline: Instant,
) -> Result<(), PgError> {
    if letters.is_empty() {
        return Ok(());
    }

    let query = sqlx::query(UNLOCK)
        .bind(shard)
        .bind(array(letters, |(dead, _)| dead.0))
        .bind(array(letters, |(_, successor)| successor.map(|id| id.0)))
        .bind(FRONT_PLACE);
    with_deadline("unlocking ordering keys", deadline, query.execute(connection)).await.map(drop)
}

/// Ends the locks that waited for the last holders of these messages.
pub(super) async fn unlock_acked(inner: &Inner, ids: &[MessageId], deadline: Instant) -> Result<(), PgError> {
    if ids.is_empty() {
        return Ok(());
    }

    let query = sqlx::query(UNLOCK_ACKED).bind(array(ids, |id| id.0));
    if !inner.work.write("unlocking ordering keys", deadline, query).await?.is_empty() {
        promoter::promote(inner, deadline).await;
    }
    Ok(())
}

/// Ends up to `limit` expired locks, and returns how many.
pub(super) async fn expire(inner: &Inner, limit: i64, deadline: Instant) -> Result<u64, PgError> {
    let shard = inner.shards.acquire();
    let query = sqlx::query(EXPIRE).bind(shard.number).bind(limit);
    let expired = inner.work.write("ending key locks", deadline, query).await?;
    inner.shards.release(shard);

    if !expired.is_empty() {
        promoter::promote(inner, deadline).await;
    }
    Ok(expired.len() as u64)
}
