//! The file's header, and the adoption of a database of the versions up to 0.5, which do not use the table
//! `message_hub_migrations`.
//!
//! All versions count the first seven migrations in `user_version`, and refuse a database with a higher one.
//! Those up to 0.5 apply the next five without a record, so only the schema shows those. A new migration
//! needs nothing here.

use sqlx::{AssertSqlSafe, SqliteConnection};

use super::RETENTION;
use crate::migration::Migration;
use crate::sqlite::database::pragma;
use crate::sqlite::error::DbError;

/// "MHUB": distinguishes our files from other SQLite databases.
const APPLICATION_ID: i64 = 0x4D48_5542;
/// The last migration that `user_version` counts.
const MAX_USER_VERSION: i64 = 7;

/// Whether a version up to 0.5 has applied this migration.
pub(super) async fn was_applied(
    connection: &mut SqliteConnection,
    migration: &Migration,
) -> Result<bool, DbError> {
    let probe = match migration.number() {
        number @ ..=MAX_USER_VERSION => return Ok(user_version(connection).await? >= number),
        8 => "SELECT count(*) FROM sqlite_schema WHERE name = 'deliveries_retry'",
        9 => "SELECT count(*) FROM pragma_table_info('idempotency') WHERE name = 'twin'",
        10 => "SELECT count(*) FROM pragma_table_info('messages') WHERE name = 'extras'",
        11 => "SELECT count(*) FROM sqlite_schema WHERE name = 'key_locks'",
        12 => "SELECT count(*) FROM sqlite_schema WHERE name = 'compressed_contents'",
        _ => return Ok(false),
    };
    Ok(pragma(connection, probe).await? > 0)
}

/// Counts one of the first migrations in the header, by which every version recognises the file.
pub(super) async fn record_in_header(
    connection: &mut SqliteConnection,
    migration: &Migration,
) -> sqlx::Result<()> {
    let number = migration.number();
    if number > MAX_USER_VERSION {
        return Ok(());
    }

    let header = format!("PRAGMA application_id = {APPLICATION_ID}; PRAGMA user_version = {number}");
    sqlx::raw_sql(AssertSqlSafe(header)).execute(connection).await.map(drop)
}

/// Returns 0 for an empty file. Fails if the file is not ours, or has a version that no release has written.
pub(in crate::sqlite) async fn user_version(connection: &mut SqliteConnection) -> Result<i64, DbError> {
    let version = pragma(connection, "PRAGMA user_version").await?;
    let application = pragma(connection, "PRAGMA application_id").await?;
    let tables = pragma(connection, "SELECT count(*) FROM sqlite_schema").await?;
    if (version, application, tables) == (0, 0, 0) {
        return Ok(0);
    }

    if application != APPLICATION_ID {
        return Err(DbError::Corrupt("the file is not a message store of message-hub".to_owned()));
    }
    if !(1..=MAX_USER_VERSION).contains(&version) {
        return Err(DbError::Corrupt(format!(
            "its schema is version {version}, this message-hub knows up to {MAX_USER_VERSION}; upgrade this node"
        )));
    }
    Ok(version)
}

/// Whether the log has applied [`RETENTION`]. Until then, its tables do not exist.
pub(in crate::sqlite) async fn has_v0_4_schema(connection: &mut SqliteConnection) -> Result<bool, DbError> {
    was_applied(connection, &RETENTION).await
}
