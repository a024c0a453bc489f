//! Claims by the plans of the [schedulers](crate::schedulers), and keeps each tenant within its limit.
//!
//! A claim for a limited target takes that target's advisory lock, counts its claims, and then plans. The
//! lock lasts until the commit, so the count is exact across nodes.

use std::collections::HashMap;
use std::sync::LazyLock;
use std::time::Instant;

use hub_core::fairness::{
    FlowCounts, FlowKey, FlowRules, Head, HeldBack, Plan, Share, ShareResult, TenantKey, Version,
};
use hub_core::id::{MessageId, NodeId, RequestId, ServiceName};
use hub_core::port::{Claimed, FreeSlots, StoreError};
use sqlx::postgres::PgRow;
use uuid::Uuid;

use super::claim::{self, ClaimBudget, ClaimTransaction};
use super::error::PgError;
use super::inner::Inner;
use super::row;
use super::tables::array;
use crate::rabbitmq::RowClaimRequest;

pub(super) static PICK_SHARES: LazyLock<String> =
    LazyLock::new(|| format!(include_str!("sql/pick_shares.sql"), may_wait = claim::MAY_WAIT));

/// The targets are sorted, so that two claims never deadlock. A node that freezes with the locks soon loses
/// them.
const LOCK_TARGETS: &str = "SELECT set_config('idle_in_transaction_session_timeout', '2s', true), \
     pg_advisory_xact_lock(4855, hashtext(t.target)) FROM unnest($1::text[]) AS t(target)";

/// `$2` is the floor of the claims. The order keeps the planner from a bitmap scan, which would visit the
/// rows of settled messages again and again.
pub(super) const COUNT_CLAIMS: &str = "SELECT l.target, l.flow, count(*) AS count FROM (SELECT d.target, d.flow FROM deliveries d \
      WHERE d.owner IS NOT NULL AND d.lease_end > '-infinity' AND d.lease_end > hub_time($2) AND d.target = ANY ($1::text[]) \
      ORDER BY d.lease_end) AS l GROUP BY l.target, l.flow";

/// The newest due message of the flow `$2` that has not failed yet.
pub(super) const UNTRIED_IN_FLOW: &str = "SELECT x.id FROM generate_series(0, 9) AS level(priority) CROSS JOIN LATERAL ( \
      SELECT d.id FROM deliveries d WHERE d.target = $1 AND d.priority = level.priority AND d.flow = $2 \
      AND d.owner IS NULL AND d.flow >= 0 AND d.due < '9999-01-01 00:00+00' AND d.due <= (SELECT hub_now()) \
      AND d.error_message IS NULL AND (d.expires_at IS NULL OR d.expires_at > hub_now()) \
      ORDER BY d.due DESC, d.id DESC LIMIT 1) AS x ORDER BY x.id DESC LIMIT 1";

impl Inner {
    /// No flow can be skipped without the index.
    pub(super) fn flow_rules(&self, target: &ServiceName) -> FlowRules {
        if self.flow_index.is_valid() { self.ports.slots.flow_rules(target) } else { FlowRules::default() }
    }

    /// Whether the messages of a push service must be claimed here, because a broker's order will not do.
    pub(super) fn bypasses_broker(&self, target: &ServiceName) -> bool {
        self.flow_rules(target).is_restrictive() || self.schedulers.is_contended(target)
    }
}

/// One target's part of a claim. Its plan ends when this is dropped, also if the claim has failed.
pub(super) struct PlannedTarget<'a> {
    inner: &'a Inner,
    request: RequestId,
    want: FreeSlots,
    rules: FlowRules,
    as_of: Version,
    /// Empty unless the plan depends on them.
    claim_counts: FlowCounts,
    plan: Plan,
    /// What the claim has found, once it is committed.
    results: Vec<ShareResult>,
}

impl<'a> PlannedTarget<'a> {
    pub(super) fn new(inner: &'a Inner, want: FreeSlots, rules: FlowRules) -> Self {
        Self {
            inner,
            request: inner.ports.ids.request_id(),
            as_of: inner.schedulers.with(&want.target, |scheduler| scheduler.version()),
            want,
            rules,
            claim_counts: FlowCounts::default(),
            plan: Plan::default(),
            results: Vec::new(),
        }
    }

    /// Records the committed results. Signals the target if another claim would find more.
    pub(super) fn finish(mut self, results: Vec<ShareResult>) {
        // Without progress, another claim would only meet the same locked rows.
        let has_progress = results.iter().any(|result| result.granted.count > 0 || result.next.is_none());
        let (inner, target, rules) = (self.inner, self.want.target.clone(), self.rules.clone());
        let mut claim_counts = std::mem::take(&mut self.claim_counts);
        results.iter().for_each(|result| claim_counts.add(result.granted.flow, result.granted.count.into()));

        self.results = results;
        drop(self);
        if has_progress
            && rules.is_restrictive()
            && inner.schedulers.has_eligible(&target, &rules, &claim_counts)
        {
            inner.signals.notify_due([target], None);
        }
    }
}

impl Drop for PlannedTarget<'_> {
    fn drop(&mut self) {
        self.inner.schedulers.finish(self.request, &self.want.target, &self.results, Some(self.as_of));
    }
}

/// Plans, and claims the shares. Returns the results of each target, and the places that may be filled by due
/// time.
pub(super) async fn claim_shares(
    transaction: &mut ClaimTransaction<'_>,
    targets: &mut [PlannedTarget<'_>],
    budget: &mut ClaimBudget,
) -> Result<(Vec<Vec<ShareResult>>, Vec<FreeSlots>), PgError> {
    plan(transaction, targets).await?;
    let mut picked = pick(transaction, targets, budget.ahead.is_some()).await?.into_iter();

    let (mut requests, mut results, mut rest) = (Vec::new(), Vec::new(), Vec::new());
    for PlannedTarget { want, plan, .. } in &*targets {
        let mut left = want.clone();
        let mut is_cut = false;
        let mut of_target = Vec::new();

        for (share, rows) in plan.shares.iter().zip(&mut picked) {
            let mut count = 0;
            for Picked { head, bytes, may_wait } in rows.iter().take(share.count as usize) {
                is_cut = is_cut || left.max_bytes == 0 || !budget.try_spend(*bytes, *may_wait);
                if is_cut {
                    break;
                }
                requests.push(RowClaimRequest {
                    id: head.id,
                    claim_duration: want.claim_duration,
                    max_bytes: u64::MAX,
                });
                left.max_bytes = left.max_bytes.saturating_sub(*bytes);
                count += 1;
            }
            left.count -= count;
            let next = rows.get(count as usize).map(|row| row.head);
            of_target.push(ShareResult { granted: Share { count, ..*share }, next });
        }

        results.push(of_target);
        if plan.fills && !is_cut && left.count > 0 && left.max_bytes > 0 {
            rest.push(left);
        }
    }

    transaction.claim_by_id(&requests, u64::MAX).await?;
    Ok((results, rest))
}

async fn plan(
    transaction: &mut ClaimTransaction<'_>,
    targets: &mut [PlannedTarget<'_>],
) -> Result<(), PgError> {
    let owner = transaction.owner;
    let names = |is_wanted: &dyn Fn(&FlowRules) -> bool| {
        let wanted = targets.iter().filter(|target| is_wanted(&target.rules));
        wanted.map(|target| target.want.target.clone()).collect::<Vec<_>>()
    };
    let limited = names(&|rules| rules.tenant_limit.is_some());
    // Consumers ack at any node, so only the database knows what they have in progress.
    let counted = if owner == NodeId::CONSUMER { names(&|_| true) } else { limited.clone() };

    lock_targets(transaction, limited).await?;
    let mut claim_counts = count_claims(transaction, &counted).await?;

    for target in targets {
        let FreeSlots { target: name, count, .. } = &target.want;
        target.claim_counts = claim_counts.remove(name).unwrap_or_default();
        target.plan = target.inner.schedulers.plan(
            target.request,
            (name, *count),
            owner,
            &target.rules,
            &target.claim_counts,
        );
    }
    Ok(())
}

async fn lock_targets(
    transaction: &mut ClaimTransaction<'_>,
    mut targets: Vec<ServiceName>,
) -> Result<(), PgError> {
    if targets.is_empty() {
        return Ok(());
    }

    targets.sort_unstable();
    transaction.fetch(sqlx::query(LOCK_TARGETS).bind(array(&targets, ServiceName::as_str))).await.map(drop)
}

async fn count_claims(
    transaction: &mut ClaimTransaction<'_>,
    targets: &[ServiceName],
) -> Result<HashMap<ServiceName, FlowCounts>, PgError> {
    let mut claim_counts = HashMap::<_, FlowCounts>::new();
    if targets.is_empty() {
        return Ok(claim_counts);
    }

    let floor = transaction.inner.expiry_scanner.floor();
    let query = sqlx::query(COUNT_CLAIMS).bind(array(targets, ServiceName::as_str)).bind(floor);
    for row in &transaction.fetch(query).await? {
        let counts = claim_counts.entry(row::service(row, "target")?).or_default();
        counts.add(row::flow(row, "flow")?, row::sum(row, "count")?);
    }
    Ok(claim_counts)
}

/// Counts the claims of a target, without taking its lock.
pub(super) async fn read_claim_counts(inner: &Inner, target: &ServiceName) -> Result<FlowCounts, PgError> {
    let query = || sqlx::query(COUNT_CLAIMS).bind([target.as_str()]).bind(inner.expiry_scanner.floor());
    let rows = inner.reads.read("counting leases", inner.default_deadline(), query).await?;
    rows.iter().map(|row| Ok((row::flow(row, "flow")?, row::sum(row, "count")?))).collect()
}

/// A message that is locked for a share.
#[derive(Clone)]
struct Picked {
    head: Head,
    bytes: u64,
    /// Read only for a take that asks for messages ahead.
    may_wait: bool,
}

/// Locks the rows of all shares, and returns those of each.
async fn pick(
    transaction: &mut ClaimTransaction<'_>,
    targets: &[PlannedTarget<'_>],
    is_ahead: bool,
) -> Result<Vec<Vec<Picked>>, PgError> {
    let inner = transaction.inner;
    let has_floors = inner.floors.is_enabled();

    let mut shares = Vec::new();
    for PlannedTarget { want, plan, .. } in targets {
        inner.schedulers.with(&want.target, |scheduler| {
            let floor = |share: &Share| scheduler.head(share.priority, share.flow).filter(|_| has_floors);
            shares.extend(plan.shares.iter().map(|share| (&want.target, *share, floor(share))));
        });
    }
    let mut picked = vec![Vec::new(); shares.len()];
    if shares.is_empty() {
        return Ok(picked);
    }

    let query = sqlx::query(PICK_SHARES.as_str())
        .bind(array(&shares, |(target, ..)| target.as_str()))
        .bind(array(&shares, |(_, share, _)| i16::from(share.priority.get())))
        .bind(array(&shares, |(_, share, _)| share.flow.to_stored()))
        .bind(array(&shares, |(_, share, _)| i64::from(share.count)))
        .bind(array(&shares, |(.., floor)| floor.map(|head| head.due.as_millis())))
        .bind(array(&shares, |(.., floor)| floor.map_or(Uuid::nil(), |head| head.id.0)))
        .bind(is_ahead);
    for row in &transaction.fetch(query).await? {
        let bytes = row::count::<u32>(row, "bytes")?.into();
        if let Some(rows) = picked.get_mut(claim::read_position(row)?) {
            rows.push(Picked { head: read_head(row)?, bytes, may_wait: row::get(row, "may_wait")? });
        }
    }
    Ok(picked)
}

/// Reads the columns `due` and `id`.
pub(super) fn read_head(row: &PgRow) -> Result<Head, PgError> {
    Ok(Head { due: row::time(row, "due")?, id: row::message_id(row, "id")? })
}

/// See [`DeliveryQueue::claim_untried`](hub_core::port::DeliveryQueue::claim_untried).
pub(super) async fn claim_untried(
    inner: &Inner,
    want: FreeSlots,
    paused_tenant: Option<TenantKey>,
    deadline: Instant,
) -> Result<Option<Claimed>, StoreError> {
    let rules = inner.flow_rules(&want.target);
    let found = find_untried(inner, &want.target, paused_tenant, &rules, deadline).await;
    let Some((id, flow)) = found.map_err(PgError::into_read_error)? else { return Ok(None) };
    claim::expire_claims(inner, deadline).await.map_err(PgError::into_read_error)?;

    let mut transaction = ClaimTransaction::begin(inner, inner.ports.node, deadline).await?;
    let claimed = async {
        if rules.tenant_limit.is_some() {
            lock_targets(&mut transaction, vec![want.target.clone()]).await?;
            let mut claim_counts = count_claims(&mut transaction, std::slice::from_ref(&want.target)).await?;
            if HeldBack::new(&rules, &claim_counts.remove(&want.target).unwrap_or_default()).room(flow) == 0 {
                return Ok(());
            }
        }
        transaction
            .claim_by_id(
                &[RowClaimRequest { id, claim_duration: want.claim_duration, max_bytes: u64::MAX }],
                u64::MAX,
            )
            .await
    };
    let result = claimed.await;
    Ok(transaction.commit(result).await?.pop())
}

async fn find_untried(
    inner: &Inner,
    target: &ServiceName,
    paused_tenant: Option<TenantKey>,
    rules: &FlowRules,
    deadline: Instant,
) -> Result<Option<(MessageId, FlowKey)>, PgError> {
    let search = inner.schedulers.probe_search(target, paused_tenant, rules, &FlowCounts::default());

    for flow in search.flows {
        let query = || {
            let query = |sql| sqlx::query(sql).bind(target.as_str());
            flow.map_or_else(|| query(claim::UNTRIED), |flow| query(UNTRIED_IN_FLOW).bind(flow.to_stored()))
        };
        let rows = inner.work.read("looking for a message that has not failed", deadline, query).await?;
        if let Some(row) = rows.first() {
            return Ok(Some((row::message_id(row, "id")?, flow.unwrap_or_default())));
        }
    }
    Ok(search.fallback)
}
