//! The life of a claim: granted, then settled or expired.

use std::collections::{HashMap, HashSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use hub_core::delivery::{AheadLimit, Claim, SettleOutcome, Settlement, Snooze};
use hub_core::fairness::{FlowCounts, FlowRules, HeldBack, Plan, Share, ShareResult};
use hub_core::id::{MessageId, NodeId, RequestId, ServiceName};
use hub_core::message::{Attempt, Status, Transition, priority_ranges};
use hub_core::port::{FreeSlots, Take};
use hub_core::time::Timestamp;

use super::applier::{Applier, FinalState};
use super::index::Queue;
use super::{Grant, GrantDetails};
use crate::sqlite::column::{self, blob};
use crate::sqlite::command::{ClaimDue, ClaimOne, GrantedClaim, TakeTag};
use crate::sqlite::error::DbError;
use crate::sqlite::flows::FlowEvent;
use crate::sqlite::table::deliveries::{DeliveryRow, Holder};

/// Maximum number of expired claims that one command handles.
const MAX_EXPIRED_CLAIMS: u32 = 1_000;

/// Maximum number of messages that one command ends.
const MAX_ENDED_MESSAGES: usize = 1_000;

/// The progress of one command through the targets.
struct ClaimProgress {
    request: RequestId,
    owner: NodeId,
    term: u64,
    aging_interval: Duration,
    /// How many more messages it may end.
    end_budget: usize,
    granted: Vec<GrantedClaim>,
    /// The size of the granted messages.
    bytes: u64,
    /// A size that they must not exceed. The first message always fits.
    byte_budget: u64,
    /// For a take that asks for messages ahead.
    ahead: Option<AheadLimit>,
}

impl ClaimProgress {
    const fn new(
        request: RequestId,
        owner: NodeId,
        term: u64,
        aging_interval: Duration,
        byte_budget: u64,
    ) -> Self {
        Self {
            request,
            owner,
            term,
            aging_interval,
            end_budget: MAX_ENDED_MESSAGES,
            granted: Vec::new(),
            bytes: 0,
            byte_budget,
            ahead: None,
        }
    }
}

/// The part of a command that is for one target.
struct TargetClaim<'a> {
    target: &'a ServiceName,
    holder: Holder,
    /// How many more messages it may claim.
    left: u32,
    /// It claims no more once the command has reached this size.
    enough_bytes: u64,
    /// Whether a limit on bytes, or on messages ahead, has ended it.
    is_cut: bool,
}

impl Applier<'_> {
    pub(super) async fn claim(
        &mut self,
        claim: ClaimDue,
        request: RequestId,
    ) -> Result<Vec<GrantedClaim>, DbError> {
        self.expire_claims(MAX_EXPIRED_CLAIMS).await?;
        self.claim_due(&claim, request).await
    }

    pub(super) async fn claim_next(
        &mut self,
        claim: ClaimDue,
        request: RequestId,
    ) -> Result<Vec<GrantedClaim>, DbError> {
        self.promote_heads().await?;
        let granted = self.claim_due(&claim, request).await?;

        for want in &claim.free_slots {
            self.retract_due(&want.target).await?;
        }
        Ok(granted)
    }

    async fn claim_due(
        &mut self,
        claim: &ClaimDue,
        request: RequestId,
    ) -> Result<Vec<GrantedClaim>, DbError> {
        let mut wants = FreeSlots::merge(&claim.free_slots);
        if !claim.limits_bytes() {
            // Versions before 0.5 apply the same entry in this order.
            wants.sort_by(|one, other| one.target.cmp(&other.target));
        }

        let ClaimDue { owner, term, aging_interval, .. } = *claim;
        let mut progress = ClaimProgress::new(request, owner, term, aging_interval, u64::MAX);
        let total_bytes = FreeSlots::total_bytes(&wants);
        for mut want in wants {
            want.max_bytes = want.max_bytes.min(total_bytes.saturating_sub(progress.bytes));
            self.claim_for_target(&want, claim.plans.get(&want.target), &mut progress).await?;
        }

        self.report_grant(request, owner, term, &progress.granted);
        Ok(progress.granted)
    }

    /// Claims due messages for a consumer.
    pub(super) async fn take(
        &mut self,
        take: Take,
        aging_interval: Duration,
        plan: Option<&Plan>,
        tag: Option<TakeTag>,
        request: RequestId,
    ) -> Result<Vec<GrantedClaim>, DbError> {
        if let Some(tag) = tag.filter(|tag| self.machine.tags.contains_key(tag)) {
            if plan.is_some() {
                self.effects.flows.push((take.target, FlowEvent::Planned { request, results: Vec::new() }));
            }
            return self.grant_again(tag, take.lease).await;
        }

        self.expire_claims(MAX_EXPIRED_CLAIMS).await?;
        let term = tag.map_or(0, TakeTag::get);
        let mut progress =
            ClaimProgress::new(request, NodeId::CONSUMER, term, aging_interval, take.max_bytes);
        progress.ahead = take.ahead_limit();
        let count = take.total();
        self.claim_for_target(&FreeSlots::new(take.target, count, take.lease), plan, &mut progress).await?;
        Ok(progress.granted)
    }

    /// Returns the leases of an earlier take whose reply was lost. No consumer has had them yet, so each
    /// lasts at least `duration` from now.
    async fn grant_again(&mut self, tag: TakeTag, duration: Duration) -> Result<Vec<GrantedClaim>, DbError> {
        let until = self.clock().plus(duration);
        let mut granted = Vec::new();
        for id in self.scanner().expired_claims(Timestamp::MAX, u32::MAX).await? {
            let Some(&DeliveryRow { holder: Some(holder), attempt, retry_count, .. }) = self.set.delivery(id)
            else {
                continue;
            };
            if holder.tag() == Some(tag) {
                let lease_end = holder.lease_end.max(until);
                self.extend(id, lease_end);
                granted.push(GrantedClaim { message: id, attempt, lease_end, retry_count });
            }
        }
        Ok(granted)
    }

    /// Claims the message that the command names, if it is due and unclaimed, and its tenant has room.
    pub(super) fn claim_by_id(&mut self, claim: ClaimOne, request: RequestId) -> Vec<GrantedClaim> {
        let ClaimOne { owner, term, message, claim_duration, tenant_limit } = claim;
        let clock = self.clock();
        let delivery = self.set.delivery(message);
        let mut granted = Vec::new();
        let has_room = |delivery: &DeliveryRow| {
            let claim_counts = self.machine.claim_counts.get(&delivery.target).zip(delivery.flow.tenant());
            tenant_limit
                .zip(claim_counts)
                .is_none_or(|(limit, (claim_counts, tenant))| claim_counts.of_tenant(tenant) < limit.into())
        };
        if delivery
            .is_some_and(|delivery| delivery.holder.is_none() && delivery.due <= clock && has_room(delivery))
        {
            let holder = Holder { owner, term, claimed_at: clock, lease_end: clock.plus(claim_duration) };
            granted.extend(self.claim_one(message, holder, &mut 1));
        }
        self.report_grant(request, owner, term, &granted);
        granted
    }

    /// Does not signal a target whose due messages are all claimed by now. The dispatcher would spend an
    /// entry on finding nothing.
    async fn retract_due(&mut self, target: &ServiceName) -> Result<(), DbError> {
        if !self.effects.due.contains(target) {
            return Ok(());
        }

        let first = self.machine.first_due(self.connection, self.set, target).await?;
        if first.is_none_or(|first| first > self.clock()) {
            self.effects.due.remove(target);
        }
        Ok(())
    }

    /// Passes granted claims to the delivery queue, if they are for this node.
    fn report_grant(&mut self, request: RequestId, owner: NodeId, term: u64, granted: &[GrantedClaim]) {
        if owner != self.node {
            return;
        }
        let details = |one: &GrantedClaim| {
            let delivery = self.set.delivery(one.message)?;
            Some((one.message, GrantDetails { last_error: delivery.error.clone(), flow: delivery.flow }))
        };
        self.effects.granted.push(Grant {
            request,
            claims: granted.iter().map(|one| one.claim(owner, term)).collect(),
            messages: HashMap::new(),
            details: granted.iter().filter_map(details).collect(),
        });
    }

    /// Removes claims that have expired; returns how many.
    pub(super) async fn expire_claims(&mut self, limit: u32) -> Result<usize, DbError> {
        let clock = self.clock();
        let expired = self.scanner().expired_claims(clock, limit).await?;
        for id in &expired {
            self.expire_claim(*id);
        }
        Ok(expired.len())
    }

    /// Makes every consumer's lease last at least this long from now.
    pub(super) async fn extend_leases(&mut self, min_lease: Duration) -> Result<(), DbError> {
        let until = self.clock().plus(min_lease);
        for id in self.scanner().expired_claims(until, u32::MAX).await? {
            let holder = self.set.delivery(id).and_then(|delivery| delivery.holder);
            if holder.is_some_and(|holder| holder.owner == NodeId::CONSUMER) {
                self.extend(id, until);
            }
        }
        Ok(())
    }

    async fn claim_for_target(
        &mut self,
        want: &FreeSlots,
        plan: Option<&Plan>,
        progress: &mut ClaimProgress,
    ) -> Result<(), DbError> {
        let FreeSlots { ref target, count, claim_duration, max_bytes } = *want;
        let clock = self.clock();
        let ClaimProgress { owner, term, request, .. } = *progress;
        let mut claim = TargetClaim {
            target,
            holder: Holder { owner, term, claimed_at: clock, lease_end: clock.plus(claim_duration) },
            left: count,
            enough_bytes: progress.bytes.saturating_add(max_bytes),
            is_cut: max_bytes == 0,
        };

        if let Some(plan) = plan {
            let results = self.claim_shares(plan, &mut claim, progress).await?;
            self.effects.flows.push((target.clone(), FlowEvent::Planned { request, results }));
            self.changed_claim_counts.insert(target.clone());
        }
        let is_by_due_time = plan.is_none_or(|plan| plan.fills);
        let has_waiting = self.machine.has_waiting(target);
        if is_by_due_time && has_waiting {
            self.claim_by_due_time(&mut claim, progress).await?;
        }

        if claim.left == 0 || claim.is_cut {
            return Ok(());
        }
        if progress.end_budget == 0 && has_waiting {
            // More messages may follow, so the target is checked again.
            self.effects.record_waiting(target, clock, clock);
        } else if is_by_due_time {
            self.effects.flows.push((target.clone(), FlowEvent::Drained));
        }
        Ok(())
    }

    /// Carries out a plan. The leader has made it before the entries ahead of it were applied, so the limit
    /// of each tenant is checked here.
    async fn claim_shares(
        &mut self,
        plan: &Plan,
        claim: &mut TargetClaim<'_>,
        progress: &mut ClaimProgress,
    ) -> Result<Vec<ShareResult>, DbError> {
        let rules = FlowRules { tenant_limit: plan.tenant_limit, ..FlowRules::default() };
        let no_claims = FlowCounts::default();
        let mut held_back =
            HeldBack::new(&rules, self.machine.claim_counts.get(claim.target).unwrap_or(&no_claims));
        let due = Timestamp::from_millis(i64::MIN)..self.clock().plus(Duration::from_millis(1));

        let mut results = Vec::with_capacity(plan.shares.len());
        for share in &plan.shares {
            let queue = Queue::Flow(claim.target.clone(), share.priority, share.flow);
            let most = share.count.min(held_back.room(share.flow));
            let count = self.claim_from(&queue, &due, most, claim, progress).await?;
            held_back.add_claims(share.flow, count.into());

            let next = self.scanner().waiting(&queue, &due, 1).await?.pop();
            results.push(ShareResult { granted: Share { count, ..*share }, next });
        }
        Ok(results)
    }

    async fn claim_by_due_time(
        &mut self,
        claim: &mut TargetClaim<'_>,
        progress: &mut ClaimProgress,
    ) -> Result<(), DbError> {
        if claim.left == 0 || claim.is_cut {
            return Ok(());
        }

        let clock = self.clock();
        let mut first_due = self.scanner().first_due(claim.target).await?;
        first_due.retain(|(_, due)| *due <= clock);
        for range in priority_ranges(&first_due, progress.aging_interval, clock) {
            let queue = Queue::Waiting(claim.target.clone(), range.priority);
            self.claim_from(&queue, &(range.from..range.until), claim.left, claim, progress).await?;
        }
        Ok(())
    }

    /// Claims up to `most` of the first messages of a queue that are `due`, and returns how many.
    async fn claim_from(
        &mut self,
        queue: &Queue,
        due: &Range<Timestamp>,
        most: u32,
        claim: &mut TargetClaim<'_>,
        progress: &mut ClaimProgress,
    ) -> Result<u32, DbError> {
        let most = most.min(claim.left);
        let mut count = 0;

        while count < most && !claim.is_cut {
            let before = progress.end_budget;
            let heads = self.scanner().waiting(queue, due, most - count).await?;
            let urgent =
                if progress.ahead.is_some() { self.urgent_messages(&heads).await? } else { HashSet::new() };

            for next in heads {
                let bytes = self.set.delivery(next.id).map_or(0, |delivery| delivery.bytes);
                let fits = bytes <= progress.byte_budget.saturating_sub(progress.bytes)
                    || progress.granted.is_empty();
                let may_wait = !urgent.contains(&next.id);
                if !fits
                    || progress.bytes >= claim.enough_bytes
                    || progress.ahead.as_mut().is_some_and(|ahead| !ahead.try_add(bytes, may_wait))
                {
                    claim.is_cut = true;
                    break;
                }
                if let Some(one) = self.claim_one(next.id, claim.holder, &mut progress.end_budget) {
                    progress.bytes += bytes;
                    progress.granted.push(one);
                    count += 1;
                }
            }
            // Only messages that ended have made room for others.
            if progress.end_budget == before {
                break;
            }
        }

        claim.left -= count;
        Ok(count)
    }

    /// Claims one message. If no attempt may start any more, ends the message instead, as far as `end_budget`
    /// allows.
    fn claim_one(&mut self, id: MessageId, holder: Holder, end_budget: &mut usize) -> Option<GrantedClaim> {
        let delivery = self.set.delivery(id)?;
        if delivery.expires_at.is_some_and(|expires| expires <= holder.claimed_at) {
            let status = delivery.status.after(Transition::Expire, false).unwrap_or(Status::Expired);
            if let Some(left) = end_budget.checked_sub(1) {
                *end_budget = left;
                self.end(id, FinalState::new(status));
            }
            return None;
        }
        let attempt = delivery.attempt.saturating_add(1);
        let retry_count = delivery.retry_count;
        self.grant_claim(id, attempt, holder).then_some(GrantedClaim {
            message: id,
            attempt,
            lease_end: holder.lease_end,
            retry_count,
        })
    }

    /// Returns `true` for each settlement that took effect, now or earlier (if it is a repeat).
    pub(super) async fn settle(&mut self, settlements: Vec<Settlement>) -> Result<Vec<bool>, DbError> {
        let mut results = Vec::with_capacity(settlements.len());
        for settlement in settlements {
            let done = if self.is_current_claim(&settlement.claim) {
                self.settle_one(settlement)
            } else {
                let repeated = self.is_already_settled(&settlement).await?;
                // An ack may overtake the deferral that it answers.
                let is_late = !repeated && !matches!(settlement.outcome, SettleOutcome::Extend { .. });
                self.machine.late_settles += u64::from(is_late);
                repeated
            };
            results.push(done);
        }
        Ok(results)
    }

    fn is_current_claim(&self, claim: &Claim) -> bool {
        let delivery = self.set.delivery(claim.message);
        delivery.is_some_and(|delivery| {
            delivery.attempt == claim.attempt && delivery.holder.is_some_and(|holder| holder.holds(claim))
        })
    }

    fn settle_one(&mut self, settlement: Settlement) -> bool {
        let id = settlement.claim.message;
        if settlement.is_unanswered() {
            self.update_delivery(id, |delivery| delivery.may_have_arrived = true);
        }
        let done = match settlement.outcome {
            SettleOutcome::Delivered => self.finish(id, Transition::Deliver, None, settlement.error),
            SettleOutcome::Dead(reason) => {
                self.finish(id, Transition::DeadLetter, Some(reason.into_str()), settlement.error)
            }
            SettleOutcome::Expired => self.finish(id, Transition::Expire, None, settlement.error),
            SettleOutcome::Released => self.requeue(id, Transition::Release, None),
            SettleOutcome::RetryAt { at, counted } => {
                let is_snooze = settlement.attempt.as_ref().is_some_and(Attempt::is_snooze);
                let at = if is_snooze { self.snooze_end(id, at) } else { at };
                self.retry(id, at, counted, settlement.error)
            }
            SettleOutcome::Extend { until } => self.extend(id, until),
        };
        if done && let Some(attempt) = settlement.attempt {
            self.set.push_attempt(id, Attempt { number: settlement.claim.attempt, ..attempt });
        }
        done
    }

    fn finish(
        &mut self,
        id: MessageId,
        transition: Transition,
        reason: Option<&'static str>,
        error: Option<Arc<str>>,
    ) -> bool {
        let next = self.status(id).and_then(|status| status.after(transition, true));
        if next == Some(Status::Delivered) {
            self.update_delivery(id, |delivery| delivery.error = None);
        }
        next.is_some_and(|status| self.end(id, FinalState { status, reason, error, request: None }))
    }

    /// Passes a claim to the consumer, until this time.
    fn extend(&mut self, id: MessageId, until: Timestamp) -> bool {
        self.update_delivery(id, |delivery| {
            delivery.holder = delivery.holder.map(|holder| Holder {
                owner: NodeId::CONSUMER,
                term: holder.tag().map_or(0, TakeTag::get),
                lease_end: until,
                ..holder
            });
        });
        self.effects.record_later(until);
        true
    }

    /// When a message is due that is snoozed until `at`. See [`Snooze::OVERDUE_DELAY`].
    fn snooze_end(&self, id: MessageId, at: Timestamp) -> Timestamp {
        let clock = self.clock();
        let is_overdue = self.set.delivery(id).is_some_and(|delivery| delivery.ends_at() <= clock);

        if is_overdue { at.max(clock.plus(Snooze::OVERDUE_DELAY)) } else { at }
    }

    fn retry(&mut self, id: MessageId, at: Timestamp, counted: bool, error: Option<Arc<str>>) -> bool {
        if !self.requeue(id, Transition::Retry, Some(at)) {
            return false;
        }
        self.update_delivery(id, |delivery| {
            delivery.retry_count = delivery.retry_count.saturating_add(u32::from(counted));
            delivery.error = error;
        });
        true
    }

    /// Whether the attempt's row shows that it was already settled: the reply was lost, and this is a repeat.
    async fn is_already_settled(&mut self, settlement: &Settlement) -> Result<bool, DbError> {
        let id = settlement.claim.message;
        let claim = &settlement.claim;
        let Some(attempt) = &settlement.attempt else { return Ok(false) };
        let same = |node: u64, started_at: i64, outcome: &str| {
            node == attempt.node.0
                && started_at == attempt.started_at.as_millis()
                && outcome == attempt.outcome.into_str()
        };
        if let Some(other) = self.set.attempts(id).iter().rfind(|other| other.number == claim.attempt) {
            return Ok(same(other.node.0, other.started_at.as_millis(), other.outcome.into_str()));
        }

        // A snooze that is not written yet has replaced the stored one. Nodes write at different times, and
        // must all get the same result.
        let replaced = self.set.attempts(id).iter().any(Attempt::is_snooze).then_some(Attempt::SNOOZED);
        let query = "SELECT node AS node, started_at AS started_at, outcome AS outcome FROM attempts \
             WHERE id = ?1 AND number = ?2 AND (?3 IS NULL OR error_class IS NOT ?3)";
        let row = sqlx::query(query)
            .bind(blob(id))
            .bind(claim.attempt)
            .bind(replaced)
            .fetch_optional(self.connection.lock().await?.sql())
            .await
            .map_err(DbError::sql("reading an attempt"))?;
        let Some(row) = row else { return Ok(false) };
        let node = column::unsigned(&row, "node")?;
        Ok(same(node, column::get(&row, "started_at")?, column::get(&row, "outcome")?))
    }
}
