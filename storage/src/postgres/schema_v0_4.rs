//! Adds the schema of version 0.4. It is no migration, so version 0.3 still accepts the database, and ignores the additions.

use sqlx::{Executor as _, PgConnection};

use super::session::begin_schema_change;
use super::setup::{SetupError, setup_error};

const ADDITIONS: &str = include_str!("../../../migrations/postgres-additions/v0_4.sql");
/// A query, because a lookup by name would still see the functions as they were before the advisory lock.
const IS_INSTALLED: &str = "SELECT EXISTS (SELECT FROM pg_proc p JOIN pg_namespace n ON n.oid = p.pronamespace \
     WHERE p.proname = 'hub_compact_partition' AND n.nspname = ANY (current_schemas(false)))";
/// The additions must belong to the owner of the tables, and lie in their schema. Only that owner may run the first statement.
const USE_OWNERS_SCHEMA: &str = "COMMENT ON TABLE database_id IS 'Tells this database from any other.'; \
     SELECT set_config('search_path', relnamespace::regnamespace::text, true) FROM pg_class WHERE oid = 'messages'::regclass";

/// Whether the database has the additions.
pub(super) async fn is_installed(connection: &mut PgConnection) -> Result<bool, SetupError> {
    sqlx::query_scalar(IS_INSTALLED).fetch_one(connection).await.map_err(setup_error)
}

/// Adds what is missing, and returns whether anything was.
pub(super) async fn install(connection: &mut PgConnection) -> Result<bool, SetupError> {
    if is_installed(connection).await? {
        return Ok(false);
    }

    match add(connection).await {
        Err(SetupError::Denied(reason)) => Err(SetupError::Denied(format!(
            "{reason}; this version needs new tables: run `message-hub migrate` as the owner of the tables"
        ))),
        added => added.map(|()| true),
    }
}

async fn add(connection: &mut PgConnection) -> Result<(), SetupError> {
    let mut transaction = begin_schema_change(connection).await.map_err(setup_error)?;
    if !is_installed(&mut transaction).await? {
        transaction.execute(USE_OWNERS_SCHEMA).await.map_err(setup_error)?;
        transaction.execute(ADDITIONS).await.map_err(setup_error)?;
    }
    transaction.commit().await.map_err(setup_error)
}
