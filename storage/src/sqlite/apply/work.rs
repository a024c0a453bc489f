//! The steps that commands take on messages and counters in memory.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use hub_core::id::{MessageId, NodeId, ServiceName};
use hub_core::invariant;
use hub_core::message::{NewMessage, Priority, Status, Transition};
use hub_core::port::{Backlog, BacklogLimits};
use hub_core::time::Timestamp;
use sqlx::SqliteConnection;
use uuid::Uuid;

use super::Effects;
use super::set::WorkingSet;
use crate::sqlite::command::Insert;
use crate::sqlite::fault::Fault;
use crate::sqlite::row::{Hold, Open, UNREPORTED};

/// A target's counters.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in crate::sqlite) struct Counters {
    pub(in crate::sqlite) depth: u64,
    pub(in crate::sqlite) bytes: u64,
    pub(in crate::sqlite) in_flight: u64,
    pub(in crate::sqlite) accepted_total: u64,
    pub(in crate::sqlite) delivered_total: u64,
    pub(in crate::sqlite) dead_letters: u64,
}

impl Counters {
    /// The counters for display, without the age of the oldest message.
    pub(in crate::sqlite) const fn backlog(self) -> Backlog {
        Backlog {
            depth: self.depth,
            bytes: self.bytes,
            in_flight: self.in_flight,
            oldest: None,
            accepted_total: self.accepted_total,
            delivered_total: self.delivered_total,
            dead_letters: self.dead_letters,
        }
    }
}

/// Decreases a counter. A counter that is too low is a bug, but it must not wrap around and refuse everything.
pub(super) fn less(counter: &mut u64, by: u64) {
    debug_assert!(*counter >= by, "a counter would fall below zero");
    *counter = counter.saturating_sub(by);
}

/// The part of the state that stays in memory between batches.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::sqlite) struct Ledger {
    /// The latest time of any applied entry.
    pub(in crate::sqlite) clock: Timestamp,
    /// Number of the next message.
    pub(in crate::sqlite) next_seq: i64,
    /// Total number of settlements that came too late.
    pub(in crate::sqlite) late_settles: u64,
    /// The counters of every target.
    pub(in crate::sqlite) backlog: BTreeMap<ServiceName, Counters>,
    /// The waiting times of targets that were looked up.
    pub(in crate::sqlite) waiting: HashMap<ServiceName, Waiting>,
}

/// The changing columns of `messages`, and what a replay needs.
#[derive(Clone, Debug)]
pub(super) struct Known {
    pub(super) target: ServiceName,
    pub(super) priority: Priority,
    pub(super) created_at: Timestamp,
    pub(super) deliver_at: Option<Timestamp>,
    pub(super) expires_at: Option<Timestamp>,
    pub(super) too_old_at: Timestamp,
    pub(super) status: Status,
    pub(super) attempt: u32,
    pub(super) retry_count: u32,
    pub(super) may_have_arrived: bool,
    pub(super) dead_reason: Option<Arc<str>>,
    pub(super) error: Option<Arc<str>>,
    pub(super) last_request: Option<Uuid>,
    /// The size of the message. For a stored message it is known only if it is held or a dead letter, because these may still
    /// be delivered.
    pub(super) bytes: u64,
}

/// The status in the row of a new message in `messages`.
pub(super) const fn first_status(message: &NewMessage) -> Status {
    if message.hold.is_some() { Status::Held } else { Status::Pending }
}

/// An update of the changing columns of `messages`.
#[derive(Clone, Debug)]
pub(super) struct Fate {
    pub(super) seq: i64,
    pub(super) status: Status,
    pub(super) processed_at: Option<Timestamp>,
    pub(super) retry_count: u32,
    pub(super) attempt: u32,
    pub(super) may_have_arrived: bool,
    pub(super) dead_reason: Option<Arc<str>>,
    pub(super) error: Option<Arc<str>>,
    /// Left unchanged if `None`.
    pub(super) last_request: Option<Uuid>,
}

/// One message of the working set.
#[derive(Debug)]
pub(super) struct Slot {
    pub(super) seq: i64,
    /// `None` when only its open row was needed.
    pub(super) known: Option<Known>,
    pub(super) open: Option<Open>,
    /// Whether a row of `deliveries` existed at the last flush.
    pub(super) stored: bool,
    /// Whether `open` differs from the stored row.
    pub(super) dirty: bool,
    pub(super) fate: Option<Fate>,
}

/// How an open message ends.
pub(super) struct Ending {
    pub(super) status: Status,
    pub(super) reason: Option<&'static str>,
    pub(super) error: Option<Arc<str>>,
    pub(super) request: Option<Uuid>,
}

impl Ending {
    pub(super) const fn plain(status: Status) -> Self {
        Self { status, reason: None, error: None, request: None }
    }
}

/// The scope of an idempotency key: caller and key.
pub(in crate::sqlite) type KeyName = (String, String);

/// Everything that the commands of one batch work on.
pub(super) struct Work<'a> {
    pub(super) connection: &'a mut SqliteConnection,
    pub(super) ledger: &'a mut Ledger,
    pub(super) set: &'a mut WorkingSet,
    pub(super) node: NodeId,
    pub(super) effects: Effects,
}

impl Work<'_> {
    pub(super) fn clock(&self) -> Timestamp {
        self.ledger.clock
    }

    pub(super) fn count(&mut self, target: &ServiceName, change: impl FnOnce(&mut Counters)) {
        if !self.set.counted.contains(target) {
            self.set.counted.insert(target.clone());
        }
        if !self.ledger.backlog.contains_key(target) {
            self.ledger.backlog.insert(target.clone(), Counters::default());
        }
        if let Some(counters) = self.ledger.backlog.get_mut(target) {
            change(counters);
            debug_assert_eq!(invariant::backlog(&counters.backlog()), Ok(()), "{target}");
        }
    }

    /// Adds a row found by a query to the set, unless the set has a newer one.
    pub(super) fn adopt(&mut self, open: Open) -> MessageId {
        let id = open.id;
        self.set.slots.entry(id).or_insert_with(|| Slot {
            seq: open.seq,
            known: None,
            open: Some(open),
            stored: true,
            dirty: false,
            fate: None,
        });
        id
    }

    /// The status of a message in the set; `None` if it does not exist, or if it is not open and was not loaded whole.
    pub(super) fn status(&self, id: MessageId) -> Option<Status> {
        let slot = self.set.slots.get(&id)?;
        slot.open.as_ref().map(|open| open.status).or_else(|| slot.known.as_ref().map(|known| known.status))
    }

    /// Marks a message for the next flush.
    pub(super) fn touch(&mut self, id: MessageId) {
        if let Some(slot) = self.set.slots.get_mut(&id)
            && !slot.dirty
        {
            slot.dirty = true;
            self.set.touched.push(id);
        }
    }

    /// Changes an open message.
    pub(super) fn change(&mut self, id: MessageId, change: impl FnOnce(&mut Open)) {
        if let Some(open) = self.set.slots.get_mut(&id).and_then(|slot| slot.open.as_mut()) {
            change(open);
            self.touch(id);
        }
    }

    /// Ends an open message. Returns `false` and changes nothing if it is not open.
    pub(super) fn end(&mut self, id: MessageId, ending: Ending) -> bool {
        let clock = self.clock();
        let Some(slot) = self.set.slots.get_mut(&id) else { return false };
        let Some(open) = slot.open.take() else { return false };
        if !slot.dirty {
            slot.dirty = true;
            self.set.touched.push(id);
        }
        let fate = Fate {
            seq: slot.seq,
            status: ending.status,
            processed_at: Some(clock),
            retry_count: open.retry_count,
            attempt: open.attempt,
            may_have_arrived: open.may_have_arrived,
            dead_reason: ending.reason.map(Arc::from),
            error: ending.error.or(open.error),
            last_request: ending.request.or_else(|| slot.fate.as_ref()?.last_request),
        };
        if let Some(known) = slot.known.as_mut() {
            known.status = fate.status;
            known.attempt = fate.attempt;
            known.retry_count = fate.retry_count;
            known.may_have_arrived = fate.may_have_arrived;
            known.dead_reason.clone_from(&fate.dead_reason);
            known.error.clone_from(&fate.error);
            known.last_request = fate.last_request.or(known.last_request);
            known.bytes = open.bytes;
        }
        slot.fate = Some(fate);
        let claimed = u64::from(open.hold.is_some());
        if open.hold.is_none() {
            self.ledger.no_longer_waits(&open.target, open.due);
        }
        self.count(&open.target, |counters| {
            less(&mut counters.depth, 1);
            less(&mut counters.bytes, open.bytes);
            less(&mut counters.in_flight, claimed);
            counters.delivered_total += u64::from(ending.status == Status::Delivered);
            counters.dead_letters += u64::from(ending.status == Status::DeadLetter);
        });
        true
    }

    /// Claims an open, unclaimed message.
    pub(super) fn hold(&mut self, id: MessageId, attempt: u32, hold: Hold) -> bool {
        let Some(open) = self.set.slots.get(&id).and_then(|slot| slot.open.as_ref()) else { return false };
        let Some(status) = open.status.after(Transition::Claim, open.retry_count > 0) else { return false };
        let target = open.target.clone();
        let due = open.due;
        self.ledger.no_longer_waits(&target, due);
        self.change(id, |open| {
            open.status = status;
            open.attempt = attempt;
            open.hold = Some(hold);
        });
        self.count(&target, |counters| counters.in_flight += 1);
        true
    }

    /// Removes the claim from an open message, so that it waits again.
    pub(super) fn let_go(&mut self, id: MessageId, transition: Transition, due: Option<Timestamp>) -> bool {
        let clock = self.clock();
        let Some(open) = self.set.slots.get(&id).and_then(|slot| slot.open.as_ref()) else { return false };
        let Some(status) = open.status.after(transition, open.retry_count > 0) else { return false };
        let target = open.target.clone();
        let due = due.unwrap_or(open.due);
        self.change(id, |open| {
            open.status = status;
            open.due = due;
            open.hold = None;
        });
        self.count(&target, |counters| less(&mut counters.in_flight, 1));
        self.waits(&target, due, clock);
        true
    }

    /// Removes a claim whose lease has expired. Its node may have died during the attempt, so it is unknown whether the
    /// target got the message.
    pub(super) fn lapse(&mut self, id: MessageId) {
        let Some(open) = self.set.slots.get(&id).and_then(|slot| slot.open.as_ref()) else { return };
        let Some(hold) = open.hold else { return };
        let attempt = hold.unreported(open.attempt);
        if self.let_go(id, Transition::Release, None) {
            self.set.attempts.push((id, attempt));
            self.change(id, |open| {
                open.may_have_arrived = true;
                open.error = Some(UNREPORTED.into());
            });
        }
    }
}

const FIRST: &str = "SELECT min((SELECT min(d.due) FROM deliveries d INDEXED BY deliveries_due \
      WHERE d.target = ?1 AND d.priority = p.priority AND d.owner IS NULL)) \
     FROM (SELECT 0 AS priority UNION ALL SELECT 1 UNION ALL SELECT 2 UNION ALL SELECT 3 UNION ALL SELECT 4 \
      UNION ALL SELECT 5 UNION ALL SELECT 6 UNION ALL SELECT 7 UNION ALL SELECT 8 UNION ALL SELECT 9) p";

/// When the first waiting message of a target became or becomes due.
async fn first_waiting(
    connection: &mut SqliteConnection,
    target: &ServiceName,
) -> Result<Option<Timestamp>, Fault> {
    let found: Option<i64> = sqlx::query_scalar(FIRST)
        .bind(target.as_str().to_owned())
        .fetch_one(connection)
        .await
        .map_err(Fault::sql("looking for the first waiting message"))?;
    Ok(found.map(Timestamp::from_millis))
}

/// How long the first ready message of a target has been waiting, for the age limit of backlogs.
///
/// The answer is one index lookup in the database for each priority. It is not looked up for every message: a lower bound in
/// memory is enough until the bound itself reaches the age limit. The decision depends only on the database, so every node
/// decides the same, regardless of what it has in memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::sqlite) struct Waiting {
    /// No waiting message became due before this.
    floor: Timestamp,
    /// Whether a message became due exactly then, or none is waiting.
    exact: bool,
}

impl Waiting {
    fn is_old(self, clock: Timestamp, limit: Duration) -> bool {
        clock.since(self.floor) >= limit
    }
}

impl Ledger {
    /// Records that a message of the target now waits, until `due` and then for its turn.
    fn waits(&mut self, target: &ServiceName, due: Timestamp) {
        if let Some(waiting) = self.waiting.get_mut(target)
            && due <= waiting.floor
        {
            *waiting = Waiting { floor: due, exact: true };
        }
    }

    /// Records that a waiting message was claimed or has ended.
    pub(super) fn no_longer_waits(&mut self, target: &ServiceName, due: Timestamp) {
        if let Some(waiting) = self.waiting.get_mut(target)
            && due <= waiting.floor
        {
            waiting.exact = false;
        }
    }

    /// The targets with messages that wait without a claim.
    pub(in crate::sqlite) fn waiting_targets(&self) -> Vec<ServiceName> {
        let waits = self.backlog.iter().filter(|(_, counters)| counters.depth > counters.in_flight);
        waits.map(|(target, _)| target.clone()).collect()
    }

    /// When the first waiting message of a target became or becomes due; `None` if none is waiting. It is looked up in the
    /// database, which must hold all changes so far, unless it is in memory.
    pub(in crate::sqlite) async fn first_due(
        &mut self,
        connection: &mut SqliteConnection,
        target: &ServiceName,
    ) -> Result<Option<Timestamp>, Fault> {
        if let Some(waiting) = self.waiting.get(target).filter(|waiting| waiting.exact) {
            return Ok((waiting.floor < Timestamp::MAX).then_some(waiting.floor));
        }
        let first = first_waiting(connection, target).await?;
        let floor = first.unwrap_or(Timestamp::MAX);
        self.waiting.insert(target.clone(), Waiting { floor, exact: true });
        Ok(first)
    }
}

impl Work<'_> {
    /// Records that a message now waits, until `due` and then for its turn.
    pub(super) fn waits(&mut self, target: &ServiceName, due: Timestamp, clock: Timestamp) {
        self.ledger.waits(target, due);
        self.effects.waits(target, due, clock);
    }

    /// How long the first message of the target has been waiting for its turn, if `limits` need it. Call [`Self::find_first`]
    /// first.
    pub(super) fn waited(&self, target: &ServiceName, limits: &BacklogLimits) -> Option<Duration> {
        limits.age?;
        let waiting = self.ledger.waiting.get(target).filter(|waiting| waiting.exact)?;
        Some(self.clock().since(waiting.floor))
    }

    /// Looks up the ages that the limits of `insert` need and that are not in memory; usually there are none.
    pub(super) async fn find_first(&mut self, insert: &Insert) -> Result<(), Fault> {
        let Some(limit) = insert.limits.age else { return Ok(()) };
        let clock = self.clock();
        let mut unsure: BTreeSet<ServiceName> = BTreeSet::new();
        for item in &insert.items {
            let target = &item.message.target;
            let waiting = self.ledger.waiting.get(target);
            if waiting.is_none_or(|waiting| !waiting.exact && waiting.is_old(clock, limit))
                && !unsure.contains(target)
            {
                unsure.insert(target.clone());
            }
        }
        for target in unsure {
            let floor = self.first_of(&target).await?;
            self.ledger.waiting.insert(target, Waiting { floor, exact: true });
        }
        Ok(())
    }

    async fn first_of(&mut self, target: &ServiceName) -> Result<Timestamp, Fault> {
        let counters = self.ledger.backlog.get(target);
        if counters.is_none_or(|counters| counters.depth == counters.in_flight) {
            return Ok(Timestamp::MAX);
        }
        self.flush().await?;
        Ok(first_waiting(self.connection, target).await?.unwrap_or(Timestamp::MAX))
    }
}
