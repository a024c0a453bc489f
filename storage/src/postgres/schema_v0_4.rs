//! Adds the schema of version 0.4. It is no migration, so version 0.3 still accepts the database, and ignores the additions.

use sqlx::PgConnection;

use super::schema_change::SchemaChange;
use super::setup::{SetupError, setup_error};

const ADDITIONS: SchemaChange = SchemaChange {
    table: "messages",
    column: "first_place",
    statements: &[USE_OWNERS_SCHEMA, include_str!("../../../migrations/postgres-additions/v0_4.sql")],
};

/// The additions must belong to the owner of the tables, and lie in their schema. Only that owner may run the first statement.
const USE_OWNERS_SCHEMA: &str = "COMMENT ON TABLE database_id IS 'Tells this database from any other.'; \
     SELECT set_config('search_path', relnamespace::regnamespace::text, true) FROM pg_class WHERE oid = 'messages'::regclass";

/// Whether the database has the additions.
pub(super) async fn is_installed(connection: &mut PgConnection) -> Result<bool, SetupError> {
    ADDITIONS.is_applied(connection).await.map_err(setup_error)
}

/// Adds what is missing, and returns whether anything was.
pub(super) async fn install(connection: &mut PgConnection) -> Result<bool, SetupError> {
    if is_installed(connection).await? {
        return Ok(false);
    }

    ADDITIONS.apply(connection).await.map(|()| true)
}
