//! The counters of each target. Each process adds to shards of its own, and a reader adds up all shards.
//! [`super::load`] holds what the flushers know of the counters.

use std::sync::atomic::{AtomicI64, Ordering};

use hub_core::backlog::Backlog;
use hub_core::id::ServiceName;
use parking_lot::Mutex;
use sqlx::postgres::PgRow;

use super::error::PgError;
use super::inner::Inner;
use super::row;

/// A shard is replaced after this many additions. Each addition leaves a dead row behind. While a session
/// holds an old snapshot, dead rows cannot be removed, and every read would scan them again.
const MAX_SHARD_USES: u32 = 2_000;

/// Reads the claimed messages once for all targets, instead of once for each. `$1` is the floor of the
/// claims.
macro_rules! sums {
    ($where:literal) => {
        concat!(
            "SELECT s.target, s.depth, s.in_flight, s.accepted_total, s.delivered_total, s.dead_letters, s.bytes, \
             CASE WHEN s.depth > s.in_flight THEN (SELECT hub_millis(d.created_at) FROM deliveries d \
              WHERE d.owner IS NULL AND d.id > '00000000-0000-0000-0000-000000000000' \
              AND (d.target, d.id) > (s.target, '00000000-0000-0000-0000-000000000000') \
              AND (d.target, d.id) < (s.target, 'ffffffff-ffff-ffff-ffff-ffffffffffff') \
              ORDER BY d.target, d.id LIMIT 1) END AS oldest_waiting, hub_millis(s.oldest_claimed) AS oldest_claimed \
             FROM (SELECT b.target, sum(b.depth)::int8 AS depth, sum(b.bytes)::int8 AS bytes, \
              sum(b.in_flight)::int8 AS in_flight, \
              sum(b.accepted_total)::int8 AS accepted_total, sum(b.delivered_total)::int8 AS delivered_total, \
              sum(b.dead_letters)::int8 AS dead_letters, min(b.claimed) AS oldest_claimed \
              FROM (SELECT p.target, p.depth, p.bytes, p.in_flight, p.accepted_total, p.delivered_total, p.dead_letters, \
                NULL::timestamptz AS claimed FROM backlog p \
               UNION ALL SELECT d.target, 0, 0, 0, 0, 0, 0, d.created_at FROM deliveries d \
                WHERE d.owner IS NOT NULL AND d.lease_end > '-infinity' AND d.lease_end > hub_time($1)) b ",
            $where,
            " GROUP BY b.target) s ORDER BY s.target"
        )
    };
}

pub(super) const SUM_ALL: &str = sums!("");
pub(super) const SUM_ONE: &str = sums!("WHERE b.target = $2");

/// Merges shards that have not been used for a while.
pub(super) const MERGE_SHARDS: &str = "WITH old AS (DELETE FROM backlog b WHERE b.slot <> 0 \
      AND b.touched_at < hub_now() - interval '1 minute' RETURNING b.*) \
     INSERT INTO backlog AS b (target, slot, depth, bytes, in_flight, accepted_total, delivered_total, dead_letters, \
      touched_at) SELECT o.target, 0, sum(o.depth), sum(o.bytes), sum(o.in_flight), sum(o.accepted_total), sum(o.delivered_total), \
      sum(o.dead_letters), hub_now() FROM old o GROUP BY o.target \
     ON CONFLICT (target, slot) DO UPDATE SET depth = b.depth + excluded.depth, bytes = b.bytes + excluded.bytes, \
      in_flight = b.in_flight + excluded.in_flight, accepted_total = b.accepted_total + excluded.accepted_total, \
      delivered_total = b.delivered_total + excluded.delivered_total, \
      dead_letters = b.dead_letters + excluded.dead_letters, touched_at = excluded.touched_at";

/// The shards of this process. Each is used by one statement at a time.
pub(super) struct CounterShards {
    next: AtomicI64,
    free: Mutex<Vec<CounterShard>>,
}

/// A shard in use. It is not returned after a failure, because the server may still be working on it.
#[derive(Debug)]
pub(super) struct CounterShard {
    pub(super) number: i64,
    uses: u32,
}

impl CounterShards {
    /// Creates shards numbered from `start`, which no other process should use.
    pub(super) const fn new(start: i64) -> Self {
        Self { next: AtomicI64::new(start), free: Mutex::new(Vec::new()) }
    }

    pub(super) fn acquire(&self) -> CounterShard {
        let free = self.free.lock().pop();
        free.unwrap_or_else(|| CounterShard {
            number: self.next.fetch_add(1, Ordering::Relaxed).max(1),
            uses: 0,
        })
    }

    pub(super) fn release(&self, shard: CounterShard) {
        let shard = CounterShard { uses: shard.uses + 1, ..shard };
        if shard.uses < MAX_SHARD_USES {
            self.free.lock().push(shard);
        }
    }
}

pub(super) async fn for_target(inner: &Inner, target: &ServiceName) -> Result<Backlog, PgError> {
    let query = || sqlx::query(SUM_ONE).bind(inner.expiry_scanner.floor()).bind(target.as_str());
    let rows = inner.reads.read("reading a backlog", inner.default_deadline(), query).await?;
    rows.first().map_or_else(|| Ok(Backlog::default()), read_backlog)
}

pub(super) async fn for_all_targets(inner: &Inner) -> Result<Vec<(ServiceName, Backlog)>, PgError> {
    let query = || sqlx::query(SUM_ALL).bind(inner.expiry_scanner.floor());
    let rows = inner.reads.read("reading the backlogs", inner.default_deadline(), query).await?;
    rows.iter().map(|row| Ok((row::service(row, "target")?, read_backlog(row)?))).collect()
}

fn read_backlog(row: &PgRow) -> Result<Backlog, PgError> {
    let count = |column| row::sum(row, column);
    let oldest = [row::optional_time(row, "oldest_waiting")?, row::optional_time(row, "oldest_claimed")?];
    Ok(Backlog {
        depth: count("depth")?,
        bytes: count("bytes")?,
        in_flight: count("in_flight")?,
        oldest: oldest.into_iter().flatten().min(),
        accepted_total: count("accepted_total")?,
        delivered_total: count("delivered_total")?,
        dead_letters: count("dead_letters")?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_counter_shard_has_one_user_and_is_retired_after_its_last_use() {
        let shards = CounterShards::new(7);
        let one = shards.acquire();
        let other = shards.acquire();
        assert_ne!(one.number, other.number);
        let first = one.number;
        shards.release(one);
        let mut uses = 1;
        loop {
            let shard = shards.acquire();
            if shard.number != first {
                break;
            }
            uses += 1;
            shards.release(shard);
        }
        assert_eq!(uses, MAX_SHARD_USES);
    }
}
