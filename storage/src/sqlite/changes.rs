//! Rows that have left the working set for the database, and the order in which they are written.

use hub_core::fairness::FlowKey;
use hub_core::id::MessageId;
use hub_core::message::{Attempt, HoldKind};
use sqlx::SqliteConnection;

use super::command::ArchiveEntry;
use super::error::DbError;
use super::table::deliveries::{self, DeliveryRow};
use super::table::idempotency::{self, KeyRow, ScopedKey};
use super::table::messages::{self, PendingInsert, RowUpdate};
use super::table::{archive, attempts, audit, held, idempotency_log, message_flows};

/// The rows of one write.
#[derive(Default)]
pub(super) struct ChangeSet {
    pub(super) inserts: Vec<PendingInsert>,
    pub(super) updates: Vec<RowUpdate>,
    /// The flows of new held messages and dead letters, each with the `seq` of its message.
    pub(super) flows: Vec<(i64, FlowKey)>,
    pub(super) open: Vec<DeliveryRow>,
    /// Messages whose delivery row is deleted.
    pub(super) closed: Vec<MessageId>,
    pub(super) attempts: Vec<(MessageId, Attempt)>,
    pub(super) keys: Vec<(ScopedKey, KeyRow)>,
    /// Expired keys that are used again, and get another row.
    pub(super) replaced_keys: Vec<(ScopedKey, KeyRow)>,
    pub(super) audits: Vec<hub_core::audit::Record>,
    /// Messages that are no longer held.
    pub(super) ended_holds: Vec<MessageId>,
    pub(super) archived: Vec<ArchiveEntry>,
}

impl ChangeSet {
    pub(super) async fn write(self, connection: &mut SqliteConnection) -> Result<(), DbError> {
        let (mut holds, mut held_copies) = (Vec::new(), Vec::new());
        for insert in &self.inserts {
            match &insert.message.hold {
                Some(HoldKind::Backfill) => held_copies.push((&*insert.message, insert.seq)),
                Some(hold) => holds.push((&*insert.message, hold)),
                None => {}
            }
        }

        messages::insert(connection, &self.inserts).await?;
        messages::update(connection, &self.updates).await?;
        message_flows::upsert(connection, &self.flows).await?;
        deliveries::delete(connection, &self.closed).await?;
        deliveries::upsert(connection, &self.open).await?;
        attempts::delete_replaced_snoozes(connection, &self.attempts).await?;
        attempts::upsert(connection, &self.attempts).await?;
        write_keys(connection, self.keys, self.replaced_keys).await?;
        audit::insert(connection, &self.audits).await?;
        // In this order, because a new message may already have been released.
        held::insert(connection, &holds).await?;
        held::insert_copies(connection, &held_copies).await?;
        held::delete(connection, &self.ended_holds).await?;
        archive::insert(connection, &self.archived).await
    }
}

async fn write_keys(
    connection: &mut SqliteConnection,
    keys: Vec<(ScopedKey, KeyRow)>,
    replaced: Vec<(ScopedKey, KeyRow)>,
) -> Result<(), DbError> {
    let (logged, old): (Vec<_>, Vec<_>) = keys.into_iter().partition(|(_, row)| row.seq.is_some());
    idempotency::upsert(connection, &old).await?;
    idempotency_log::insert(connection, &logged).await?;

    let logged: Vec<_> = replaced.iter().filter_map(|(_, row)| row.seq).collect();
    let old: Vec<_> = replaced.into_iter().filter(|(_, row)| row.seq.is_none()).map(|(key, _)| key).collect();
    idempotency::delete(connection, &old).await?;
    idempotency_log::delete(connection, &logged).await
}
