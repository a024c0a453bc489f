//! Looks up idempotency keys, and compares the table `idempotency` with its index.

use std::collections::HashMap;
use std::sync::LazyLock;

use hub_core::message::IdempotencyKey;
use hub_core::port::KeyUse;
use hub_core::time::Timestamp;

use super::Reader;
use super::scrub::STEP_DELAY;
use crate::sqlite::column;
use crate::sqlite::error::DbError;
use crate::sqlite::table::idempotency::{self, ScopedKey, read_scoped_key, scoped_key};

/// The next 500 keys, each with whether it is missing in the index.
static SELECT_KEYS_TO_COMPARE: LazyLock<String> = LazyLock::new(|| {
    format!(
        "SELECT {}, NOT EXISTS (SELECT 1 FROM idempotency x INDEXED BY idempotency_age \
          WHERE x.stored_at = i.stored_at AND x.caller = i.caller AND x.key = i.key) AS missing \
         FROM idempotency i WHERE (i.caller, i.key) > (?1, ?2) ORDER BY i.caller, i.key LIMIT 500",
        idempotency::select_all()
    )
});

const UPDATE_STORED_AT: &str =
    "UPDATE idempotency SET stored_at = ?3 WHERE caller = ?1 AND key = ?2 AND stored_at <> ?3";

impl Reader {
    /// What each key was used for after that time.
    pub(in crate::sqlite) async fn repeats(
        &self,
        keys: &[IdempotencyKey],
        since: Timestamp,
    ) -> Result<Vec<KeyUse>, DbError> {
        let names: Vec<_> = keys.iter().map(scoped_key).collect();
        let stored = match &self.writer {
            Some(writer) => writer.find_keys(&names).await?,
            None => HashMap::new(),
        };

        let key_use = |(name, key): (_, &IdempotencyKey)| {
            let row = stored.get(name).filter(|row| row.stored_at > since);
            KeyUse::of(key, row.map(|row| (row.message, row.fingerprint)))
        };
        Ok(names.iter().zip(keys).map(key_use).collect())
    }

    /// Rebuilds the index of the keys if it lacks entries. Like [`Self::incomplete_indexes`], compares 500
    /// rows at a time, and forces no commits.
    pub(in crate::sqlite) async fn scrub_keys(&self) -> Result<(), DbError> {
        let mut last = ScopedKey::default();
        loop {
            let rows =
                sqlx::query(SELECT_KEYS_TO_COMPARE.as_str()).bind(last.0.as_str()).bind(last.1.as_str());
            let rows = rows.fetch_all(&self.pool()).await;
            let rows = rows.map_err(DbError::sql("comparing idempotency keys with their index"))?;
            let Some(end) = rows.last() else { return Ok(()) };
            last = read_scoped_key(end)?;
            let mut missing = Vec::new();
            for row in &rows {
                if column::get(row, "missing")? {
                    missing.push((read_scoped_key(row)?, idempotency::read(row)?.stored_at));
                }
            }
            if !missing.is_empty() {
                self.rebuild_keys(&missing).await?;
            }
            tokio::time::sleep(STEP_DELAY).await;
        }
    }

    /// Rebuilds the index, and sets the times of these keys. With a damaged time, a key would be deleted
    /// earlier or later than on the other nodes. The second copy of the key has the right time.
    async fn rebuild_keys(&self, missing: &[(ScopedKey, Timestamp)]) -> Result<(), DbError> {
        let during = "rebuilding the index of idempotency keys";
        tracing::error!("the index of idempotency keys has lost entries and is being rebuilt");
        let (_paused, mut connection) = self.exclusive_connection().await?;
        self.reindex(&mut connection, "REINDEX idempotency_age").await?;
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
