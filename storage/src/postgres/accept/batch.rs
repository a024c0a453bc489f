//! One flush: the rows of the callers whose turn it is, and the outcome of each row.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use hub_core::id::ServiceName;
use hub_core::message::{NewMessage, Status};
use hub_core::port::{AcceptRefusal, Accepted, BacklogBound, StoreError};
use hub_core::time::Timestamp;
use uuid::Uuid;

use super::queue::{Judged, Unit};

/// The outcome of one row.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// The row was written.
    New,
    /// The id already existed. `claimed` if this node holds the claim that was written with the message.
    Known { created_at: Timestamp, claimed: bool },
    /// The key was already used for the same body.
    Replayed { id: Uuid, created_at: Timestamp },
    /// The key was already used for a different body.
    KeyReused,
    /// The target's backlog is full.
    Full(BacklogBound),
    /// The server cannot store one of its texts.
    Unfit,
}

impl Verdict {
    pub(super) const fn is_refusal(&self) -> bool {
        matches!(self, Self::KeyReused | Self::Full(_) | Self::Unfit)
    }
}

/// A message to write.
pub(super) struct Row {
    /// Index of the unit, and the position in it.
    place: (usize, usize),
    pub(super) message: NewMessage,
    /// The lease of the claim written with the message, if a slot was free.
    pub(super) lease: Option<Duration>,
    /// How long the sweeper leaves publishing to this node.
    pub(super) publish: Option<Duration>,
    /// How much earlier than now it counts as due, if it stands ahead of others.
    pub(super) ahead: Option<Duration>,
    pub(super) verdict: Option<Verdict>,
}

/// A message that repeats another one in the same flush.
struct Follower {
    place: (usize, usize),
    leader: usize,
    /// Set if it repeats a key, `None` if it repeats an id.
    same_body: Option<bool>,
}

/// A flush in progress.
pub(super) struct Batch {
    pub(super) rows: Vec<Row>,
    followers: Vec<Follower>,
    units: Vec<Unit>,
    pub(super) atomic: bool,
    /// The latest of its callers' deadlines.
    pub(super) deadline: Option<Instant>,
}

impl Batch {
    pub(super) fn of(mut units: Vec<Unit>) -> Self {
        let deadline = units.iter().map(|unit| unit.deadline).max();
        let atomic = units.iter().any(|unit| unit.atomic);
        let mut rows: Vec<Row> = Vec::new();
        let mut followers: Vec<Follower> = Vec::new();
        let mut ids = HashMap::new();
        let mut keys = HashMap::new();
        for (of, unit) in units.iter_mut().enumerate() {
            for (at, message) in std::mem::take(&mut unit.messages).into_iter().enumerate() {
                let place = (of, at);
                let key = message.idempotency.as_ref();
                let name = key.map(|key| (key.caller.clone(), key.key.clone()));
                if let Some(leader) = ids.get(&message.id).copied() {
                    followers.push(Follower { place, leader, same_body: None });
                } else if let Some((leader, fingerprint)) = name.as_ref().and_then(|name| keys.get(name)) {
                    let same_body = key.map(|key| key.fingerprint == *fingerprint);
                    followers.push(Follower { place, leader: *leader, same_body });
                } else {
                    ids.insert(message.id, rows.len());
                    if let (Some(name), Some(key)) = (name, key) {
                        keys.insert(name, (rows.len(), key.fingerprint));
                    }
                    rows.push(Row { place, message, lease: None, publish: None, ahead: None, verdict: None });
                }
            }
        }
        Self { rows, followers, units, atomic, deadline }
    }

    /// Rows still to be written.
    pub(super) fn open(&self) -> impl Iterator<Item = &Row> {
        self.rows.iter().filter(|row| row.verdict.is_none())
    }

    /// Whether a row was refused, or repeats a key with a different body. Either makes an atomic batch fail.
    pub(super) fn has_refusal(&self) -> bool {
        let refused = self.rows.iter().any(|row| row.verdict.as_ref().is_some_and(Verdict::is_refusal));
        refused || self.followers.iter().any(|follower| follower.same_body == Some(false))
    }

    /// Whether nothing is left to be written.
    pub(super) fn is_settled(&self) -> bool {
        self.open().next().is_none() || (self.atomic && self.has_refusal())
    }

    /// Sends every caller its result.
    pub(super) fn answer(self, written: Result<(), StoreError>, retry_after: Duration) {
        if let Err(error) = written {
            for unit in self.units {
                // The caller may have gone.
                let _ = unit.answer.send(Err(error.clone()));
            }
            return;
        }
        let refused = self.atomic && self.has_refusal();
        let mut answers: Vec<HashMap<usize, Judged>> = self.units.iter().map(|_| HashMap::new()).collect();
        let mut put = |(of, at): (usize, usize), judged: Judged| {
            let judged = if refused { judged.and(Err(AcceptRefusal::BatchRefused)) } else { judged };
            if let Some(unit) = answers.get_mut(of) {
                unit.insert(at, judged);
            }
        };
        for follower in &self.followers {
            let Some(leader) = self.rows.get(follower.leader) else { continue };
            let judged = match follower.same_body {
                Some(false) => Err(AcceptRefusal::KeyReused),
                same => judged(leader, retry_after)
                    .map(|first| Accepted { replayed: same.is_some() || first.replayed, ..first }),
            };
            put(follower.place, judged);
        }
        for row in &self.rows {
            put(row.place, judged(row, retry_after));
        }
        for (unit, mut answers) in self.units.into_iter().zip(answers) {
            let list = (0..answers.len()).filter_map(|at| answers.remove(&at)).collect();
            let _ = unit.answer.send(Ok(list));
        }
    }
}

fn judged(row: &Row, retry_after: Duration) -> Judged {
    let message = &row.message;
    let accepted = |created_at| Accepted {
        id: message.id,
        status: if message.hold.is_some() { Status::Held } else { Status::Pending },
        created_at,
        replayed: false,
    };
    match &row.verdict {
        Some(Verdict::New) => Ok(accepted(message.created_at)),
        Some(Verdict::Known { created_at, .. }) => Ok(accepted(*created_at)),
        Some(Verdict::Replayed { id, created_at }) => {
            Ok(Accepted { id: hub_core::id::MessageId(*id), replayed: true, ..accepted(*created_at) })
        }
        Some(Verdict::KeyReused) => Err(AcceptRefusal::KeyReused),
        Some(Verdict::Full(bound)) => Err(full(&message.target, *bound, retry_after)),
        Some(Verdict::Unfit) => Err(AcceptRefusal::Unfit),
        // This happens only in an atomic batch that was refused before it was written.
        None => Err(AcceptRefusal::BatchRefused),
    }
}

fn full(target: &ServiceName, bound: BacklogBound, retry_after: Duration) -> AcceptRefusal {
    AcceptRefusal::BacklogFull { target: target.clone(), bound, retry_after }
}
