//! Deletes finished messages after their retention, and gives the space of old partitions back.

use std::ops::Range;
use std::time::{Duration, Instant};

use hub_core::time::Timestamp;
use parking_lot::Mutex;
use uuid::Uuid;

use super::error::PgError;
use super::inner::Inner;
use super::row;
use super::session::Isolation;

pub(super) const PRUNE_DELIVERED: &str = include_str!("sql/prune_delivered.sql");
pub(super) const PRUNE_UNDELIVERED: &str = include_str!("sql/prune_undelivered.sql");
const DROP_PARTITIONS: &str = "SELECT hub_drop_partitions(hub_now() - $1 * interval '1 millisecond')";

/// How many messages one statement reads, unless it may delete more.
const SCAN_ROWS: u32 = 10_000;
/// What each statement that found nothing adds to the pause after its pass. Each pass reads an old backlog
/// again.
const EMPTY_SCAN_PAUSE: Duration = Duration::from_millis(200);
/// The pause between passes over the messages that have been old for an hour. Nearly all of those are dead
/// letters.
const OLDER_PASS_PAUSE: Duration = Duration::from_secs(600);
const PARTITION_INTERVAL: Duration = Duration::from_secs(60);
/// Below the lock timeout of the statements that wait for a compaction.
const COMPACTION_TIMEOUT: &str = "800ms";

/// How far this node has come.
pub(super) struct Progress {
    /// Over the messages that became old in the last hour.
    recent: Mutex<Passes>,
    older: Mutex<Passes>,
    partitions_checked_at: Mutex<Option<Timestamp>>,
}

impl Default for Progress {
    fn default() -> Self {
        Self {
            recent: Mutex::default(),
            older: Mutex::new(Passes { min_pause: OLDER_PASS_PAUSE, ..Passes::default() }),
            partitions_checked_at: Mutex::default(),
        }
    }
}

/// Repeated passes over a range of ids. The end of a pass is fixed when it begins. Otherwise it would follow
/// the new messages for ever, and never return to those that were not old yet.
#[derive(Default)]
struct Passes {
    min_pause: Duration,
    /// What is left of the current pass.
    remaining: Option<Range<Uuid>>,
    empty_scans: u32,
    pause: Option<Range<Timestamp>>,
}

impl Passes {
    /// The ids to read next; `None` during a pause. A new pass covers `ids`.
    fn next(&mut self, ids: Range<Uuid>, now: Timestamp) -> Option<Range<Uuid>> {
        let is_paused = self.pause.as_ref().is_some_and(|pause| pause.contains(&now));
        (!is_paused).then(|| self.remaining.get_or_insert(ids).clone())
    }

    fn advance(&mut self, remaining: Option<Range<Uuid>>, deleted: u32, now: Timestamp) {
        if remaining.is_none() {
            let pause = self.min_pause.max(EMPTY_SCAN_PAUSE * std::mem::take(&mut self.empty_scans));
            self.pause = Some(now..now.plus(pause));
        } else if deleted == 0 {
            self.empty_scans += 1;
        }
        self.remaining = remaining;
    }
}

pub(super) struct Pruned {
    pub(super) count: u32,
    /// Whether the next call should follow at once.
    pub(super) more: bool,
}

/// Deletes up to `limit` old messages. The next call continues where this one stopped.
pub(super) async fn prune(
    inner: &Inner,
    retention: Duration,
    limit: u32,
    deadline: Instant,
) -> Result<Pruned, PgError> {
    let during = "deleting old messages";
    let query = |statement: &'static str, limit: u32| {
        sqlx::query(statement).bind(row::millis(retention)).bind(i64::from(limit))
    };

    let rows = inner.work.write(during, deadline, query(PRUNE_UNDELIVERED, limit)).await?;
    let row = rows.first().ok_or_else(|| PgError::Corrupt(format!("no result of {during}")))?;
    let recent: Range<Uuid> = row::get(row, "recent_start")?..row::get(row, "recent_end")?;
    let older = Uuid::nil()..recent.start;
    let mut count = row::count(row, "count")?;

    let now = inner.ports.clock.now();
    let mut has_open_pass = false;
    for (passes, ids) in [(&inner.retention.recent, recent), (&inner.retention.older, older)] {
        if count >= limit {
            break;
        }
        let Some(ids) = passes.lock().next(ids, now) else { continue };

        let query = query(PRUNE_DELIVERED, limit - count)
            .bind(ids.start)
            .bind(ids.end)
            .bind(i64::from(limit.max(SCAN_ROWS)));
        // Without a row, another node is pruning.
        let Some(row) = inner.work.write(during, deadline, query).await?.pop() else { break };

        let deleted = row::count(&row, "count")?;
        let next: Option<Uuid> = row::get(&row, "next")?;
        passes.lock().advance(next.map(|start| start..ids.end), deleted, now);
        count += deleted;
        has_open_pass |= next.is_some();
    }

    Ok(Pruned { count, more: has_open_pass || count >= limit })
}

/// Once a minute, drops the old partitions that are empty, and compacts one that nearly is.
pub(super) async fn reclaim_partitions(
    inner: &Inner,
    retention: Duration,
    deadline: Instant,
) -> Result<(), PgError> {
    let now = inner.ports.clock.now();
    {
        let mut checked_at = inner.retention.partitions_checked_at.lock();
        if checked_at.is_some_and(|at| (at..at.plus(PARTITION_INTERVAL)).contains(&now)) {
            return Ok(());
        }
        *checked_at = Some(now);
    }

    let retention = row::millis(retention);
    inner.work.write("dropping partitions", deadline, sqlx::query(DROP_PARTITIONS).bind(retention)).await?;

    match compact_partition(inner, retention, deadline).await {
        Ok(Some(partition)) => tracing::info!(partition, "compacted an old partition"),
        Ok(None) => {}
        Err(error) if error.is_lock_timeout() || error.is_statement_timeout() => {
            tracing::debug!(%error, "an old partition is in use or not vacuumed yet, and is compacted later");
        }
        Err(error) => tracing::warn!(%error, "old partitions could not be compacted"),
    }
    Ok(())
}

async fn compact_partition(
    inner: &Inner,
    retention_ms: i64,
    deadline: Instant,
) -> Result<Option<String>, PgError> {
    let script = format!(
        "SET LOCAL statement_timeout = '{COMPACTION_TIMEOUT}'; \
         SELECT hub_compact_partition(hub_now() - {retention_ms} * interval '1 millisecond')"
    );

    let guard = inner.work.begin(Isolation::ReadCommitted, deadline).await?;
    let rows = guard.finish_with_script("compacting a partition", &script).await?;
    rows.first().map_or(Ok(None), row::scalar)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ids(start: u128, end: u128) -> Range<Uuid> {
        Uuid::from_u128(start)..Uuid::from_u128(end)
    }

    #[test]
    fn a_pass_keeps_its_end_and_the_next_one_starts_over() {
        let now = Timestamp::EPOCH;
        let mut passes = Passes::default();

        assert_eq!(passes.next(ids(1, 10), now), Some(ids(1, 10)));
        passes.advance(Some(ids(5, 10)), 4, now);
        assert_eq!(passes.next(ids(2, 20), now), Some(ids(5, 10)));
        passes.advance(None, 1, now);
        assert_eq!(passes.next(ids(3, 30), now), Some(ids(3, 30)));
    }

    #[test]
    fn the_pause_after_a_pass_grows_with_the_scans_that_found_nothing() {
        let now = Timestamp::from_millis(1_000);
        let mut passes = Passes::default();
        for remaining in [Some(ids(3, 10)), Some(ids(6, 10)), None] {
            passes.advance(remaining, 0, now);
        }

        assert_eq!(passes.next(ids(1, 10), now.plus(EMPTY_SCAN_PAUSE)), None);
        assert!(passes.next(ids(1, 10), now.plus(EMPTY_SCAN_PAUSE * 2)).is_some());
        assert!(passes.next(ids(1, 10), Timestamp::EPOCH).is_some(), "the clock was set back");
    }
}
