//! Changes a table that running nodes use, without holding them up for long.

use std::time::Duration;

use sqlx::{Executor as _, PgConnection};

use super::error::PgError;
use super::session::begin_schema_change;
use super::setup::{SetupError, setup_error};

/// While a hub waits for a table, all writers wait behind it. Autovacuum gives way after a second.
const SET_LOCK_TIMEOUT: &str = "SET LOCAL lock_timeout = '1200ms'";
const MAX_LOCK_RETRIES: u32 = 3;
const LOCK_BACKOFF: Duration = Duration::from_secs(1);

const HAS_COLUMN: &str =
    "SELECT EXISTS (SELECT FROM pg_attribute WHERE attrelid = to_regclass($1) AND attname = $2)";

/// Statements that lock one existing table, and add a column to it. They run in one transaction.
pub(super) struct SchemaChange {
    pub(super) table: &'static str,
    pub(super) column: &'static str,
    pub(super) statements: &'static [&'static str],
}

impl SchemaChange {
    pub(super) async fn is_applied(&self, connection: &mut PgConnection) -> sqlx::Result<bool> {
        sqlx::query_scalar(HAS_COLUMN).bind(self.table).bind(self.column).fetch_one(connection).await
    }

    /// Does nothing if another hub has applied it.
    pub(super) async fn apply(&self, connection: &mut PgConnection) -> Result<(), SetupError> {
        let mut retries = 0;
        while let Err(error) = self.try_apply(connection).await {
            if !PgError::from_sqlx("adding columns", &error).is_lock_timeout() {
                return Err(match setup_error(error) {
                    SetupError::Denied(reason) => SetupError::Denied(format!(
                        "{reason}; this version needs new columns: run `message-hub migrate` as the owner of the tables"
                    )),
                    other => other,
                });
            }
            if retries == MAX_LOCK_RETRIES {
                return Err(SetupError::Failed(format!(
                    "a long transaction holds a lock on the table {}",
                    self.table
                )));
            }

            retries += 1;
            tokio::time::sleep(LOCK_BACKOFF).await;
        }
        Ok(())
    }

    async fn try_apply(&self, connection: &mut PgConnection) -> sqlx::Result<()> {
        let mut transaction = begin_schema_change(connection).await?;
        transaction.execute(SET_LOCK_TIMEOUT).await?;

        if !self.is_applied(&mut transaction).await? {
            for statement in self.statements {
                transaction.execute(*statement).await?;
            }
        }
        transaction.commit().await
    }
}
