//! The reads and writes of a round. Their cost does not depend on how many rows wait.
//!
//! A round holds the relays' lock from [`ReadPhase`] until the commit of its [`WritePhase`]. Whoever drops a
//! phase must drop the [`Table`], too, which releases the lock.

use std::collections::{BTreeMap, HashSet};

use serde_json::json;

use super::connection::{Argument, Connection, Flush};
use super::{Error, RefusedRow, Row, RowChanges, Table};

/// How many blocked keys a round examines.
const KEYS_PER_ROUND: usize = 500;

/// How much one read returns.
#[derive(Clone, Copy, Debug)]
pub struct ReadLimit {
    pub rows: usize,
    /// No further row is read once the messages have this size.
    pub bytes: usize,
    /// The largest message.
    pub message_bytes: usize,
}

/// The rows that a round may send. Each list is in the order of the ids.
#[derive(Debug)]
pub struct Candidates {
    /// Refused rows whose backoff has ended, except those that an operator is correcting.
    pub due: Vec<Row>,
    /// The first blocked rows of keys whose refused row is gone.
    pub unblocked: Vec<Row>,
    /// The first rows that were never refused or blocked. Their commits are durable.
    pub pending: Vec<Row>,
}

/// A round that reads.
#[must_use = "the round holds the relays' lock until its commit"]
pub struct ReadPhase<'a> {
    table: &'a mut Table,
    limit: ReadLimit,
}

impl<'a> ReadPhase<'a> {
    /// Takes the lock, and reads the rows to send. `None` if another relay has its turn.
    pub async fn begin(table: &'a mut Table, limit: ReadLimit) -> Result<Option<(Self, Candidates)>, Error> {
        let mut phase = Self { table, limit };
        let Some(pending) = phase.lock_and_read_pending().await? else {
            phase.finish().await?.commit(&mut RowChanges::default()).await?;
            return Ok(None);
        };

        let due = phase.read_due().await?;
        let unblocked = phase.read_unblocked().await?;
        Ok(Some((phase, Candidates { due, unblocked, pending })))
    }

    /// Those of `keys` that have a refused or blocked row.
    pub async fn blocked_keys(&mut self, keys: HashSet<&str>) -> Result<HashSet<String>, Error> {
        if keys.is_empty() {
            return Ok(HashSet::new());
        }

        let connection = &mut self.table.connection;
        let items: Vec<_> = keys.into_iter().map(|key| json!({ "key": key })).collect();
        let found: Vec<(String,)> =
            connection.fetch(connection.dialect().find_blocked_keys, &[Argument::list(&items)]).await?;
        Ok(found.into_iter().map(|(key,)| key).collect())
    }

    /// Releases what the reads have locked. Otherwise a `TRUNCATE` would wait for the hub, and the
    /// application's writes behind it.
    pub async fn finish(self) -> Result<WritePhase<'a>, Error> {
        let connection = &mut self.table.connection;
        connection.end_reads().await?;
        Ok(WritePhase { connection })
    }

    /// `None` if another relay has the lock.
    async fn lock_and_read_pending(&mut self) -> Result<Option<Vec<Row>>, Error> {
        if !self.table.connection.begin_and_lock().await? {
            return Ok(None);
        }

        // There is no cursor, because a row can commit after one with a larger id.
        let ids = self.list_ids(self.table.connection.dialect().list_pending, None).await?;
        if ids.is_empty() {
            return Ok(Some(Vec::new()));
        }

        match self.table.connection.flush(&ids).await? {
            // Another relay may have had a round during the flush, so the status counts again.
            Flush::Done => self.read_rows(&ids, "pending").await.map(Some),
            Flush::RowsLocked => Ok(Some(Vec::new())),
            Flush::LostLock => Ok(None),
        }
    }

    async fn read_due(&mut self) -> Result<Vec<Row>, Error> {
        let ids = self.list_ids(self.table.connection.dialect().list_due, None).await?;
        self.read_rows(&ids, "refused").await
    }

    /// An operator may delete a refused row, so all keys are examined in turn.
    async fn read_unblocked(&mut self) -> Result<Vec<Row>, Error> {
        let dialect = self.table.connection.dialect();
        let arguments = [Argument::Text(self.table.key_cursor.clone()), Argument::count(KEYS_PER_ROUND)];
        let keys: Vec<(String, bool)> =
            self.table.connection.fetch(dialect.next_blocked_keys, &arguments).await?;
        let free: Vec<_> = keys.iter().filter_map(|(key, is_free)| is_free.then_some(key)).collect();

        let mut rows = Vec::new();
        if !free.is_empty() {
            let ids = self.list_ids(dialect.list_blocked, Some(Argument::list(&free))).await?;
            rows = self.read_rows(&ids, "blocked").await?;
        }

        if rows.len() < self.limit.rows {
            self.table.key_cursor =
                keys.get(KEYS_PER_ROUND - 1).map(|(key, _)| key.clone()).unwrap_or_default();
        }
        Ok(rows)
    }

    /// Reads only the sizes, so that large messages do not fill the memory.
    async fn list_ids(&mut self, sql: &'static str, keys: Option<Argument>) -> Result<Vec<i64>, Error> {
        let mut arguments = vec![Argument::count(self.limit.rows)];
        arguments.extend(keys);
        let sizes: Vec<(i64, i32)> = self.table.connection.fetch(sql, &arguments).await?;

        let mut ids = Vec::new();
        let mut bytes = 0;
        for (id, size) in sizes {
            ids.push(id);
            bytes += size.unsigned_abs() as usize;
            if bytes >= self.limit.bytes {
                break;
            }
        }
        Ok(ids)
    }

    /// Those of the rows that have this status, in the order of their ids.
    async fn read_rows(&mut self, ids: &[i64], status: &str) -> Result<Vec<Row>, Error> {
        if ids.is_empty() {
            return Ok(Vec::new());
        }

        let mut rows = self.table.connection.read_rows(ids, status, self.limit.message_bytes).await?;
        rows.sort_unstable_by_key(|row| row.id.id);
        Ok(rows)
    }
}

/// A round that has read its rows, and holds only the relays' lock while they are sent.
#[must_use = "the round holds the relays' lock until its commit"]
pub struct WritePhase<'a> {
    connection: &'a mut Connection,
}

impl WritePhase<'_> {
    /// Deletes the rows that have ended, marks all others or none, and releases the lock. Returns the ids of
    /// the deleted rows. It leaves out a row that somebody has locked, because all others would wait for
    /// that.
    pub async fn commit(mut self, changes: &mut RowChanges) -> Result<HashSet<i64>, Error> {
        let deleted = self.delete_ended(changes).await?;
        self.skip_locked_rows(changes).await?;

        let dialect = self.connection.dialect();
        if !changes.refused.is_empty() {
            self.connection.execute(dialect.mark_refused, &[Argument::list(&changes.refused)]).await?;
        }
        if !changes.blocked.is_empty() {
            self.connection.execute(dialect.mark_blocked, &[Argument::list(&changes.blocked)]).await?;
        }

        self.connection.commit().await?;
        Ok(deleted)
    }

    /// One row that a foreign key or a trigger keeps fails the whole statement. Halving finds it, and it
    /// becomes a refused row without a retry, so that no relay sends it again.
    async fn delete_ended(&mut self, changes: &mut RowChanges) -> Result<HashSet<i64>, Error> {
        let sql = self.connection.dialect().delete;

        let mut deleted = HashSet::new();
        let mut parts = vec![changes.accepted.as_slice()];
        while let Some(part) = parts.pop().filter(|part| !part.is_empty()) {
            match (self.connection.try_write(sql, &[Argument::list(part)]).await, part) {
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
        let Connection::Postgres(session) = &mut *self.connection else { return Ok(()) };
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
}
