//! Looks up idempotency keys, and compares their index with the table.

use hub_core::message::IdempotencyKey;
use hub_core::time::Timestamp;
use sqlx::sqlite::SqliteRow;

use super::Reader;
use super::indexes::STEP_DELAY;
use crate::sqlite::apply::{ScopedKey, find_keys, scoped_key};
use crate::sqlite::error::DbError;
use crate::sqlite::row::{self, KeyRow, key_columns};

/// The next 500 keys, each with whether it is missing in the index.
const SELECT_KEYS_TO_COMPARE: &str = concat!(
    "SELECT i.caller, i.key, ",
    key_columns!(),
    ", NOT EXISTS (SELECT 1 FROM idempotency x INDEXED BY idempotency_age \
      WHERE x.stored_at = i.stored_at AND x.caller = i.caller AND x.key = i.key) \
     FROM idempotency i WHERE (i.caller, i.key) > (?1, ?2) ORDER BY i.caller, i.key LIMIT 500"
);
const UPDATE_STORED_AT: &str =
    "UPDATE idempotency SET stored_at = ?3 WHERE caller = ?1 AND key = ?2 AND stored_at <> ?3";

fn name(found: &SqliteRow) -> Result<ScopedKey, DbError> {
    Ok((row::get(found, 0, "caller")?, row::get(found, 1, "key")?))
}

impl Reader {
    /// Whether each key was stored after that time, with the same body.
    pub(in crate::sqlite) async fn repeats(
        &self,
        keys: &[IdempotencyKey],
        since: Timestamp,
    ) -> Result<Vec<bool>, DbError> {
        let names: Vec<_> = keys.iter().map(scoped_key).collect();
        let connection = self.up_to_date_pool().await?.acquire().await;
        let mut connection = connection.map_err(DbError::sql("looking up idempotency keys"))?;
        let stored = find_keys(&mut connection, &names).await?;
        let is_repeat = |(name, key): (_, &IdempotencyKey)| {
            stored.get(name).is_some_and(|row| row.stored_at > since && row.fingerprint == key.fingerprint)
        };
        Ok(names.iter().zip(keys).map(is_repeat).collect())
    }

    /// Rebuilds the index of the keys if it lacks entries. Like [`Self::lacking_indexes`], compares 500 rows at a time, and
    /// forces no commits.
    pub(in crate::sqlite) async fn scrub_keys(&self) -> Result<(), DbError> {
        let mut last = ScopedKey::default();
        loop {
            let rows = sqlx::query(SELECT_KEYS_TO_COMPARE).bind(last.0.as_str()).bind(last.1.as_str());
            let rows = rows.fetch_all(&self.pool()).await;
            let rows = rows.map_err(DbError::sql("comparing idempotency keys with their index"))?;
            let Some(end) = rows.last() else { return Ok(()) };
            last = name(end)?;
            let mut missing = Vec::new();
            for found in &rows {
                if row::get(found, 7, "missing")? {
                    missing.push((name(found)?, KeyRow::read(found, 2)?.stored_at));
                }
            }
            if !missing.is_empty() {
                self.rebuild_keys(&missing).await?;
            }
            tokio::time::sleep(STEP_DELAY).await;
        }
    }

    /// Rebuilds the index, and sets the times of these keys. With a damaged time, a key would be deleted earlier or later than on
    /// the other nodes. The second copy of the key has the right time.
    async fn rebuild_keys(&self, missing: &[(ScopedKey, Timestamp)]) -> Result<(), DbError> {
        let during = "rebuilding the index of idempotency keys";
        tracing::error!("the index of idempotency keys has lost entries and is being rebuilt");
        let (_paused, mut connection) = self.exclusive_connection().await?;
        let rebuilt = sqlx::query("REINDEX idempotency_age").execute(&mut connection).await;
        rebuilt.map_err(DbError::sql(during))?;
        for ((caller, key), stored_at) in missing {
            let time = sqlx::query(UPDATE_STORED_AT)
                .bind(caller.as_str())
                .bind(key.as_str())
                .bind(stored_at.as_millis());
            time.execute(&mut connection).await.map_err(DbError::sql(during))?;
        }
        Ok(())
    }
}
