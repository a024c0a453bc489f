//! Database locks that block other sessions at a chosen point.

use sqlx::{AssertSqlSafe, Connection, Executor, PgConnection, Row};

use super::hub::{sql, until};

/// Updates of `deliveries` wait for as long as a session holds lock 7.
const SLOW_CHANGES: &str = "CREATE FUNCTION wait() RETURNS trigger LANGUAGE plpgsql AS \
     $$ BEGIN PERFORM pg_advisory_xact_lock_shared(7); RETURN NULL; END $$; \
     CREATE TRIGGER wait BEFORE UPDATE ON deliveries FOR EACH STATEMENT EXECUTE FUNCTION wait()";

/// The same, but only for updates that take rows to publish them.
const SLOW_PUBLISHING: &str = "CREATE FUNCTION wait() RETURNS trigger LANGUAGE plpgsql AS \
     $$ BEGIN PERFORM pg_advisory_xact_lock_shared(7); RETURN NEW; END $$; \
     CREATE TRIGGER wait BEFORE UPDATE ON deliveries FOR EACH ROW \
     WHEN (OLD.publish_after IS NULL AND NEW.publish_after IS NOT NULL) EXECUTE FUNCTION wait()";

/// A lock that is held until [`Lock::release`].
pub(super) struct Lock(PgConnection);

impl Lock {
    /// Blocks new messages.
    pub(super) async fn on_new_messages(database: &str) -> Self {
        Self::take(database, "LOCK TABLE messages IN SHARE MODE").await
    }

    /// Blocks updates of `deliveries`. Call this once for each database.
    pub(super) async fn on_changes(database: &str) -> Self {
        sql(database, SLOW_CHANGES).await;
        Self::take(database, "SELECT pg_advisory_xact_lock(7)").await
    }

    /// Blocks only the taking of parked rows. Call this once for each database.
    pub(super) async fn on_publishing(database: &str) -> Self {
        sql(database, SLOW_PUBLISHING).await;
        Self::take(database, "SELECT pg_advisory_xact_lock(7)").await
    }

    async fn take(database: &str, how: &str) -> Self {
        let mut connection = PgConnection::connect(database).await.unwrap();
        connection.execute(AssertSqlSafe(format!("BEGIN; {how}"))).await.unwrap();
        Self(connection)
    }

    /// Waits until another session is blocked by this lock.
    pub(super) async fn is_waited_for(&mut self) {
        const WAITING: &str = "SELECT EXISTS \
             (SELECT FROM pg_locks WHERE NOT granted AND pg_backend_pid() = ANY (pg_blocking_pids(pid)))";
        until("a session waits for the lock", async || {
            self.0.fetch_one(WAITING).await.unwrap().get::<bool, _>(0)
        })
        .await;
    }

    pub(super) async fn release(mut self) {
        self.0.execute("COMMIT").await.unwrap();
    }
}
