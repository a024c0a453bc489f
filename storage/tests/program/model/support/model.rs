//! The model: plain lists and words, written from the contract alone.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use hub_core::backlog::{BacklogBound, BacklogLimits};
use hub_core::delivery::{SettleOutcome, Settlement};
use hub_core::id::{MessageId, NodeId, RequestId};
use hub_core::message::{NewMessage, Priority, PriorityRange, Status, priority_ranges};
use hub_core::port::{
    AcceptRefusal, Accepted, AckOutcome, CancelOutcome, DeadLetterOutcome, FreeSlots, SweepReport,
};
use hub_core::time::Timestamp;
use hub_storage::sqlite::command::{ClaimDue, GrantedClaim, HoldDecision, Insert, Item, Sweep};
use hub_storage::sqlite::{Command, Reply};

use super::dump::{MessageSummary, State};

/// Body, first message, when it was accepted, when the key was stored.
type Key = ([u8; 16], MessageId, i64, i64);

const DAY: i64 = 24 * 3_600 * 1_000;

#[derive(Clone, Debug)]
struct Row {
    number: u64,
    new: NewMessage,
    word: &'static str,
    due: i64,
    expires: i64,
    too_old: i64,
    attempt: u32,
    retries: u32,
    may_have_arrived: bool,
    claim: Option<(u64, i64)>,
    processed: Option<i64>,
    reason: Option<&'static str>,
    request: Option<RequestId>,
    /// Number, node, start, outcome.
    attempts: BTreeMap<u32, (u64, i64, &'static str)>,
    claimed_at: i64,
    /// When it joined the queue, as a count.
    place: u64,
    /// Whether it was the first of its ordering key after some entry.
    is_head: bool,
}

#[derive(Clone, Debug, Default)]
struct Totals {
    accepted: i64,
    delivered: i64,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Model {
    rows: BTreeMap<MessageId, Row>,
    keys: BTreeMap<(String, String), Key>,
    totals: BTreeMap<String, Totals>,
    taken: u64,
    places: u64,
    late: i64,
    key_retention: Option<i64>,
    is_v0_4: bool,
}

fn status(word: &str) -> Status {
    match word {
        "held" => Status::Held,
        "pending" => Status::Pending,
        "delivering" => Status::Delivering,
        "retrying" => Status::Retrying,
        "delivered" => Status::Delivered,
        "cancelled" => Status::Cancelled,
        "expired" => Status::Expired,
        "dead_letter" => Status::DeadLetter,
        "discarded" => Status::Discarded,
        other => panic!("{other}"),
    }
}

impl Row {
    fn claim_for(&mut self, owner: u64, now: i64) -> Option<GrantedClaim> {
        if self.expires <= now {
            self.end(now, "expired");
            return None;
        }
        self.attempt += 1;
        self.word = "delivering";
        self.claimed_at = now;
        self.claim = Some((owner, now + 8_000));
        Some(GrantedClaim {
            message: self.new.id,
            attempt: self.attempt,
            lease_end: Timestamp::from_millis(now + 8_000),
            retry_count: self.retries,
        })
    }

    fn open(&self) -> bool {
        ["pending", "delivering", "retrying"].contains(&self.word)
    }

    fn size(&self) -> i64 {
        (self.new.content.len() + self.new.metadata.as_deref().unwrap_or_default().len()) as i64
    }

    fn is_waiting(&self) -> bool {
        ["pending", "retrying"].contains(&self.word)
    }

    /// Whether it waits for nothing but its time.
    fn is_ready(&self) -> bool {
        self.is_waiting() && (self.new.ordering_key.is_none() || self.is_head)
    }

    fn end(&mut self, now: i64, word: &'static str) {
        (self.word, self.processed, self.claim) = (word, Some(now), None);
    }

    fn may_have_arrived(&self) -> bool {
        self.attempts.values().any(|(_, _, outcome)| !["not_sent", "hub_fault"].contains(outcome))
    }

    fn expire_claim(&mut self) {
        let Some((node, _)) = self.claim.take() else { return };
        self.retries += u32::from(node == 0);
        self.word = if self.retries > 0 { "retrying" } else { "pending" };
        self.may_have_arrived = true;
        self.attempts.insert(self.attempt, (node, self.claimed_at, "no_answer"));
    }

    fn ends_at(&self) -> i64 {
        self.expires.min(self.too_old)
    }
}

impl Model {
    pub(crate) fn apply(&mut self, now: i64, request: RequestId, command: &Command) -> Reply {
        let reply = self.run(now, request, command);
        self.is_v0_4 |= matches!(
            command,
            Command::ExtendLeases(_) | Command::SetKeyRetention(_) | Command::TrimHistory(_)
        );
        let mut ready: Vec<_> = self
            .rows
            .values()
            .filter(|row| row.is_ready())
            .map(|row| (row.new.target.clone(), row.due))
            .collect();

        let mut open: Vec<&mut Row> = self.rows.values_mut().filter(|row| row.open()).collect();
        open.sort_by_key(|row| row.place);
        let mut keys = BTreeSet::new();
        let mut new_heads = BTreeMap::new();
        for row in open {
            let was_ready = row.is_ready();
            row.is_head = keys.insert((row.new.target.clone(), row.new.ordering_key.clone()));
            if row.is_ready() && !was_ready {
                new_heads.insert(row.new.id, row);
            }
        }

        for row in new_heads.into_values() {
            let front = ready
                .iter()
                .filter(|(target, _)| *target == row.new.target)
                .fold(now, |front, (_, due)| front.min(*due));
            if row.due == 0 {
                row.due = front - 1;
            } else if self.is_v0_4 {
                row.due = row.due.max(front);
            }
            ready.push((row.new.target.clone(), row.due));
        }
        reply
    }

    fn run(&mut self, now: i64, request: RequestId, command: &Command) -> Reply {
        match command {
            Command::Take { take, aging_interval, .. } => {
                let free_slots = vec![FreeSlots::new(take.target.clone(), take.count, take.lease)];
                let claim = ClaimDue::new(NodeId(0), 0, free_slots, *aging_interval);
                Reply::Claimed(self.claim(now, &claim, take.max_bytes as i64))
            }
            Command::Ack(all) => Reply::Acked(all.iter().map(|ack| self.ack(now, ack.message)).collect()),
            Command::Insert(insert) => Reply::Inserted(self.insert(now, insert)),
            Command::Cancel(id) => Reply::Cancelled(self.cancel(now, *id, request)),
            Command::CancelUntried(id) => Reply::Cancelled(match self.rows.get(id) {
                Some(row) if row.attempt > 0 && status(row.word).is_open() => {
                    CancelOutcome::Conflict(status(row.word))
                }
                _ => self.cancel(now, *id, request),
            }),
            Command::Replay(id) => Reply::DeadLetter(self.replay(now, *id, request)),
            Command::Discard(id) => Reply::DeadLetter(self.discard(now, *id, request)),
            Command::Claim(claim) => Reply::Claimed(self.claim(now, claim, i64::MAX)),
            Command::ClaimNext(claim) => Reply::Claimed(self.claim_due(now, claim, i64::MAX)),
            Command::Settle(all) => Reply::Settled(all.iter().map(|one| self.settle(now, one)).collect()),
            Command::Sweep(sweep) => Reply::Swept(self.sweep(now, sweep)),
            Command::Audit(_) | Command::PruneAudit(_) => Reply::Audited,
            Command::EndHold(all) => {
                Reply::Statuses(all.iter().map(|decision| self.end_hold(now, decision)).collect())
            }
            Command::Archive(_) | Command::PruneArchive(_) => Reply::Archived,
            Command::MakeDue(all) => Reply::Settled(all.iter().map(|id| self.make_due(now, *id)).collect()),
            Command::Expedite(all) => Reply::Settled(all.iter().map(|id| self.expedite(now, *id)).collect()),
            Command::ClaimOne(claim) => {
                let row = self.rows.get_mut(&claim.message).filter(|row| row.is_ready() && row.due <= now);
                Reply::Claimed(row.and_then(|row| row.claim_for(claim.owner.0, now)).into_iter().collect())
            }
            Command::TrimHistory(trim) => {
                let before = self.rows.len();
                self.rows.retain(|id, row| {
                    !(trim.messages.contains(id)
                        && ["delivered", "cancelled", "expired", "discarded"].contains(&row.word))
                });
                Reply::Swept(SweepReport {
                    pruned: (before - self.rows.len()) as u64,
                    ..SweepReport::default()
                })
            }
            Command::ExtendLeases(by) => {
                for (_, end) in self
                    .rows
                    .values_mut()
                    .filter_map(|row| row.claim.as_mut())
                    .filter(|(owner, _)| *owner == 0)
                {
                    *end = (*end).max(now + by.as_millis() as i64);
                }
                Reply::Settled(Vec::new())
            }
            Command::SetKeyRetention(retention) => {
                self.key_retention = Some(retention.as_millis() as i64);
                Reply::Swept(SweepReport::default())
            }
            Command::Erase(_) => panic!("the model has no contents; the store suite covers erasures"),
            Command::RecordCopy { .. } => {
                panic!("the model has no responses; the store suite covers backfills")
            }
            Command::DropDeadLetters(all) => {
                Reply::Settled(all.iter().map(|id| self.drop_dead_letter(*id)).collect())
            }
        }
    }

    fn insert(&mut self, now: i64, insert: &Insert) -> Vec<Result<Accepted, AcceptRefusal>> {
        let before = self.clone();
        let mut answers = Vec::new();
        for item in &insert.items {
            let limits = insert.limits.for_sender(insert.extra_headroom);
            answers.push(self.insert_one(now, item, &limits, insert.dead_letter_if_full));
        }
        if insert.atomic && answers.iter().any(Result::is_err) {
            *self = before;
            for answer in &mut answers {
                if answer.is_ok() {
                    *answer = Err(AcceptRefusal::BatchRefused);
                }
            }
        }
        answers
    }

    fn insert_one(
        &mut self,
        now: i64,
        item: &Item,
        bounds: &BacklogLimits,
        dead_letter_if_full: bool,
    ) -> Result<Accepted, AcceptRefusal> {
        let new = &item.message;
        let turn = item.virtual_time.map(Timestamp::as_millis);
        let claim = item.claim.as_ref().map(|claim| (claim.owner.0, claim.lease_end.as_millis()));
        let answer =
            |id, created_at, replayed| Accepted { id, status: Status::Pending, created_at, replayed };
        if let Some(row) = self.rows.get(&new.id) {
            return Ok(answer(new.id, row.new.created_at, false));
        }
        let key =
            new.idempotency.as_ref().map(|key| ((key.caller.clone(), key.key.clone()), key.fingerprint.0));
        if let Some((name, body)) = &key
            && let Some((first, id, created, stored)) = self.keys.get(name)
            && now - stored < self.key_retention.unwrap_or(DAY)
        {
            if first != body {
                return Err(AcceptRefusal::KeyReused);
            }
            return Ok(answer(*id, Timestamp::from_millis(*created), true));
        }
        let exceeded = self.exceeded_limit(now, new, bounds);
        if let Some(bound) = exceeded.filter(|_| !dead_letter_if_full) {
            return Err(AcceptRefusal::BacklogFull {
                target: new.target.clone(),
                bound,
                retry_after: Duration::ZERO,
            });
        }
        let created = new.created_at.as_millis();
        if let Some((name, body)) = key {
            self.keys.insert(name, (body, new.id, created, now));
        }
        self.taken += 1;
        self.totals.entry(new.target.to_string()).or_default().accepted += 1;
        self.places += 1;
        let mut row = Row {
            number: self.taken,
            new: new.clone(),
            word: match (&new.hold, &claim) {
                (Some(_), _) => "held",
                (None, Some(_)) => "delivering",
                (None, None) => "pending",
            },
            due: turn.unwrap_or_else(|| new.deliver_at.map_or(created, Timestamp::as_millis)),
            expires: new.expires_at.map_or(i64::MAX, Timestamp::as_millis),
            too_old: new.too_old_at.as_millis(),
            attempt: u32::from(claim.is_some()),
            retries: 0,
            may_have_arrived: false,
            claim,
            processed: None,
            reason: None,
            request: None,
            attempts: BTreeMap::new(),
            claimed_at: now,
            place: self.places,
            is_head: false,
        };
        let mut answer = answer(new.id, new.created_at, false);
        if exceeded.is_some() {
            row.end(now, "dead_letter");
            (row.attempt, row.reason, answer.status) = (0, Some("backlog_full"), Status::DeadLetter);
        }
        self.rows.insert(new.id, row);
        Ok(answer)
    }

    /// The bound that one more message would break.
    fn exceeded_limit(&self, now: i64, new: &NewMessage, bounds: &BacklogLimits) -> Option<BacklogBound> {
        let open = || self.rows.values().filter(|row| row.open() && row.new.target == new.target);
        if open().count() as u64 >= bounds.count {
            return Some(BacklogBound::Count);
        }
        let bytes: i64 = open().map(Row::size).sum();
        let text = new.content.len() + new.metadata.as_deref().unwrap_or_default().len();
        if bytes > 0 && bytes as u64 + text as u64 > bounds.bytes {
            return Some(BacklogBound::Bytes);
        }
        let first = open().filter(|row| row.is_ready()).map(|row| row.due).min()?;
        let limit = bounds.age?.as_millis() as i64;
        (now - first >= limit).then_some(BacklogBound::Age)
    }

    fn end_hold(&mut self, now: i64, decision: &HoldDecision) -> Option<Status> {
        let row = self.rows.get_mut(&decision.message)?;
        if row.word == "held" && decision.drop_reason.is_some() {
            row.end(now, "cancelled");
        } else if row.word == "held" {
            let age = row.new.too_old_at.as_millis() - row.new.created_at.as_millis();
            (row.word, row.too_old) = ("pending", now + age);
            self.places += 1;
            (row.place, row.is_head) = (self.places, false);
            row.due = row.new.deliver_at.map_or(now, |at| at.as_millis().max(now));
        }
        Some(status(row.word))
    }

    fn cancel(&mut self, now: i64, id: MessageId, request: RequestId) -> CancelOutcome {
        let Some(row) = self.rows.get_mut(&id) else { return CancelOutcome::NotFound };
        if row.word == "cancelled" && row.request == Some(request) {
            return CancelOutcome::Cancelled { may_have_arrived: row.may_have_arrived() };
        }
        if row.claim.is_some_and(|(_, lease)| lease <= now) {
            row.expire_claim();
        }
        if !row.is_waiting() {
            return CancelOutcome::Conflict(status(row.word));
        }
        row.end(now, "cancelled");
        row.request = Some(request);
        CancelOutcome::Cancelled { may_have_arrived: row.may_have_arrived() }
    }

    fn replay(&mut self, now: i64, id: MessageId, request: RequestId) -> DeadLetterOutcome {
        let Some(row) = self.rows.get_mut(&id) else { return DeadLetterOutcome::NotFound };
        if row.request == Some(request) {
            return DeadLetterOutcome::Done(Status::Pending);
        }
        if row.word != "dead_letter" {
            return DeadLetterOutcome::Conflict(status(row.word));
        }
        if row.expires <= now {
            return DeadLetterOutcome::Expired;
        }
        let age = row.new.too_old_at.as_millis() - row.new.created_at.as_millis();
        (row.word, row.due, row.too_old, row.retries) = ("pending", now, now + age, 0);
        (row.processed, row.reason, row.request) = (None, None, Some(request));
        self.places += 1;
        (row.place, row.is_head) = (self.places, false);
        DeadLetterOutcome::Done(Status::Pending)
    }

    fn discard(&mut self, now: i64, id: MessageId, request: RequestId) -> DeadLetterOutcome {
        let Some(row) = self.rows.get_mut(&id) else { return DeadLetterOutcome::NotFound };
        if row.word == "discarded" && row.request == Some(request) {
            return DeadLetterOutcome::Done(Status::Discarded);
        }
        if row.word != "dead_letter" {
            return DeadLetterOutcome::Conflict(status(row.word));
        }
        (row.word, row.processed, row.request) = ("discarded", Some(now), Some(request));
        DeadLetterOutcome::Done(Status::Discarded)
    }

    fn claim(&mut self, now: i64, claim: &ClaimDue, bytes: i64) -> Vec<GrantedClaim> {
        for row in self.rows.values_mut().filter(|row| row.claim.is_some_and(|(_, lease)| lease <= now)) {
            row.expire_claim();
        }
        self.claim_due(now, claim, bytes)
    }

    fn claim_due(&mut self, now: i64, claim: &ClaimDue, mut bytes: i64) -> Vec<GrantedClaim> {
        let mut wants: BTreeMap<&str, u32> = BTreeMap::new();
        for want in &claim.free_slots {
            *wants.entry(want.target.as_str()).or_default() += want.count;
        }
        let mut granted = Vec::new();
        for (target, mut left) in wants {
            let mut due: Vec<&mut Row> = self
                .rows
                .values_mut()
                .filter(|row| row.is_ready() && row.due <= now && row.new.target.as_str() == target)
                .collect();
            let first = |priority: Priority| {
                let of_priority = due.iter().filter(|row| row.new.priority == priority);
                of_priority.map(|row| Timestamp::from_millis(row.due)).min().map(|due| (priority, due))
            };
            let first: Vec<_> = (0..10).filter_map(Priority::new).filter_map(first).collect();
            let stretches = priority_ranges(&first, claim.aging_interval, Timestamp::from_millis(now));
            let turn = |row: &Row| {
                let due = Timestamp::from_millis(row.due);
                let holds = |stretch: &PriorityRange| {
                    stretch.priority == row.new.priority && (stretch.from..stretch.until).contains(&due)
                };
                stretches.iter().position(holds)
            };
            due.sort_by_key(|row| (turn(row), row.due, row.new.id));
            for row in due {
                if left == 0 || (row.size() > bytes && !granted.is_empty()) {
                    break;
                }
                if let Some(one) = row.claim_for(claim.owner.0, now) {
                    left -= 1;
                    bytes -= row.size();
                    granted.push(one);
                }
            }
        }
        granted
    }

    fn ack(&mut self, now: i64, id: MessageId) -> AckOutcome {
        let Some(row) = self.rows.get_mut(&id) else { return AckOutcome::NotFound };
        if row.word == "delivered" {
            return AckOutcome::Repeated;
        }
        if !row.open() || row.attempt == 0 {
            return AckOutcome::Conflict(status(row.word));
        }
        if row.claim.is_none() {
            (row.attempt, row.claimed_at) = (row.attempt + 1, now);
        }
        row.attempts.insert(row.attempt, (0, row.claimed_at, "delivered"));
        row.end(now, "delivered");
        self.totals.entry(row.new.target.to_string()).or_default().delivered += 1;
        AckOutcome::Delivered
    }

    fn make_due(&mut self, now: i64, id: MessageId) -> bool {
        let row = self.rows.get_mut(&id).filter(|row| row.word == "retrying" && row.due > now);
        row.map(|row| row.due = now).is_some()
    }

    fn expedite(&mut self, now: i64, id: MessageId) -> bool {
        let row = self.rows.get_mut(&id).filter(|row| row.word == "retrying" && row.due > now);
        row.map(|row| (row.due, row.retries) = (now, row.retries.max(1) - 1)).is_some()
    }

    fn drop_dead_letter(&mut self, id: MessageId) -> bool {
        let dead = self.rows.get(&id).is_some_and(|row| row.word == "dead_letter");
        dead && self.rows.remove(&id).is_some()
    }

    fn settle(&mut self, now: i64, settlement: &Settlement) -> bool {
        let claim = &settlement.claim;
        let attempt = settlement
            .attempt
            .as_ref()
            .map(|attempt| (attempt.node.0, attempt.started_at.as_millis(), attempt.outcome.into_str()));
        let may_be_late = !matches!(settlement.outcome, SettleOutcome::Extend { .. });
        let Some(row) = self.rows.get_mut(&claim.message) else {
            self.late += i64::from(may_be_late);
            return false;
        };
        let holds = row.attempt == claim.attempt && row.claim.is_some_and(|(node, _)| node == claim.owner.0);
        if !holds {
            let repeated = attempt.is_some() && row.attempts.get(&claim.attempt).copied() == attempt;
            self.late += i64::from(may_be_late && !repeated);
            return repeated;
        }
        if let Some(attempt) = attempt {
            row.attempts.insert(claim.attempt, attempt);
            row.may_have_arrived |= attempt.2 == "no_answer";
        }
        match settlement.outcome {
            SettleOutcome::Delivered => {
                row.end(now, "delivered");
                self.totals.entry(row.new.target.to_string()).or_default().delivered += 1;
            }
            SettleOutcome::Expired => row.end(now, "expired"),
            SettleOutcome::Extend { until } => row.claim = Some((0, until.as_millis())),
            SettleOutcome::Dead(_) => {
                row.end(now, "dead_letter");
                row.reason = Some("exhausted");
            }
            SettleOutcome::Released => {
                row.claim = None;
                row.word = if row.retries > 0 { "retrying" } else { "pending" };
            }
            SettleOutcome::RetryAt { at, counted } => {
                row.claim = None;
                row.word = "retrying";
                row.due = at.as_millis();
                row.retries += u32::from(counted);
            }
        }
        true
    }

    fn expire_held(&mut self, now: i64, limit: usize) -> usize {
        let mut silent: Vec<_> =
            self.rows.values_mut().filter(|row| row.word == "held" && row.expires <= now).collect();
        silent.sort_by_key(|row| (row.expires, row.new.id));
        silent.into_iter().take(limit).map(|row| row.end(now, "expired")).count()
    }

    fn sweep(&mut self, now: i64, sweep: &Sweep) -> SweepReport {
        let limit = sweep.limit as usize;
        let mut lapsed: Vec<_> =
            self.rows.values_mut().filter(|row| row.claim.is_some_and(|(_, lease)| lease <= now)).collect();
        lapsed.sort_by_key(|row| (row.claim.map(|(_, lease)| lease), row.new.id));
        let lapses = lapsed.into_iter().take(limit).map(Row::expire_claim).count();
        let mut ended: Vec<_> =
            self.rows.values_mut().filter(|row| row.is_waiting() && row.ends_at() <= now).collect();
        ended.sort_by_key(|row| (row.ends_at(), row.new.id));
        let mut report = SweepReport::default();
        let mut ends = 0;
        for row in ended.into_iter().take(limit) {
            ends += 1;
            if row.expires <= now {
                row.end(now, "expired");
                report.expired += 1;
            } else {
                row.end(now, "dead_letter");
                let gone = sweep.unregistered.contains(&row.new.target);
                row.reason = Some(if gone { "no_target" } else { "too_old" });
                report.dead_lettered += 1;
            }
        }
        let expired = self.expire_held(now, limit);
        report.expired += expired as u64;
        let before = now - sweep.retention.as_millis() as i64;
        let mut old: Vec<_> = self
            .rows
            .values()
            .filter(|row| {
                row.processed.is_some() && row.word != "dead_letter" && row.processed <= Some(before)
            })
            .map(|row| (row.processed, row.number, row.new.id))
            .collect();
        old.sort_unstable();
        old.truncate(limit);
        for (_, _, id) in &old {
            self.rows.remove(id);
        }
        report.pruned = old.len() as u64;
        let mut keys: Vec<_> = self
            .keys
            .iter()
            .filter(|(_, (_, _, _, stored))| *stored <= now - self.key_retention.unwrap_or(DAY))
            .map(|(name, (_, _, _, stored))| (*stored, name.clone()))
            .collect();
        keys.sort();
        keys.truncate(limit);
        for (_, name) in &keys {
            self.keys.remove(name);
        }
        report.more =
            limit > 0 && [lapses, ends, expired, old.len(), keys.len()].iter().any(|count| *count >= limit);
        let silent = self.rows.values().filter(|row| row.word == "held" && row.expires < i64::MAX);
        let waiting = self.rows.values().filter(|row| row.is_waiting()).map(Row::ends_at);
        let next = waiting.chain(silent.map(|row| row.expires)).min();
        report.next = next.map(Timestamp::from_millis);
        report
    }

    /// As [`super::dump::read_state`] reads it.
    pub(crate) fn state(&self) -> State {
        let shown = |row: &Row| -> MessageSummary {
            let attempts = row
                .attempts
                .iter()
                .map(|(number, (_, _, outcome))| (*number, (*outcome).to_owned()))
                .collect();
            let reason = row.reason.map(str::to_owned);
            (
                row.word.to_owned(),
                row.retries,
                row.attempt,
                row.may_have_arrived,
                row.processed,
                reason,
                attempts,
            )
        };
        let messages = self.rows.iter().map(|(id, row)| (id.0.as_bytes().to_vec(), shown(row))).collect();
        let count = |target: &str, which: &dyn Fn(&Row) -> bool| {
            self.rows.values().filter(|row| row.new.target.as_str() == target && which(row)).count() as i64
        };
        let backlog = self
            .totals
            .iter()
            .map(|(target, totals)| {
                let numbers = [
                    count(target, &Row::open),
                    count(target, &|row| row.claim.is_some()),
                    totals.accepted,
                    totals.delivered,
                    count(target, &|row| row.word == "dead_letter"),
                    self.rows
                        .values()
                        .filter(|row| row.open() && row.new.target.as_str() == target)
                        .map(Row::size)
                        .sum(),
                ];
                (target.clone(), numbers)
            })
            .collect();
        State { messages, backlog, late: self.late }
    }
}
