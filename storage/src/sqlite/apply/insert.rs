//! Accepts messages.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use hub_core::backlog::{BacklogLimits, BacklogSize};
use hub_core::id::{MessageId, RequestId};
use hub_core::message::{HoldKind, NewMessage, Status};
use hub_core::port::{AcceptRefusal, Accepted};
use hub_core::time::Timestamp;

use super::applier::Applier;
use super::working_set::CachedMessage;
use crate::sqlite::command::{Insert, Item};
use crate::sqlite::error::DbError;
use crate::sqlite::migrations;
use crate::sqlite::table::deliveries::{DeliveryRow, Holder};
use crate::sqlite::table::idempotency::{KeyRow, scoped_key};
use crate::sqlite::table::messages::{MessageState, RowUpdate};

type AcceptResult = Result<Accepted, AcceptRefusal>;

impl Applier<'_> {
    pub(super) async fn insert(&mut self, insert: Insert) -> Result<Vec<AcceptResult>, DbError> {
        if insert.items.iter().any(|item| item.message.hold == Some(HoldKind::Backfill)) {
            self.upgrade_to_v0_4().await?;
        }
        if insert.has_compressed_content() {
            self.upgrade_to_v0_4().await?;
            self.migrate(&migrations::COMPRESSION_MARK).await?;
        }

        self.load_backlog_ages(&insert).await?;
        if insert.atomic
            && let Some(rejections) = self.check_atomic_batch(&insert)
        {
            for item in &insert.items {
                self.effects.record_rejected(self.node, item);
            }
            return Ok(rejections);
        }

        // An atomic batch was judged as a whole. A message that stands further ahead in the queue makes the
        // backlog look older, so a second check could refuse the messages after it. Without such messages,
        // the second check stays, so that version 0.1 gets the same result.
        let is_judged = insert.atomic && insert.items.iter().any(|item| item.virtual_time.is_some());
        let shared = insert.limits.for_sender(insert.extra_headroom);
        let trimmed = self.find_trimmed(&insert).await?;
        Ok(insert
            .items
            .into_iter()
            .map(|item| {
                let limits = if is_judged { BacklogLimits::NONE } else { item.limits.unwrap_or(shared) };
                self.insert_one(item, &limits, insert.dead_letter_if_full, &trimmed)
            })
            .collect())
    }

    fn insert_one(
        &mut self,
        item: Item,
        limits: &BacklogLimits,
        dead_letter_if_full: bool,
        trimmed: &HashSet<MessageId>,
    ) -> AcceptResult {
        let message = &item.message;
        let result = self
            .check_duplicate(message)
            .or_else(|| {
                trimmed.contains(&message.id).then(|| Ok(accepted(message, message.created_at, false)))
            })
            .or_else(|| self.check_new(message, limits, BacklogSize::default()).map(Err));
        let is_dead_letter = match &result {
            None => message.is_denied(),
            Some(Err(AcceptRefusal::BacklogFull { .. })) => dead_letter_if_full || message.is_denied(),
            Some(_) => false,
        };
        match result {
            _ if is_dead_letter => {
                self.effects.record_rejected(self.node, &item);
                Ok(self.accept_as_dead_letter(item))
            }
            None => {
                self.effects.record_inserted(self.node, &item);
                Ok(self.accept(item))
            }
            Some(result) => {
                self.effects.record_rejected(self.node, &item);
                result
            }
        }
    }

    /// The rejections of an atomic batch; `None` if all its messages can be accepted in sequence.
    fn check_atomic_batch(&self, insert: &Insert) -> Option<Vec<AcceptResult>> {
        let mut ids = HashSet::new();
        let mut keys = HashMap::new();
        let mut pending = HashMap::new();
        let mut rejections = Vec::with_capacity(insert.items.len());
        let limits = insert.limits.for_sender(insert.extra_headroom);
        for item in &insert.items {
            let message = &item.message;
            if ids.contains(&message.id) {
                rejections.push(None);
                continue;
            }
            let key = message.idempotency.as_ref();
            let earlier = key.and_then(|key| keys.get(&(&key.caller, &key.key)).map(|first| (key, first)));
            let before: BacklogSize = pending.get(&message.target).copied().unwrap_or_default();
            let rejection = match (self.check_duplicate(message), earlier) {
                (Some(result), _) => result.err(),
                (None, Some((key, first))) => (*first != key.fingerprint).then_some(AcceptRefusal::KeyReused),
                (None, None) => {
                    let rejection = self.check_new(message, &item.limits.unwrap_or(limits), before);
                    if rejection.is_none() {
                        ids.insert(message.id);
                        keys.extend(key.map(|key| ((&key.caller, &key.key), key.fingerprint)));
                        if message.hold.is_none() {
                            let bytes = before.bytes + message.bytes();
                            pending.insert(&message.target, BacklogSize { count: before.count + 1, bytes });
                        }
                    }
                    rejection
                }
            };
            rejections.push(rejection);
        }
        if rejections.iter().all(Option::is_none) {
            return None;
        }
        Some(
            rejections
                .into_iter()
                .map(|rejection| Err(rejection.unwrap_or(AcceptRefusal::BatchRefused)))
                .collect(),
        )
    }

    /// The response to a message that already exists, by its id or by its caller's key; `None` if it is new.
    fn check_duplicate(&self, message: &NewMessage) -> Option<AcceptResult> {
        if let Some(state) = self.set.get(message.id).and_then(|cached| cached.state.as_ref()) {
            return Some(Ok(accepted(message, state.created_at, false)));
        }
        let key = message.idempotency.as_ref()?;
        let row = self.set.keys.get(&scoped_key(key))?;
        if self.clock().since(row.stored_at) >= self.retention().keys {
            return None;
        }
        if row.fingerprint != key.fingerprint {
            return Some(Err(AcceptRefusal::KeyReused));
        }
        let first = accepted(message, row.accepted_at, true);
        Some(Ok(Accepted { id: row.message, ..first }))
    }

    /// Why a new message cannot be accepted after those in `before`.
    fn check_new(
        &self,
        message: &NewMessage,
        limits: &BacklogLimits,
        before: BacklogSize,
    ) -> Option<AcceptRefusal> {
        if message.replaces().is_some_and(|dead| self.status(dead) != Some(Status::DeadLetter)) {
            return Some(AcceptRefusal::NotReplaceable);
        }
        if message.ignores_backlog_limits() {
            return None;
        }

        let target = &message.target;
        let load = self.machine.load(target);
        let depth = load.count.saturating_add(before.count);
        let bytes = load.bytes.saturating_add(before.bytes);
        let bound = limits.exceeded_bound(depth, bytes, message.bytes(), self.backlog_age(target, limits))?;
        Some(AcceptRefusal::BacklogFull { target: target.clone(), bound, retry_after: Duration::ZERO })
    }

    fn accept(&mut self, item: Item) -> Accepted {
        let message = &item.message;
        let seq = self.machine.next_seq;
        self.machine.next_seq += 1;
        self.store_key(message, seq);
        let response = accepted(message, message.created_at, false);
        self.update_counters(&message.target, |counters| counters.accepted_total += 1);
        // A held message has no delivery row, and does not count towards a backlog.
        let delivery = message.hold.is_none().then(|| self.new_delivery(&item, seq));
        if let Some(dead) = message.replaces() {
            self.discard(dead, RequestId(message.id.0));
        }

        self.set.insert(response.id, CachedMessage::new(seq, item, delivery, self.is_v0_4()));
        self.mark_dirty(response.id);
        response
    }

    /// Stores a denied copy, or a message for which its target's backlog has no room.
    fn accept_as_dead_letter(&mut self, item: Item) -> Accepted {
        let message = &item.message;
        let seq = self.machine.next_seq;
        self.machine.next_seq += 1;
        self.store_key(message, seq);
        let status = Status::DeadLetter;
        let (reason, error) = message.dead_letter_cause();
        let (dead_reason, error) = (Some(reason.into_str().into()), Some(error.into()));
        let state = MessageState { status, dead_reason, error, ..MessageState::new(message, item.flow) };
        let update = RowUpdate {
            status,
            processed_at: Some(self.clock()),
            dead_reason: state.dead_reason.clone(),
            error: state.error.clone(),
            ..RowUpdate::initial(seq, message)
        };
        self.update_counters(&message.target, |counters| {
            counters.accepted_total += 1;
            counters.dead_letters += 1;
        });
        let response = Accepted { status, ..accepted(message, message.created_at, false) };
        let mut cached = CachedMessage::new(seq, item, None, self.is_v0_4());
        cached.state = Some(state);
        cached.update = Some(update);
        self.set.insert(response.id, cached);
        self.mark_dirty(response.id);
        response
    }

    /// Creates the delivery row of a new message, and counts it.
    fn new_delivery(&mut self, item: &Item, seq: i64) -> DeliveryRow {
        let Item { message, claim, virtual_time, flow, .. } = item;
        let claim = claim.as_ref();
        let clock = self.clock();
        let bytes = message.bytes();
        let holder = claim.map(|claim| Holder {
            owner: claim.owner,
            term: claim.term,
            claimed_at: clock,
            lease_end: claim.lease_end,
        });
        let mut delivery = DeliveryRow {
            id: message.id,
            seq,
            target: message.target.clone(),
            priority: message.priority,
            status: if holder.is_some() { Status::Delivering } else { Status::Pending },
            created_at: message.created_at,
            due: virtual_time.unwrap_or_else(|| message.due_at()),
            expires_at: message.expires_at,
            too_old_at: message.too_old_at,
            attempt: claim.map_or(0, |claim| claim.attempt),
            retry_count: 0,
            may_have_arrived: false,
            holder,
            error: None,
            bytes,
            position: None,
            flow: *flow,
        };
        if holder.is_none() {
            let key = message.ordering_key.clone();
            match message.replaces() {
                Some(dead) => self.enqueue_instead_of(dead, &mut delivery, key),
                None => self.enqueue(&mut delivery, key),
            }
        }
        self.update_counters(&message.target, |counters| {
            counters.depth += 1;
            counters.bytes += bytes;
        });
        if holder.is_some() {
            self.count_claim(&message.target, *flow);
        }
        delivery
    }

    fn store_key(&mut self, message: &NewMessage, seq: i64) {
        let Some(key) = &message.idempotency else { return };
        let name = scoped_key(key);
        let row = KeyRow {
            seq: self.is_v0_4().then_some(seq),
            fingerprint: key.fingerprint,
            message: message.id,
            accepted_at: message.created_at,
            stored_at: self.clock(),
        };
        self.entry_hash.add("key", message.id, 0);

        let expired = self.set.keys.insert(name.clone(), row);
        if self.is_v0_4() {
            self.idempotency.insert(&name, seq);
            self.set.replaced_keys.extend(expired.map(|expired| (name.clone(), expired)));
        }
        self.set.new_keys.push((name, row));
    }
}

fn accepted(message: &NewMessage, created_at: Timestamp, replayed: bool) -> Accepted {
    Accepted { id: message.id, status: Status::Pending, created_at, replayed }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use hub_core::id::{MessageId, NodeId, RequestId};
    use hub_core::port::{AppliedMark, Entry, StateMachine, Submitted};
    use uuid::Uuid;

    use super::*;
    use crate::sqlite::{Command, Feed, Options, Reply};
    use crate::suite::{TestSlots, plain_message};

    #[tokio::test]
    async fn an_early_virtual_time_does_not_split_an_atomic_batch() {
        let folder = tempfile::tempdir().unwrap();
        let feed = Feed::new(NodeId(1), Arc::<TestSlots>::default());
        let options = Options { folder: folder.path().to_owned(), readers: 1 };
        let mut machine = options.open(feed).await.unwrap();
        let now = Timestamp::from_millis(1_800_000_000_000);
        let age = Duration::from_secs(60);
        let item = |number| {
            let id = MessageId(Uuid::from_u128(number));
            let message = plain_message(id, "sender".parse().unwrap(), "target".parse().unwrap(), now);
            Item { virtual_time: Some(now.minus(age)), ..message.into() }
        };
        let limits = BacklogLimits { age: Some(age), ..BacklogLimits::NONE };
        let command = Command::Insert(Insert::new(vec![item(1), item(2)], true, limits));
        let commands = vec![Submitted { request: RequestId(Uuid::nil()), command }];
        let mark = AppliedMark { index: 1, ..AppliedMark::default() };
        let replies = machine.apply(vec![Entry { index: 1, term: 1, now, commands }], mark).await.unwrap();
        let Reply::Inserted(result) = &replies[0][0] else { panic!("{replies:?}") };
        assert!(result.iter().all(Result::is_ok), "{result:?}");
    }
}
