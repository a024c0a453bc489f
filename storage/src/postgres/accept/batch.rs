//! One flush: the rows of the callers whose turn it is, and the outcome of each row.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use hub_core::backlog::BacklogBound;
use hub_core::fairness::FlowKey;
use hub_core::id::{MessageId, ServiceName};
use hub_core::message::{Fingerprint, NewMessage, Status};
use hub_core::port::{AcceptMode, AcceptRefusal, Accepted, StoreError};
use hub_core::time::Timestamp;
use uuid::Uuid;

use super::queue::{AcceptResult, WriteUnit};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum RowOutcome {
    /// The row was written.
    Inserted,
    /// The id already existed. `claimed` if this node holds the claim that was written with the message.
    Existing { created_at: Timestamp, claimed: bool },
    /// The key was already used for the same body.
    Replayed { id: Uuid, created_at: Timestamp },
    /// The key was already used for this message, with a different body.
    KeyReused { id: Uuid, created_at: Timestamp, fingerprint: Fingerprint },
    /// The target's backlog is full.
    BacklogFull(BacklogBound),
    /// The server cannot store one of its texts.
    Unstorable,
    /// The message that it replaces is no dead letter.
    NotReplaceable,
}

impl RowOutcome {
    pub(super) const fn is_rejection(&self) -> bool {
        matches!(
            self,
            Self::KeyReused { .. } | Self::BacklogFull(_) | Self::Unstorable | Self::NotReplaceable
        )
    }
}

/// A message to write.
pub(super) struct PendingRow {
    /// Index of the unit, and the position in it.
    position: (usize, usize),
    pub(super) message: NewMessage,
    pub(super) flow: FlowKey,
    pub(super) mode: AcceptMode,
    /// Whether it is written as a dead letter, because it is a denied copy, or its backlog is full.
    pub(super) is_dead_letter: bool,
    /// The duration of the claim written with the message, if a slot was free.
    pub(super) claim_duration: Option<Duration>,
    /// How long the sweeper leaves publishing to this node.
    pub(super) publish_grace: Option<Duration>,
    pub(super) outcome: Option<RowOutcome>,
}

/// A message that repeats another one in the same flush.
struct Duplicate {
    position: (usize, usize),
    original: usize,
    /// Set if it repeats a key, `None` if it repeats an id.
    fingerprint: Option<Fingerprint>,
    /// Whether it repeats the key with a different body.
    conflicts: bool,
}

impl Duplicate {
    fn result(&self, original: &PendingRow, retry_after: Duration) -> AcceptResult {
        // The stored message decides, and it may have the body of this one.
        if let Some(RowOutcome::KeyReused { id, created_at, fingerprint }) = original.outcome
            && self.fingerprint == Some(fingerprint)
        {
            return Ok(Accepted {
                id: MessageId(id),
                status: original.message.initial_status(),
                created_at,
                replayed: true,
            });
        }

        match accept_result(original, retry_after) {
            Ok(_) | Err(AcceptRefusal::BatchRefused) if self.conflicts => Err(AcceptRefusal::KeyReused),
            result => result
                .map(|first| Accepted { replayed: self.fingerprint.is_some() || first.replayed, ..first }),
        }
    }
}

/// A flush in progress.
pub(super) struct Batch {
    pub(super) rows: Vec<PendingRow>,
    duplicates: Vec<Duplicate>,
    units: Vec<WriteUnit>,
    pub(super) atomic: bool,
    /// The latest of its callers' deadlines.
    pub(super) deadline: Option<Instant>,
}

impl Batch {
    pub(super) fn new(mut units: Vec<WriteUnit>) -> Self {
        let deadline = units.iter().map(|unit| unit.deadline).max();
        let atomic = units.iter().any(|unit| unit.mode == AcceptMode::Atomic);
        let mut rows: Vec<PendingRow> = Vec::new();
        let mut duplicates: Vec<Duplicate> = Vec::new();
        let mut ids = HashMap::new();
        let mut keys = HashMap::new();
        for (of, unit) in units.iter_mut().enumerate() {
            for (at, message) in std::mem::take(&mut unit.messages).into_iter().enumerate() {
                let position = (of, at);
                let key = message.idempotency.as_ref();
                let name = key.map(|key| (key.caller.clone(), key.key.clone()));
                if let Some(original) = ids.get(&message.id).copied() {
                    duplicates.push(Duplicate { position, original, fingerprint: None, conflicts: false });
                } else if let Some((original, first)) = name.as_ref().and_then(|name| keys.get(name)) {
                    let fingerprint = key.map(|key| key.fingerprint);
                    let conflicts = fingerprint != Some(*first);
                    duplicates.push(Duplicate { position, original: *original, fingerprint, conflicts });
                } else {
                    ids.insert(message.id, rows.len());
                    if let (Some(name), Some(key)) = (name, key) {
                        keys.insert(name, (rows.len(), key.fingerprint));
                    }
                    rows.push(PendingRow {
                        position,
                        flow: FlowKey::from(&message),
                        is_dead_letter: message.is_denied(),
                        message,
                        mode: unit.mode,
                        claim_duration: None,
                        publish_grace: None,
                        outcome: None,
                    });
                }
            }
        }
        Self { rows, duplicates, units, atomic, deadline }
    }

    /// Rows still to be written.
    pub(super) fn open(&self) -> impl Iterator<Item = &PendingRow> {
        self.rows.iter().filter(|row| row.outcome.is_none())
    }

    /// Whether a row was refused, or repeats a key with a different body. Either makes an atomic batch fail.
    pub(super) fn has_rejection(&self) -> bool {
        let refused = self.rows.iter().any(|row| row.outcome.as_ref().is_some_and(RowOutcome::is_rejection));
        refused || self.duplicates.iter().any(|duplicate| duplicate.conflicts)
    }

    /// Whether nothing is left to be written.
    pub(super) fn is_resolved(&self) -> bool {
        self.open().next().is_none() || (self.atomic && self.has_rejection())
    }

    /// Sends every caller its result.
    pub(super) fn respond(self, written: Result<(), StoreError>, retry_after: Duration) {
        if let Err(error) = written {
            for unit in self.units {
                // The caller may have gone.
                let _ = unit.response.send(Err(error.clone()));
            }
            return;
        }
        let refused = self.atomic && self.has_rejection();
        let mut results: Vec<HashMap<usize, AcceptResult>> =
            self.units.iter().map(|_| HashMap::new()).collect();
        let mut put = |(of, at): (usize, usize), result: AcceptResult| {
            let result = if refused { result.and(Err(AcceptRefusal::BatchRefused)) } else { result };
            if let Some(unit) = results.get_mut(of) {
                unit.insert(at, result);
            }
        };
        for duplicate in &self.duplicates {
            let Some(original) = self.rows.get(duplicate.original) else { continue };
            put(duplicate.position, duplicate.result(original, retry_after));
        }
        for row in &self.rows {
            put(row.position, accept_result(row, retry_after));
        }
        for (unit, mut results) in self.units.into_iter().zip(results) {
            let list = (0..results.len()).filter_map(|at| results.remove(&at)).collect();
            let _ = unit.response.send(Ok(list));
        }
    }
}

fn accept_result(row: &PendingRow, retry_after: Duration) -> AcceptResult {
    let message = &row.message;
    let accepted = |created_at| Accepted {
        id: message.id,
        status: message.initial_status(),
        created_at,
        replayed: false,
    };
    match &row.outcome {
        Some(RowOutcome::Inserted) if row.is_dead_letter => {
            Ok(Accepted { status: Status::DeadLetter, ..accepted(message.created_at) })
        }
        Some(RowOutcome::Inserted) => Ok(accepted(message.created_at)),
        Some(RowOutcome::Existing { created_at, .. }) => Ok(accepted(*created_at)),
        Some(RowOutcome::Replayed { id, created_at }) => {
            Ok(Accepted { id: MessageId(*id), replayed: true, ..accepted(*created_at) })
        }
        Some(RowOutcome::KeyReused { .. }) => Err(AcceptRefusal::KeyReused),
        Some(RowOutcome::BacklogFull(bound)) => Err(backlog_full(&message.target, *bound, retry_after)),
        Some(RowOutcome::Unstorable) => Err(AcceptRefusal::Unstorable),
        Some(RowOutcome::NotReplaceable) => Err(AcceptRefusal::NotReplaceable),
        // This happens only in an atomic batch that was refused before it was written.
        None => Err(AcceptRefusal::BatchRefused),
    }
}

fn backlog_full(target: &ServiceName, bound: BacklogBound, retry_after: Duration) -> AcceptRefusal {
    AcceptRefusal::BacklogFull { target: target.clone(), bound, retry_after }
}
