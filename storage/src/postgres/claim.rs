//! Claims due messages, and ends claims that have expired.

use std::collections::{BTreeSet, HashMap};
use std::sync::LazyLock;
use std::time::{Duration, Instant};

use futures::FutureExt as _;
use hub_core::backlog::BacklogSize;
use hub_core::delivery::{AheadLimit, Claim, LEASE_EXPIRED_ERROR, LEASE_GRACE_PERIOD};
use hub_core::fairness::{FlowCounts, FlowKey};
use hub_core::id::{NodeId, ServiceName};
use hub_core::message::{AGING_INTERVAL, Attempt};
use hub_core::port::{Claimed, FreeSlots, StoreError};
use hub_core::time::Timestamp;
use parking_lot::Mutex;
use sqlx::postgres::PgRow;

use super::backlog::CounterShard;
use super::error::{PgError, with_deadline};
use super::floors::{QueuePosition, above_floor};
use super::inner::Inner;
use super::planned_claim::{self, PlannedTarget};
use super::pool_handle::{ConnectionGuard, PoolHandle};
use super::session::Isolation;
use super::signals::UnusedClaim;
use super::tables::{PgQuery, array, messages};
use super::{clock_offset, row, saga_fence};
use crate::freeze::FreezeDetector;
use crate::rabbitmq::RowClaimRequest;

/// [`may_wait`](hub_core::delivery::may_wait) for a delivery `d`. A quote inside a JSON string is escaped, so
/// the pattern matches only the name of a field.
pub(super) const MAY_WAIT: &str = "(d.retry_count = 0 AND NOT EXISTS (SELECT FROM messages o \
     WHERE o.id = ANY (ARRAY[d.id]) AND (o.max_retries = 0 OR o.extras ~ '[{,]\"(ended_)?saga\":')))";

pub(super) static CLAIM: LazyLock<String> = LazyLock::new(|| {
    format!(
        include_str!("sql/claim.sql"),
        claimed_columns = claimed_columns(),
        above_floor = above_floor("$10", "w.target"),
        may_wait = MAY_WAIT
    )
});
pub(super) static CLAIM_BY_ID: LazyLock<String> =
    LazyLock::new(|| format!(include_str!("sql/claim_by_id.sql"), claimed_columns = claimed_columns()));
pub(super) const EXPIRE_CLAIMS: &str = include_str!("sql/expire_claims.sql");
/// Returns a row for each target with waiting messages, and one without a target for the first end of a
/// claim.
pub(super) static DUE: LazyLock<String> =
    LazyLock::new(|| format!(include_str!("sql/due.sql"), above_floor = above_floor("$2", "b.target")));

/// The newest due message of a target that has not failed yet. Looks only at the due messages of each
/// priority, because millions of others may be scheduled for later, or behind the head of an ordering key.
pub(super) const UNTRIED: &str = "SELECT x.id FROM generate_series(0, 9) AS level(priority) CROSS JOIN LATERAL ( \
      SELECT d.id FROM deliveries d WHERE d.target = $1 AND d.priority = level.priority AND d.owner IS NULL AND d.due > '-infinity' \
      AND d.due <= hub_now() AND d.error_message IS NULL AND (d.expires_at IS NULL OR d.expires_at > hub_now()) \
      ORDER BY d.due DESC, d.id DESC LIMIT 1) AS x ORDER BY x.id DESC LIMIT 1";

/// Makes every consumer's lease last at least `$1` milliseconds from now.
pub(super) const EXTEND_LEASES: &str = "UPDATE deliveries d SET lease_end = hub_now() + $1::int8 * interval '1 millisecond' \
     WHERE d.id = ANY (ARRAY(SELECT l.id FROM deliveries l WHERE l.owner = 0 AND l.lease_end > '-infinity' \
      AND l.lease_end < (SELECT hub_now() + $1::int8 * interval '1 millisecond') FOR UPDATE SKIP LOCKED))";

/// Maximum number of claims that one search ends.
const MAX_EXPIRED_PER_SCAN: i64 = 1_000;
/// Minimum interval between searches.
const MIN_SCAN_INTERVAL: Duration = Duration::from_secs(1);
/// Scans of the claims skip the index entries of settled messages, up to where the last poll found none. They
/// overlap a little, and a search sometimes covers everything, for late commits and a clock that was set
/// back.
const SCAN_OVERLAP_MS: i64 = 5_000;
const FULL_SCAN_INTERVAL: Duration = Duration::from_secs(60);

/// No claim is ended for this long after an outage of the database. The nodes need the time to write results
/// of attempts whose claims have expired meanwhile. Otherwise, messages that have arrived would be delivered
/// again. `STORE_EXPIRY_GRACE` in the workers' `pending_results` must not be shorter.
pub(super) const OUTAGE_GRACE_PERIOD: Duration = Duration::from_secs(5);
/// With a slow standby, shorter pauses are frequent. If each extended the consumers' leases, none would ever
/// end.
const LONG_PAUSE: Duration = Duration::from_secs(3);

/// How far the searches for expired claims have come.
#[derive(Default)]
pub(super) struct ExpiryScanner {
    state: Mutex<ScanState>,
    pub(super) freezes: FreezeDetector,
    /// Held while the consumers' leases are extended.
    extension: tokio::sync::Mutex<()>,
}

#[derive(Default)]
struct ScanState {
    last_scan: Option<Timestamp>,
    last_full_scan: Option<Timestamp>,
    /// The last poll found no claim that ends by this time of the database's clock.
    empty_until: i64,
    /// Whether the consumers have got their grace period since this node's start, and since the last outage
    /// of the database.
    are_leases_extended: bool,
    /// Since when an outage has kept the searches from running.
    paused_since: Option<Instant>,
}

impl ScanState {
    fn floor(&self) -> i64 {
        (self.empty_until - SCAN_OVERLAP_MS).max(0)
    }
}

impl ExpiryScanner {
    fn pause(&self, now: Instant) {
        let mut state = self.state.lock();
        let since = *state.paused_since.get_or_insert(now);
        if now.saturating_duration_since(since) >= LONG_PAUSE {
            state.are_leases_extended = false;
        }
    }

    /// Ends a pause, and returns whether the consumers' leases must be extended first.
    fn resume(&self) -> bool {
        let mut state = self.state.lock();
        state.paused_since = None;
        state.are_leases_extended &= !self.freezes.take_freeze();
        !state.are_leases_extended
    }

    /// The next search covers everything, because a failover may have brought settled claims back.
    fn record_extension(&self) {
        let mut state = self.state.lock();
        state.are_leases_extended = true;
        state.last_full_scan = None;
    }

    /// Where the next search starts; `None` if the last one was too recent.
    fn begin_scan(&self, now: Timestamp) -> Option<i64> {
        let mut state = self.state.lock();
        if state.last_scan.is_some_and(|last| last <= now && now.since(last) < MIN_SCAN_INTERVAL) {
            return None;
        }
        state.last_scan = Some(now);
        if state.last_full_scan.is_none_or(|last| last > now || now.since(last) >= FULL_SCAN_INTERVAL) {
            state.last_full_scan = Some(now);
            return Some(0);
        }
        Some(state.floor())
    }

    /// Lets the next search follow at once, and cover what the one from `floor` has left.
    fn repeat_scan(&self, floor: i64) {
        let mut state = self.state.lock();
        state.last_scan = None;
        if floor == 0 {
            state.last_full_scan = None;
        }
    }

    /// Allows the next search at once.
    fn reset_interval(&self) {
        self.state.lock().last_scan = None;
    }

    /// Takes the result of a poll. Unlike the searches, polls go on after an outage.
    fn record_poll(&self, first_claim_end: Option<Timestamp>, database_now: Timestamp) {
        let first = first_claim_end.map_or(database_now, |end| end.min(database_now));
        // Both times are rounded, maybe up.
        self.state.lock().empty_until = first.as_millis() - 1;
    }

    /// Where a scan of the claims starts.
    pub(super) fn floor(&self) -> i64 {
        self.state.lock().floor()
    }
}

/// Ends claims that have expired, and returns how many. Does nothing if that was just done, or right
/// after an outage of the database.
pub(super) async fn expire_claims(inner: &Inner, deadline: Instant) -> Result<u64, PgError> {
    if !inner.work.has_been_up_for(OUTAGE_GRACE_PERIOD)
        || !inner.write_health.is_past_grace_period(inner.ports.clock.instant())
    {
        inner.expiry_scanner.pause(inner.ports.clock.instant());
        return Ok(0);
    }
    extend_leases_once(inner, deadline).await?;

    let now = inner.ports.clock.moment();
    let Some(floor) = inner.expiry_scanner.begin_scan(now.time) else { return Ok(0) };
    let shard = inner.shards.acquire();
    let query = sqlx::query(EXPIRE_CLAIMS).bind(floor).bind(MAX_EXPIRED_PER_SCAN).bind(shard.number);
    let query =
        query.bind(now.date.as_millis()).bind(clock_offset::cluster_lead(now)).bind(LEASE_EXPIRED_ERROR);
    let rows = inner.work.write("ending leases", deadline, query).await;
    let rows = rows.inspect_err(|_| inner.expiry_scanner.reset_interval())?;
    inner.shards.release(shard);

    for row in &rows {
        inner.record_waiting(QueuePosition::read(row)?, true);
    }
    let count = i64::try_from(rows.len()).unwrap_or(i64::MAX);
    if count >= MAX_EXPIRED_PER_SCAN {
        inner.expiry_scanner.repeat_scan(floor);
    }
    Ok(count.cast_unsigned())
}

/// Consumers cannot extend their leases while the database or all nodes are away. A node does not know
/// whether the others were.
async fn extend_leases_once(inner: &Inner, deadline: Instant) -> Result<(), PgError> {
    if !inner.expiry_scanner.resume() {
        return Ok(());
    }

    // All claims and polls get here at once, and the statement is slow behind an old snapshot.
    let during = "extending leases";
    let _turn = with_deadline(during, deadline, inner.expiry_scanner.extension.lock().map(Ok)).await?;
    if !inner.expiry_scanner.resume() {
        return Ok(());
    }

    let query = sqlx::query(EXTEND_LEASES).bind(row::millis(LEASE_GRACE_PERIOD));
    inner.work.write(during, deadline, query).await?;
    inner.expiry_scanner.record_extension();
    Ok(())
}

/// Claims those of these messages that are due and unclaimed, until they have reached `total_bytes`.
pub(super) async fn claim_by_id(
    inner: &Inner,
    owner: NodeId,
    requests: &[RowClaimRequest],
    total_bytes: u64,
    deadline: Instant,
) -> Result<Vec<Claimed>, StoreError> {
    let mut transaction = ClaimTransaction::begin(inner, owner, deadline).await?;
    let result = transaction.claim_by_id(requests, total_bytes).await;
    transaction.commit(result).await
}

/// Claims due messages for this node or for a consumer: at most `max_bytes`, unless the first one is larger.
pub(super) async fn claim(
    inner: &Inner,
    owner: NodeId,
    wants: Vec<FreeSlots>,
    max_bytes: u64,
    ahead: Option<AheadLimit>,
    deadline: Instant,
) -> Result<Vec<Claimed>, StoreError> {
    expire_claims(inner, deadline).await.map_err(PgError::into_read_error)?;

    let wants = FreeSlots::merge(&wants);
    let mut budget =
        ClaimBudget { max_bytes, enough_bytes: FreeSlots::total_bytes(&wants), is_unused: true, ahead };
    let version = |want: &FreeSlots| inner.schedulers.with(&want.target, |scheduler| scheduler.version());
    let versions: HashMap<_, _> = wants.iter().map(|want| (want.target.clone(), version(want))).collect();
    let (mut planned, mut by_due_time) = split_by_plan(inner, wants);
    if planned.is_empty() && by_due_time.is_empty() {
        return Ok(Vec::new());
    }

    let mut transaction = ClaimTransaction::begin(inner, owner, deadline).await?;
    let (mut results, mut drained) = (Vec::new(), Vec::new());
    let claimed = async {
        let rest;
        (results, rest) = planned_claim::claim_shares(&mut transaction, &mut planned, &mut budget).await?;
        by_due_time.extend(rest);
        drained = transaction.claim_by_due_time(&by_due_time, &budget).await?;
        Ok(())
    };
    let result = claimed.await;
    let claimed = transaction.commit(result).await?;

    planned.into_iter().zip(results).for_each(|(target, results)| target.finish(results));
    for (target, as_of) in drained.iter().filter_map(|target| versions.get_key_value(target)) {
        inner.schedulers.with(target, |scheduler| scheduler.record_drained(*as_of));
    }
    Ok(claimed)
}

/// Separates the targets that need a plan from the others, and drops those whose flows are all paused.
fn split_by_plan(inner: &Inner, wants: Vec<FreeSlots>) -> (Vec<PlannedTarget<'_>>, Vec<FreeSlots>) {
    let (mut planned, mut by_due_time) = (Vec::new(), Vec::new());
    for want in wants {
        let rules = inner.flow_rules(&want.target);
        if !inner.flow_index.is_valid() || !inner.schedulers.needs_plan(&want.target, &rules) {
            by_due_time.push(want);
        } else if !inner.schedulers.is_held_back(&want.target, &rules, &FlowCounts::default()) {
            planned.push(PlannedTarget::new(inner, want, rules));
        }
    }
    (planned, by_due_time)
}

/// How much more a claim may take, over all its targets.
pub(super) struct ClaimBudget {
    /// No message may exceed this, except the first.
    max_bytes: u64,
    /// The last message may exceed this.
    enough_bytes: u64,
    is_unused: bool,
    /// For a take that asks for messages ahead.
    pub(super) ahead: Option<AheadLimit>,
}

impl ClaimBudget {
    /// Counts a message if it fits.
    pub(super) fn try_spend(&mut self, bytes: u64, may_wait: bool) -> bool {
        let fits = self.enough_bytes > 0
            && (self.is_unused || bytes <= self.max_bytes)
            && self.ahead.as_mut().is_none_or(|ahead| ahead.try_add(bytes, may_wait));
        if fits {
            self.max_bytes = self.max_bytes.saturating_sub(bytes);
            self.enough_bytes = self.enough_bytes.saturating_sub(bytes);
            self.is_unused = false;
        }
        fits
    }
}

fn byte_limit(bytes: u64) -> i64 {
    i64::try_from(bytes).unwrap_or(i64::MAX)
}

/// The select list of the claiming statements, from `claimed c` and `messages m`.
fn claimed_columns() -> String {
    let message = messages::select_list();
    let snoozed = Attempt::SNOOZED;
    // A snooze uses no retry, so the attempts are read only if there were more of them than retries.
    format!(
        "{message}, c.owner, c.attempt, c.retry_count, c.ordinal, hub_millis(c.claimed_at) AS claimed_at, c.error_message, \
         c.flow, CASE WHEN c.attempt - 1 <= c.retry_count THEN 0 ELSE coalesce(( \
             SELECT s.number - (SELECT count(*)::int4 FROM attempts a WHERE a.id = ANY (ARRAY[s.id]) AND a.number < s.number) \
             FROM attempts s WHERE s.id = ANY (ARRAY[c.id]) AND s.error_class = '{snoozed}' LIMIT 1 \
         ), 0) END AS snoozes"
    )
}

/// The statements of one claim. They run in a transaction, so that the claims to release are known if the
/// commit is not confirmed.
pub(super) struct ClaimTransaction<'a> {
    pub(super) inner: &'a Inner,
    pub(super) owner: NodeId,
    guard: ConnectionGuard<'a>,
    shard: CounterShard,
    deadline: Instant,
    /// Each with the time of its claim, by the database's clock.
    claimed: Vec<(Claimed, Timestamp)>,
}

impl<'a> ClaimTransaction<'a> {
    pub(super) async fn begin(
        inner: &'a Inner,
        owner: NodeId,
        deadline: Instant,
    ) -> Result<Self, StoreError> {
        let guard = inner.work.begin(Isolation::ReadCommitted, deadline).await?;
        Ok(Self { inner, owner, guard, shard: inner.shards.acquire(), deadline, claimed: Vec::new() })
    }

    pub(super) async fn fetch(&mut self, query: PgQuery) -> Result<Vec<PgRow>, PgError> {
        with_deadline("claiming messages", self.deadline, query.fetch_all(self.guard.connection())).await
    }

    /// See [`claim_by_id`].
    pub(super) async fn claim_by_id(
        &mut self,
        requests: &[RowClaimRequest],
        total_bytes: u64,
    ) -> Result<(), PgError> {
        if requests.is_empty() {
            return Ok(());
        }

        let query = sqlx::query(CLAIM_BY_ID.as_str())
            .bind(array(requests, |one| one.id.0))
            .bind(array(requests, |one| row::millis(one.claim_duration)))
            .bind(self.owner.0.cast_signed())
            .bind(self.shard.number)
            .bind(array(requests, |one| byte_limit(one.max_bytes)))
            .bind(byte_limit(total_bytes));
        self.grant(query, requests.iter().map(|one| one.claim_duration).collect()).await
    }

    /// Returns the targets that have no due message left.
    async fn claim_by_due_time(
        &mut self,
        wants: &[FreeSlots],
        budget: &ClaimBudget,
    ) -> Result<Vec<ServiceName>, PgError> {
        if wants.is_empty() {
            return Ok(Vec::new());
        }

        let room = budget.ahead;
        let query = sqlx::query(CLAIM.as_str())
            .bind(array(wants, |want| want.target.as_str()))
            .bind(array(wants, |want| i64::from(want.count)))
            .bind(array(wants, |want| row::millis(want.claim_duration)))
            .bind(self.owner.0.cast_signed())
            .bind(self.shard.number)
            .bind(row::millis(AGING_INTERVAL))
            .bind(byte_limit(budget.max_bytes))
            .bind(array(wants, |want| byte_limit(want.max_bytes)))
            .bind(byte_limit(budget.enough_bytes))
            .bind(self.inner.floors.to_json())
            .bind(budget.is_unused)
            .bind(room.map(|room| i64::from(room.at_once)))
            .bind(room.map(|room| i64::from(room.urgent)))
            .bind(room.map(|room| byte_limit(room.bytes)));
        let before = self.claimed.len();
        self.grant(query, wants.iter().map(|want| want.claim_duration).collect()).await?;

        let mut granted = HashMap::<_, BacklogSize>::new();
        for (Claimed { message, .. }, _) in self.claimed.iter().skip(before) {
            let size = granted.entry(&message.target).or_default();
            *size = size.plus(BacklogSize { count: 1, bytes: message.bytes() });
        }

        // Close to a limit on bytes, the next message may only have been too large.
        let total: u64 = granted.values().map(|size| size.bytes).sum();
        let is_drained = |want: &&FreeSlots| {
            let size = granted.get(&want.target).copied().unwrap_or_default();
            // Beyond those that start at once, the next message may only have been unable to wait.
            let count = room.map_or(want.count, |room| room.at_once.min(want.count));
            size.count < count.into() && size.bytes < want.max_bytes
        };
        let has_bytes_left = total < budget.enough_bytes && total < budget.max_bytes / 2;
        Ok(wants
            .iter()
            .filter(|want| has_bytes_left && is_drained(want))
            .map(|want| want.target.clone())
            .collect())
    }

    /// Runs a claiming statement, whose rows name their position in `durations`.
    async fn grant(&mut self, query: PgQuery, durations: Vec<Duration>) -> Result<(), PgError> {
        let started = self.inner.ports.clock.now();

        for row in &self.fetch(query).await? {
            let claim_duration = durations.get(read_position(row)?).copied().unwrap_or_default();
            let flow = self.inner.flow_index.flow(row::flow(row, "flow")?);
            self.claimed.push((
                read_claimed(row, flow, started.plus(claim_duration))?,
                row::time(row, "claimed_at")?,
            ));
        }
        Ok(())
    }

    /// Commits if the statements have succeeded, and returns the claims.
    pub(super) async fn commit(self, result: Result<(), PgError>) -> Result<Vec<Claimed>, StoreError> {
        let Self { inner, guard, shard, deadline, claimed, .. } = self;
        if let Err(error) = result {
            return guard.finish(Err(error)).await.map_err(PgError::into_read_error);
        }

        if let Err(error) = guard.finish(Ok(())).await {
            let unused =
                claimed.into_iter().map(|(one, at)| UnusedClaim { claim: one.claim, claimed_at: Some(at) });
            inner.signals.push_unused(unused);
            return Err(error.into());
        }
        inner.shards.release(shard);
        Ok(saga_fence::filter(inner, claimed.into_iter().map(|(one, _)| one).collect(), deadline).await)
    }
}

/// Reads the column `ordinal`, which counts from 1, as an index into the statement's arrays.
pub(super) fn read_position(row: &PgRow) -> Result<usize, PgError> {
    Ok(usize::try_from(row::get::<i64>(row, "ordinal")? - 1).unwrap_or(usize::MAX))
}

/// Reads a claimed message. `lease_end` is counted from before the request, so the claim never ends later on
/// this node than in the database.
fn read_claimed(row: &PgRow, flow: FlowKey, lease_end: Timestamp) -> Result<Claimed, PgError> {
    let message = messages::read(row)?;
    let claim = Claim {
        message: message.id,
        owner: row::node(row, "owner")?,
        term: 0,
        attempt: row::count(row, "attempt")?,
        lease_end,
    };
    let last_error = row::text(row, "error_message")?;
    let (retry_count, snoozes) = (row::count(row, "retry_count")?, row::count(row, "snoozes")?);
    Ok(Claimed { claim, message, retry_count, snoozes, last_error, flow })
}

/// Which claims a search for due messages looks at.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ClaimFilter {
    All,
    /// Behind an old snapshot, this skips the rows of all messages that were settled before their claims
    /// ended.
    Expired,
}

/// Returns the targets with due messages, and when the next message becomes due, by this node's clock.
pub(super) async fn due(
    inner: &Inner,
    claim_filter: ClaimFilter,
    deadline: Instant,
) -> Result<(Vec<ServiceName>, Option<Timestamp>), PgError> {
    expire_claims(inner, deadline).await?;
    let mut scan = scan_due(inner, claim_filter, deadline).await?;
    if scan.has_expired_claim {
        inner.expiry_scanner.reset_interval();
        expire_claims(inner, deadline).await?;
        scan = scan_due(inner, claim_filter, deadline).await?;
    }
    Ok((scan.due.into_iter().collect(), scan.next))
}

fn due_query(inner: &Inner, claim_filter: ClaimFilter) -> PgQuery {
    let floors = inner.floors.to_json();
    let mut targets = BTreeSet::new();
    if floors.is_some() {
        targets = inner.loads.active_targets();
        // The floors show another node's message to an idle target sooner than the counters do.
        targets.extend(inner.floors.targets());
    }

    // Polls are too frequent for the overlap, which the next search covers.
    let claim_floor = inner.expiry_scanner.state.lock().empty_until;
    sqlx::query(DUE.as_str())
        .bind(claim_floor)
        .bind(floors)
        .bind(claim_filter == ClaimFilter::All)
        .bind(targets.iter().map(ServiceName::as_str).collect::<Vec<_>>())
}

/// The first due time of a target, or without a target the first end of a claim. By the database's clock.
struct FirstDue {
    target: Option<ServiceName>,
    at: Timestamp,
    now: Timestamp,
}

async fn poll(
    inner: &Inner,
    pool: &PoolHandle,
    claim_filter: ClaimFilter,
    deadline: Instant,
) -> Result<Vec<FirstDue>, PgError> {
    let mut firsts = Vec::new();
    for row in &pool.read("looking for due messages", deadline, || due_query(inner, claim_filter)).await? {
        let (at, now) = (row::optional_time(row, "at")?, row::time(row, "now")?);
        let is_claim = row::get::<Option<&str>>(row, "target")?.is_none();
        if is_claim {
            inner.expiry_scanner.record_poll(at, now);
        }

        let target = (!is_claim).then(|| row::service(row, "target")).transpose()?;
        firsts.extend(at.map(|at| FirstDue { target, at, now }));
    }
    Ok(firsts)
}

/// Returns how long the first due message of each target has been waiting.
pub(super) async fn queue_delays(
    inner: &Inner,
    deadline: Instant,
) -> Result<Vec<(ServiceName, Duration)>, PgError> {
    let firsts = poll(inner, &inner.reads, ClaimFilter::Expired, deadline).await?;
    let due = firsts.into_iter().filter(|first| first.at <= first.now);
    Ok(due.filter_map(|first| Some((first.target?, first.now.since(first.at)))).collect())
}

/// What a search for due messages found.
#[derive(Default)]
struct DueScan {
    due: BTreeSet<ServiceName>,
    next: Option<Timestamp>,
    /// A claim has expired but was not ended yet.
    has_expired_claim: bool,
}

async fn scan_due(inner: &Inner, claim_filter: ClaimFilter, deadline: Instant) -> Result<DueScan, PgError> {
    let now = inner.ports.clock.now();
    let mut scan = DueScan::default();
    for FirstDue { target, at, now: database_now } in poll(inner, &inner.work, claim_filter, deadline).await?
    {
        if at > database_now {
            let at = now.plus(at.since(database_now));
            scan.next = Some(scan.next.map_or(at, |first| first.min(at)));
        } else if let Some(target) = target {
            scan.due.insert(target);
        } else {
            scan.has_expired_claim = true;
        }
    }
    Ok(scan)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn second(number: i64) -> Timestamp {
        Timestamp::from_millis(number * 1_000)
    }

    #[test]
    fn a_poll_raises_the_floor_of_claims_up_to_the_first_expired_one() {
        let scanner = ExpiryScanner::default();
        let floor_after = |first_claim_end| {
            scanner.record_poll(first_claim_end, second(100));
            scanner.floor()
        };

        assert_eq!(floor_after(None), 94_999);
        assert_eq!(floor_after(Some(second(130))), 94_999);
        assert_eq!(floor_after(Some(second(70))), 64_999);
    }

    #[test]
    fn a_full_search_for_expired_claims_leaves_the_floor_of_other_scans() {
        let scanner = ExpiryScanner::default();
        scanner.record_poll(None, second(100));

        assert_eq!(scanner.begin_scan(second(100)), Some(0));
        assert_eq!(scanner.floor(), 94_999);
        assert_eq!(scanner.begin_scan(second(101)), Some(94_999));
    }

    #[test]
    fn a_search_is_full_after_an_outage_and_until_a_full_one_is_complete() {
        let scanner = ExpiryScanner::default();
        scanner.record_poll(None, second(100));
        scanner.begin_scan(second(100));

        scanner.record_extension();
        assert_eq!(scanner.begin_scan(second(101)), Some(0));
        scanner.repeat_scan(0);
        assert_eq!(scanner.begin_scan(second(101)), Some(0));
        scanner.repeat_scan(94_999);
        assert_eq!(scanner.begin_scan(second(101)), Some(94_999));
    }
}
