//! The periodic sweep of expired and too old messages, old keys, and data past its retention. Every node
//! sweeps, but skips rows that another is processing.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use hub_core::id::ServiceName;
use hub_core::message::DeadReason;
use hub_core::port::{StoreError, SweepReport};
use sqlx::postgres::PgRow;

use super::broker_publisher::DeadLetterNotice;
use super::claim;
use super::error::PgError;
use super::inner::Inner;
use super::retention::{prune, reclaim_partitions};
use super::{key_locks, promoter, row};

pub(super) const TARGETS_WITH_EXPIRED: &str = "SELECT DISTINCT e.target FROM (SELECT d.target FROM deliveries d \
     WHERE d.owner IS NULL AND d.ends_at > '-infinity' AND d.ends_at <= hub_now() ORDER BY d.ends_at, d.id LIMIT $1) e";
pub(super) const EXPIRE_WAITING: &str = include_str!("sql/expire_waiting.sql");
pub(super) const EXPIRE_HELD: &str = include_str!("sql/expire_held.sql");
pub(super) const PRUNE_KEYS: &str = "WITH old AS MATERIALIZED (SELECT k.caller, k.key FROM idempotency k \
      WHERE k.stored_at <= hub_now() - interval '24 hours' ORDER BY k.stored_at LIMIT $1 FOR UPDATE SKIP LOCKED), \
     gone AS (DELETE FROM idempotency k USING old o WHERE k.caller = ANY (ARRAY[o.caller]) AND k.key = ANY (ARRAY[o.key]) RETURNING 1) \
     SELECT count(*) FROM gone";
/// The next expiry, and the current time on the same clock.
pub(super) const NEXT_EXPIRY: &str = "SELECT hub_millis(hub_now()) AS now, least((SELECT hub_millis(d.ends_at) FROM deliveries d WHERE d.owner IS NULL \
     AND d.ends_at > '-infinity' ORDER BY d.ends_at LIMIT 1), (SELECT hub_millis(h.expires_at) FROM held h \
     WHERE h.expires_at > '-infinity' ORDER BY h.expires_at LIMIT 1)) AS next";

/// Runs one sweep, as described by the port.
pub(super) async fn sweep(
    inner: &Inner,
    registered: &(dyn for<'t> Fn(&'t ServiceName) -> bool + Send + Sync),
    retention: Duration,
    limit: u32,
    deadline: Instant,
) -> Result<SweepReport, StoreError> {
    run(inner, registered, retention, limit, deadline).await.map_err(PgError::into_read_error)
}

/// Reads the column `count` of the first row.
fn read_count(rows: &[PgRow]) -> Result<u64, PgError> {
    let Some(row) = rows.first() else { return Ok(0) };
    Ok(u64::try_from(row::get::<i64>(row, "count")?).unwrap_or(0))
}

async fn run(
    inner: &Inner,
    registered: &(dyn for<'t> Fn(&'t ServiceName) -> bool + Send + Sync),
    retention: Duration,
    limit: u32,
    deadline: Instant,
) -> Result<SweepReport, PgError> {
    let pool = &inner.work;
    let max_rows = i64::from(limit);
    claim::expire_claims(inner, deadline).await?;
    let locks = key_locks::expire(inner, max_rows, deadline).await?;
    let (expired, dead) = expire_messages(inner, registered, max_rows, deadline).await?;
    let dead_lettered = dead.iter().map(|(_, _, count)| count).sum();
    let query = sqlx::query(EXPIRE_HELD).bind(max_rows);
    let held = read_count(&pool.write("ending held messages", deadline, query).await?)?;

    let pruned = prune(inner, retention, limit, deadline).await?;
    let keys = pool.write("deleting old keys", deadline, sqlx::query(PRUNE_KEYS).bind(max_rows)).await?;
    let keys = read_count(&keys)?;
    reclaim_partitions(inner, retention, deadline).await?;

    let now = inner.ports.clock.now();
    let rows = pool.read("looking for the next expiry", deadline, || sqlx::query(NEXT_EXPIRY)).await?;
    let mut next = None;
    if let Some(row) = rows.first() {
        let database_now = row::time(row, "now")?;
        next = row::optional_time(row, "next")?.map(|at| now.plus(at.since(database_now)));
    }
    let full = |count: u64| count >= u64::from(limit);
    let more = limit > 0
        && (full(expired + dead_lettered) || full(held) || full(locks) || pruned.more || full(keys));
    Ok(SweepReport { expired: expired + held, dead_lettered, dead, pruned: pruned.count.into(), more, next })
}

/// Messages that became dead letters, by target and reason.
type DeadLetterCounts = Vec<(ServiceName, DeadReason, u64)>;

/// Ends messages whose time is over; returns how many expired, and those that became dead letters.
async fn expire_messages(
    inner: &Inner,
    registered: &(dyn for<'t> Fn(&'t ServiceName) -> bool + Send + Sync),
    max_rows: i64,
    deadline: Instant,
) -> Result<(u64, DeadLetterCounts), PgError> {
    let during = "ending messages";
    let rows = inner.work.read(during, deadline, || sqlx::query(TARGETS_WITH_EXPIRED).bind(max_rows)).await?;
    let targets = rows.iter().map(|row| row::service(row, "target")).collect::<Result<Vec<_>, _>>()?;
    if targets.is_empty() {
        return Ok((0, DeadLetterCounts::new()));
    }
    let unregistered: Vec<&str> =
        targets.iter().filter(|target| !registered(target)).map(ServiceName::as_str).collect();
    let names: Vec<&str> = targets.iter().map(ServiceName::as_str).collect();
    let shard = inner.shards.acquire();
    let query = sqlx::query(EXPIRE_WAITING).bind(max_rows).bind(unregistered).bind(shard.number).bind(names);
    let rows = inner.work.write(during, deadline, query).await?;
    inner.shards.release(shard);
    promoter::promote(inner, deadline).await;
    let notices = rows
        .iter()
        .filter_map(|row| read_dead_letter_notice(row).transpose())
        .collect::<Result<Vec<_>, _>>()?;
    let expired = (rows.len() - notices.len()) as u64;
    let mut dead: HashMap<(ServiceName, DeadReason), u64> = HashMap::new();
    for DeadLetterNotice { target, reason, .. } in &notices {
        *dead.entry((target.clone(), *reason)).or_default() += 1;
    }
    if let Some(publisher) = inner.ports.publisher.as_ref().filter(|_| !notices.is_empty()) {
        publisher.publish_dead_letters(notices);
    }
    Ok((expired, dead.into_iter().map(|((target, reason), count)| (target, reason, count)).collect()))
}

/// The dead letter that a message became; `None` if it expired.
fn read_dead_letter_notice(row: &PgRow) -> Result<Option<DeadLetterNotice>, PgError> {
    let reason = match row::get::<Option<&str>>(row, "reason")? {
        None => return Ok(None),
        Some(text) if text == DeadReason::NoTarget.into_str() => DeadReason::NoTarget,
        Some(_) => DeadReason::TooOld,
    };
    Ok(Some(DeadLetterNotice {
        id: row::message_id(row, "id")?,
        target: row::service(row, "target")?,
        reason,
    }))
}
