//! Adds views, columns and comments for people who query the database. They are not migrations, so the previous version of the hub still
//! accepts the database.

use sqlx::{Executor, PgConnection};

use super::session::begin_schema_change;

const INSTALL: &str = include_str!("sql/views.sql");

/// Whether they are missing or outdated, and this user can add them.
const NEEDS_INSTALL: &str = "SELECT pg_has_role(c.relowner, 'USAGE') AND has_schema_privilege(current_schema(), 'CREATE') \
      AND EXISTS (SELECT FROM unnest(ARRAY['message_status', 'messages_jsonb']) AS v (name) \
       WHERE coalesce(strpos($1, obj_description(to_regclass(v.name), 'pg_class')), 0) = 0) \
     FROM pg_class c WHERE c.oid = to_regclass('messages')";

/// Adds them if needed and allowed.
pub(super) async fn install(connection: &mut PgConnection) -> sqlx::Result<()> {
    if !needs_install(connection).await? {
        return Ok(());
    }
    let mut transaction = begin_schema_change(connection).await?;
    if needs_install(&mut transaction).await? {
        transaction.execute(INSTALL).await?;
    }
    transaction.commit().await
}

async fn needs_install(connection: &mut PgConnection) -> sqlx::Result<bool> {
    sqlx::query_scalar(NEEDS_INSTALL).bind(INSTALL).fetch_one(connection).await
}
