//! The reads and writes of a round. Their cost does not depend on how many rows wait.
//!
//! A row is `pending`, `refused`, or `blocked` behind an earlier row of its ordering key. The latter two have that key in `blocked_key`.

use std::collections::HashSet;

use hub_core::message::MessageContext;
use serde::Serialize;
use serde_json::json;

use super::Error;
use super::connection::Connection;
use super::dialect::Dialect;

/// How many blocked keys a round examines.
const KEYS_PER_ROUND: usize = 500;

/// Identifies a row, even if ids begin again after a `TRUNCATE`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct RowId {
    /// Its position.
    pub id: i64,
    /// Its random key.
    pub idempotency_key: String,
}

/// A row to send.
#[derive(Clone, Debug)]
pub struct Row {
    /// Which one it is.
    pub id: RowId,
    /// Its message, unchecked; `None` if it exceeds [`ReadLimit::message_bytes`].
    pub message: Option<Vec<u8>>,
    /// Its key, trace and correlation id.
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
    /// The rows to delete because their `expires_at` has passed.
    pub expired: Vec<RowId>,
    /// The rows to try again.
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
    /// The key that it blocks.
    pub blocked_key: Option<String>,
    /// Why it was refused.
    pub reason: String,
    /// How often it was refused, including this time.
    pub attempts: u32,
    /// When to try again.
    pub backoff_seconds: f64,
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

/// A connection to the table.
pub struct Table {
    connection: Connection,
    /// The last blocked key that was examined.
    key_cursor: String,
}

impl Table {
    pub(super) const fn new(connection: Connection) -> Self {
        Self { connection, key_cursor: String::new() }
    }

    /// Returns whether this relay has got the lock. [`Self::end_round`] must follow either way.
    pub async fn begin_round(&mut self) -> Result<bool, Error> {
        self.connection.begin_round().await
    }

    /// The age of the first row in seconds; 0 without rows.
    pub async fn oldest_seconds(&mut self) -> Result<f64, Error> {
        let sql = format!("SELECT {} FROM hub_outgoing ORDER BY id LIMIT 1", self.connection.dialect().age);
        let ages: Vec<(Option<f64>,)> = self.connection.fetch(sql, None).await?;
        Ok(ages.first().and_then(|(age,)| *age).unwrap_or_default().max(0.0))
    }

    /// The first rows that were never refused or blocked. There is no cursor, because a row can commit after one with a larger id.
    pub async fn pending(&mut self, limit: ReadLimit) -> Result<Vec<Row>, Error> {
        self.read("status = 'pending' ORDER BY id", None, limit).await
    }

    /// Refused rows whose backoff has ended, except those that an operator is correcting.
    pub async fn due(&mut self, limit: ReadLimit) -> Result<Vec<Row>, Error> {
        let Dialect { now, skip_locked, .. } = self.connection.dialect();
        self.read(
            &format!("status = 'refused' AND retry_at <= {now} ORDER BY retry_at {skip_locked}"),
            None,
            limit,
        )
        .await
    }

    /// The first blocked rows of keys whose refused row is gone. An operator may delete it, so all keys are examined in turn.
    pub async fn unblocked(&mut self, limit: ReadLimit) -> Result<Vec<Row>, Error> {
        let sql = format!(
            "WITH RECURSIVE visited (name, position) AS ( \
                SELECT min(blocked_key), 1 FROM hub_outgoing WHERE blocked_key > $1 \
                UNION ALL \
                SELECT (SELECT min(blocked_key) FROM hub_outgoing WHERE blocked_key > name), position + 1 \
                FROM visited WHERE name IS NOT NULL AND position < {KEYS_PER_ROUND}) \
             SELECT name, (SELECT 1 FROM hub_outgoing WHERE blocked_key = name AND status IN ('refused', 'pending') LIMIT 1) IS NULL \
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
            rows = self.read(&selection, Some(&json!(free).to_string()), limit).await?;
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

    /// Releases what the reads have locked. Otherwise a `TRUNCATE` would wait for the hub, and the application's writes behind it.
    pub async fn end_reads(&mut self) -> Result<(), Error> {
        self.connection.end_reads().await
    }

    /// Writes all changes or none, and releases the lock.
    pub async fn end_round(&mut self, changes: &RowChanges) -> Result<(), Error> {
        let Dialect { items, backoff_end, .. } = self.connection.dialect();
        let is_item = "o.id = CAST(value ->> 'id' AS BIGINT) AND CAST(o.idempotency_key AS TEXT) = value ->> 'idempotency_key'";
        let mut writes = Vec::new();

        let ended: Vec<_> = changes.accepted.iter().chain(&changes.expired).collect();
        if !ended.is_empty() {
            let sql = format!(
                "DELETE FROM hub_outgoing WHERE id IN (SELECT o.id FROM {items} CROSS JOIN hub_outgoing o WHERE {is_item})"
            );
            writes.push((sql, json!(ended).to_string()));
        }

        if !changes.refused.is_empty() {
            // A correction that is not JSON has no key, but must not let the later rows pass.
            let sql = format!(
                "UPDATE hub_outgoing AS o SET status = 'refused', attempts = CAST(value ->> 'attempts' AS INTEGER), \
                    last_error = value ->> 'reason', retry_at = {backoff_end}, \
                    blocked_key = coalesce(value ->> 'blocked_key', blocked_key) \
                 FROM {items} WHERE {is_item}"
            );
            writes.push((sql, json!(changes.refused).to_string()));
        }

        if !changes.blocked.is_empty() {
            let sql = format!(
                "UPDATE hub_outgoing AS o SET status = 'blocked', blocked_key = value ->> 'blocked_key' \
                 FROM {items} WHERE {is_item} AND status <> 'blocked'"
            );
            writes.push((sql, json!(changes.blocked).to_string()));
        }

        self.connection.end_round(writes).await
    }

    /// Reads the sizes first, so that large messages do not fill the memory. The rows are in the order of their ids.
    async fn read(
        &mut self,
        selection: &str,
        parameter: Option<&str>,
        limit: ReadLimit,
    ) -> Result<Vec<Row>, Error> {
        let sql = format!(
            "SELECT id, octet_length(message) FROM hub_outgoing WHERE {selection} LIMIT {}",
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
        if ids.is_empty() {
            return Ok(Vec::new());
        }

        let Dialect { items, message_bytes, .. } = self.connection.dialect();
        let sql = format!(
            "SELECT id, CAST(idempotency_key AS TEXT), CASE WHEN octet_length(message) <= {} THEN {message_bytes} END, \
                CAST(traceparent AS TEXT), CAST(tracestate AS TEXT), CAST(correlation_id AS TEXT), attempts \
             FROM hub_outgoing WHERE id IN (SELECT CAST(value AS BIGINT) FROM {items}) ORDER BY id",
            limit.message_bytes
        );
        let rows: Vec<Columns> = self.connection.fetch(sql, Some(&json!(ids).to_string())).await?;
        Ok(rows.into_iter().map(to_row).collect())
    }
}

type Columns = (i64, String, Option<Vec<u8>>, Option<String>, Option<String>, Option<String>, i32);

fn to_row((id, key, message, traceparent, tracestate, correlation_id, attempts): Columns) -> Row {
    Row {
        context: MessageContext {
            idempotency_key: Some(key.clone()),
            traceparent,
            tracestate,
            correlation_id,
        },
        id: RowId { id, idempotency_key: key },
        message,
        attempts: attempts.unsigned_abs(),
    }
}
