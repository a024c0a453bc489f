//! Reads all idempotency keys: first those in the table `idempotency`, then those in the log.

use std::sync::LazyLock;

use sqlx::SqliteConnection;
use sqlx::sqlite::SqliteRow;

use crate::copy::StoredKey;
use crate::sqlite::error::DbError;
use crate::sqlite::table::idempotency::{self, KeyRow, ScopedKey};
use crate::sqlite::table::idempotency_log;
use crate::sqlite::{column, migrations};

/// Maximum number of keys in one batch.
const MAX_BATCH_KEYS: u32 = 2_000;

const DURING: &str = "reading keys";

static SELECT_OLD: LazyLock<String> = LazyLock::new(|| {
    format!(
        "SELECT {} FROM idempotency i WHERE (i.caller, i.key) > (?, ?) ORDER BY i.caller, i.key LIMIT +? OFFSET ?",
        idempotency::select_all()
    )
});

static SELECT_LOGGED: LazyLock<String> = LazyLock::new(|| {
    format!(
        "SELECT {} FROM idempotency_log i WHERE i.seq > ? ORDER BY i.seq LIMIT +? OFFSET ?",
        idempotency_log::select_all()
    )
});

/// A position among the keys.
#[derive(Default)]
pub(super) struct KeyCursor {
    old_count: u64,
    logged_count: u64,
    /// How many keys lie before the position.
    passed: u64,
    /// The last key that was read from each table. The first read of a table finds its start by `passed`.
    last_old: Option<ScopedKey>,
    last_seq: Option<i64>,
}

impl KeyCursor {
    pub(super) async fn open(connection: &mut SqliteConnection) -> Result<Self, DbError> {
        let old_count = count(connection, "SELECT count(*) FROM idempotency NOT INDEXED").await?;
        let mut cursor = Self { old_count, ..Self::default() };
        if migrations::has_v0_4_schema(connection).await? {
            cursor.logged_count = count(connection, "SELECT count(*) FROM idempotency_log").await?;
        }
        Ok(cursor)
    }

    pub(super) const fn total(&self) -> u64 {
        self.old_count + self.logged_count
    }

    /// Moves to the position after the first `count` keys.
    pub(super) fn seek(&mut self, count: u64) {
        (self.passed, self.last_old, self.last_seq) = (count, None, None);
    }

    /// The next keys; none at the end.
    pub(super) async fn next(
        &mut self,
        connection: &mut SqliteConnection,
    ) -> Result<Vec<StoredKey>, DbError> {
        let rows = if self.passed < self.old_count {
            self.next_old(connection).await?
        } else if self.passed < self.total() {
            self.next_logged(connection).await?
        } else {
            Vec::new()
        };

        self.passed += rows.len() as u64;
        rows.iter().map(read).collect()
    }

    async fn next_old(&mut self, connection: &mut SqliteConnection) -> Result<Vec<SqliteRow>, DbError> {
        let offset = if self.last_old.is_some() { 0 } else { self.passed };
        let (caller, key) = self.last_old.clone().unwrap_or_default();
        let query = sqlx::query(SELECT_OLD.as_str()).bind(caller).bind(key);
        let rows = query.bind(MAX_BATCH_KEYS).bind(offset.cast_signed()).fetch_all(connection).await;
        let rows = rows.map_err(DbError::sql(DURING))?;

        self.last_old = rows.last().map(idempotency::read_scoped_key).transpose()?;
        Ok(rows)
    }

    async fn next_logged(&mut self, connection: &mut SqliteConnection) -> Result<Vec<SqliteRow>, DbError> {
        let offset = if self.last_seq.is_some() { 0 } else { self.passed - self.old_count };
        let query = sqlx::query(SELECT_LOGGED.as_str()).bind(self.last_seq.unwrap_or(i64::MIN));
        let rows = query.bind(MAX_BATCH_KEYS).bind(offset.cast_signed()).fetch_all(connection).await;
        let rows = rows.map_err(DbError::sql(DURING))?;

        self.last_seq = rows.last().map(|row| column::get(row, "seq")).transpose()?;
        Ok(rows)
    }
}

async fn count(connection: &mut SqliteConnection, query: &'static str) -> Result<u64, DbError> {
    sqlx::query_scalar(query).fetch_one(connection).await.map_err(DbError::sql("counting keys"))
}

fn read(row: &SqliteRow) -> Result<StoredKey, DbError> {
    let KeyRow { seq: _, fingerprint, message, accepted_at, stored_at } = idempotency::read(row)?;
    let (caller, key) = idempotency::read_scoped_key(row)?;
    Ok(StoredKey {
        caller,
        key,
        fingerprint: fingerprint.0.to_vec(),
        message: message.0,
        accepted_at,
        stored_at,
    })
}
