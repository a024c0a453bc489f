//! The life of a claim: granted, then settled or lapsed.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use hub_core::delivery::{Claim, SettleOutcome, Settlement};
use hub_core::id::{MessageId, NodeId, RequestId, ServiceName};
use hub_core::message::{Attempt, Priority, Status, Transition, turns};
use hub_core::time::Timestamp;

use super::Grant;
use super::work::{Ending, Work};
use crate::sqlite::command::{ClaimDue, ClaimOne, Granted};
use crate::sqlite::fault::Fault;
use crate::sqlite::row::{self, Hold, Open, blob, open_columns};

/// Maximum number of expired leases that one command handles.
const LAPSES: u32 = 1_000;

/// Maximum number of messages that one command ends.
const ENDINGS: usize = 1_000;

/// Due messages of a target, by the time they became due. The query covers one range of one priority at a time, so that it
/// walks that part of the index and stops. A sort would read the whole backlog, which may be millions of messages.
const DUE: &str = concat!(
    "SELECT ",
    open_columns!(),
    " FROM deliveries d INDEXED BY deliveries_due ",
    "WHERE d.target = ?1 AND d.priority = ?2 AND d.owner IS NULL AND d.due >= ?3 AND d.due < ?4 ",
    "ORDER BY d.due, d.id LIMIT ?5"
);

const LAPSED: &str = concat!(
    "SELECT ",
    open_columns!(),
    " FROM deliveries d INDEXED BY deliveries_lease ",
    "WHERE d.owner IS NOT NULL AND d.lease_end <= ?1 ORDER BY d.lease_end, d.id LIMIT ?2"
);

/// When the first due message of each priority of a target became due.
const FIRST: &str = "SELECT p.priority, (SELECT min(d.due) FROM deliveries d INDEXED BY deliveries_due \
      WHERE d.target = ?1 AND d.priority = p.priority AND d.owner IS NULL AND d.due <= ?2) FROM \
     (SELECT 9 AS priority UNION ALL SELECT 8 UNION ALL SELECT 7 UNION ALL SELECT 6 UNION ALL SELECT 5 \
      UNION ALL SELECT 4 UNION ALL SELECT 3 UNION ALL SELECT 2 UNION ALL SELECT 1 UNION ALL SELECT 0) p";

/// The progress of one command through the targets.
struct Round {
    owner: NodeId,
    term: u64,
    lift: Duration,
    /// How many more messages it may end.
    endings: usize,
    granted: Vec<Granted>,
}

impl Work<'_> {
    pub(super) async fn claim(&mut self, claim: ClaimDue, request: RequestId) -> Result<Vec<Granted>, Fault> {
        self.flush().await?;
        if self.lapse_all(LAPSES).await? > 0 {
            self.flush().await?;
        }
        let mut wants: BTreeMap<ServiceName, (u32, Duration)> = BTreeMap::new();
        for want in &claim.wants {
            let entry = wants.entry(want.target.clone()).or_insert((0, want.lease));
            entry.0 = entry.0.saturating_add(want.count);
        }
        let ClaimDue { owner, term, lift, .. } = claim;
        let mut round = Round { owner, term, lift, endings: ENDINGS, granted: Vec::new() };
        for (target, (count, lease)) in wants {
            self.claim_of(&target, count, lease, &mut round).await?;
        }
        self.report_grant(request, owner, term, &round.granted);
        Ok(round.granted)
    }

    /// Claims the message that the command names, if it is due and unclaimed.
    pub(super) fn claim_named(&mut self, claim: ClaimOne, request: RequestId) -> Vec<Granted> {
        let ClaimOne { owner, term, message, lease } = claim;
        let clock = self.clock();
        let open = self.set.slots.get(&message).and_then(|slot| slot.open.as_ref());
        let mut granted = Vec::new();
        if open.is_some_and(|open| open.hold.is_none() && open.due <= clock) {
            let hold = Hold { owner, term, claimed_at: clock, lease_end: clock.plus(lease) };
            granted.extend(self.claim_one(message, hold, &mut 1));
        }
        self.report_grant(request, owner, term, &granted);
        granted
    }

    /// Passes granted claims to the delivery queue, if they are for this node.
    fn report_grant(&mut self, request: RequestId, owner: NodeId, term: u64, granted: &[Granted]) {
        if owner != self.node {
            return;
        }
        let last_error = |one: &Granted| {
            let open = self.set.slots.get(&one.message)?.open.as_ref()?;
            Some((one.message, open.error.clone()?))
        };
        self.effects.granted.push(Grant {
            request,
            claims: granted.iter().map(|one| one.claim(owner, term)).collect(),
            messages: HashMap::new(),
            last_errors: granted.iter().filter_map(last_error).collect(),
        });
    }

    /// Removes claims whose leases have expired; returns how many.
    pub(super) async fn lapse_all(&mut self, limit: u32) -> Result<usize, Fault> {
        let lapsed = self.select(sqlx::query(LAPSED).bind(self.clock().as_millis()).bind(limit)).await?;
        for id in &lapsed {
            self.lapse(*id);
        }
        Ok(lapsed.len())
    }

    async fn claim_of(
        &mut self,
        target: &ServiceName,
        count: u32,
        lease: Duration,
        round: &mut Round,
    ) -> Result<(), Fault> {
        let clock = self.clock();
        let waiting = self
            .ledger
            .backlog
            .get(target)
            .map_or(0, |counters| counters.depth.saturating_sub(counters.in_flight));
        if waiting == 0 || count == 0 {
            return Ok(());
        }
        let hold =
            Hold { owner: round.owner, term: round.term, claimed_at: clock, lease_end: clock.plus(lease) };
        let mut left = count;
        for stretch in turns(&self.first_due(target).await?, round.lift, clock) {
            while left > 0 {
                let due = sqlx::query(DUE)
                    .bind(target.as_str().to_owned())
                    .bind(stretch.priority.get())
                    .bind(stretch.from.as_millis())
                    .bind(stretch.until.as_millis())
                    .bind(left);
                let found = self.select(due).await?;
                let before = round.endings;
                for id in &found {
                    if let Some(one) = self.claim_one(*id, hold, &mut round.endings) {
                        round.granted.push(one);
                        left -= 1;
                    }
                }
                if round.endings == before {
                    break;
                }
                // Messages that ended made room for others.
                self.flush().await?;
            }
        }
        if round.endings == 0 && left > 0 {
            // More messages may follow, so the target is checked again.
            self.effects.waits(target, clock, clock);
        }
        Ok(())
    }

    /// Claims one message. If no attempt may start any more, ends the message instead, as far as `endings` allows.
    fn claim_one(&mut self, id: MessageId, hold: Hold, endings: &mut usize) -> Option<Granted> {
        let open = self.set.slots.get(&id)?.open.as_ref()?;
        if open.expires_at.is_some_and(|expires| expires <= hold.claimed_at) {
            let status = open.status.after(Transition::Expire, false).unwrap_or(Status::Expired);
            if let Some(left) = endings.checked_sub(1) {
                *endings = left;
                self.end(id, Ending::plain(status));
            }
            return None;
        }
        let attempt = open.attempt.saturating_add(1);
        let retry_count = open.retry_count;
        self.hold(id, attempt, hold).then_some(Granted {
            message: id,
            attempt,
            lease_end: hold.lease_end,
            retry_count,
        })
    }

    async fn first_due(&mut self, target: &ServiceName) -> Result<Vec<(Priority, Timestamp)>, Fault> {
        let rows = sqlx::query(FIRST)
            .bind(target.as_str().to_owned())
            .bind(self.clock().as_millis())
            .fetch_all(&mut *self.connection)
            .await
            .map_err(Fault::sql("looking for due messages"))?;
        let mut first = Vec::new();
        for found in &rows {
            if let Some(due) = row::optional_time(found, 1, "due")? {
                first.push((row::priority(found, 0)?, due));
            }
        }
        Ok(first)
    }

    /// Adds the open rows found by a query to the set. The query must return the columns `open_columns!`.
    pub(super) async fn select(
        &mut self,
        query: crate::sqlite::bulk::Query,
    ) -> Result<Vec<MessageId>, Fault> {
        let rows =
            query.fetch_all(&mut *self.connection).await.map_err(Fault::sql("looking for messages"))?;
        let mut ids = Vec::with_capacity(rows.len());
        for row in &rows {
            if let Some(open) = Open::read(row, 0)? {
                ids.push(self.adopt(open));
            }
        }
        Ok(ids)
    }

    /// Returns `true` for each settlement that took effect, now or earlier (if it is a repeat).
    pub(super) async fn settle(&mut self, settlements: Vec<Settlement>) -> Result<Vec<bool>, Fault> {
        let mut results = Vec::with_capacity(settlements.len());
        for settlement in settlements {
            let done = if self.holds(&settlement.claim) {
                self.settle_one(settlement)
            } else {
                let repeated = self.settled_before(&settlement).await?;
                self.ledger.late_settles += u64::from(!repeated);
                repeated
            };
            results.push(done);
        }
        Ok(results)
    }

    fn holds(&self, claim: &Claim) -> bool {
        let open = self.set.slots.get(&claim.message).and_then(|slot| slot.open.as_ref());
        open.is_some_and(|open| {
            open.attempt == claim.attempt
                && open.hold.is_some_and(|hold| (hold.owner, hold.term) == (claim.owner, claim.term))
        })
    }

    fn settle_one(&mut self, settlement: Settlement) -> bool {
        let id = settlement.claim.message;
        let unanswered = match &settlement.attempt {
            Some(attempt) => attempt.outcome.is_unanswered(),
            // A retry without a report of the attempt: it is unknown whether the target answered.
            None => matches!(settlement.outcome, SettleOutcome::RetryAt { .. }),
        };
        if unanswered {
            self.change(id, |open| open.may_have_arrived = true);
        }
        let done = match settlement.outcome {
            SettleOutcome::Delivered => self.finish(id, Transition::Deliver, None, settlement.error),
            SettleOutcome::Dead(reason) => {
                self.finish(id, Transition::Bury, Some(reason.as_str()), settlement.error)
            }
            SettleOutcome::Expired => self.finish(id, Transition::Expire, None, settlement.error),
            SettleOutcome::Released => self.let_go(id, Transition::Release, None),
            SettleOutcome::RetryAt { at, counted } => self.retry(id, at, counted, settlement.error),
        };
        if done && let Some(attempt) = settlement.attempt {
            self.set.attempts.push((id, Attempt { number: settlement.claim.attempt, ..attempt }));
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
            self.change(id, |open| open.error = None);
        }
        next.is_some_and(|status| self.end(id, Ending { status, reason, error, request: None }))
    }

    fn retry(&mut self, id: MessageId, at: Timestamp, counted: bool, error: Option<Arc<str>>) -> bool {
        if !self.let_go(id, Transition::Retry, Some(at)) {
            return false;
        }
        self.change(id, |open| {
            open.retry_count = open.retry_count.saturating_add(u32::from(counted));
            open.error = error;
        });
        true
    }

    /// Whether the attempt's row shows that it was already settled: the answer was lost, and this is a repeat.
    async fn settled_before(&mut self, settlement: &Settlement) -> Result<bool, Fault> {
        let id = settlement.claim.message;
        let claim = &settlement.claim;
        let Some(attempt) = &settlement.attempt else { return Ok(false) };
        let same = |node: u64, started_at: i64, outcome: &str| {
            node == attempt.node.0
                && started_at == attempt.started_at.as_millis()
                && outcome == attempt.outcome.as_str()
        };
        let waiting =
            self.set.attempts.iter().rfind(|(of, other)| *of == id && other.number == claim.attempt);
        if let Some((_, other)) = waiting {
            return Ok(same(other.node.0, other.started_at.as_millis(), other.outcome.as_str()));
        }
        let found = sqlx::query("SELECT node, started_at, outcome FROM attempts WHERE id = ? AND number = ?")
            .bind(blob(id))
            .bind(claim.attempt)
            .fetch_optional(&mut *self.connection)
            .await
            .map_err(Fault::sql("reading an attempt"))?;
        let Some(found) = found else { return Ok(false) };
        let node: i64 = row::get(&found, 0, "node")?;
        Ok(same(node.cast_unsigned(), row::get(&found, 1, "started_at")?, row::get(&found, 2, "outcome")?))
    }
}
