//! Adds the schema of version 0.3. It is no migration, so version 0.2 still accepts the database, and ignores the additions.

use sqlx::PgConnection;

use super::schema_change::SchemaChange;
use super::setup::{SetupError, setup_error};

/// Running nodes lock the tables in any order, so each gets a transaction of its own.
const ADDITIONS: [SchemaChange; 3] = [
    SchemaChange {
        table: "messages",
        column: "ordering_key",
        statements: &[include_str!("../../../migrations/postgres-additions/v0_3_messages.sql")],
    },
    SchemaChange {
        table: "held",
        column: "ordering_key",
        statements: &[include_str!("../../../migrations/postgres-additions/v0_3_held.sql")],
    },
    SchemaChange {
        table: "deliveries",
        column: "ordering_key",
        statements: &[include_str!("sql/ordering_schema.sql")],
    },
];

/// Whether the database has all additions.
pub(super) async fn is_installed(connection: &mut PgConnection) -> Result<bool, SetupError> {
    let [.., last] = ADDITIONS;
    last.is_applied(connection).await.map_err(setup_error)
}

/// Adds what is missing, and returns whether anything was.
pub(super) async fn install(connection: &mut PgConnection) -> Result<bool, SetupError> {
    if is_installed(connection).await? {
        return Ok(false);
    }

    for change in ADDITIONS {
        change.apply(connection).await?;
    }
    Ok(true)
}
