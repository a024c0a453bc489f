//! Finds out from the server what blocks the hub's writes.

use std::time::Instant;

use sqlx::postgres::PgRow;
use sqlx::{PgConnection, Row};

use super::error::{PgError, execute_command, with_deadline};

/// Finds a session of the hub that waits for a standby, or for a lock on a table that messages are written
/// to, and the session that holds the lock.
const FIND_BLOCKER: &str = "SELECT current_setting('synchronous_standby_names') AS standbys, w.relation::regclass::text AS relation, \
     b.pid, b.usename::text AS usename, b.application_name, b.state, \
     floor(extract(epoch FROM clock_timestamp() - b.xact_start))::bigint AS seconds \
     FROM pg_stat_activity a \
     LEFT JOIN pg_locks w ON w.pid = a.pid AND NOT w.granted AND w.locktype = 'relation' AND a.wait_event_type = 'Lock' \
     LEFT JOIN LATERAL unnest(pg_blocking_pids(a.pid)) AS l (pid) ON w.pid IS NOT NULL \
     LEFT JOIN pg_stat_activity b ON b.pid = l.pid \
     WHERE a.datname = current_database() AND a.usename = current_user AND a.application_name = 'message-hub' \
     AND a.pid <> pg_backend_pid() AND clock_timestamp() - a.query_start > interval '0.4 s' \
     AND (a.wait_event = 'SyncRep' OR w.relation::regclass::text ~ '(messages|deliveries|idempotency|backlog|held)') \
     ORDER BY w.pid IS NOT NULL, b.application_name = 'message-hub', b.xact_start LIMIT 1";

/// Writes a message and deletes it again. No other session sees it, but it needs everything that a real
/// message needs. The delete statement contains the id as a literal, so that only today's partition is
/// touched.
const PROBE_WRITE: &str = "DO $$ DECLARE one uuid := left(hub_id_at(hub_now())::text, 14) || right(gen_random_uuid()::text, 22); BEGIN \
     LOCK TABLE deliveries, backlog, idempotency, held IN ROW EXCLUSIVE MODE; \
     INSERT INTO messages (id, sender_service, target_service, message_type, content, created_at, priority, too_old_at) \
     VALUES (one, '', '', '', '0', hub_now(), 0, hub_now()); \
     EXECUTE format('DELETE FROM messages WHERE id = %L', one); END $$";
/// The same with 64 KiB of incompressible data. After the disk was full, a small row that fits into a gap
/// would prove nothing.
const LARGE_PROBE_WRITE: &str = "DO $$ DECLARE one uuid := left(hub_id_at(hub_now())::text, 14) || right(gen_random_uuid()::text, 22); BEGIN \
     LOCK TABLE deliveries, backlog, idempotency, held IN ROW EXCLUSIVE MODE; \
     INSERT INTO messages (id, sender_service, target_service, message_type, content, created_at, priority, too_old_at) \
     SELECT one, '', '', '', to_json(string_agg(md5(random()::text), '')), hub_now(), 0, hub_now() FROM generate_series(1, 2048); \
     EXECUTE format('DELETE FROM messages WHERE id = %L', one); END $$";

/// Makes a probe write, with a large row if `large` is set.
pub(super) async fn probe_write(
    connection: &mut PgConnection,
    large: bool,
    deadline: Instant,
) -> Result<(), PgError> {
    execute_command(
        connection,
        "trying to write",
        deadline,
        if large { LARGE_PROBE_WRITE } else { PROBE_WRITE },
    )
    .await
}

/// Describes what blocks the hub's sessions, if any of them is waiting.
pub(super) async fn find_blocker(
    connection: &mut PgConnection,
    deadline: Instant,
) -> Result<Option<String>, PgError> {
    let during = "asking what blocks writes";
    let found = with_deadline(during, deadline, sqlx::query(FIND_BLOCKER).fetch_optional(connection)).await?;
    found.map(|row| describe_blocker(&row)).transpose().map_err(|error| PgError::from_sqlx(during, &error))
}

fn describe_blocker(row: &PgRow) -> sqlx::Result<String> {
    let Some(relation) = row.try_get::<Option<String>, _>("relation")? else {
        let standbys: String = row.try_get("standbys")?;
        return Ok(format!(
            "it waits for a synchronous standby that does not answer (synchronous_standby_names is {standbys:?})"
        ));
    };
    let Some(session) = row.try_get::<Option<i32>, _>("pid")? else {
        return Ok(format!("the table {relation} is locked"));
    };
    let text = |column: &str| row.try_get::<Option<String>, _>(column).map(Option::unwrap_or_default);
    let user = text("usename")?;
    let program = text("application_name")?;
    let mut description = format!("the table {relation} is locked by session {session} of {user:?}");
    if !program.is_empty() {
        description.push_str(&format!(" ({program})"));
    }
    // The server shows this only to users with the right to see it.
    if let Some(seconds) = row.try_get::<Option<i64>, _>("seconds")? {
        let state = text("state")?;
        description.push_str(&format!(", {state}, whose transaction began {seconds} s ago"));
    }
    Ok(description)
}
