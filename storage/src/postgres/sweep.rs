//! The periodic sweep of expired and too old messages, old keys, and data past its retention. Every node sweeps, but skips
//! rows that another is processing.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use hub_core::delivery::DeadReason;
use hub_core::id::ServiceName;
use hub_core::port::{StoreError, SweepReport};
use hub_core::time::Timestamp;
use parking_lot::Mutex;
use sqlx::postgres::PgRow;
use uuid::Uuid;

use super::claim;
use super::error::PgError;
use super::inner::Inner;
use super::outbox_port::DeadLetterNotice;
use super::{promoter, row};

pub(super) const TARGETS_WITH_EXPIRED: &str = "SELECT DISTINCT e.target FROM (SELECT d.target FROM deliveries d \
     WHERE d.owner IS NULL AND d.ends_at > '-infinity' AND d.ends_at <= hub_now() ORDER BY d.ends_at, d.id LIMIT $1) e";
pub(super) const EXPIRE_WAITING: &str = include_str!("sql/expire_waiting.sql");
pub(super) const EXPIRE_HELD: &str = include_str!("sql/expire_held.sql");
pub(super) const PRUNE: &str = include_str!("sql/prune.sql");
pub(super) const PRUNE_KEYS: &str = "WITH old AS MATERIALIZED (SELECT k.caller, k.key FROM idempotency k \
      WHERE k.stored_at <= hub_now() - interval '24 hours' ORDER BY k.stored_at LIMIT $1 FOR UPDATE SKIP LOCKED), \
     gone AS (DELETE FROM idempotency k USING old o WHERE k.caller = ANY (ARRAY[o.caller]) AND k.key = ANY (ARRAY[o.key]) RETURNING 1) \
     SELECT count(*) FROM gone";
/// The next expiry, and the current time on the same clock.
pub(super) const NEXT_EXPIRY: &str = "SELECT hub_millis(hub_now()) AS now, least((SELECT hub_millis(d.ends_at) FROM deliveries d WHERE d.owner IS NULL \
     AND d.ends_at > '-infinity' ORDER BY d.ends_at LIMIT 1), (SELECT hub_millis(h.expires_at) FROM held h \
     WHERE h.expires_at > '-infinity' ORDER BY h.expires_at LIMIT 1)) AS next";
const DROP_PARTITIONS: &str = "SELECT hub_drop_partitions(hub_now() - $1 * interval '1 millisecond')";

/// Interval between searches for empty partitions.
const PARTITION_DROP_INTERVAL: Duration = Duration::from_secs(60);
/// Maximum number of messages that one search for old ones reads.
const MAX_PRUNE_SCAN_ROWS: i64 = 10_000;
/// Interval between searches through all old messages. Searches in between begin an hour before the end of the last one. Nearly
/// every message is delivered within an hour, so almost all that is left before that are dead letters.
const FULL_SCAN_INTERVAL: Duration = Duration::from_secs(600);

/// When this node last looked for empty partitions.
#[derive(Default)]
pub(super) struct PartitionDropTimer(Mutex<Option<Timestamp>>);

impl PartitionDropTimer {
    fn is_due(&self, now: Timestamp) -> bool {
        let mut last = self.0.lock();
        let due = last.is_none_or(|last| last > now || now.since(last) >= PARTITION_DROP_INTERVAL);
        if due {
            *last = Some(now);
        }
        due
    }
}

/// How far the searches for old messages have come.
#[derive(Default)]
pub(super) struct PruneCursor(Mutex<SweepProgress>);

#[derive(Default)]
struct SweepProgress {
    /// The next search begins after this message.
    after: Uuid,
    /// When the last search through all old messages reached its end; `None` while one is under way.
    last_full_scan: Option<Timestamp>,
    /// Such a search may take hours to pass millions of dead letters. Meanwhile, a second one goes through the last hour of old
    /// messages, and continues after this one.
    recent_after: Uuid,
}

impl PruneCursor {
    /// The message after which the next search begins.
    fn next(&self, now: Timestamp) -> Uuid {
        let mut progress = self.0.lock();
        if progress.last_full_scan.is_some_and(|at| at > now || now.since(at) >= FULL_SCAN_INTERVAL) {
            *progress = SweepProgress::default();
        }
        progress.after
    }

    /// Records where a search stopped; `None` if it reached the end. The next one then begins after `recent`.
    fn advance(&self, at: Option<Uuid>, recent: Uuid, now: Timestamp) {
        let mut progress = self.0.lock();
        if at.is_none() {
            progress.last_full_scan.get_or_insert(now);
        }
        progress.after = at.unwrap_or(recent);
    }

    /// The message after which the second search begins; `None` if none is needed.
    fn next_recent(&self, recent: Uuid) -> Option<Uuid> {
        let progress = self.0.lock();
        (progress.last_full_scan.is_none() && progress.after < recent)
            .then(|| progress.recent_after.max(recent))
    }

    /// Records where the second search stopped; `None` if it reached the end.
    fn advance_recent(&self, at: Option<Uuid>) {
        self.0.lock().recent_after = at.unwrap_or_default();
    }
}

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
    claim::expire_leases(inner, deadline).await?;
    let (expired, dead) = expire_messages(inner, registered, max_rows, deadline).await?;
    let dead_lettered = dead.iter().map(|(_, _, count)| count).sum();
    let query = sqlx::query(EXPIRE_HELD).bind(max_rows);
    let held = read_count(&pool.write("ending held messages", deadline, query).await?)?;
    let retention = row::millis(retention);
    let pruned = prune(inner, retention, max_rows, deadline).await?;
    let keys = pool.write("deleting old keys", deadline, sqlx::query(PRUNE_KEYS).bind(max_rows)).await?;
    let keys = read_count(&keys)?;
    if inner.partition_drop_timer.is_due(inner.ports.clock.now()) {
        let query = sqlx::query(DROP_PARTITIONS).bind(retention);
        pool.write("dropping partitions", deadline, query).await?;
    }
    let now = inner.ports.clock.now();
    let rows = pool.read("looking for the next expiry", deadline, || sqlx::query(NEXT_EXPIRY)).await?;
    let mut next = None;
    if let Some(row) = rows.first() {
        let database_now = row::time(row, "now")?;
        next = row::optional_time(row, "next")?.map(|at| now.plus(at.since(database_now)));
    }
    let full = |count: u64| count >= u64::from(limit);
    let more = limit > 0 && (full(expired + dead_lettered) || full(held) || full(pruned) || full(keys));
    Ok(SweepReport { expired: expired + held, dead_lettered, dead, pruned, more, next })
}

/// Deletes old messages; returns how many. The next call continues where this one stopped.
async fn prune(inner: &Inner, retention: i64, max_rows: i64, deadline: Instant) -> Result<u64, PgError> {
    let now = inner.ports.clock.now();
    let cursor = &inner.prune_cursor;
    let (pruned, at, recent) = prune_after(inner, cursor.next(now), retention, max_rows, deadline).await?;
    cursor.advance(at, recent, now);
    let left = max_rows.saturating_sub_unsigned(pruned);
    let Some(ahead) = cursor.next_recent(recent).filter(|_| left > 0) else { return Ok(pruned) };
    let (more, at, _) = prune_after(inner, ahead, retention, left, deadline).await?;
    cursor.advance_recent(at);
    Ok(pruned + more)
}

/// Deletes old messages after this one. Returns how many, where it stopped (`None`: at the end), and where the last hour of old
/// messages begins.
async fn prune_after(
    inner: &Inner,
    after: Uuid,
    retention: i64,
    max_rows: i64,
    deadline: Instant,
) -> Result<(u64, Option<Uuid>, Uuid), PgError> {
    let query = sqlx::query(PRUNE).bind(retention).bind(max_rows).bind(after).bind(MAX_PRUNE_SCAN_ROWS);
    let rows = inner.work.write("deleting old messages", deadline, query).await?;
    let Some(row) = rows.first() else { return Ok((0, Some(after), after)) };
    Ok((read_count(&rows)?, row::get(row, "next")?, row::get(row, "recent")?))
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
    if let Some(outbox) = inner.ports.outbox.as_ref().filter(|_| !notices.is_empty()) {
        outbox.publish_dead_letters(notices);
    }
    Ok((expired, dead.into_iter().map(|((target, reason), count)| (target, reason, count)).collect()))
}

/// The dead letter that a message became; `None` if it expired.
fn read_dead_letter_notice(row: &PgRow) -> Result<Option<DeadLetterNotice>, PgError> {
    let reason = match row::get::<Option<&str>>(row, "reason")? {
        None => return Ok(None),
        Some(text) if text == DeadReason::NoTarget.as_str() => DeadReason::NoTarget,
        Some(_) => DeadReason::TooOld,
    };
    Ok(Some(DeadLetterNotice {
        id: row::message_id(row, "id")?,
        target: row::service(row, "target")?,
        reason,
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dead_letters_are_passed_again_only_now_and_then() {
        let search = PruneCursor::default();
        let start = Timestamp::EPOCH;
        let after = |seconds| start.plus(Duration::from_secs(seconds));
        let id = Uuid::from_u128;
        assert_eq!(search.next(start), Uuid::nil());
        search.advance(Some(id(5)), id(8), start);
        assert_eq!(search.next(after(3_600)), id(5), "it goes on, however long it takes");
        search.advance(None, id(8), after(3_600));
        assert_eq!(search.next(after(3_605)), id(8));
        search.advance(None, id(9), after(3_605));
        assert_eq!(search.next(after(4_199)), id(9));
        assert_eq!(search.next(after(4_200)), Uuid::nil());
        search.advance(None, id(9), after(4_200));
        assert_eq!(search.next(start), Uuid::nil(), "the clock was set back");
    }

    #[test]
    fn a_second_search_runs_ahead_until_the_first_has_caught_up() {
        let search = PruneCursor::default();
        let now = Timestamp::EPOCH;
        let id = Uuid::from_u128;
        search.advance(Some(id(2)), id(50), now);
        assert_eq!(search.next_recent(id(50)), Some(id(50)));
        search.advance_recent(Some(id(60)));
        assert_eq!(search.next_recent(id(51)), Some(id(60)), "it goes on");
        search.advance_recent(None);
        assert_eq!(search.next_recent(id(52)), Some(id(52)));
        search.advance(Some(id(53)), id(53), now);
        assert_eq!(search.next_recent(id(53)), None);
        search.advance(None, id(54), now);
        assert_eq!(search.next_recent(id(55)), None, "the first one looks there");
    }
}
