//! The reads and writes of a round. Their cost does not depend on how many rows wait.
//!
//! A row is `pending`, `refused`, or `blocked` behind an earlier row of its ordering key. The latter two have
//! that key in `blocked_key`.

use std::collections::{BTreeMap, HashSet};
use std::time::Instant;

use hub_core::message::MessageContext;
use hub_core::time::Timestamp;
use serde::Serialize;
use serde_json::json;

use super::connection::{Connection, Flush};
use super::dialect::{Dialect, unconverted_bytes};
use super::{Charset, Error};

/// How many blocked keys a round examines.
const KEYS_PER_ROUND: usize = 500;
/// A summary counts no further.
const MAX_COUNT: u32 = 10_000;
/// More than any valid idempotency key, trace or correlation id has.
const MAX_CONTEXT_BYTES: usize = 2_048;
/// How much is read at each end of a message that is too large. Its other fields stand before or after its
/// content.
const EXCERPT_BYTES: usize = 1 << 20;

/// Identifies a row, even if ids begin again after a `TRUNCATE`.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize)]
pub struct RowId {
    /// Its position.
    pub id: i64,
    /// Its random key, in hexadecimal.
    pub key_hex: String,
}

/// A row to send.
#[derive(Clone, Debug)]
pub struct Row {
    /// Which one it is.
    pub id: RowId,
    /// Its message, unchecked; only the beginning if it exceeds [`ReadLimit::message_bytes`].
    pub message: Vec<u8>,
    /// The end of such a message.
    pub message_end: Option<Vec<u8>>,
    /// Its key, trace, correlation id and `created_at`, as far as they can be read.
    pub context: MessageContext,
    /// How often it was refused.
    pub attempts: u32,
}

/// How much one read returns.
#[derive(Clone, Copy, Debug)]
pub struct ReadLimit {
    /// The most rows.
    pub rows: usize,
    /// No further row is read once the messages have this size.
    pub bytes: usize,
    /// The largest message.
    pub message_bytes: usize,
}

/// What a round has found out.
#[derive(Debug, Default)]
pub struct RowChanges {
    /// The rows to delete because the hub has them.
    pub accepted: Vec<RowId>,
    /// The rows that stay, with the reason.
    pub refused: Vec<RefusedRow>,
    /// The rows that wait for an earlier one.
    pub blocked: Vec<BlockedRow>,
}

/// A row that the hub has not accepted.
#[derive(Debug, Serialize)]
pub struct RefusedRow {
    /// Which one it is.
    #[serde(flatten)]
    pub row: RowId,
    /// The key that it blocks. With `None`, it keeps the one that it has had, and with an empty one, it
    /// releases that.
    pub blocked_key: Option<String>,
    /// Why it was refused.
    pub reason: String,
    /// How often it was refused, including this time.
    pub attempts: u32,
    /// When to try again; `None` if a person has to decide that.
    pub backoff_seconds: Option<f64>,
}

/// A row that waits for an earlier one.
#[derive(Debug, Serialize)]
pub struct BlockedRow {
    /// Which one it is.
    #[serde(flatten)]
    pub row: RowId,
    /// The key of both.
    pub blocked_key: String,
}

/// What waits in the table.
#[derive(Clone, Debug, Default)]
pub struct Summary {
    /// The same for all relays of the table.
    pub table_id: String,
    /// Tells a PostgreSQL server from its copies, and changes with each restart.
    pub server_id: Option<String>,
    /// All rows, up to 10,000.
    pub rows: u32,
    /// The refused ones, likewise.
    pub refused_rows: u32,
    /// The refused ones that get no retry, likewise.
    pub unretried_rows: u32,
    /// The id of the first row.
    pub first_id: Option<i64>,
    /// Its age; 0 without rows.
    pub oldest_seconds: f64,
    /// Whether there may be rows that the relay cannot see.
    pub may_hide_rows: bool,
    /// Whether the database has the table `hub_saga_step`.
    pub has_step_records: bool,
}

/// A connection to the table.
pub struct Table {
    connection: Connection,
    /// The last blocked key that was examined, in hexadecimal.
    key_cursor: String,
}

impl Table {
    pub(super) const fn new(connection: Connection) -> Self {
        Self { connection, key_cursor: String::new() }
    }

    /// Checks that the relay can work with the table, and counts its rows. Call it before the first round.
    pub async fn summarize(&mut self) -> Result<Summary, Error> {
        self.connection.begin().await?;
        let table = match &mut self.connection {
            Connection::Postgres(session) => session.inspect().await?,
            Connection::Sqlite(file) => Summary { table_id: file.inspect().await?, ..Summary::default() },
        };

        let count = |selection: &str| {
            format!(
                "(SELECT CAST(count(*) AS INTEGER) FROM (SELECT 1 FROM hub_outgoing {selection} LIMIT {MAX_COUNT}) AS counted)"
            )
        };
        let sql = format!(
            "SELECT CAST(id AS BIGINT), {}, {}, {}, {} FROM hub_outgoing o ORDER BY o.id LIMIT 1",
            self.connection.dialect().age,
            count("ORDER BY id"),
            count("WHERE status = 'refused' ORDER BY retry_at"),
            count("WHERE status = 'refused' AND retry_at IS NULL ORDER BY retry_at"),
        );
        let first =
            self.connection.fetch::<(Option<i64>, Option<f64>, i32, i32, i32)>(sql, None).await?.pop();
        let sql = format!("SELECT {}", self.connection.dialect().has_step_records);
        let has_step_records = self.connection.fetch::<(bool,)>(sql, None).await?.contains(&(true,));
        self.connection.commit().await?;

        let (first_id, age, rows, refused_rows, unretried_rows) = first.unwrap_or_default();
        Ok(Summary {
            rows: rows.unsigned_abs(),
            refused_rows: refused_rows.unsigned_abs(),
            unretried_rows: unretried_rows.unsigned_abs(),
            has_step_records,
            first_id,
            oldest_seconds: age.unwrap_or_default().max(0.0),
            ..table
        })
    }

    /// Makes the rows pending again that a relay of version 0.5 has refused without knowing their saga's key.
    /// Each has a backoff of its own, so they would lose their order. A message that only mentions a key is
    /// retried early, which does no harm.
    pub async fn requeue_unordered_saga_rows(&mut self) -> Result<(), Error> {
        let skip_locked = self.connection.dialect().skip_locked;
        let sql = format!(
            "UPDATE hub_outgoing SET status = 'pending' WHERE id IN (SELECT id FROM hub_outgoing \
             WHERE status = 'refused' AND retry_at IS NOT NULL AND blocked_key IS NULL \
                AND CAST(message AS TEXT) LIKE '%\"saga%' AND CAST(message AS TEXT) LIKE '%\"key\"%' {skip_locked})"
        );

        self.connection.begin().await?;
        self.connection.fetch::<()>(sql, None).await?;
        self.connection.commit().await
    }

    /// What the relay may write into the table.
    pub const fn charset(&self) -> Charset {
        match &self.connection {
            Connection::Postgres(session) => session.charset,
            Connection::Sqlite(_) => Charset::Unicode,
        }
    }

    /// Whether it is known without a query that nobody has written to the database of late.
    pub fn is_unchanged(&mut self, now: Instant) -> Result<bool, Error> {
        match &mut self.connection {
            Connection::Postgres(_) => Ok(false),
            Connection::Sqlite(file) => file.is_unchanged(now),
        }
    }

    /// Takes the lock, and returns the first rows that were never refused or blocked, once their commits are
    /// durable. `None` if another relay has its turn. [`Self::end_reads`] and [`Self::end_round`] must follow
    /// either way.
    pub async fn begin_round(&mut self, limit: ReadLimit) -> Result<Option<Vec<Row>>, Error> {
        if !self.connection.begin_and_lock().await? {
            return Ok(None);
        }

        // There is no cursor, because a row can commit after one with a larger id.
        let ids = self.select_ids("status = 'pending' ORDER BY id", None, limit).await?;
        if ids.is_empty() {
            return Ok(Some(Vec::new()));
        }

        match self.connection.flush(&ids).await? {
            // Another relay may have had a round during the flush, so the status counts again.
            Flush::Done => self.read_rows(&ids, "pending", limit).await.map(Some),
            Flush::RowsLocked => Ok(Some(Vec::new())),
            Flush::LostLock => Ok(None),
        }
    }

    /// Refused rows whose backoff has ended, except those that an operator is correcting.
    pub async fn due(&mut self, limit: ReadLimit) -> Result<Vec<Row>, Error> {
        let Dialect { now, skip_locked, .. } = self.connection.dialect();
        let selection = format!("status = 'refused' AND retry_at <= {now} ORDER BY retry_at {skip_locked}");

        let ids = self.select_ids(&selection, None, limit).await?;
        self.read_rows(&ids, "refused", limit).await
    }

    /// The first blocked rows of keys whose refused row is gone. An operator may delete it, so all keys are
    /// examined in turn.
    pub async fn unblocked(&mut self, limit: ReadLimit) -> Result<Vec<Row>, Error> {
        let Dialect { name_hex, unhex_parameter, .. } = self.connection.dialect();
        let sql = format!(
            "WITH RECURSIVE visited (name, position) AS ( \
                SELECT min(blocked_key), 1 FROM hub_outgoing WHERE blocked_key > {unhex_parameter} \
                UNION ALL \
                SELECT (SELECT min(blocked_key) FROM hub_outgoing WHERE blocked_key > name), position + 1 \
                FROM visited WHERE name IS NOT NULL AND position < {KEYS_PER_ROUND}) \
             SELECT {name_hex}, (SELECT 1 FROM hub_outgoing WHERE blocked_key = name AND status IN ('refused', 'pending') LIMIT 1) IS NULL \
             FROM visited WHERE name IS NOT NULL ORDER BY position"
        );
        let keys: Vec<(String, bool)> = self.connection.fetch(sql, Some(&self.key_cursor)).await?;
        let free: Vec<_> = keys.iter().filter_map(|(key, is_free)| is_free.then_some(key)).collect();

        let mut rows = Vec::new();
        if !free.is_empty() {
            let is_listed = self.connection.dialect().is_listed_key;
            let selection = format!(
                "{is_listed} AND blocked_key IS NOT NULL AND status = 'blocked' ORDER BY blocked_key, status, id"
            );
            let ids = self.select_ids(&selection, Some(&json!(free).to_string()), limit).await?;
            rows = self.read_rows(&ids, "blocked", limit).await?;
        }

        if rows.len() < limit.rows {
            self.key_cursor = keys.get(KEYS_PER_ROUND - 1).map(|(key, _)| key.clone()).unwrap_or_default();
        }
        Ok(rows)
    }

    /// Those of `keys` that have a refused or blocked row.
    pub async fn blocked_keys(&mut self, keys: HashSet<&str>) -> Result<HashSet<String>, Error> {
        if keys.is_empty() {
            return Ok(HashSet::new());
        }

        let sql = format!(
            "SELECT value ->> 'key' FROM {} WHERE EXISTS (SELECT 1 FROM hub_outgoing WHERE blocked_key = value ->> 'key')",
            self.connection.dialect().items
        );
        let items: Vec<_> = keys.into_iter().map(|key| json!({ "key": key })).collect();
        let found: Vec<(String,)> = self.connection.fetch(sql, Some(&json!(items).to_string())).await?;
        Ok(found.into_iter().map(|(key,)| key).collect())
    }

    /// Releases what the reads have locked. Otherwise a `TRUNCATE` would wait for the hub, and the
    /// application's writes behind it.
    pub async fn end_reads(&mut self) -> Result<(), Error> {
        self.connection.end_reads().await
    }

    /// Deletes the rows that have ended, marks all others or none, and releases the lock. Returns the ids of
    /// the deleted rows. It leaves out a row that somebody has locked, because all others would wait for
    /// that.
    pub async fn end_round(&mut self, changes: &mut RowChanges) -> Result<HashSet<i64>, Error> {
        let Dialect { items, backoff_end, key_hex, .. } = self.connection.dialect();
        let is_item = format!("o.id = CAST(value ->> 'id' AS BIGINT) AND {key_hex} = value ->> 'key_hex'");
        let deleted = self.delete_ended(changes, &is_item).await?;
        self.skip_locked_rows(changes).await?;

        if !changes.refused.is_empty() {
            // A broken correction may have no key, but must not let the later rows pass.
            let sql = format!(
                "UPDATE hub_outgoing AS o SET status = 'refused', attempts = CAST(value ->> 'attempts' AS INTEGER), \
                    last_error = value ->> 'reason', retry_at = {backoff_end}, \
                    blocked_key = nullif(coalesce(value ->> 'blocked_key', blocked_key), '') \
                 FROM {items} WHERE {is_item}"
            );
            self.connection.fetch::<()>(sql, Some(&json!(changes.refused).to_string())).await?;
        }

        if !changes.blocked.is_empty() {
            let sql = format!(
                "UPDATE hub_outgoing AS o SET status = 'blocked', blocked_key = value ->> 'blocked_key' \
                 FROM {items} WHERE {is_item} AND status <> 'blocked'"
            );
            self.connection.fetch::<()>(sql, Some(&json!(changes.blocked).to_string())).await?;
        }

        self.connection.commit().await?;
        Ok(deleted)
    }

    /// One row that a foreign key or a trigger keeps fails the whole statement. Halving finds it, and it
    /// becomes a refused row without a retry, so that no relay sends it again.
    async fn delete_ended(&mut self, changes: &mut RowChanges, is_item: &str) -> Result<HashSet<i64>, Error> {
        let Dialect { items, skip_locked, .. } = self.connection.dialect();
        let sql = format!(
            "DELETE FROM hub_outgoing WHERE id IN (SELECT o.id FROM {items} CROSS JOIN hub_outgoing o WHERE {is_item} {skip_locked}) \
             RETURNING CAST(id AS BIGINT)"
        );

        let mut deleted = HashSet::new();
        let mut parts = vec![changes.accepted.as_slice()];
        while let Some(part) = parts.pop().filter(|part| !part.is_empty()) {
            match (self.connection.try_write(sql.clone(), &json!(part).to_string()).await, part) {
                (Err(Error::Constraint(cause)), [row]) => {
                    changes.refused.push(RefusedRow {
                        row: row.clone(),
                        blocked_key: None,
                        reason: format!("the row is sent, but cannot be deleted: {cause}"),
                        attempts: 1,
                        backoff_seconds: None,
                    });
                }
                (Err(Error::Constraint(_)), _) => parts.extend(part.chunks(part.len().div_ceil(2))),
                (result, _) => deleted.extend(result?.into_iter().map(|(id,)| id)),
            }
        }
        Ok(deleted)
    }

    /// Takes the rows that somebody has locked out of the refused and blocked ones. The later rows of their
    /// keys stay as they are, too: as blocked rows, they would overtake one that is still pending.
    async fn skip_locked_rows(&mut self, changes: &mut RowChanges) -> Result<(), Error> {
        let Connection::Postgres(session) = &mut self.connection else { return Ok(()) };
        let refused = changes.refused.iter().map(|one| (one.row.id, one.blocked_key.as_ref()));
        let keys: BTreeMap<_, _> =
            refused.chain(changes.blocked.iter().map(|one| (one.row.id, Some(&one.blocked_key)))).collect();
        if keys.is_empty() {
            return Ok(());
        }

        let mut writable = session.lock_rows(&Vec::from_iter(keys.keys().copied())).await?;
        let mut skipped_keys = HashSet::new();
        for (id, key) in keys {
            if !writable.contains(&id) || key.is_some_and(|key| skipped_keys.contains(key)) {
                writable.remove(&id);
                skipped_keys.extend(key);
            }
        }

        changes.refused.retain(|one| writable.contains(&one.row.id));
        changes.blocked.retain(|one| writable.contains(&one.row.id));
        Ok(())
    }

    /// Reads only the sizes, so that large messages do not fill the memory.
    async fn select_ids(
        &mut self,
        selection: &str,
        parameter: Option<&str>,
        limit: ReadLimit,
    ) -> Result<Vec<i64>, Error> {
        let sql = format!(
            "SELECT CAST(id AS BIGINT) AS number, coalesce({}, 0) FROM hub_outgoing WHERE {selection} LIMIT {}",
            self.connection.dialect().message_size,
            limit.rows
        );
        let sizes: Vec<(i64, i32)> = self.connection.fetch(sql, parameter).await?;

        let mut ids = Vec::new();
        let mut bytes = 0;
        for (id, size) in sizes {
            ids.push(id);
            bytes += size.unsigned_abs() as usize;
            if bytes >= limit.bytes {
                break;
            }
        }
        Ok(ids)
    }

    /// Those of the rows that have this status, in the order of their ids.
    async fn read_rows(&mut self, ids: &[i64], status: &str, limit: ReadLimit) -> Result<Vec<Row>, Error> {
        let dialect = self.connection.dialect();
        let mut rows: Vec<Columns> = Vec::new();
        let mut parts = vec![ids];

        // One byte without a meaning in the database's encoding fails the whole statement. Halving finds its
        // row.
        while let Some(part) = parts.pop().filter(|part| !part.is_empty()) {
            let parameter = json!(part).to_string();
            let found = self
                .connection
                .fetch(select_rows(dialect, dialect.bytes, status, limit), Some(&parameter))
                .await;

            match (found, &mut self.connection) {
                (Err(Error::Untranslatable(_)), Connection::Postgres(session)) => {
                    session.recover().await?;
                    if part.len() > 1 {
                        parts.extend(part.chunks(part.len().div_ceil(2)));
                    } else {
                        let sql = select_rows(dialect, unconverted_bytes, status, limit);
                        rows.append(&mut session.fetch(sql, Some(&parameter)).await?);
                    }
                }
                (found, _) => rows.append(&mut found?),
            }
        }

        rows.sort_unstable_by_key(|(id, ..)| *id);
        Ok(rows.into_iter().map(to_row).collect())
    }
}

type Bytes = Option<Vec<u8>>;
type Columns = (i64, String, Bytes, Bytes, Bytes, Bytes, Bytes, Bytes, Option<i64>, Option<f64>);

/// Selects [`Columns`] in forms that decode, whatever a row holds.
fn select_rows(dialect: &Dialect, bytes: fn(&str) -> String, status: &str, limit: ReadLimit) -> String {
    let Dialect { items, key_hex, message_size, created, .. } = dialect;
    let message = bytes("message");
    let is_too_large = format!("{message_size} > {}", limit.message_bytes);
    let context = ["idempotency_key", "traceparent", "tracestate", "correlation_id"]
        .map(|column| format!("substr({}, 1, {MAX_CONTEXT_BYTES})", bytes(column)));

    // The concatenation keeps the planner from reading the whole index of that status.
    format!(
        "SELECT CAST(id AS BIGINT), {key_hex}, \
            CASE WHEN {is_too_large} THEN substr({message}, 1, {EXCERPT_BYTES}) ELSE {message} END, \
            CASE WHEN {is_too_large} THEN substr({message}, length({message}) - {EXCERPT_BYTES}) END, {}, \
            CASE status WHEN 'refused' THEN CAST(attempts AS BIGINT) END, {created} \
         FROM hub_outgoing o WHERE id IN (SELECT CAST(value AS BIGINT) FROM {items}) AND status || '' = '{status}'",
        context.join(", "),
    )
}

fn to_row(
    (id, key_hex, message, message_end, key, traceparent, tracestate, correlation_id, attempts, created): Columns,
) -> Row {
    let text = |bytes: Bytes| String::from_utf8(bytes?).ok();
    Row {
        id: RowId { id, key_hex },
        message: message.unwrap_or_default(),
        message_end,
        context: MessageContext {
            idempotency_key: text(key),
            traceparent: text(traceparent),
            tracestate: text(tracestate),
            correlation_id: text(correlation_id),
            written_at: created.and_then(written_at),
        },
        // One more must still fit into the column.
        attempts: attempts.unwrap_or_default().clamp(0, i64::from(i32::MAX - 1)) as u32,
    }
}

/// SQLite's `CURRENT_TIMESTAMP` cuts off the fraction of a second. The end of that second lets no row expire
/// or become due early.
fn written_at(seconds: f64) -> Option<Timestamp> {
    let latest = if seconds.fract() == 0.0 { seconds + 1.0 } else { seconds };
    latest.is_finite().then(|| Timestamp::from_millis((latest * 1_000.0).ceil() as i64))
}
