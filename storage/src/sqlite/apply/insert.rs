//! Accepts messages.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use hub_core::delivery::Claim;
use hub_core::message::{NewMessage, Status};
use hub_core::port::{AcceptRefusal, Accepted, BacklogLimits};
use hub_core::time::Timestamp;

use super::rows::key_name;
use super::work::{Known, Slot, Work, first_status};
use crate::sqlite::command::{Insert, Item};
use crate::sqlite::fault::Fault;
use crate::sqlite::row::{Hold, KEY_LIFETIME, KeyRow, Open};

/// The load of the earlier messages in a batch.
#[derive(Clone, Copy, Default)]
struct Load {
    count: u64,
    bytes: u64,
}

type Judged = Result<Accepted, AcceptRefusal>;

impl Work<'_> {
    pub(super) async fn insert(&mut self, insert: Insert) -> Result<Vec<Judged>, Fault> {
        self.find_first(&insert).await?;
        if insert.atomic
            && let Some(refusals) = self.refuse_together(&insert)
        {
            for item in &insert.items {
                self.effects.not_inserted(self.node, item);
            }
            return Ok(refusals);
        }
        // An atomic batch was judged as a whole. A message that stands further ahead in the line makes the backlog look older,
        // so a second check could refuse the messages after it. Without such messages, the second check stays, so that version
        // 0.1 gets the same result.
        let limits = if insert.atomic && insert.items.iter().any(|item| item.turn.is_some()) {
            BacklogLimits::NONE
        } else {
            insert.limits.for_sender(insert.extra_room)
        };
        Ok(insert.items.into_iter().map(|item| self.insert_one(item, &limits)).collect())
    }

    fn insert_one(&mut self, item: Item, limits: &BacklogLimits) -> Judged {
        let judged = self.known(&item.message);
        let judged = judged.or_else(|| self.no_room(&item.message, limits, Load::default()).map(Err));
        match judged {
            None => {
                self.effects.inserted(self.node, &item);
                Ok(self.take(item))
            }
            Some(judged) => {
                self.effects.not_inserted(self.node, &item);
                judged
            }
        }
    }

    /// The refusals of an atomic batch; `None` if all its messages can be accepted in sequence.
    fn refuse_together(&self, insert: &Insert) -> Option<Vec<Judged>> {
        let mut ids = HashSet::new();
        let mut keys = HashMap::new();
        let mut more = HashMap::new();
        let mut refusals = Vec::with_capacity(insert.items.len());
        let limits = insert.limits.for_sender(insert.extra_room);
        for item in &insert.items {
            let message = &item.message;
            if ids.contains(&message.id) {
                refusals.push(None);
                continue;
            }
            let key = message.idempotency.as_ref();
            let earlier = key.and_then(|key| keys.get(&(&key.caller, &key.key)).map(|first| (key, first)));
            let before: Load = more.get(&message.target).copied().unwrap_or_default();
            let refusal = match (self.known(message), earlier) {
                (Some(judged), _) => judged.err(),
                (None, Some((key, first))) => (*first != key.fingerprint).then_some(AcceptRefusal::KeyReused),
                (None, None) => {
                    let refusal = self.no_room(message, &limits, before);
                    if refusal.is_none() {
                        ids.insert(message.id);
                        keys.extend(key.map(|key| ((&key.caller, &key.key), key.fingerprint)));
                        if message.hold.is_none() {
                            let bytes = before.bytes + message.bytes();
                            more.insert(&message.target, Load { count: before.count + 1, bytes });
                        }
                    }
                    refusal
                }
            };
            refusals.push(refusal);
        }
        if refusals.iter().all(Option::is_none) {
            return None;
        }
        Some(
            refusals.into_iter().map(|refusal| Err(refusal.unwrap_or(AcceptRefusal::BatchRefused))).collect(),
        )
    }

    /// The answer to a message that already exists, by its id or by its caller's key; `None` if it is new.
    fn known(&self, message: &NewMessage) -> Option<Judged> {
        if let Some(known) = self.set.slots.get(&message.id).and_then(|slot| slot.known.as_ref()) {
            return Some(Ok(accepted(message, known.created_at, false)));
        }
        let key = message.idempotency.as_ref()?;
        let row = self.set.keys.get(&key_name(key))?;
        if self.clock().since(row.stored_at) >= KEY_LIFETIME {
            return None;
        }
        if row.fingerprint != key.fingerprint {
            return Some(Err(AcceptRefusal::KeyReused));
        }
        let first = accepted(message, row.accepted_at, true);
        Some(Ok(Accepted { id: row.message, ..first }))
    }

    /// Why a new message cannot be accepted after those in `before`.
    fn no_room(&self, message: &NewMessage, limits: &BacklogLimits, before: Load) -> Option<AcceptRefusal> {
        let target = &message.target;
        let counters = self.ledger.backlog.get(target).copied().unwrap_or_default();
        let depth = counters.depth.saturating_add(before.count);
        let bytes = counters.bytes.saturating_add(before.bytes);
        let bound = limits.refuse(depth, bytes, message.bytes(), self.waited(target, limits))?;
        Some(AcceptRefusal::BacklogFull { target: target.clone(), bound, retry_after: Duration::ZERO })
    }

    fn take(&mut self, item: Item) -> Accepted {
        let Item { message, claim, turn } = item;
        let seq = self.ledger.next_seq;
        self.ledger.next_seq += 1;
        self.remember_key(&message);
        let answer = accepted(&message, message.created_at, false);
        let known = Some(Known::new(&message));
        self.count(&message.target, |counters| counters.accepted_total += 1);
        // A held message has no open row, and does not count towards a backlog.
        let open = message.hold.is_none().then(|| self.open(&message, seq, claim.as_ref(), turn));
        let dirty = open.is_some();
        self.set.touched.extend(dirty.then_some(message.id));
        self.set.slots.insert(message.id, Slot { seq, known, open, stored: false, dirty, fate: None });
        self.set.inserts.push((seq, message));
        answer
    }

    /// Creates the open row of a new message, and counts it.
    fn open(
        &mut self,
        message: &NewMessage,
        seq: i64,
        claim: Option<&Claim>,
        turn: Option<Timestamp>,
    ) -> Open {
        let clock = self.clock();
        let bytes = message.bytes();
        let hold = claim.map(|claim| Hold {
            owner: claim.owner,
            term: claim.term,
            claimed_at: clock,
            lease_end: claim.lease_end,
        });
        let open = Open {
            id: message.id,
            seq,
            target: message.target.clone(),
            priority: message.priority,
            status: if hold.is_some() { Status::Delivering } else { Status::Pending },
            created_at: message.created_at,
            due: turn.unwrap_or_else(|| message.due_at()),
            expires_at: message.expires_at,
            too_old_at: message.too_old_at,
            attempt: claim.map_or(0, |claim| claim.attempt),
            retry_count: 0,
            may_have_arrived: false,
            hold,
            error: None,
            bytes,
        };
        if hold.is_none() {
            self.waits(&open.target, open.due, clock);
        }
        self.count(&message.target, |counters| {
            counters.depth += 1;
            counters.bytes += bytes;
            counters.in_flight += u64::from(hold.is_some());
        });
        open
    }

    fn remember_key(&mut self, message: &NewMessage) {
        let Some(key) = &message.idempotency else { return };
        let name = key_name(key);
        let row = KeyRow {
            fingerprint: key.fingerprint,
            message: message.id,
            accepted_at: message.created_at,
            stored_at: self.clock(),
        };
        self.set.keys.insert(name.clone(), row);
        self.set.new_keys.push(name);
    }
}

impl Known {
    fn new(message: &NewMessage) -> Self {
        Self {
            target: message.target.clone(),
            priority: message.priority,
            created_at: message.created_at,
            deliver_at: message.deliver_at,
            expires_at: message.expires_at,
            too_old_at: message.too_old_at,
            status: first_status(message),
            attempt: 0,
            retry_count: 0,
            may_have_arrived: false,
            dead_reason: None,
            error: None,
            last_request: None,
            bytes: message.bytes(),
        }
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
    async fn an_early_turn_does_not_split_an_atomic_batch() {
        let folder = tempfile::tempdir().unwrap();
        let feed = Feed::new(NodeId(1), Arc::<TestSlots>::default());
        let options = Options { folder: folder.path().to_owned(), readers: 1 };
        let mut machine = options.open(feed).await.unwrap();
        let now = Timestamp::from_millis(1_800_000_000_000);
        let age = Duration::from_secs(60);
        let item = |number| {
            let id = MessageId(Uuid::from_u128(number));
            let message = plain_message(id, "sender".parse().unwrap(), "target".parse().unwrap(), now);
            Item { turn: Some(now.minus(age)), ..message.into() }
        };
        let limits = BacklogLimits { age: Some(age), ..BacklogLimits::NONE };
        let command = Command::Insert(Insert::new(vec![item(1), item(2)], true, limits));
        let commands = vec![Submitted { request: RequestId(Uuid::nil()), command }];
        let mark = AppliedMark { index: 1, ..AppliedMark::default() };
        let replies = machine.apply(vec![Entry { index: 1, term: 1, now, commands }], mark).await.unwrap();
        let Reply::Inserted(judged) = &replies[0][0] else { panic!("{replies:?}") };
        assert!(judged.iter().all(Result::is_ok), "{judged:?}");
    }
}
