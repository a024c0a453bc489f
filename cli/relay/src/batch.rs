//! Decides which rows of a round go into the next request, and what becomes of each. No row overtakes an
//! earlier one of its key.

use std::collections::{HashMap, HashSet, VecDeque};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use hub_storage::outgoing::{BlockedRow, Charset, RefusedRow, RowChanges, RowId};
use hub_types::problem::strip_errors_hint;
use hub_types::shell::one_line;
use message_hub_client::Problem;
use message_hub_client::batch::{MessageOutcome, is_batch_refusal, is_key_reused, request_body};

use crate::entry::{ParsedRow, Refusal, storable};
use crate::saga::{Ignored, SagaOutcome, SagaRequest};

const MAX_BACKOFF_SECONDS: u32 = 30;
const MAX_REASON_CHARS: usize = 1_000;

/// The rows of one request, as indexes into the batch.
pub(crate) type Part = Vec<usize>;

#[derive(Clone)]
enum SendOutcome {
    Unsent,
    Accepted,
    Ignored(Ignored),
    /// It stays like one that is set aside, because its `created_at` may be in a local time.
    Expired,
    Refused(Refusal),
    /// It is refused for good, and the later rows of its key pass it.
    SetAside(Refusal),
}

/// Rows in the order of their ids.
pub(crate) struct Batch {
    entries: Vec<ParsedRow>,
    outcomes: Vec<SendOutcome>,
    parts: VecDeque<Part>,
    /// The first refused row of each key.
    refused_keys: HashMap<String, usize>,
    /// The targets that have no room for a single row, with the reason.
    full_targets: HashMap<String, String>,
}

impl Batch {
    pub(crate) fn new(entries: Vec<ParsedRow>) -> Self {
        Self {
            outcomes: vec![SendOutcome::Unsent; entries.len()],
            parts: VecDeque::from([(0..entries.len())
                .filter(|&index| entries[index].saga().is_none())
                .collect()]),
            entries,
            refused_keys: HashMap::new(),
            full_targets: HashMap::new(),
        }
    }

    pub(crate) fn next_part(&mut self) -> Option<Part> {
        loop {
            let mut part = self.parts.pop_front()?;
            part.retain(|&index| self.admit(index));
            if !part.is_empty() {
                return Some(part);
            }
        }
    }

    /// The next rows about sagas that can be sent at once; each needs a request of its own. Of the rows with
    /// the same key or idempotency key, that is only the earliest.
    pub(crate) fn next_saga_group(&self, max_size: usize) -> Vec<(usize, SagaRequest)> {
        let (mut keys, mut idempotency_keys) = (HashSet::new(), HashSet::new());

        let unsent = self
            .entries
            .iter()
            .enumerate()
            .filter(|(index, _)| matches!(self.outcomes[*index], SendOutcome::Unsent));
        let sendable = unsent.filter_map(|(index, entry)| {
            let request = entry.saga().filter(|_| !self.is_behind_refusal(index))?;
            let is_first_of_key = entry.key.as_ref().is_none_or(|key| keys.insert(key));
            let is_first_use = idempotency_keys.insert(&request.idempotency_key);
            (is_first_of_key && is_first_use).then(|| (index, request.clone()))
        });
        sendable.take(max_size).collect()
    }

    /// Takes the hub's response to a row about a saga.
    pub(crate) fn record_saga(&mut self, index: usize, outcome: SagaOutcome) {
        match outcome {
            SagaOutcome::Accepted => self.outcomes[index] = SendOutcome::Accepted,
            SagaOutcome::Ignored(ignored) => self.outcomes[index] = SendOutcome::Ignored(ignored),
            // A retry could meet a later saga with the same key, for which the row was never meant.
            SagaOutcome::Unhandled { cause, cure } => {
                self.outcomes[index] =
                    SendOutcome::SetAside(Refusal::without_retry(&stored_reason(&cause), cure));
            }
            SagaOutcome::Refused(problem) => self.record(&[index], vec![Err(problem)]),
        }
    }

    /// The rows that are done without an effect, by their ids.
    pub(crate) fn ignored(&self) -> impl Iterator<Item = (i64, &Ignored)> {
        self.entries.iter().zip(&self.outcomes).filter_map(|(entry, outcome)| match outcome {
            SendOutcome::Ignored(ignored) => Some((entry.id.id, ignored)),
            _ => None,
        })
    }

    pub(crate) fn expired_rows(&self) -> usize {
        self.outcomes.iter().filter(|outcome| matches!(outcome, SendOutcome::Expired)).count()
    }

    pub(crate) fn has_accepted(&self) -> bool {
        self.outcomes.iter().any(|outcome| matches!(outcome, SendOutcome::Accepted))
    }

    /// The body of `POST /messages/batch`.
    pub(crate) fn body(&self, part: &[usize]) -> String {
        let entries = part.iter().map(|&index| &self.entries[index]);
        request_body(entries.filter_map(|entry| Some((entry.message()?, &entry.context))))
    }

    /// Takes the hub's outcome for each row of a request.
    pub(crate) fn record(&mut self, part: &[usize], results: Vec<MessageOutcome>) {
        let mut again = Vec::new();
        for (&index, result) in part.iter().zip(results) {
            match result {
                Ok(_) => self.outcomes[index] = SendOutcome::Accepted,
                Err(problem) if is_expired(&problem) => self.outcomes[index] = SendOutcome::Expired,
                // Another row was at fault, or the target may have room for fewer rows.
                Err(problem) if part.len() > 1 && (is_batch_refusal(&problem) || problem.status == 429) => {
                    again.push(index)
                }
                // A retry would succeed once the hub has forgotten the key, and deliver what the key was to
                // prevent.
                Err(problem) if is_key_reused(&problem) => {
                    self.refuse(index, Refusal::until_corrected(&describe(&problem)));
                }
                Err(problem) => {
                    let reason = describe(&problem);
                    if problem.status == 429 {
                        self.full_targets.insert(self.entries[index].target.clone(), reason.clone());
                    }
                    self.refuse(index, reason.into());
                }
            }
        }

        if again.len() == part.len() {
            self.split(again);
        } else {
            self.parts.push_front(again);
        }
    }

    /// Sends the halves of a request next.
    pub(crate) fn split(&mut self, mut part: Part) {
        self.parts.push_front(part.split_off(part.len() / 2));
        self.parts.push_front(part);
    }

    /// Only the first row of a key that is left counts as refused. If that row is unsent, the whole key stays
    /// as it is.
    pub(crate) fn finish(self, charset: Charset, changes: &mut RowChanges) {
        let mut is_head_refused = HashMap::new();

        for (ParsedRow { id: row, key, attempts, .. }, outcome) in self.entries.into_iter().zip(self.outcomes)
        {
            match (outcome, key) {
                (SendOutcome::Accepted | SendOutcome::Ignored(_), _) => changes.accepted.push(row),
                (SendOutcome::Expired, _) => {
                    changes.refused.push(refused_row(row, attempts, &expiry(), Some(String::new()), charset));
                }
                (_, Some(key)) if let Some(&is_refused) = is_head_refused.get(&key) => {
                    if is_refused {
                        changes.blocked.push(BlockedRow { row, blocked_key: key });
                    }
                }
                (SendOutcome::Unsent, key) => is_head_refused.extend(key.map(|key| (key, false))),
                (SendOutcome::Refused(refusal), key) => {
                    is_head_refused.extend(key.clone().map(|key| (key, true)));
                    changes.refused.push(refused_row(row, attempts, &refusal, key, charset));
                }
                (SendOutcome::SetAside(refusal), _) => {
                    changes.refused.push(refused_row(row, attempts, &refusal, Some(String::new()), charset));
                }
            }
        }
    }

    /// Returns whether to send a row. Refuses it if a request would be in vain.
    fn admit(&mut self, index: usize) -> bool {
        if self.is_behind_refusal(index) {
            return false;
        }

        let entry = &self.entries[index];
        let full_target = || self.full_targets.get(&entry.target).cloned().map(Refusal::from);
        let Some(refusal) = entry.payload.as_ref().err().cloned().or_else(full_target) else { return true };
        self.refuse(index, Refusal { reason: storable(&refusal.reason, MAX_REASON_CHARS), ..refusal });
        false
    }

    fn is_behind_refusal(&self, index: usize) -> bool {
        let first_refused = self.entries[index].key.as_ref().and_then(|key| self.refused_keys.get(key));
        first_refused.is_some_and(|&refused| refused < index)
    }

    fn refuse(&mut self, index: usize, refusal: Refusal) {
        if let Some(key) = &self.entries[index].key {
            let first = self.refused_keys.entry(key.clone()).or_insert(index);
            *first = index.min(*first);
        }
        self.outcomes[index] = SendOutcome::Refused(refusal);
    }
}

/// `attempts` are the earlier ones.
fn refused_row(
    row: RowId,
    attempts: u32,
    refusal: &Refusal,
    blocked_key: Option<String>,
    charset: Charset,
) -> RefusedRow {
    RefusedRow {
        backoff_seconds: refusal.is_retried.then(|| backoff_seconds(row.id, attempts)),
        row,
        blocked_key,
        reason: charset.escape(&refusal.reason),
        attempts: attempts + 1,
    }
}

/// Whether the message is valid, but has expired. The hub says so only if it has not accepted it earlier.
fn is_expired(problem: &Problem) -> bool {
    matches!(&problem.errors[..], [field] if field.detail == "is already in the past"
        && matches!(field.pointer.as_str(), "/expires_at" | "/ttl_seconds"))
}

fn expiry() -> Refusal {
    Refusal::without_retry(
        "the message has expired in the outbox (ttl_seconds counts from created_at, which must not be in a local time)",
        "delete it, or correct created_at or expires_at and set retry_at",
    )
}

fn describe(problem: &Problem) -> String {
    stored_reason(&problem.to_string())
}

fn stored_reason(cause: &str) -> String {
    storable(&one_line(&strip_errors_hint(cause)), MAX_REASON_CHARS)
}

/// Doubles from a second. The jitter spreads the rows of a full target, so that they use its room as it
/// appears.
fn backoff_seconds(id: i64, attempts: u32) -> f64 {
    let mut hasher = DefaultHasher::new();
    (id, attempts).hash(&mut hasher);
    let jitter = 0.5 + (hasher.finish() % 500) as f64 / 1_000.0;

    f64::from(2_u32.saturating_pow(attempts).min(MAX_BACKOFF_SECONDS)) * jitter
}

#[cfg(test)]
mod tests {
    use hub_core::error::code;
    use hub_core::id::MessageId;
    use hub_core::message::MessageContext;
    use hub_storage::outgoing::Row;
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;
    use crate::entry::{DefaultSender, RowSource};

    #[derive(Clone, Copy, Debug)]
    struct TestRow {
        /// Whether its target has little room.
        is_limited: bool,
        key: u8,
        is_invalid: bool,
    }

    fn rows() -> impl Strategy<Value = Vec<TestRow>> {
        let row = (any::<bool>(), 0..3_u8, prop::bool::weighted(0.1));
        prop::collection::vec(
            row.prop_map(|(is_limited, key, is_invalid)| TestRow { is_limited, key, is_invalid }),
            0..40,
        )
    }

    fn entry((id, row): (i64, &TestRow)) -> ParsedRow {
        let message =
            json!({"target_service": row.is_limited.to_string(), "ordering_key": row.key.to_string()});
        let id = RowId { id, key_hex: String::new() };
        ParsedRow::new(
            Row {
                id,
                message: message.to_string().into(),
                message_end: None,
                context: MessageContext {
                    idempotency_key: Some("key".to_owned()),
                    ..MessageContext::default()
                },
                attempts: 0,
            },
            RowSource::of(DefaultSender::Token),
        )
    }

    /// Sends to a hub that stores a request whole or not at all, and is gone after `requests`. Returns the
    /// rows that it has stored.
    fn send(rows: &[TestRow], mut room: usize, requests: usize) -> (Vec<usize>, RowChanges) {
        let mut batch = Batch::new((0..).zip(rows).map(entry).collect());
        let mut stored = Vec::new();

        for _ in 0..requests {
            let Some(part) = batch.next_part() else { break };
            let needed = part.iter().filter(|&&index| rows[index].is_limited).count();
            let is_valid = part.iter().all(|&index| !rows[index].is_invalid);
            let is_stored = is_valid && needed <= room;
            if is_stored {
                room -= needed;
                stored.extend(&part);
            }

            let results = part.iter().map(|&index| match rows[index] {
                _ if is_stored => Ok(MessageId(uuid::Uuid::nil())),
                TestRow { is_invalid: true, .. } => {
                    Err(Box::new(Problem { status: 422, ..Problem::default() }))
                }
                TestRow { is_limited: true, .. } if is_valid => {
                    Err(Box::new(Problem { status: 429, ..Problem::default() }))
                }
                _ => Err(Box::new(Problem {
                    status: 422,
                    code: code::BATCH_REFUSED.to_string(),
                    ..Problem::default()
                })),
            });
            batch.record(&part, results.collect());
        }

        let mut changes = RowChanges::default();
        batch.finish(Charset::Unicode, &mut changes);
        (stored, changes)
    }

    /// A batch of aborts that name their sagas in this field.
    fn aborts(field: &str, names: &[&str]) -> Batch {
        let row = |(id, name): (i64, &&str)| {
            let context =
                MessageContext { idempotency_key: Some(id.to_string()), ..MessageContext::default() };
            let message = json!({"saga_abort": {}, field: name}).to_string().into();
            let id = RowId { id, key_hex: String::new() };
            ParsedRow::new(
                Row { id, message, message_end: None, context, attempts: 0 },
                RowSource::of(DefaultSender::Token),
            )
        };
        Batch::new((0..).zip(names).map(row).collect())
    }

    fn next(batch: &Batch) -> Vec<usize> {
        batch.next_saga_group(9).iter().map(|(index, _)| *index).collect()
    }

    #[test]
    fn the_rows_of_a_saga_id_go_out_one_at_a_time() {
        let (one, other) = ("019ab0c4-7d1e-7a3b-8f52-2b1f6f0c9f10", "019ab0c4-7d1e-7a3b-8f52-2b1f6f0c9f11");
        let mut batch = aborts("saga_id", &[one, one, other]);

        assert_eq!(next(&batch), [0, 2]);
        batch.record_saga(0, SagaOutcome::Accepted);
        assert_eq!(next(&batch), [1, 2]);
    }

    #[test]
    fn the_rows_of_a_saga_key_go_out_one_at_a_time_and_an_unhandled_one_blocks_none() {
        let mut batch = aborts("key", &["a", "a", "b", "b"]);

        assert_eq!(next(&batch), [0, 2]);
        batch.record_saga(0, SagaOutcome::Refused(Box::default()));
        batch.record_saga(2, SagaOutcome::Unhandled { cause: String::new(), cure: "" });
        assert_eq!(next(&batch), [3]);
        batch.record_saga(3, SagaOutcome::Accepted);
        assert!(next(&batch).is_empty());

        let mut changes = RowChanges::default();
        batch.finish(Charset::Unicode, &mut changes);
        let refused = changes
            .refused
            .iter()
            .map(|row| (row.row.id, row.blocked_key.as_deref(), row.backoff_seconds.is_some()));
        assert_eq!(refused.collect::<Vec<_>>(), [(0, Some("saga:a"), true), (2, Some(""), false)]);
        assert_eq!((changes.blocked[0].row.id, changes.accepted[0].id), (1, 3));
    }

    fn predecessors(rows: &[TestRow], index: usize) -> impl Iterator<Item = usize> {
        let key = |row: TestRow| (row.is_limited, row.key);
        (0..index).filter(move |&earlier| key(rows[earlier]) == key(rows[index]))
    }

    proptest! {
        #[test]
        fn no_row_overtakes_its_key_wherever_the_round_ends(rows in rows(), room in 0..12_usize, requests in 0..15_usize) {
            let (mut stored, changes) = send(&rows, room, requests);

            for (position, &index) in stored.iter().enumerate() {
                prop_assert!(predecessors(&rows, index).all(|earlier| stored[..position].contains(&earlier)));
            }
            // A refused row is retried on its own, so nothing of its key may be left before it.
            for refusal in &changes.refused {
                prop_assert!(predecessors(&rows, refusal.row.id as usize).all(|earlier| stored.contains(&earlier)));
            }
            stored.sort_unstable();
            prop_assert_eq!(changes.accepted.iter().map(|row| row.id as usize).collect::<Vec<_>>(), stored);
        }

        #[test]
        fn every_row_that_has_room_and_no_refused_predecessor_is_sent(rows in rows(), room in 0..12_usize) {
            let (stored, changes) = send(&rows, room, 100);

            let is_sendable = |&index: &usize| predecessors(&rows, index).chain([index]).all(|row| !rows[row].is_invalid);
            let (limited, others): (Vec<_>, Vec<_>) = (0..rows.len()).filter(is_sendable).partition(|&index| rows[index].is_limited);
            prop_assert_eq!(stored.len(), others.len() + limited.len().min(room));
            prop_assert_eq!(stored.len() + changes.refused.len() + changes.blocked.len(), rows.len());
        }
    }
}
