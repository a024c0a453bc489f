//! Adds the schema of version 0.3. It is no migration, so version 0.2 still accepts the database, and ignores the additions.

use std::time::Duration;

use sqlx::{Executor, PgConnection};

use super::error::PgError;
use super::session::begin_schema_change;
use super::setup::{SetupError, setup_error};

/// Each table with its additions, among which is the column `ordering_key`. Running nodes lock the tables in any order, so each
/// gets a transaction of its own.
const ADDITIONS: [(&str, &str); 3] = [
    ("messages", r#"ALTER TABLE messages ADD COLUMN ordering_key text COLLATE "C", ADD COLUMN extras text"#),
    ("held", r#"ALTER TABLE held ADD COLUMN ordering_key text COLLATE "C""#),
    ("deliveries", include_str!("sql/ordering_schema.sql")),
];

const IS_ADDED: &str =
    "SELECT EXISTS (SELECT FROM pg_attribute WHERE attrelid = to_regclass($1) AND attname = 'ordering_key')";

/// While a hub waits for a table, all writers wait behind it. Autovacuum gives way after a second.
const SET_LOCK_TIMEOUT: &str = "SET LOCAL lock_timeout = '1200ms'";
const MAX_LOCK_RETRIES: u32 = 3;
const LOCK_BACKOFF: Duration = Duration::from_secs(1);

/// Whether the database has all additions.
pub(super) async fn is_installed(connection: &mut PgConnection) -> Result<bool, SetupError> {
    let [.., (last, _)] = ADDITIONS;
    is_added(connection, last).await.map_err(setup_error)
}

/// Adds what is missing, and returns whether anything was.
pub(super) async fn install(connection: &mut PgConnection) -> Result<bool, SetupError> {
    if is_installed(connection).await? {
        return Ok(false);
    }
    for (table, additions) in ADDITIONS {
        let mut retries = 0;
        while let Err(error) = add(connection, table, additions).await {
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
                    "a long transaction holds a lock on the table {table}"
                )));
            }
            retries += 1;
            tokio::time::sleep(LOCK_BACKOFF).await;
        }
    }
    Ok(true)
}

async fn add(connection: &mut PgConnection, table: &str, additions: &'static str) -> sqlx::Result<()> {
    let mut transaction = begin_schema_change(connection).await?;
    transaction.execute(SET_LOCK_TIMEOUT).await?;
    if !is_added(&mut transaction, table).await? {
        transaction.execute(additions).await?;
    }
    transaction.commit().await
}

async fn is_added(connection: &mut PgConnection, table: &str) -> sqlx::Result<bool> {
    sqlx::query_scalar(IS_ADDED).bind(table).fetch_one(connection).await
}
