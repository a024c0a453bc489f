//! What the control state knows about an external database: the newest marker that it must have, and what it
//! has lost.
//!
//! A database can go back in time, in a failover to a standby that is behind, while the control state does
//! not. The leader writes markers to the database, each only if the one before is there, and records them
//! here. So a database that has the newest marker has every write before it.

use imbl::OrdSet;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::requests::CachedReply;
use super::services::check_formats;
use super::{Refusal, State};
use crate::formats::Formats;
use crate::id::{MessageId, SagaId};
use crate::time::Timestamp;
use crate::transaction::{Context, Outcome, Transaction, TransactionId};

/// Most transactions that a [`DataLoss`] names. The leader's log names all.
const MAX_LOST_COMMITS: usize = 10_000;

/// A point in the history of a database.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Marker {
    /// An id with a random part. A leader takes a new one after each failure, so no write can stand in for
    /// one that was lost.
    pub writer: Uuid,
    /// Rises with each marker of this writer.
    pub sequence: u64,
}

/// See the module. Empty with the built-in store.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DatabaseState {
    /// The newest marker.
    pub marker: Option<Marker>,
    /// When the database was last found without its marker.
    pub rewound_at: Option<Timestamp>,
    /// What was lost, until an operator acknowledges it.
    pub loss: Option<DataLoss>,
}

/// A span of time whose writes the database may lack.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DataLoss {
    /// Its start; [`Timestamp::EPOCH`] if the database had no marker at all.
    pub since: Timestamp,
    /// Its end.
    pub until: Timestamp,
    /// Committed transactions that have lost a message.
    pub commits: OrdSet<TransactionId>,
}

impl DatabaseState {
    fn extend_loss(&mut self, since: Timestamp, until: Timestamp) -> &mut DataLoss {
        let loss = self.loss.get_or_insert_with(|| DataLoss { since, until, commits: OrdSet::new() });
        loss.since = loss.since.min(since);
        loss.until = until;
        loss
    }
}

/// A command about the database. Needs [`Formats::V0_4`]. Replies with `Done`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DatabaseCommand {
    /// The database has a new marker.
    Marked {
        /// The marker that it had before. Refused unless this is the newest one.
        previous: Option<Marker>,
        /// The new one.
        marker: Marker,
    },
    /// The database has lost its marker. Makes the open sagas stuck, except those that wait for a signal.
    Rewound {
        /// Refused unless this is the newest one.
        lost: Marker,
        /// The marker that was written in its place.
        marker: Marker,
        /// When the newest of the remaining markers was written.
        since: Timestamp,
    },
    /// The database lacks messages of transactions. Rolls back those that are undecided, and reports those
    /// that have committed.
    MessagesLost {
        /// Each message with its transaction.
        messages: Vec<(TransactionId, MessageId)>,
    },
}

impl State {
    /// Whether this open message of a saga is one that the database brought back by going back in time. The
    /// saga has gone on since, so the message must not be delivered.
    #[must_use]
    pub fn is_stale_saga_message(&self, saga: SagaId, message: MessageId) -> bool {
        let is_current = self.sagas.by_message().get(&message).is_some_and(|owner| owner.id == saga);
        !is_current && self.database.rewound_at.is_some_and(|at| message.time() <= at)
    }
}

pub(super) fn apply(
    state: &mut State,
    cx: Context,
    command: &DatabaseCommand,
) -> Result<CachedReply, Refusal> {
    check_formats(state, Formats::V0_4)?;

    match command {
        DatabaseCommand::Marked { previous, marker } => replace_marker(state, *previous, *marker)?,
        DatabaseCommand::Rewound { lost, marker, since } => {
            replace_marker(state, Some(*lost), *marker)?;
            state.database.rewound_at = Some(cx.clock);
            state.database.extend_loss(*since, cx.clock);
            state.sagas.mark_rewound(cx.clock);
        }
        DatabaseCommand::MessagesLost { messages } => {
            for (id, message) in messages {
                lose_message(state, cx, *id, *message);
            }
        }
    }
    Ok(CachedReply::Done)
}

fn replace_marker(state: &mut State, previous: Option<Marker>, marker: Marker) -> Result<(), Refusal> {
    if state.database.marker != previous {
        return Err(Refusal::Invalid {
            field: "/marker".into(),
            problem: "another leader has recorded a newer one".into(),
        });
    }
    state.database.marker = Some(marker);
    Ok(())
}

fn lose_message(state: &mut State, cx: Context, id: TransactionId, message: MessageId) {
    let Some(transaction) = state.transactions.get(id) else { return };

    match transaction.decision().map(|decision| decision.outcome) {
        Some(Outcome::Committed) => {
            let loss = state.database.extend_loss(message.time(), cx.clock);
            if loss.commits.len() < MAX_LOST_COMMITS {
                loss.commits.insert(id);
            }
        }
        Some(Outcome::Aborted) => {}
        // A participant may have committed before a restore.
        None if state.may_be_decided(transaction, cx.term) => {}
        None => {
            let mut transaction = Transaction::clone(transaction);
            transaction.lose_message(message, cx);
            state.transactions.put(transaction);
        }
    }
}

#[cfg(test)]
mod tests;
