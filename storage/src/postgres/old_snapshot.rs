//! Notices when an old snapshot keeps the server from removing dead rows, and maintains the
//! [floors](super::floors) for that time.

use std::collections::BTreeSet;
use std::sync::LazyLock;
use std::time::Duration;

use hub_core::id::ServiceName;
use hub_core::time::Timestamp;
use serde_json::Value;
use uuid::Uuid;

use super::error::PgError;
use super::floors::{QueuePosition, above_floor};
use super::inner::Inner;
use super::{promoter, row};
use crate::throttle::throttle_delay;

/// How many transactions have begun since the oldest one whose view of the data the server has to preserve.
/// It removes no row of this database that was deleted since then. Vacuums do not hold up each other. Every
/// user may read these columns.
pub(super) const VACUUM_LAG: &str = "SELECT coalesce(greatest( \
      (SELECT max(greatest(age(a.backend_xid), age(a.backend_xmin))) FROM pg_stat_activity a \
       WHERE (a.datid IS NULL OR a.datname = current_database()) AND a.pid <> pg_backend_pid() \
       AND a.pid NOT IN (SELECT v.pid FROM pg_stat_progress_vacuum v)), \
      (SELECT max(age(s.xmin)) FROM pg_replication_slots s), \
      (SELECT max(age(p.transaction)) FROM pg_prepared_xacts p WHERE p.database = current_database())), 0)::bigint";
pub(super) const OLDEST_SNAPSHOT: &str = include_str!("sql/oldest_snapshot.sql");

pub(super) static FIRST_WAITING: LazyLock<String> = LazyLock::new(|| {
    format!(include_str!("sql/first_waiting.sql"), above_floor = above_floor("$2", "w.target"))
});
const LOWEST_MARK: &str = "SELECT k.id FROM key_marks k ORDER BY k.id LIMIT 1";

/// From this lag on, scans begin at floors. Below it, they are cheap, and see every message at once.
const MIN_LAG_FOR_FLOORS: i64 = 1_000;
const LAG_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How often the floors rise. They also stay behind by this time, which covers ordinary commits.
const RAISE_INTERVAL: Duration = Duration::from_millis(200);
/// Until the floors rise, all other scans get slower. So a busy server must not delay that for long.
const MAX_RAISE_DELAY: Duration = Duration::from_secs(1);
/// The longest pause between two scans without floors, and so the longest delay of a message below a floor.
const MAX_FULL_SCAN_DELAY: Duration = Duration::from_secs(5);
/// If such scans take longer, the snapshot is reported.
const SLOW_FULL_SCAN: Duration = Duration::from_millis(100);

/// Runs for as long as the store does.
pub(super) async fn run(inner: &Inner) {
    tokio::join!(poll_lag(inner), raise_floors(inner), scan_below_floors(inner));
}

async fn poll_lag(inner: &Inner) {
    loop {
        let during = "asking what holds back vacuum";
        let result = inner.reads.read(during, inner.default_deadline(), || sqlx::query(VACUUM_LAG)).await;
        match result.and_then(|rows| rows.first().map_or(Ok(0), row::scalar)) {
            Ok(lag) => {
                inner.ports.metrics.vacuum_lag.set(lag);
                inner.floors.set_enabled(lag >= MIN_LAG_FOR_FLOORS);
            }
            Err(error) => tracing::debug!(%error, "it is not known what holds back vacuum"),
        }
        tokio::time::sleep(LAG_POLL_INTERVAL).await;
    }
}

async fn raise_floors(inner: &Inner) {
    loop {
        let started = inner.ports.clock.instant();
        if inner.floors.is_enabled() {
            let mut targets = inner.loads.targets();
            targets.extend(inner.floors.begin_scan());

            match first_waiting(inner, &targets, inner.floors.to_json()).await {
                Ok((rows, until)) => inner.floors.raise(rows, until),
                Err(error) => tracing::debug!(%error, "the floors could not be raised"),
            }
        }

        let delay = throttle_delay(started, inner.ports.clock.instant());
        tokio::time::sleep(delay.clamp(RAISE_INTERVAL, MAX_RAISE_DELAY)).await;
    }
}

async fn scan_below_floors(inner: &Inner) {
    let mut was_slow = false;
    loop {
        let started = inner.ports.clock.instant();
        let is_enabled = inner.floors.is_enabled();
        let scanned = if is_enabled { full_scan(inner).await } else { Ok(false) };
        let ended = inner.ports.clock.instant();

        match scanned {
            Ok(true) => promoter::promote(inner, inner.default_deadline()).await,
            Ok(false) => {}
            Err(error) => tracing::debug!(%error, "the search for messages below the floors failed"),
        }

        // One slow scan may only have waited for a connection.
        let is_slow = is_enabled && ended.saturating_duration_since(started) >= SLOW_FULL_SCAN;
        let holder = if is_slow && was_slow { find_holder(inner).await } else { None };
        *inner.old_snapshot.lock() = holder;
        was_slow = is_slow;

        tokio::time::sleep(throttle_delay(started, ended).clamp(RAISE_INTERVAL, MAX_FULL_SCAN_DELAY)).await;
    }
}

/// Lowers the floors to what other nodes and late commits have put below them. Returns whether there is a
/// mark to promote.
async fn full_scan(inner: &Inner) -> Result<bool, PgError> {
    let (rows, _) = first_waiting(inner, &inner.loads.targets(), None).await?;
    let targets: Vec<_> = rows.iter().map(|row| row.target.clone()).collect();
    inner.floors.lower(rows);
    if inner.ports.publisher.is_none() {
        inner.signals.notify_due(targets, None);
    }

    let query = || sqlx::query(LOWEST_MARK);
    let marks =
        inner.work.read("looking for ordering keys without a head", inner.default_deadline(), query).await?;
    let Some(lowest) = marks.first() else { return Ok(false) };
    inner.floors.record_lowest_mark(row::scalar(lowest)?);
    Ok(true)
}

/// Returns the first row of each queue that was due before the returned time.
async fn first_waiting(
    inner: &Inner,
    targets: &BTreeSet<ServiceName>,
    floors: Option<Value>,
) -> Result<(Vec<QueuePosition>, Timestamp), PgError> {
    let names: Vec<&str> = targets.iter().map(ServiceName::as_str).collect();
    let query =
        || sqlx::query(FIRST_WAITING.as_str()).bind(&names).bind(&floors).bind(row::millis(RAISE_INTERVAL));
    let rows =
        inner.work.read("looking for the first waiting messages", inner.default_deadline(), query).await?;

    let mut until = Timestamp::EPOCH;
    let mut positions = Vec::new();
    for row in &rows {
        until = row::time(row, "until")?;
        if row::get::<Option<Uuid>>(row, "id")?.is_some() {
            positions.push(QueuePosition::read(row)?);
        }
    }
    Ok((positions, until))
}

async fn find_holder(inner: &Inner) -> Option<String> {
    let query = || sqlx::query(OLDEST_SNAPSHOT);
    let rows = inner.reads.read("asking who holds an old snapshot", inner.default_deadline(), query).await;
    rows.and_then(|rows| rows.first().map(row::scalar).transpose()).unwrap_or_else(|error| {
        tracing::debug!(%error, "it is not known who holds the old snapshot");
        None
    })
}
