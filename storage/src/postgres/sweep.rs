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
use super::fault::Fault;
use super::inner::Inner;
use super::outbox_port::Burial;
use super::row;

pub(super) const ENDED_TARGETS: &str = "SELECT DISTINCT e.target FROM (SELECT d.target FROM deliveries d \
     WHERE d.owner IS NULL AND d.ends_at > '-infinity' AND d.ends_at <= hub_now() ORDER BY d.ends_at, d.id LIMIT $1) e";
pub(super) const END_OF_TIME: &str = include_str!("sql/end_of_time.sql");
pub(super) const EXPIRE_HELD: &str = include_str!("sql/expire_held.sql");
pub(super) const PRUNE: &str = include_str!("sql/prune.sql");
pub(super) const OLD_KEYS: &str = "WITH old AS MATERIALIZED (SELECT k.caller, k.key FROM idempotency k \
      WHERE k.stored_at <= hub_now() - interval '24 hours' ORDER BY k.stored_at LIMIT $1 FOR UPDATE SKIP LOCKED), \
     gone AS (DELETE FROM idempotency k USING old o WHERE k.caller = ANY (ARRAY[o.caller]) AND k.key = ANY (ARRAY[o.key]) RETURNING 1) \
     SELECT count(*) FROM gone";
/// The next expiry, and the current time on the same clock.
pub(super) const NEXT: &str = "SELECT hub_millis(hub_now()), least((SELECT hub_millis(d.ends_at) FROM deliveries d WHERE d.owner IS NULL \
     AND d.ends_at > '-infinity' ORDER BY d.ends_at LIMIT 1), (SELECT hub_millis(h.expires_at) FROM held h \
     WHERE h.expires_at > '-infinity' ORDER BY h.expires_at LIMIT 1))";
const DROP_PARTITIONS: &str = "SELECT hub_drop_partitions(hub_now() - $1 * interval '1 millisecond')";

/// Interval between searches for empty partitions.
const DROP: Duration = Duration::from_secs(60);
/// Maximum number of messages that one search for old ones reads.
const READ: i64 = 10_000;
/// Interval between searches through all old messages. Searches in between begin an hour before the end of the last one. Nearly
/// every message is delivered within an hour, so almost all that is left before that are dead letters.
const WHOLE: Duration = Duration::from_secs(600);

/// When this node last looked for empty partitions.
#[derive(Default)]
pub(super) struct LastDrop(Mutex<Option<Timestamp>>);

impl LastDrop {
    fn is_due(&self, now: Timestamp) -> bool {
        let mut last = self.0.lock();
        let due = last.is_none_or(|last| last > now || now.since(last) >= DROP);
        if due {
            *last = Some(now);
        }
        due
    }
}

/// How far the searches for old messages have come.
#[derive(Default)]
pub(super) struct PrunedUpTo(Mutex<Progress>);

#[derive(Default)]
struct Progress {
    /// The next search begins after this message.
    after: Uuid,
    /// When the last search through all old messages reached its end; `None` while one is under way.
    complete: Option<Timestamp>,
    /// Such a search may take hours to pass millions of dead letters. Meanwhile, a second one goes through the last hour of old
    /// messages, and continues after this one.
    ahead: Uuid,
}

impl PrunedUpTo {
    /// The message after which the next search begins.
    fn next(&self, now: Timestamp) -> Uuid {
        let mut progress = self.0.lock();
        if progress.complete.is_some_and(|at| at > now || now.since(at) >= WHOLE) {
            *progress = Progress::default();
        }
        progress.after
    }

    /// Records where a search stopped; `None` if it reached the end. The next one then begins after `recent`.
    fn stopped(&self, at: Option<Uuid>, recent: Uuid, now: Timestamp) {
        let mut progress = self.0.lock();
        if at.is_none() {
            progress.complete.get_or_insert(now);
        }
        progress.after = at.unwrap_or(recent);
    }

    /// The message after which the second search begins; `None` if none is needed.
    fn ahead(&self, recent: Uuid) -> Option<Uuid> {
        let progress = self.0.lock();
        (progress.complete.is_none() && progress.after < recent).then(|| progress.ahead.max(recent))
    }

    /// Records where the second search stopped; `None` if it reached the end.
    fn stopped_ahead(&self, at: Option<Uuid>) {
        self.0.lock().ahead = at.unwrap_or_default();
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
    run(inner, registered, retention, limit, deadline).await.map_err(Fault::of_read)
}

fn number(rows: &[PgRow], column: usize) -> Result<u64, Fault> {
    let Some(found) = rows.first() else { return Ok(0) };
    Ok(u64::try_from(row::get::<i64>(found, column)?).unwrap_or(0))
}

async fn run(
    inner: &Inner,
    registered: &(dyn for<'t> Fn(&'t ServiceName) -> bool + Send + Sync),
    retention: Duration,
    limit: u32,
    deadline: Instant,
) -> Result<SweepReport, Fault> {
    let link = &inner.work;
    let most = i64::from(limit);
    claim::lapse(inner, deadline).await?;
    let (expired, dead) = end(inner, registered, most, deadline).await?;
    let buried = dead.iter().map(|(_, _, count)| count).sum();
    let query = sqlx::query(EXPIRE_HELD).bind(most);
    let held = number(&link.write("ending held messages", deadline, query).await?, 0)?;
    let retention = row::millis(retention);
    let pruned = prune(inner, retention, most, deadline).await?;
    let keys = link.write("deleting old keys", deadline, sqlx::query(OLD_KEYS).bind(most)).await?;
    let keys = number(&keys, 0)?;
    if inner.last_drop.is_due(inner.ports.clock.now()) {
        let query = sqlx::query(DROP_PARTITIONS).bind(retention);
        link.write("dropping partitions", deadline, query).await?;
    }
    let now = inner.ports.clock.now();
    let rows = link.read("looking for the next expiry", deadline, || sqlx::query(NEXT)).await?;
    let mut next = None;
    if let Some(found) = rows.first() {
        let there = row::time(found, 0)?;
        next = row::optional_time(found, 1)?.map(|at| now.plus(at.since(there)));
    }
    let full = |count: u64| count >= u64::from(limit);
    let more = limit > 0 && (full(expired + buried) || full(held) || full(pruned) || full(keys));
    Ok(SweepReport { expired: expired + held, buried, dead, pruned, more, next })
}

/// Deletes old messages; returns how many. The next call continues where this one stopped.
async fn prune(inner: &Inner, retention: i64, most: i64, deadline: Instant) -> Result<u64, Fault> {
    let now = inner.ports.clock.now();
    let up_to = &inner.pruned_up_to;
    let (pruned, at, recent) = prune_after(inner, up_to.next(now), retention, most, deadline).await?;
    up_to.stopped(at, recent, now);
    let left = most.saturating_sub_unsigned(pruned);
    let Some(ahead) = up_to.ahead(recent).filter(|_| left > 0) else { return Ok(pruned) };
    let (more, at, _) = prune_after(inner, ahead, retention, left, deadline).await?;
    up_to.stopped_ahead(at);
    Ok(pruned + more)
}

/// Deletes old messages after this one. Returns how many, where it stopped (`None`: at the end), and where the last hour of old
/// messages begins.
async fn prune_after(
    inner: &Inner,
    after: Uuid,
    retention: i64,
    most: i64,
    deadline: Instant,
) -> Result<(u64, Option<Uuid>, Uuid), Fault> {
    let query = sqlx::query(PRUNE).bind(retention).bind(most).bind(after).bind(READ);
    let rows = inner.work.write("deleting old messages", deadline, query).await?;
    let Some(found) = rows.first() else { return Ok((0, Some(after), after)) };
    Ok((number(&rows, 0)?, row::get(found, 1)?, row::get(found, 2)?))
}

/// Messages that became dead letters, by target and reason.
type Dead = Vec<(ServiceName, DeadReason, u64)>;

/// Ends messages whose time is over; returns how many expired, and those that became dead letters.
async fn end(
    inner: &Inner,
    registered: &(dyn for<'t> Fn(&'t ServiceName) -> bool + Send + Sync),
    most: i64,
    deadline: Instant,
) -> Result<(u64, Dead), Fault> {
    let during = "ending messages";
    let rows = inner.work.read(during, deadline, || sqlx::query(ENDED_TARGETS).bind(most)).await?;
    let targets = rows.iter().map(|found| row::service(found, 0)).collect::<Result<Vec<_>, _>>()?;
    if targets.is_empty() {
        return Ok((0, Dead::new()));
    }
    let gone: Vec<&str> =
        targets.iter().filter(|target| !registered(target)).map(ServiceName::as_str).collect();
    let judged: Vec<&str> = targets.iter().map(ServiceName::as_str).collect();
    let part = inner.parts.take();
    let query = sqlx::query(END_OF_TIME).bind(most).bind(gone).bind(part.number).bind(judged);
    let rows = inner.work.write(during, deadline, query).await?;
    inner.parts.put(part);
    let buried = rows.iter().filter_map(|found| buried(found).transpose()).collect::<Result<Vec<_>, _>>()?;
    let expired = (rows.len() - buried.len()) as u64;
    let mut dead: HashMap<(ServiceName, DeadReason), u64> = HashMap::new();
    for Burial { target, reason, .. } in &buried {
        *dead.entry((target.clone(), *reason)).or_default() += 1;
    }
    if let Some(outbox) = inner.ports.outbox.as_ref().filter(|_| !buried.is_empty()) {
        outbox.bury(buried);
    }
    Ok((expired, dead.into_iter().map(|((target, reason), count)| (target, reason, count)).collect()))
}

/// The dead letter that a message became; `None` if it expired.
fn buried(found: &PgRow) -> Result<Option<Burial>, Fault> {
    let reason = match row::get::<Option<&str>>(found, 2)? {
        None => return Ok(None),
        Some(text) if text == DeadReason::NoTarget.as_str() => DeadReason::NoTarget,
        Some(_) => DeadReason::TooOld,
    };
    Ok(Some(Burial { id: row::message_id(found, 0)?, target: row::service(found, 1)?, reason }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dead_letters_are_passed_again_only_now_and_then() {
        let search = PrunedUpTo::default();
        let start = Timestamp::EPOCH;
        let after = |seconds| start.plus(Duration::from_secs(seconds));
        let id = Uuid::from_u128;
        assert_eq!(search.next(start), Uuid::nil());
        search.stopped(Some(id(5)), id(8), start);
        assert_eq!(search.next(after(3_600)), id(5), "it goes on, however long it takes");
        search.stopped(None, id(8), after(3_600));
        assert_eq!(search.next(after(3_605)), id(8));
        search.stopped(None, id(9), after(3_605));
        assert_eq!(search.next(after(4_199)), id(9));
        assert_eq!(search.next(after(4_200)), Uuid::nil());
        search.stopped(None, id(9), after(4_200));
        assert_eq!(search.next(start), Uuid::nil(), "the clock was set back");
    }

    #[test]
    fn a_second_search_runs_ahead_until_the_first_has_caught_up() {
        let search = PrunedUpTo::default();
        let now = Timestamp::EPOCH;
        let id = Uuid::from_u128;
        search.stopped(Some(id(2)), id(50), now);
        assert_eq!(search.ahead(id(50)), Some(id(50)));
        search.stopped_ahead(Some(id(60)));
        assert_eq!(search.ahead(id(51)), Some(id(60)), "it goes on");
        search.stopped_ahead(None);
        assert_eq!(search.ahead(id(52)), Some(id(52)));
        search.stopped(Some(id(53)), id(53), now);
        assert_eq!(search.ahead(id(53)), None);
        search.stopped(None, id(54), now);
        assert_eq!(search.ahead(id(55)), None, "the first one looks there");
    }
}
