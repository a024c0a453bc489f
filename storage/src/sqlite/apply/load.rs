//! Reads the rows that commands need into the working set, in bulk.

use std::collections::HashSet;
use std::sync::LazyLock;

use hub_core::id::MessageId;
use hub_core::port::{Entry, Erasure};
use uuid::Uuid;

use super::applier::Applier;
use super::working_set::CachedMessage;
use crate::sqlite::bulk::{BulkStatement, Query, bind_id};
use crate::sqlite::column;
use crate::sqlite::command::Command;
use crate::sqlite::error::DbError;
use crate::sqlite::table::deliveries;
use crate::sqlite::table::idempotency::{ScopedKey, scoped_key};
use crate::sqlite::table::messages::MessageState;

/// Only delivery rows, which are enough to settle, ack, expedite or claim.
static SELECT_DELIVERIES: LazyLock<BulkStatement> = LazyLock::new(|| {
    let head = format!("SELECT {} FROM deliveries d WHERE d.id", deliveries::select_all());
    BulkStatement::in_list("reading open messages", &head)
});

/// Messages with their delivery rows: for inserts (which nearly always find nothing) and for operators'
/// commands.
static SELECT_MESSAGES: LazyLock<BulkStatement> = LazyLock::new(|| {
    let head = format!(
        "SELECT {}, {} FROM messages m LEFT JOIN deliveries d ON d.id = m.id WHERE m.id",
        MessageState::select(),
        deliveries::select_all()
    );
    BulkStatement::in_list("reading messages", &head)
});

const SELECT_MAX_ID: &str =
    "SELECT max(id) FROM (SELECT max(id) AS id FROM messages UNION ALL SELECT max(id) FROM deliveries)";

/// The rows that a batch of entries touches.
#[derive(Default)]
struct ReadSet {
    messages: Vec<MessageId>,
    deliveries: Vec<MessageId>,
    keys: Vec<ScopedKey>,
}

impl ReadSet {
    fn of(entries: &[Entry<Command>]) -> Self {
        let mut reads = Self::default();
        let mut seen = HashSet::new();
        let mut settled = Vec::new();
        let mut keys = HashSet::new();
        for submitted in entries.iter().flat_map(|entry| &entry.commands) {
            match &submitted.command {
                Command::Insert(insert) => {
                    for item in &insert.items {
                        reads.messages.extend(seen.insert(item.message.id).then_some(item.message.id));
                        reads.messages.extend(item.message.replaces().filter(|dead| seen.insert(*dead)));
                        if let Some(key) = &item.message.idempotency {
                            let name = scoped_key(key);
                            reads.keys.extend(keys.insert(name.clone()).then_some(name));
                        }
                    }
                }
                Command::Cancel(id)
                | Command::CancelUntried(id)
                | Command::Replay(id)
                | Command::Discard(id) => {
                    reads.messages.extend(seen.insert(*id).then_some(*id));
                }
                Command::Settle(all) => settled.extend(all.iter().map(|one| one.claim.message)),
                Command::MakeDue(ids) | Command::Expedite(ids) => settled.extend(ids),
                Command::ClaimOne(claim) => settled.push(claim.message),
                Command::DropDeadLetters(ids) | Command::Erase(Erasure { messages: ids, .. }) => {
                    reads.messages.extend(ids.iter().copied().filter(|id| seen.insert(*id)));
                }
                Command::Ack(acks) => settled.extend(acks.iter().map(|ack| ack.message)),
                Command::EndHold(hold_ends) => {
                    let fresh =
                        hold_ends.iter().map(|decision| decision.message).filter(|id| seen.insert(*id));
                    reads.messages.extend(fresh);
                }
                Command::Claim(_)
                | Command::ClaimNext(_)
                | Command::Take { .. }
                | Command::ExtendLeases(_)
                | Command::Sweep(_)
                | Command::TrimHistory(_)
                | Command::SetKeyRetention(_)
                | Command::RecordCopy { .. }
                | Command::Audit(_)
                | Command::PruneAudit(_)
                | Command::Archive(_)
                | Command::PruneArchive(_) => {}
            }
        }
        reads.deliveries.extend(settled.into_iter().filter(|id| seen.insert(*id)));
        reads
    }
}

impl Applier<'_> {
    /// Reads the rows that `entries` touch and that the set lacks.
    pub(super) async fn load(&mut self, entries: &[Entry<Command>]) -> Result<(), DbError> {
        let ReadSet { mut messages, mut deliveries, mut keys } = ReadSet::of(entries);
        self.flush_ends(&messages).await?;
        let max_id = self.max_id().await?;
        messages.retain(|id| *id <= max_id && self.set.get(*id).is_none_or(|cached| cached.state.is_none()));
        deliveries.retain(|id| *id <= max_id && self.set.get(*id).is_none());
        keys.retain(|name| !self.set.keys.contains_key(name) && self.idempotency.may_contain(name));
        if messages.is_empty() && deliveries.is_empty() && keys.is_empty() {
            return Ok(());
        }
        self.load_messages(&messages).await?;
        let mut session = self.connection.lock().await?;
        for row in &SELECT_DELIVERIES.fetch(session.sql(), &deliveries, bind_id).await? {
            if let Some(delivery) = deliveries::read(row)? {
                self.set.cache_delivery(delivery);
            }
        }
        self.set.keys.extend(self.idempotency.find(session.sql(), &keys).await?);
        Ok(())
    }

    /// Reads those of the messages that are not open, and whose state the set lacks.
    pub(super) async fn load_ended(&mut self, ids: impl Iterator<Item = MessageId>) -> Result<(), DbError> {
        let is_known = |cached: &CachedMessage| cached.delivery().is_some() || cached.state.is_some();
        let ids: Vec<_> = ids.filter(|id| !self.set.get(*id).is_some_and(is_known)).collect();
        if ids.is_empty() {
            return Ok(());
        }

        self.flush_ends(&ids).await?;
        self.load_messages(&ids).await
    }

    /// A message may have ended while the set had only its delivery row. Its state is then read after its end
    /// is written.
    async fn flush_ends(&mut self, ids: &[MessageId]) -> Result<(), DbError> {
        let lacks_end = |cached: &CachedMessage| cached.state.is_none() && cached.update.is_some();
        if ids.iter().filter_map(|id| self.set.get(*id)).any(lacks_end) {
            self.flush().await?;
        }
        Ok(())
    }

    /// An id that no message in the database exceeds.
    async fn max_id(&mut self) -> Result<MessageId, DbError> {
        if let Some(max_id) = self.set.max_id {
            return Ok(max_id);
        }
        let found = sqlx::query_scalar::<_, Option<Vec<u8>>>(SELECT_MAX_ID)
            .fetch_one(self.connection.lock().await?.sql())
            .await;
        let found = found.map_err(DbError::sql("looking for the newest message"))?;
        // If the id is damaged, every message is looked up.
        let max_id = found.map_or(Uuid::nil(), |bytes| Uuid::from_slice(&bytes).unwrap_or(Uuid::max()));
        Ok(*self.set.max_id.insert(MessageId(max_id)))
    }

    /// Reads messages with their delivery rows. Of those in the set, it must have only the delivery row.
    pub(super) async fn load_messages(&mut self, ids: &[MessageId]) -> Result<(), DbError> {
        let rows = SELECT_MESSAGES.fetch(self.connection.lock().await?.sql(), ids, bind_id).await?;
        for row in &rows {
            let id = column::message_id(row, "id")?;
            let state = Some(MessageState::read(row)?);
            match self.set.get_mut(id) {
                Some(cached) => cached.state = state,
                None => self.set.insert(
                    id,
                    CachedMessage::stored(column::get(row, "seq")?, state, deliveries::read(row)?),
                ),
            }
        }
        Ok(())
    }

    /// Adds the delivery rows that a query finds to the set. The query must select
    /// [`deliveries::select_all`].
    pub(super) async fn load_deliveries(&mut self, query: Query) -> Result<Vec<MessageId>, DbError> {
        let rows = deliveries::fetch(self.connection.lock().await?.sql(), query).await?;
        let ids = rows.iter().map(|row| row.id).collect();
        for row in rows {
            self.set.cache_delivery(row);
        }
        Ok(ids)
    }
}
