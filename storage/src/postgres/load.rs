//! Tracks how full the targets' backlogs are, as far as their limits require. The counters are read every second and adjusted
//! by this node's own writes in between. Also tracks until when it is certain that no message of a target has waited too long.

use std::collections::{BTreeSet, HashMap};
use std::time::{Duration, Instant};

use hub_core::id::ServiceName;
use hub_core::message::{Line, NewMessage};
use hub_core::port::{BacklogBound, BacklogLimits};
use hub_core::time::Timestamp;
use parking_lot::{Mutex, MutexGuard};
use sqlx::postgres::PgRow;

use super::fault::Fault;
use super::link::Link;
use super::row;

/// A target counts as near its limit from this many tenths of it. Its counters are then read before more messages are
/// accepted.
const NEAR: u64 = 8;
/// The age of a target's first message is read again at the latest after this fraction of its limit, because another node may
/// have released a claim on an older message.
const PATIENCE: u32 = 8;

const LOADS: &str =
    "SELECT b.target, sum(b.depth)::int8, sum(b.bytes)::int8 FROM backlog b GROUP BY b.target";
/// Includes the age of the first message that is ready to go: one index lookup for each priority.
pub(super) const LOADS_OF: &str = "SELECT s.target, s.depth, s.bytes, CASE WHEN s.depth > s.in_flight THEN ( \
      SELECT hub_millis(hub_now()) - hub_millis(min(x.due)) FROM generate_series(0, 9) AS level(priority) \
      CROSS JOIN LATERAL (SELECT d.due FROM deliveries d WHERE d.target = s.target AND d.priority = level.priority \
       AND d.owner IS NULL AND d.due > '-infinity' ORDER BY d.due LIMIT 1) AS x) END \
     FROM (SELECT b.target, sum(b.depth)::int8 AS depth, sum(b.bytes)::int8 AS bytes, \
      sum(b.in_flight)::int8 AS in_flight FROM backlog b WHERE b.target = ANY($1) GROUP BY b.target) s";

/// The number and size of the messages waiting for a target.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Load {
    pub(super) depth: i64,
    pub(super) bytes: i64,
}

impl Load {
    fn add(&mut self, other: Self) {
        self.depth += other.depth;
        self.bytes += other.bytes;
    }
}

/// The current load of a target, as read from the database.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Exact {
    depth: u64,
    bytes: u64,
    /// How long the first message that is ready to go has been waiting.
    age: Option<Duration>,
}

impl Exact {
    /// The messages that wait, if one of them is due.
    fn line(&self, now: Timestamp) -> Option<Line> {
        self.age.map(|age| Line { first: now.minus(age), waiting: self.depth })
    }

    /// Accepts one more message, or returns the limit that prevents it. Held messages do not count towards a backlog.
    pub(super) fn take(&mut self, limits: &BacklogLimits, message: &NewMessage) -> Option<BacklogBound> {
        let more = message.bytes();
        let refused = limits.refuse(self.depth, self.bytes, more, self.age);
        if refused.is_none() && message.hold.is_none() {
            self.depth += 1;
            self.bytes = self.bytes.saturating_add(more);
        }
        refused
    }
}

/// This node's estimate of the load of all targets.
#[derive(Default)]
pub(super) struct Loads {
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    known: HashMap<ServiceName, Load>,
    /// This node's own changes during a read, which may not have seen them.
    meanwhile: HashMap<ServiceName, Load>,
    /// Before this time, no message of the target can have waited longer than `age`.
    young_until: HashMap<ServiceName, Timestamp>,
    age: Option<Duration>,
}

impl State {
    /// Discards results for a different limit.
    fn judge_by(&mut self, age: Option<Duration>) {
        if self.age != age {
            self.young_until.clear();
            self.age = age;
        }
    }
}

impl Loads {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Records a change made by this node.
    pub(super) fn add(&self, target: &ServiceName, by: Load) {
        let mut state = self.state();
        state.known.entry(target.clone()).or_default().add(by);
        state.meanwhile.entry(target.clone()).or_default().add(by);
    }

    /// The targets that may reach a limit with `more`. Their loads must be [read](Loads::read).
    pub(super) fn near<'a>(
        &self,
        more: &HashMap<&'a ServiceName, Load>,
        limits: &BacklogLimits,
        now: Timestamp,
    ) -> BTreeSet<&'a ServiceName> {
        let mut state = self.state();
        state.judge_by(limits.age);
        let near = |known: i64, more: i64, bound: u64| {
            let after = u64::try_from(known + more).unwrap_or(0);
            after.saturating_mul(10) > bound.saturating_mul(NEAR)
        };
        let is_near = |target: &ServiceName, more: Load| {
            let known = state.known.get(target).copied().unwrap_or_default();
            let young = || state.young_until.get(target).is_some_and(|until| now < *until);
            near(known.depth, more.depth, limits.count)
                || near(known.bytes, more.bytes, limits.bytes)
                || (limits.age.is_some() && known.depth > 0 && !young())
        };
        more.iter().filter(|(target, more)| is_near(target, **more)).map(|(target, _)| *target).collect()
    }

    /// Reads the current loads of these targets.
    pub(super) async fn read(
        &self,
        link: &Link,
        targets: &BTreeSet<&ServiceName>,
        limits: &BacklogLimits,
        now: Timestamp,
        deadline: Instant,
    ) -> Result<HashMap<ServiceName, Exact>, Fault> {
        let mut found = exact_loads(link, targets.iter().copied(), deadline).await?;
        let mut state = self.state();
        state.judge_by(limits.age);
        for target in targets {
            let exact = *found.entry((*target).clone()).or_default();
            if let Some(limit) = limits.age {
                let left = limit.saturating_sub(exact.age.unwrap_or_default()).min(limit / PATIENCE);
                state.young_until.insert((*target).clone(), now.plus(left));
            }
        }
        Ok(found)
    }

    /// Reads the lines of these targets.
    pub(super) async fn lines(
        &self,
        link: &Link,
        targets: &[ServiceName],
        now: Timestamp,
        deadline: Instant,
    ) -> Result<HashMap<ServiceName, Line>, Fault> {
        let found = exact_loads(link, targets, deadline).await?;
        Ok(found.into_iter().filter_map(|(target, load)| Some((target, load.line(now)?))).collect())
    }

    /// Reads all targets' counters.
    pub(super) async fn refresh(&self, link: &Link, deadline: Instant) -> Result<(), Fault> {
        self.state().meanwhile.clear();
        let rows = link.read("reading the backlogs", deadline, || sqlx::query(LOADS)).await?;
        let mut read = rows.iter().map(load).collect::<Result<HashMap<_, _>, _>>()?;
        let mut state = self.state();
        for (target, by) in &state.meanwhile {
            read.entry(target.clone()).or_default().add(*by);
        }
        state.young_until.retain(|target, _| read.contains_key(target));
        state.known = read;
        Ok(())
    }
}

async fn exact_loads(
    link: &Link,
    targets: impl IntoIterator<Item = &ServiceName>,
    deadline: Instant,
) -> Result<HashMap<ServiceName, Exact>, Fault> {
    let names: Vec<&str> = targets.into_iter().map(ServiceName::as_str).collect();
    let query = || sqlx::query(LOADS_OF).bind(names.clone());
    link.read("reading backlogs", deadline, query).await?.iter().map(exact).collect()
}

fn load(found: &PgRow) -> Result<(ServiceName, Load), Fault> {
    Ok((row::service(found, 0)?, Load { depth: row::get(found, 1)?, bytes: row::get(found, 2)? }))
}

fn exact(found: &PgRow) -> Result<(ServiceName, Exact), Fault> {
    let (target, load) = load(found)?;
    let positive = |value: i64| u64::try_from(value).unwrap_or(0);
    let age: Option<i64> = row::get(found, 3)?;
    let exact = Exact {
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
    fn with_another_limit_of_age_each_target_is_looked_at_again() {
        let loads = Loads::default();
        let now = Timestamp::EPOCH;
        let target: ServiceName = "target".parse().unwrap();
        let limits = |age| BacklogLimits { age: Some(Duration::from_secs(age)), ..BacklogLimits::NONE };
        loads.add(&target, Load { depth: 1, bytes: 1 });
        let more = HashMap::from([(&target, Load::default())]);
        assert_eq!(loads.near(&more, &limits(60), now).len(), 1);
        loads.state().young_until.insert(target.clone(), now.plus(Duration::from_secs(60)));
        assert!(loads.near(&more, &limits(60), now).is_empty());
        assert_eq!(loads.near(&more, &limits(30), now).len(), 1);
    }
}
