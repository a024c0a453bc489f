//! Tracks how full the targets' backlogs are, as far as their limits require. The counters are read every
//! second and adjusted by this node's own writes in between. Also tracks until when it is certain that no
//! message of a target has waited too long.

use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use hub_core::backlog::{Backlog, BacklogBound, BacklogLimits, BacklogSize};
use hub_core::id::ServiceName;
use hub_core::message::NewMessage;
use hub_core::port::Clock;
use hub_core::time::Timestamp;
use parking_lot::Mutex;
use sqlx::postgres::PgRow;

use super::error::PgError;
use super::floors::{Floors, above_floor};
use super::pool_handle::PoolHandle;
use super::row;

/// A target counts as near a limit once less than this fraction of it is free. Its counters are then read
/// before more messages are accepted.
const NEAR_LIMIT_DIVISOR: u64 = 5;
/// The age of a target's first message is read again at the latest after this fraction of its limit, because
/// another node may have released a claim on an older message.
const AGE_RECHECK_DIVISOR: u32 = 8;

/// `OFFSET 0` keeps the planner from the index, which would fetch a page for each dead row.
const ALL_LOADS: &str = "SELECT b.target, sum(b.depth)::int8 AS depth, sum(b.bytes)::int8 AS bytes, \
     sum(b.in_flight)::int8 AS in_flight, sum(b.accepted_total)::int8 AS accepted_total, \
     sum(b.delivered_total)::int8 AS delivered_total, hub_millis(hub_now()) AS now, \
     max(b.touched_at) > hub_now() - interval '1 minute' AS is_recent \
     FROM (SELECT * FROM backlog OFFSET 0) AS b GROUP BY b.target";
/// Includes the age of the first message that is ready to go: one index lookup for each priority.
pub(super) static TARGET_LOADS: LazyLock<String> = LazyLock::new(|| {
    format!(
        "SELECT s.target, s.depth, s.bytes, CASE WHEN s.depth > s.in_flight THEN ( \
          SELECT hub_millis(hub_now()) - hub_millis(min(x.due)) FROM generate_series(0, 9) AS level(priority) \
          CROSS JOIN LATERAL (SELECT d.due FROM deliveries d WHERE d.target = s.target AND d.priority = level.priority \
           AND d.owner IS NULL AND d.due > '-infinity' AND d.due <= hub_now() AND {} ORDER BY d.due LIMIT 1) AS x) END AS age \
         FROM (SELECT b.target, sum(b.depth)::int8 AS depth, sum(b.bytes)::int8 AS bytes, \
          sum(b.in_flight)::int8 AS in_flight FROM backlog b WHERE b.target = ANY($1) GROUP BY b.target) s",
        above_floor("$2", "s.target")
    )
});

/// The number and size of the messages waiting for a target.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Load {
    pub(super) depth: i64,
    pub(super) bytes: i64,
}

impl Load {
    pub(super) fn add(&mut self, other: Self) {
        self.depth += other.depth;
        self.bytes += other.bytes;
    }
}

/// The new messages for one target.
#[derive(Clone, Copy, Debug)]
pub(super) struct Arrivals {
    pub(super) load: Load,
    /// The lowest of their own limits.
    pub(super) limit: BacklogSize,
}

/// The current load of a target, as read from the database.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ExactLoad {
    depth: u64,
    bytes: u64,
    /// How long the first message that is ready to go has been waiting.
    age: Option<Duration>,
}

impl ExactLoad {
    /// Accepts one more message, or returns the limit that prevents it. Held messages do not count towards a
    /// backlog.
    pub(super) fn try_admit(&mut self, limits: &BacklogLimits, message: &NewMessage) -> Option<BacklogBound> {
        let more = message.bytes();
        let refused = limits.exceeded_bound(self.depth, self.bytes, more, self.age);
        if refused.is_none() && message.hold.is_none() {
            self.depth += 1;
            self.bytes = self.bytes.saturating_add(more);
        }
        refused
    }
}

/// This node's estimate of the load of all targets.
pub(super) struct LoadTracker {
    floors: Arc<Floors>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    estimates: HashMap<ServiceName, Load>,
    /// The targets whose counters have changed in the minute before the last read.
    recent: BTreeSet<ServiceName>,
    /// This node's own changes during a read, which may not have seen them.
    concurrent_changes: HashMap<ServiceName, Load>,
    /// Before this time, no message of the target can have waited longer than `age_limit`.
    age_ok_until: HashMap<ServiceName, Timestamp>,
    age_limit: Option<Duration>,
    /// The database's clock is at least this far ahead of the cluster's time, in milliseconds.
    clock_lead: i64,
}

impl State {
    /// Discards results for a different limit.
    fn set_age_limit(&mut self, age: Option<Duration>) {
        if self.age_limit != age {
            self.age_ok_until.clear();
            self.age_limit = age;
        }
    }
}

impl LoadTracker {
    pub(super) fn new(floors: Arc<Floors>) -> Self {
        Self { floors, state: Mutex::default() }
    }

    /// The targets that have or had messages.
    pub(super) fn targets(&self) -> BTreeSet<ServiceName> {
        self.state.lock().estimates.keys().cloned().collect()
    }

    /// The targets that have messages, or have had some lately and so are likely to get more.
    pub(super) fn active_targets(&self) -> BTreeSet<ServiceName> {
        let state = self.state.lock();
        let backlogged = state.estimates.iter().filter(|(_, load)| load.depth > 0).map(|(target, _)| target);
        backlogged.chain(&state.recent).cloned().collect()
    }

    /// Records a change made by this node.
    pub(super) fn add(&self, target: &ServiceName, by: Load) {
        let mut state = self.state.lock();
        state.estimates.entry(target.clone()).or_default().add(by);
        state.concurrent_changes.entry(target.clone()).or_default().add(by);
    }

    /// The targets that may reach a limit with `more`. Their loads must be [read](LoadTracker::read).
    pub(super) fn near_limit<'a>(
        &self,
        more: &HashMap<&'a ServiceName, Arrivals>,
        limits: &BacklogLimits,
        now: Timestamp,
    ) -> BTreeSet<&'a ServiceName> {
        let mut state = self.state.lock();
        state.set_age_limit(limits.age);
        let near = |estimate: i64, more: i64, own: u64, shared: u64| {
            let after = u64::try_from(estimate + more).unwrap_or(0);
            after > own - own.min(shared).div_ceil(NEAR_LIMIT_DIVISOR)
        };
        let is_near = |target: &ServiceName, Arrivals { load: more, limit }| {
            let estimate = state.estimates.get(target).copied().unwrap_or_default();
            let young = || state.age_ok_until.get(target).is_some_and(|until| now < *until);
            near(estimate.depth, more.depth, limit.count, limits.count)
                || near(estimate.bytes, more.bytes, limit.bytes, limits.bytes)
                || (limits.age.is_some() && estimate.depth > 0 && !young())
        };
        more.iter().filter(|(target, more)| is_near(target, **more)).map(|(target, _)| *target).collect()
    }

    /// Reads the current loads of these targets.
    pub(super) async fn read(
        &self,
        pool: &PoolHandle,
        targets: &BTreeSet<&ServiceName>,
        limits: &BacklogLimits,
        now: Timestamp,
        deadline: Instant,
    ) -> Result<HashMap<ServiceName, ExactLoad>, PgError> {
        let mut loads = exact_loads(pool, &self.floors, targets.iter().copied(), deadline).await?;
        let mut state = self.state.lock();
        state.set_age_limit(limits.age);
        for target in targets {
            let exact = *loads.entry((*target).clone()).or_default();
            if let Some(limit) = limits.age {
                let left =
                    limit.saturating_sub(exact.age.unwrap_or_default()).min(limit / AGE_RECHECK_DIVISOR);
                state.age_ok_until.insert((*target).clone(), now.plus(left));
            }
        }
        Ok(loads)
    }

    /// The limit on count or size that a message of `bytes` would exceed. Asks the database only near a
    /// limit.
    pub(super) async fn exceeded_bound(
        &self,
        pool: &PoolHandle,
        target: &ServiceName,
        bytes: u64,
        limits: &BacklogLimits,
        now: Timestamp,
        deadline: Instant,
    ) -> Result<Option<BacklogBound>, PgError> {
        let more = HashMap::from([(
            target,
            Arrivals { load: Load { depth: 1, bytes: bytes.cast_signed() }, limit: limits.size() },
        )]);
        let near = self.near_limit(&more, limits, now);
        if near.is_empty() {
            return Ok(None);
        }

        let load = self.read(pool, &near, limits, now, deadline).await?.remove(target).unwrap_or_default();
        Ok(limits.exceeded_bound(load.depth, load.bytes, bytes, None))
    }

    /// What the database's clock shows at least at this time of the cluster.
    pub(super) fn database_time(&self, now: Timestamp) -> Timestamp {
        Timestamp::from_millis(now.as_millis().saturating_add(self.state.lock().clock_lead))
    }

    /// Reads all targets' counters, and returns those that the limits of backlogs need.
    pub(super) async fn refresh(
        &self,
        pool: &PoolHandle,
        clock: &dyn Clock,
        deadline: Instant,
    ) -> Result<HashMap<ServiceName, Backlog>, PgError> {
        self.state.lock().concurrent_changes.clear();
        let rows = pool.read("reading the backlogs", deadline, || sqlx::query(ALL_LOADS)).await?;
        let mut read = rows.iter().map(read_load).collect::<Result<HashMap<_, _>, _>>()?;
        let mut recent = BTreeSet::new();
        for row in &rows {
            if row::get(row, "is_recent")? {
                recent.insert(row::service(row, "target")?);
            }
        }

        let mut state = self.state.lock();
        for (target, by) in &state.concurrent_changes {
            read.entry(target.clone()).or_default().add(*by);
        }
        state.age_ok_until.retain(|target, _| read.contains_key(target));
        state.estimates = read;
        state.recent = recent;
        if let Some(row) = rows.first() {
            state.clock_lead = row::get::<i64>(row, "now")? - clock.now().as_millis();
        }

        rows.iter().map(read_counters).collect()
    }
}

async fn exact_loads(
    pool: &PoolHandle,
    floors: &Floors,
    targets: impl IntoIterator<Item = &ServiceName>,
    deadline: Instant,
) -> Result<HashMap<ServiceName, ExactLoad>, PgError> {
    let names: Vec<&str> = targets.into_iter().map(ServiceName::as_str).collect();
    let query = || sqlx::query(TARGET_LOADS.as_str()).bind(names.clone()).bind(floors.to_json());
    pool.read("reading backlogs", deadline, query).await?.iter().map(read_exact_load).collect()
}

fn read_counters(row: &PgRow) -> Result<(ServiceName, Backlog), PgError> {
    let backlog = Backlog {
        depth: row::sum(row, "depth")?,
        bytes: row::sum(row, "bytes")?,
        in_flight: row::sum(row, "in_flight")?,
        accepted_total: row::sum(row, "accepted_total")?,
        delivered_total: row::sum(row, "delivered_total")?,
        ..Backlog::default()
    };
    Ok((row::service(row, "target")?, backlog))
}

fn read_load(row: &PgRow) -> Result<(ServiceName, Load), PgError> {
    Ok((
        row::service(row, "target")?,
        Load { depth: row::get(row, "depth")?, bytes: row::get(row, "bytes")? },
    ))
}

fn read_exact_load(row: &PgRow) -> Result<(ServiceName, ExactLoad), PgError> {
    let (target, load) = read_load(row)?;
    let positive = |value: i64| u64::try_from(value).unwrap_or(0);
    let age: Option<i64> = row::get(row, "age")?;
    let exact = ExactLoad {
        depth: positive(load.depth),
        bytes: positive(load.bytes),
        age: age.and_then(|age| u64::try_from(age).ok()).map(Duration::from_millis),
    };
    Ok((target, exact))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_target_is_checked_again_when_the_age_limit_changes() {
        let loads = LoadTracker::new(Arc::default());
        let now = Timestamp::EPOCH;
        let target: ServiceName = "target".parse().unwrap();
        let limits = |age| BacklogLimits { age: Some(Duration::from_secs(age)), ..BacklogLimits::NONE };
        loads.add(&target, Load { depth: 1, bytes: 1 });
        let more =
            HashMap::from([(&target, Arrivals { load: Load::default(), limit: BacklogLimits::NONE.size() })]);
        assert_eq!(loads.near_limit(&more, &limits(60), now).len(), 1);
        loads.state.lock().age_ok_until.insert(target.clone(), now.plus(Duration::from_secs(60)));
        assert!(loads.near_limit(&more, &limits(60), now).is_empty());
        assert_eq!(loads.near_limit(&more, &limits(30), now).len(), 1);
    }
}
