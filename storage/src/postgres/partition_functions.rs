//! Renews the functions that create and drop partitions. They are not migrations, so the previous version of the hub still
//! accepts the database. They run with their owner's rights, so a hub's user only needs to read and write rows.
//! Every role may call them, because the documented grants name no function. So they check the caller's rights themselves.

use sqlx::{AssertSqlSafe, Executor, PgConnection};

use super::session::begin_schema_change;

const MAKE_PARTITIONS: &str = include_str!("sql/make_partitions.sql");
const DROP_PARTITIONS: &str = include_str!("sql/drop_partitions.sql");

/// The statements that renew outdated functions and those without their owner's rights, if this user can do it. Such a function
/// must find its own schema, whoever calls it.
const UPDATE_STATEMENTS: &str = "SELECT format('CREATE OR REPLACE FUNCTION %1$I.%2$s RETURNS integer LANGUAGE plpgsql SECURITY DEFINER \
      SET search_path = %1$I, pg_temp %3$s AS %4$L', n.nspname, f.head, f.more, f.body) \
     FROM (VALUES ('hub_make_partitions(timestamptz, timestamptz)', 'hub_make_partitions(first timestamptz, last timestamptz)', '', $1), \
      ('hub_drop_partitions(timestamptz)', 'hub_drop_partitions(before timestamptz)', 'SET lock_timeout = ''100ms''', $2)) \
      AS f (name, head, more, body) \
     JOIN pg_proc p ON p.oid = to_regprocedure(f.name) JOIN pg_namespace n ON n.oid = p.pronamespace \
     WHERE pg_has_role(p.proowner, 'USAGE') AND (NOT p.prosecdef OR p.prosrc <> f.body)";

/// Renews them if needed and allowed.
pub(super) async fn update(connection: &mut PgConnection) -> sqlx::Result<()> {
    if pending_updates(connection).await?.is_empty() {
        return Ok(());
    }
    let mut transaction = begin_schema_change(connection).await?;
    for statement in pending_updates(&mut transaction).await? {
        transaction.execute(AssertSqlSafe(statement)).await?;
    }
    transaction.commit().await
}

async fn pending_updates(connection: &mut PgConnection) -> sqlx::Result<Vec<String>> {
    sqlx::query_scalar(UPDATE_STATEMENTS)
        .bind(MAKE_PARTITIONS)
        .bind(DROP_PARTITIONS)
        .fetch_all(connection)
        .await
}
