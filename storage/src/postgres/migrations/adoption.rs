//! Adopts a database of the versions up to 0.5, which do not use the table `message_hub_migrations`.
//!
//! They record the first nine migrations in the table of sqlx. They apply the next seven without a record, so
//! only the catalogue shows those. A new migration needs nothing here.

use sha2::{Digest as _, Sha384};
use sqlx::{Executor as _, PgConnection};

use crate::migration::Migration;
use crate::postgres::setup::{SetupError, setup_error};

/// The last migration that is also recorded in the table of sqlx.
const LAST_SQLX_MIGRATION: i64 = 9;
/// The hub numbers its migrations from 1. The tools of sqlx use the date and time.
const MAX_HUB_MIGRATION: i64 = 10_000_000;

const CREATE_SQLX_TABLE: &str = "CREATE TABLE IF NOT EXISTS _sqlx_migrations (version bigint PRIMARY KEY, \
     description text NOT NULL, installed_on timestamptz NOT NULL DEFAULT now(), success boolean NOT NULL, \
     checksum bytea NOT NULL, execution_time bigint NOT NULL)";
const INSERT_SQLX_ROW: &str = "INSERT INTO _sqlx_migrations (version, description, success, checksum, execution_time) \
     VALUES ($1, $2, true, $3, 0)";

const HAS_COLUMN: &str =
    "SELECT EXISTS (SELECT FROM pg_attribute WHERE attrelid = to_regclass($1) AND attname = $2)";
const HAS_COMMENT: &str = "SELECT obj_description(to_regclass('database_id'), 'pg_class') IS NOT NULL";
/// Whether both functions have the bodies that the script `$1` gives them.
const HAS_PARTITION_FUNCTIONS: &str = "SELECT count(*) = 2 FROM pg_proc WHERE prosecdef AND strpos($1, prosrc) > 0 \
     AND oid IN (to_regproc('hub_make_partitions'), to_regproc('hub_drop_partitions'))";
/// Whether both views have the comments that the script `$1` gives them.
const HAS_VIEWS: &str = "SELECT count(*) = 2 FROM pg_class WHERE strpos($1, obj_description(oid, 'pg_class')) > 0 \
     AND oid IN (to_regclass('message_status'), to_regclass('messages_jsonb'))";

/// Whether a version up to 0.5 has applied this migration. Locks none of the tables that hold messages.
pub(super) async fn was_applied(
    connection: &mut PgConnection,
    migration: &Migration,
) -> Result<bool, SetupError> {
    let has_column = |table, column| sqlx::query_scalar(HAS_COLUMN).bind(table).bind(column);
    let probe = match migration.number() {
        number @ ..=LAST_SQLX_MIGRATION => return Ok(sqlx_versions(connection).await?.contains(&number)),
        10 => has_column("messages", "ordering_key"),
        11 => has_column("held", "ordering_key"),
        12 => has_column("deliveries", "ordering_key"),
        13 => has_column("messages", "first_place"),
        14 => sqlx::query_scalar(HAS_COMMENT),
        15 => sqlx::query_scalar(HAS_PARTITION_FUNCTIONS).bind(migration.sql),
        16 => sqlx::query_scalar(HAS_VIEWS).bind(migration.sql),
        _ => return Ok(false),
    };
    probe.fetch_one(connection).await.map_err(setup_error)
}

/// Records one of the first migrations in the table of sqlx, too. Version 0.6 recognises a database only by
/// that table, and must be able to use one that this version has created. Remove this in 0.8.
pub(super) async fn record_for_v0_6(
    connection: &mut PgConnection,
    migration: &Migration,
) -> sqlx::Result<()> {
    if migration.number() > LAST_SQLX_MIGRATION {
        return Ok(());
    }

    connection.execute(CREATE_SQLX_TABLE).await?;
    let description = migration.name.split('_').skip(1).collect::<Vec<_>>().join(" ");
    let checksum = Sha384::digest(migration.sql).to_vec();
    let insert = sqlx::query(INSERT_SQLX_ROW).bind(migration.number()).bind(description).bind(checksum);
    insert.execute(connection).await.map(drop)
}

/// Whether the table of sqlx has migrations of the hub.
pub(super) async fn has_sqlx_records(connection: &mut PgConnection) -> Result<bool, SetupError> {
    Ok(!sqlx_versions(connection).await?.is_empty())
}

/// Returns the hub's migrations in the table of sqlx.
async fn sqlx_versions(connection: &mut PgConnection) -> Result<Vec<i64>, SetupError> {
    let table = "SELECT n.nspname = current_schema() FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace \
         WHERE c.oid = to_regclass('_sqlx_migrations')";
    let found = sqlx::query_scalar(table).fetch_optional(&mut *connection).await.map_err(setup_error)?;
    let Some(is_in_own_schema) = found else { return Ok(Vec::new()) };

    let applied = "SELECT version, to_regproc('hub_id_at') IS NOT NULL FROM _sqlx_migrations WHERE success ORDER BY version";
    let applied: Vec<(i64, bool)> =
        sqlx::query_as(applied).fetch_all(connection).await.map_err(setup_error)?;

    // Every program that uses sqlx has a table of this name.
    if !applied.iter().all(|(version, has_hub_schema)| *has_hub_schema && *version <= MAX_HUB_MIGRATION) {
        let foreign = SetupError::ForeignTables(vec!["_sqlx_migrations".to_owned()]);
        return if is_in_own_schema { Err(foreign) } else { Ok(Vec::new()) };
    }

    // This table does not say which versions can run on a migration.
    match applied.last() {
        Some(&(found, _)) if found > LAST_SQLX_MIGRATION => {
            Err(SetupError::SchemaTooNew { found, latest: LAST_SQLX_MIGRATION })
        }
        _ => Ok(applied.into_iter().map(|(version, _)| version).collect()),
    }
}
