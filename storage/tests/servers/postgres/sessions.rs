//! The store neither relies on the server's defaults nor leaves anything in a pooler's sessions.

use std::sync::Arc;
use std::time::Duration;

use hub_core::port::{BreakerProjection as _, MessageStore as _};
use hub_storage::postgres::{PgBreakerProjection, SetupError, position, prepare, probe};
use hub_storage::suite::RealClock;
use hub_test_servers::{Kind, Server};

use super::harness::{LEASE, Node, TestDatabase, deadline, wait_until};

const UNSUITABLE_DEFAULTS: &str = "DO $$ BEGIN \
    EXECUTE format('ALTER DATABASE %I SET synchronous_commit = local', current_database()); \
    EXECUTE format('ALTER DATABASE %I SET default_transaction_isolation = serializable', current_database()); END $$";

const REFUSE_OTHER_SETTINGS: &str = "CREATE FUNCTION check_settings() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN \
     ASSERT current_setting('synchronous_commit') = 'on' AND current_setting('transaction_isolation') = 'read committed' \
      AND current_setting('enable_seqscan') = 'off'; RETURN NULL; END $$; \
    CREATE TRIGGER check_settings AFTER INSERT OR UPDATE ON deliveries EXECUTE FUNCTION check_settings()";

/// Projects, accepts, claims and sweeps. A trigger checks the settings of the writes.
async fn use_store(db: &TestDatabase, node: &Node) {
    db.sql(REFUSE_OTHER_SETTINGS).await;

    let projection = PgBreakerProjection::new(db.secret(), 1, Arc::new(RealClock)).unwrap();
    projection.finish(Some(Vec::new()), 1, deadline()).await.unwrap();

    node.accept(node.keyed_message("key")).await.unwrap();
    assert_eq!(node.claim("target", 1).await.len(), 1);
    node.store.sweep(&|_| true, LEASE, 10, deadline()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_direct_connection_overrides_the_defaults_of_the_server() {
    let db = TestDatabase::migrated().await;
    db.sql(UNSUITABLE_DEFAULTS).await;

    let node = Node::start(&db.url, 1);
    use_store(&db, &node).await;
    node.stop().await;

    assert!(!probe(db.secret(), deadline()).await.unwrap().pooled);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_one_session_of_a_pooler_keeps_no_setting_and_no_lock_of_the_hub() {
    let server = Server::launch_with(Kind::PostgresHa, &["-c", "synchronous_commit=off"]).await.unwrap();
    server.exec(&["ha", "pooler", "default_pool_size=1"]).await.unwrap();
    let db = TestDatabase { url: server.url() };
    let session = server.sql("SELECT pg_backend_pid()").await.unwrap();

    prepare(db.secret(), deadline()).await.unwrap();
    let node = Node::start(&db.url, 1);
    use_store(&db, &node).await;
    assert!(probe(db.secret(), deadline()).await.unwrap().pooled);

    let settings = "SELECT name FROM pg_settings WHERE source = 'session' \
        AND name NOT IN ('application_name', 'client_encoding', 'DateStyle', 'TimeZone')";
    assert_eq!(server.sql(settings).await.unwrap(), "");
    assert_eq!(server.sql("SELECT count(*) FROM pg_locks WHERE locktype = 'advisory'").await.unwrap(), "0");
    assert_eq!(server.sql("SELECT pg_backend_pid()").await.unwrap(), session);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pooler_without_prepared_statements_is_refused_unless_it_pools_sessions() {
    let server = Server::launch(Kind::PostgresHa).await.unwrap();
    server.exec(&["ha", "pooler", "max_prepared_statements=0"]).await.unwrap();
    let url = TestDatabase { url: server.url() }.secret();

    assert!(matches!(probe(&url, deadline()).await, Err(SetupError::PreparedStatements(_))));
    assert!(matches!(prepare(&url, deadline()).await, Err(SetupError::PreparedStatements(_))));

    server.exec(&["ha", "pooler", "pool_mode=session"]).await.unwrap();
    server
        .exec(&["psql", "-U", "message_hub", "-c", "RECONNECT", "-c", "WAIT_CLOSE", "pgbouncer"])
        .await
        .unwrap();
    prepare(&url, deadline()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_repeat_is_not_acknowledged_while_the_synchronous_standby_may_lack_its_message() {
    let server = Server::launch(Kind::PostgresHa).await.unwrap();
    let db = TestDatabase { url: server.url() };
    prepare(db.secret(), deadline()).await.unwrap();
    let node = Node::start(&db.url, 1);

    // Visible on the primary alone, as after a restart during the wait for the standby.
    server.exec(&["ha", "stop-standby"]).await.unwrap();
    let message = node.message("target");
    node.accept(message.clone()).await.unwrap();
    db.sql("ALTER SYSTEM SET synchronous_standby_names = standby").await;
    db.sql("SELECT pg_reload_conf()").await;
    // The checkpointer publishes the setting.
    db.sql("CHECKPOINT").await;
    wait_until("the setting is in force", || async {
        server.sql("SHOW synchronous_standby_names").await.unwrap() == "standby"
    })
    .await;

    assert!(node.accept_within(message, Duration::from_secs(2)).await.is_err());
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_server_that_refuses_its_wal_position_still_names_the_database() {
    let db = TestDatabase::migrated().await;
    let before = position(db.secret(), deadline()).await.unwrap();
    db.sql("ALTER FUNCTION pg_current_wal_lsn RENAME TO unavailable").await;

    let after = position(db.secret(), deadline()).await.unwrap();

    assert!(before.wal.is_some());
    assert_eq!((after.id, after.wal), (before.id, None));
}
