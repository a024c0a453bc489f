//! The table `retention`: one row with what the log has said about retention. It exists from the first such
//! entry on.

use std::time::Duration;

use hub_core::history::DEFAULT_KEY_RETENTION;
use hub_core::time::Timestamp;
use sqlx::SqliteConnection;

use crate::sqlite::checksum::Checksum;
use crate::sqlite::error::DbError;
use crate::sqlite::{column, migrations};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::sqlite) struct Retention {
    /// How long an idempotency key is remembered.
    pub(in crate::sqlite) keys: Duration,
    /// The byte limit has taken no message that was created or has finished after this time.
    pub(in crate::sqlite) trimmed_until: Timestamp,
}

impl Default for Retention {
    fn default() -> Self {
        Self { keys: DEFAULT_KEY_RETENTION, trimmed_until: Timestamp::EPOCH }
    }
}

impl Retention {
    fn key_millis(self) -> i64 {
        i64::try_from(self.keys.as_millis()).unwrap_or(i64::MAX)
    }

    fn checksum(self) -> i64 {
        Checksum::new().int(self.key_millis()).int(self.trimmed_until.as_millis()).0.into()
    }
}

/// `None` if the table does not exist yet.
pub(in crate::sqlite) async fn read(connection: &mut SqliteConnection) -> Result<Option<Retention>, DbError> {
    if !migrations::has_v0_4_schema(connection).await? {
        return Ok(None);
    }

    let row = sqlx::query("SELECT key_retention_ms, trimmed_until, checksum FROM retention")
        .fetch_one(connection)
        .await;
    let row = row.map_err(DbError::sql("reading the retention"))?;
    let retention = Retention {
        keys: Duration::from_millis(column::unsigned(&row, "key_retention_ms")?),
        trimmed_until: column::time(&row, "trimmed_until")?,
    };

    if column::get::<i64>(&row, "checksum")? != retention.checksum() {
        return Err(DbError::Corrupt("the retention does not match its checksum".to_owned()));
    }
    Ok(Some(retention))
}

pub(in crate::sqlite) async fn write(
    connection: &mut SqliteConnection,
    retention: Retention,
) -> Result<(), DbError> {
    let written = sqlx::query(
        "REPLACE INTO retention (one, key_retention_ms, trimmed_until, checksum) VALUES (1, ?, ?, ?)",
    )
    .bind(retention.key_millis())
    .bind(retention.trimmed_until.as_millis())
    .bind(retention.checksum())
    .execute(connection)
    .await;
    written.map(drop).map_err(DbError::sql("writing the retention"))
}
