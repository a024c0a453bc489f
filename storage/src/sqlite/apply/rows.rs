//! Reads the rows that a batch of entries touches, and writes the changes of the working set, in bulk.

use std::collections::{BTreeSet, HashMap, HashSet};

use hub_core::audit;
use hub_core::id::{MessageId, ServiceName};
use hub_core::message::{Attempt, HoldKind, IdempotencyKey, NewMessage, Status};
use hub_core::port::Entry;
use hub_core::time::Timestamp;
use sqlx::SqliteConnection;
use sqlx::sqlite::SqliteRow;
use uuid::Uuid;

use super::applier::{
    Applier, CachedMessage, Counters, MachineState, MessageState, RowUpdate, ScopedKey, initial_status,
};
use super::working_set::WorkingSet;
use crate::sqlite::bulk::{BulkStatement, Query};
use crate::sqlite::command::{ArchiveEntry, Command};
use crate::sqlite::error::DbError;
use crate::sqlite::row::{self, DeliveryRow, KeyRow, blob, key_columns, open_columns};

/// Only open rows, which is enough to settle, hasten or claim.
static SELECT_DELIVERIES: BulkStatement = BulkStatement::new(
    "reading open messages",
    concat!("SELECT ", open_columns!(), " FROM deliveries d WHERE d.id IN ("),
    "?",
    ")",
);

/// Whole messages: for inserts (which nearly always find nothing) and for operators' commands.
static SELECT_MESSAGES: BulkStatement = BulkStatement::new(
    "reading messages",
    concat!(
        "SELECT m.id, m.seq, m.target_service, m.priority, m.created_at, m.expires_at, m.too_old_at, m.status, \
         m.attempt, m.retry_count, m.may_have_arrived, m.dead_reason, m.error_message, m.last_request, \
         CASE WHEN m.status IN ('held', 'dead_letter') THEN octet_length(m.content) + coalesce(octet_length(m.metadata), 0) \
          ELSE 0 END, m.deliver_at, ",
        open_columns!(),
        " FROM messages m LEFT JOIN deliveries d ON d.id = m.id WHERE m.id IN ("
    ),
    "?",
    ")",
);

const SELECT_MAX_ID: &str =
    "SELECT max(id) FROM (SELECT max(id) AS id FROM messages UNION ALL SELECT max(id) FROM deliveries)";

static SELECT_KEYS: BulkStatement = BulkStatement::new(
    "reading idempotency keys",
    concat!(
        "SELECT i.caller, i.key, ",
        key_columns!(),
        " FROM idempotency i WHERE (i.caller, i.key) IN (VALUES "
    ),
    "(?,?)",
    ")",
);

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
                        if let Some(key) = &item.message.idempotency {
                            let name = scoped_key(key);
                            reads.keys.extend(keys.insert(name.clone()).then_some(name));
                        }
                    }
                }
                Command::Cancel(id) | Command::Replay(id) | Command::Discard(id) => {
                    reads.messages.extend(seen.insert(*id).then_some(*id));
                }
                Command::Settle(all) => settled.extend(all.iter().map(|one| one.claim.message)),
                Command::MakeDue(ids) | Command::Expedite(ids) => settled.extend(ids),
                Command::ClaimOne(claim) => settled.push(claim.message),
                Command::DropDeadLetters(ids) => {
                    reads.messages.extend(ids.iter().copied().filter(|id| seen.insert(*id)));
                }
                Command::EndHold(hold_ends) => {
                    let fresh = hold_ends.iter().map(|given| given.message).filter(|id| seen.insert(*id));
                    reads.messages.extend(fresh);
                }
                Command::Claim(_)
                | Command::Sweep(_)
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

/// Those of the idempotency keys that are stored.
pub(in crate::sqlite) async fn find_keys(
    connection: &mut SqliteConnection,
    names: &[ScopedKey],
) -> Result<HashMap<ScopedKey, KeyRow>, DbError> {
    let bind = |query: Query, (caller, key): &ScopedKey| query.bind(caller.clone()).bind(key.clone());
    let rows = SELECT_KEYS.fetch(connection, names, bind).await?;
    let read = |found: &SqliteRow| {
        let name = (row::get(found, 0, "caller")?, row::get(found, 1, "key")?);
        Ok((name, KeyRow::read(found, 2)?))
    };
    rows.iter().map(read).collect()
}

pub(in crate::sqlite) fn scoped_key(key: &IdempotencyKey) -> ScopedKey {
    (key.caller.clone(), key.key.clone())
}

impl Applier<'_> {
    /// Reads the rows that `entries` touch and that the set lacks.
    pub(super) async fn load(&mut self, entries: &[Entry<Command>]) -> Result<(), DbError> {
        let ReadSet { mut messages, mut deliveries, mut keys } = ReadSet::of(entries);
        // Of these, the set has only the open row. They are read again.
        let partial =
            |set: &WorkingSet, id| set.messages.get(id).is_some_and(|cached| cached.state.is_none());
        let again: Vec<MessageId> = messages.iter().filter(|id| partial(self.set, id)).copied().collect();
        if !again.is_empty() {
            self.flush().await?;
            for id in &again {
                self.set.messages.remove(id);
            }
        }
        let max_id = self.max_id().await?;
        let is_missing = |id: &MessageId| *id <= max_id && !self.set.messages.contains_key(id);
        messages.retain(is_missing);
        deliveries.retain(is_missing);
        keys.retain(|name| !self.set.keys.contains_key(name));
        for found in
            SELECT_DELIVERIES.fetch(self.connection, &deliveries, |query, id| query.bind(blob(*id))).await?
        {
            if let Some(deliveries) = DeliveryRow::read(&found, 0)? {
                self.cache_delivery(deliveries);
            }
        }
        self.load_messages(&messages).await?;
        self.set.keys.extend(find_keys(self.connection, &keys).await?);
        Ok(())
    }

    /// An id that no message in the database exceeds.
    async fn max_id(&mut self) -> Result<MessageId, DbError> {
        if let Some(max_id) = self.set.max_id {
            return Ok(max_id);
        }
        let found =
            sqlx::query_scalar::<_, Option<Vec<u8>>>(SELECT_MAX_ID).fetch_one(&mut *self.connection).await;
        let found = found.map_err(DbError::sql("looking for the newest message"))?;
        // If the id is damaged, every message is looked up.
        let max_id = found.map_or(Uuid::nil(), |bytes| Uuid::from_slice(&bytes).unwrap_or(Uuid::max()));
        Ok(*self.set.max_id.insert(MessageId(max_id)))
    }

    /// Writes all changes so far, so that later queries see them.
    pub(super) async fn flush(&mut self) -> Result<(), DbError> {
        self.set.flush(self.connection).await
    }

    /// Reads whole messages. None of them may already be in the set.
    pub(super) async fn load_messages(&mut self, ids: &[MessageId]) -> Result<(), DbError> {
        for found in SELECT_MESSAGES.fetch(self.connection, ids, |query, id| query.bind(blob(*id))).await? {
            let (id, cached) = read_cached_message(&found)?;
            self.set.messages.insert(id, cached);
        }
        Ok(())
    }
}

fn read_cached_message(found: &SqliteRow) -> Result<(MessageId, CachedMessage), DbError> {
    let id = row::message_id(row::get(found, 0, "id")?)?;
    let request: Option<&[u8]> = row::get(found, 13, "last_request")?;
    let state = MessageState {
        target: row::service(found, 2, "target_service")?,
        priority: row::priority(found, 3)?,
        created_at: row::time(found, 4, "created_at")?,
        deliver_at: row::optional_time(found, 15, "deliver_at")?,
        expires_at: row::optional_time(found, 5, "expires_at")?,
        too_old_at: row::time(found, 6, "too_old_at")?,
        status: row::status(found, 7)?,
        attempt: row::get(found, 8, "attempt")?,
        retry_count: row::get(found, 9, "retry_count")?,
        may_have_arrived: row::get(found, 10, "may_have_arrived")?,
        dead_reason: row::text(found, 11, "dead_reason")?,
        error: row::text(found, 12, "error_message")?,
        last_request: match request {
            Some(bytes) => Some(
                Uuid::from_slice(bytes).map_err(|_| DbError::Corrupt("column last_request".to_owned()))?,
            ),
            None => None,
        },
        bytes: row::get::<i64>(found, 14, "content")?.cast_unsigned(),
    };
    let delivery = DeliveryRow::read(found, 16)?;
    let delivery_stored = delivery.is_some();
    let cached = CachedMessage {
        seq: row::get(found, 1, "seq")?,
        state: Some(state),
        delivery,
        delivery_stored,
        dirty: false,
        update: None,
    };
    Ok((id, cached))
}

/// A message to insert with its number, and how it has ended since.
type PendingInsert<'a> = (&'a (i64, NewMessage), Option<RowUpdate>);

/// With `OR FAIL`, SQLite does not copy each page before it changes it. No transaction is committed after a failure.
static INSERT_MESSAGES: BulkStatement = BulkStatement::new(
    "inserting messages",
    "INSERT OR FAIL INTO messages (seq, status, processed_at, retry_count, attempt, may_have_arrived, dead_reason, \
     error_message, last_request, id, sender_service, target_service, message_type, priority, created_at, \
     deliver_at, expires_at, too_old_at, max_retries, checksum, correlation_id, traceparent, metadata, content) \
     VALUES ",
    "(?,?,?,?,?,?,?,?,?,?,?,?,?,?,?,?,?,?,?,?,?,?,?,?)",
    "",
);

static UPDATE_MESSAGES: BulkStatement = BulkStatement::new(
    "ending messages",
    "UPDATE OR FAIL messages SET status = v.column2, processed_at = v.column3, retry_count = v.column4, \
     attempt = v.column5, may_have_arrived = v.column6, dead_reason = v.column7, error_message = v.column8, \
     last_request = coalesce(v.column9, last_request) FROM (VALUES ",
    "(?,?,?,?,?,?,?,?,?)",
    ") AS v WHERE messages.seq = v.column1",
);

static UPSERT_DELIVERIES: BulkStatement = BulkStatement::new(
    "writing open messages",
    "REPLACE INTO deliveries (id, seq, target, priority, status, created_at, due, expires_at, too_old_at, \
     ends_at, attempt, retry_count, may_have_arrived, owner, term, claimed_at, lease_end, error_message, \
     checksum, bytes) VALUES ",
    "(?,?,?,?,?,?,?,?,?,?,?,?,?,?,?,?,?,?,?,?)",
    "",
);

static DELETE_DELIVERIES: BulkStatement =
    BulkStatement::new("closing messages", "DELETE FROM deliveries WHERE id IN (", "?", ")");

static UPSERT_ATTEMPTS: BulkStatement = BulkStatement::new(
    "writing attempts",
    "REPLACE INTO attempts (id, number, node, started_at, duration_ms, outcome, http_status, instance, \
     error_class, response) VALUES ",
    "(?,?,?,?,?,?,?,?,?,?)",
    "",
);

static UPSERT_KEYS: BulkStatement = BulkStatement::new(
    "writing idempotency keys",
    "REPLACE INTO idempotency (caller, key, fingerprint, message, accepted_at, stored_at, twin) VALUES ",
    "(?,?,?,?,?,?,?)",
    "",
);

static UPSERT_COUNTERS: BulkStatement = BulkStatement::new(
    "writing counters",
    "REPLACE INTO backlog (target, depth, in_flight, accepted_total, delivered_total, dead_letters, bytes) VALUES ",
    "(?,?,?,?,?,?,?)",
    "",
);

static INSERT_AUDIT: BulkStatement = BulkStatement::new(
    "writing the audit log",
    "INSERT OR IGNORE INTO audit (id, at, actor, action, target, reason) VALUES ",
    "(?,?,?,?,?,?)",
    "",
);

static INSERT_HELD: BulkStatement = BulkStatement::new(
    "writing held messages",
    "INSERT INTO held (id, sender, created_at, expires_at, transaction_id, check_path, check_at) VALUES ",
    "(?,?,?,?,?,?,?)",
    "",
);

static DELETE_HELD: BulkStatement =
    BulkStatement::new("removing held messages", "DELETE FROM held WHERE id IN (", "?", ")");

static INSERT_ARCHIVE: BulkStatement = BulkStatement::new(
    "archiving transactions",
    "INSERT OR IGNORE INTO archive (id, ended_at, record) VALUES ",
    "(?,?,?)",
    "",
);

impl WorkingSet {
    /// Writes all changes so far, so that later queries see them.
    pub(in crate::sqlite) async fn flush(
        &mut self,
        connection: &mut SqliteConnection,
    ) -> Result<(), DbError> {
        let inserts = std::mem::take(&mut self.inserts);
        self.max_id = inserts.iter().map(|(_, message)| Some(message.id)).fold(self.max_id, Ord::max);
        self.written.extend(inserts.iter().map(|(_, message)| &message.id).chain(&self.dirty));
        // A message that has already ended is inserted with its end.
        let mut take_update = |id| self.messages.get_mut(&id).and_then(|cached| cached.update.take());
        let new: Vec<PendingInsert<'_>> =
            inserts.iter().map(|insert| (insert, take_update(insert.1.id))).collect();
        let mut updates = Vec::new();
        let mut open = Vec::new();
        let mut closed = Vec::new();
        for id in std::mem::take(&mut self.dirty) {
            let Some(cached) = self.messages.get_mut(&id) else { continue };
            cached.dirty = false;
            updates.extend(cached.update.take());
            match &cached.delivery {
                Some(row) => {
                    debug_assert_eq!(row.lease.is_some(), row.status == Status::Delivering, "{row:?}");
                    open.push(row.clone());
                }
                None if cached.delivery_stored => closed.push(id),
                None => {}
            }
            cached.delivery_stored = cached.delivery.is_some();
        }
        let held: Vec<(&NewMessage, &HoldKind)> =
            inserts.iter().filter_map(|(_, message)| Some((message, message.hold.as_ref()?))).collect();
        let attempts = std::mem::take(&mut self.attempts);
        INSERT_MESSAGES.execute(connection, &new, bind_message).await?;
        UPDATE_MESSAGES.execute(connection, &updates, bind_update).await?;
        DELETE_DELIVERIES.execute(connection, &closed, |query, id: &MessageId| query.bind(blob(*id))).await?;
        write_deliveries(connection, &open).await?;
        UPSERT_ATTEMPTS.execute(connection, &attempts, bind_attempt).await?;
        let names = std::mem::take(&mut self.new_keys);
        let keys: Vec<(ScopedKey, KeyRow)> = names
            .into_iter()
            .filter_map(|name| self.keys.get(&name).map(|row| (name.clone(), *row)))
            .collect();
        UPSERT_KEYS.execute(connection, &keys, bind_key).await?;
        INSERT_AUDIT.execute(connection, &std::mem::take(&mut self.audits), bind_audit).await?;
        // In this order, because a message inserted in this batch may already have been released.
        INSERT_HELD.execute(connection, &held, bind_held).await?;
        let unheld = std::mem::take(&mut self.ended_holds);
        DELETE_HELD.execute(connection, &unheld, |query, id: &MessageId| query.bind(blob(*id))).await?;
        INSERT_ARCHIVE.execute(connection, &std::mem::take(&mut self.archived), bind_archived).await?;
        Ok(())
    }
}

/// Writes the rows of open messages.
pub(in crate::sqlite) async fn write_deliveries(
    connection: &mut SqliteConnection,
    open: &[DeliveryRow],
) -> Result<(), DbError> {
    UPSERT_DELIVERIES.execute(connection, open, bind_delivery).await.map(drop)
}

/// Writes the counters of the targets that have changed.
pub(in crate::sqlite) async fn write_counters(
    connection: &mut SqliteConnection,
    machine: &MachineState,
    counted: &mut BTreeSet<ServiceName>,
) -> Result<(), DbError> {
    let rows: Vec<(ServiceName, Counters)> = std::mem::take(counted)
        .into_iter()
        .map(|target| {
            let counters = machine.backlog.get(&target).copied().unwrap_or_default();
            (target, counters)
        })
        .collect();
    UPSERT_COUNTERS.execute(connection, &rows, bind_counters).await.map(drop)
}

fn bind_message(query: Query, ((seq, message), update): &PendingInsert<'_>) -> Query {
    let untouched = RowUpdate {
        seq: *seq,
        status: initial_status(message),
        processed_at: None,
        retry_count: 0,
        attempt: 0,
        may_have_arrived: false,
        dead_reason: None,
        error: None,
        last_request: None,
    };
    bind_update(query, update.as_ref().unwrap_or(&untouched))
        .bind(blob(message.id))
        .bind(message.sender.as_str().to_owned())
        .bind(message.target.as_str().to_owned())
        .bind(message.message_type.clone())
        .bind(message.priority.get())
        .bind(message.created_at.as_millis())
        .bind(message.deliver_at.map(Timestamp::as_millis))
        .bind(message.expires_at.map(Timestamp::as_millis))
        .bind(message.too_old_at.as_millis())
        .bind(message.max_retries)
        .bind(i64::from(row::content_checksum(message)))
        .bind(message.correlation_id.clone())
        .bind(message.traceparent.clone())
        .bind(message.metadata.clone())
        .bind(message.content.clone())
}

fn bind_update(query: Query, update: &RowUpdate) -> Query {
    query
        .bind(update.seq)
        .bind(update.status.as_str())
        .bind(update.processed_at.map(Timestamp::as_millis))
        .bind(i64::from(update.retry_count))
        .bind(i64::from(update.attempt))
        .bind(i64::from(update.may_have_arrived))
        .bind(update.dead_reason.clone())
        .bind(update.error.clone())
        .bind(update.last_request.map(|request| request.as_bytes().to_vec()))
}

fn bind_delivery(query: Query, open: &DeliveryRow) -> Query {
    let hold = open.lease;
    query
        .bind(blob(open.id))
        .bind(open.seq)
        .bind(open.target.as_str().to_owned())
        .bind(open.priority.get())
        .bind(open.status.as_str())
        .bind(open.created_at.as_millis())
        .bind(open.due.as_millis())
        .bind(open.expires_at.map(Timestamp::as_millis))
        .bind(open.too_old_at.as_millis())
        .bind(open.ends_at().as_millis())
        .bind(i64::from(open.attempt))
        .bind(i64::from(open.retry_count))
        .bind(i64::from(open.may_have_arrived))
        .bind(hold.map(|hold| hold.owner.0.cast_signed()))
        .bind(hold.map(|hold| hold.term.cast_signed()))
        .bind(hold.map(|hold| hold.claimed_at.as_millis()))
        .bind(hold.map(|hold| hold.lease_end.as_millis()))
        .bind(open.error.clone())
        .bind(i64::from(open.checksum()))
        .bind(open.bytes.cast_signed())
}

fn bind_attempt(query: Query, (id, attempt): &(MessageId, Attempt)) -> Query {
    query
        .bind(blob(*id))
        .bind(i64::from(attempt.number))
        .bind(attempt.node.0.cast_signed())
        .bind(attempt.started_at.as_millis())
        .bind(i64::from(attempt.duration_ms))
        .bind(attempt.outcome.as_str())
        .bind(attempt.http_status.map(i64::from))
        .bind(attempt.instance.as_ref().map(|instance| instance.as_str().to_owned()))
        .bind(attempt.error_class.clone())
        .bind(attempt.response.clone())
}

fn bind_key(query: Query, ((caller, key), row): &(ScopedKey, KeyRow)) -> Query {
    query
        .bind(caller.clone())
        .bind(key.clone())
        .bind(row.fingerprint.0.to_vec())
        .bind(blob(row.message))
        .bind(row.accepted_at.as_millis())
        .bind(row.stored_at.as_millis())
        .bind(row.twin())
}

fn bind_audit(query: Query, record: &audit::Record) -> Query {
    query
        .bind(record.id.as_bytes().to_vec())
        .bind(record.at.as_millis())
        .bind(record.actor.clone())
        .bind(record.action.clone())
        .bind(record.target.clone())
        .bind(record.reason.clone())
}

fn bind_held(query: Query, (message, hold): &(&NewMessage, &HoldKind)) -> Query {
    let (transaction, check) = match hold {
        HoldKind::Transaction(id) => (Some(id.0.as_bytes().to_vec()), None),
        HoldKind::Sender { path, check_at } => (None, Some((path.clone(), check_at.as_millis()))),
    };
    query
        .bind(blob(message.id))
        .bind(message.sender.as_str().to_owned())
        .bind(message.created_at.as_millis())
        .bind(message.expires_at.map(Timestamp::as_millis))
        .bind(transaction)
        .bind(check.as_ref().map(|(path, _)| path.clone()))
        .bind(check.map(|(_, at)| at))
}

fn bind_archived(query: Query, ended: &ArchiveEntry) -> Query {
    query.bind(ended.id.0.as_bytes().to_vec()).bind(ended.ended_at.as_millis()).bind(ended.record.to_vec())
}

fn bind_counters(query: Query, (target, counters): &(ServiceName, Counters)) -> Query {
    query
        .bind(target.as_str().to_owned())
        .bind(counters.depth.cast_signed())
        .bind(counters.in_flight.cast_signed())
        .bind(counters.accepted_total.cast_signed())
        .bind(counters.delivered_total.cast_signed())
        .bind(counters.dead_letters.cast_signed())
        .bind(counters.bytes.cast_signed())
}
