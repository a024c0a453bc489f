//! Database locks that block other sessions at a chosen point.

use sqlx::{AssertSqlSafe, Connection, Executor, PgConnection, Row};

use super::harness::{sql, wait_until};

/// A lock that is held until [`Lock::release`].
pub(super) struct Lock(PgConnection);

impl Lock {
    /// Blocks new messages.
    pub(super) async fn on_new_messages(database: &str) -> Self {
        Self::take(database, "LOCK TABLE messages IN SHARE MODE").await
    }

    /// Blocks updates of `deliveries`. Call this once for each database.
    pub(super) async fn on_changes(database: &str) -> Self {
        Self::on_updates(database, "FOR EACH STATEMENT").await
    }

    /// Blocks only the taking of parked rows. Call this once for each database.
    pub(super) async fn on_publishing(database: &str) -> Self {
        let which = "FOR EACH ROW WHEN (OLD.publish_after IS NULL AND NEW.publish_after IS NOT NULL)";
        Self::on_updates(database, which).await
    }

    /// Makes these updates of `deliveries` wait for an advisory lock, and takes it.
    async fn on_updates(database: &str, which: &str) -> Self {
        let trigger = format!(
            "CREATE FUNCTION wait() RETURNS trigger LANGUAGE plpgsql AS \
             $$ BEGIN PERFORM pg_advisory_xact_lock_shared(7); RETURN NEW; END $$; \
             CREATE TRIGGER wait BEFORE UPDATE ON deliveries {which} EXECUTE FUNCTION wait()"
        );
        sql(database, &trigger).await;
        Self::take(database, "SELECT pg_advisory_xact_lock(7)").await
    }

    async fn take(database: &str, how: &str) -> Self {
        let mut connection = PgConnection::connect(database).await.unwrap();
        connection.execute(AssertSqlSafe(format!("BEGIN; {how}"))).await.unwrap();
        Self(connection)
    }

    /// Waits until another session is blocked by this lock.
    pub(super) async fn wait_for_waiter(&mut self) {
        const WAITING: &str = "SELECT EXISTS \
             (SELECT FROM pg_locks WHERE NOT granted AND pg_backend_pid() = ANY (pg_blocking_pids(pid)))";
        wait_until("a session waits for the lock", async || {
            self.0.fetch_one(WAITING).await.unwrap().get::<bool, _>(0)
        })
        .await;
    }

    pub(super) async fn release(mut self) {
        self.0.execute("COMMIT").await.unwrap();
    }
}
