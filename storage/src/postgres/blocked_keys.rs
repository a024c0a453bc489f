//! Finds the ordering keys that make no progress.

use hub_core::id::{MessageId, ServiceName};
use hub_core::message::{BlockedKey, BlockedKeyCount};
use hub_core::time::Timestamp;

use super::error::PgError;
use super::inner::Inner;
use super::row;

pub(super) const LIST: &str = concat!(
    include_str!("sql/blocked_keys.sql"),
    "SELECT b.ordering_key, b.id, b.cause, b.attempt, b.blocked_for, b.remaining, (SELECT count(*) FROM (SELECT FROM deliveries n \
      WHERE n.target = b.target AND n.ordering_key = b.ordering_key AND n.own_due IS NOT NULL LIMIT $4) AS w)::int4 AS waiting \
     FROM (SELECT * FROM blocked WHERE target = $2 ORDER BY blocked_for DESC, id LIMIT $3) AS b ORDER BY blocked_for DESC, id"
);

pub(super) const COUNT: &str = concat!(
    include_str!("sql/blocked_keys.sql"),
    "SELECT target, count(*)::int4 AS keys, count(*) FILTER (WHERE cause = 'dead_letter')::int4 AS dead_letters, \
     max(blocked_for) AS longest FROM blocked GROUP BY target ORDER BY target"
);

/// The blocked keys of a target, longest first.
pub(super) async fn list(
    inner: &Inner,
    target: &ServiceName,
    limit: u32,
) -> Result<Vec<BlockedKey>, PgError> {
    let query = || {
        sqlx::query(LIST)
            .bind(row::millis(BlockedKey::MIN_WAIT))
            .bind(target.as_str())
            .bind(i64::from(limit))
            .bind(i64::from(BlockedKey::MAX_COUNTED))
    };
    let rows = inner.reads.read("listing blocked keys", inner.default_deadline(), query).await?;

    let now = inner.ports.clock.now().as_millis();
    let read = |row| {
        Ok(BlockedKey {
            key: row::get(row, "ordering_key")?,
            head: row::message_id(row, "id")?,
            cause: row::parsed(row, "cause")?,
            attempt: row::get::<Option<i32>>(row, "attempt")?.map(i32::cast_unsigned),
            blocked_for: row::duration(row, "blocked_for")?,
            until: row::get::<Option<i64>>(row, "remaining")?
                .map(|millis| Timestamp::from_millis(now + millis)),
            waiting: row::count(row, "waiting")?,
        })
    };
    rows.iter().map(read).collect()
}

pub(super) async fn late_acked(inner: &Inner) -> Result<Vec<MessageId>, PgError> {
    let query = || sqlx::query("SELECT id FROM key_locks WHERE attempt IS NOT NULL");
    let rows = inner.reads.read("listing late acks", inner.default_deadline(), query).await?;
    rows.iter().map(|row| row::message_id(row, "id")).collect()
}

pub(super) async fn count(inner: &Inner) -> Result<Vec<BlockedKeyCount>, PgError> {
    let query = || sqlx::query(COUNT).bind(row::millis(BlockedKey::MIN_WAIT));
    let rows = inner.reads.read("counting blocked keys", inner.default_deadline(), query).await?;

    let read = |row| {
        Ok(BlockedKeyCount {
            target: row::service(row, "target")?,
            keys: row::count(row, "keys")?,
            dead_letters: row::count(row, "dead_letters")?,
            longest: row::duration(row, "longest")?,
        })
    };
    rows.iter().map(read).collect()
}
