//! Which connection of the pool runs a statement, directly and behind PgBouncer.

use hub_storage::postgres::internals::TestPool;
use hub_storage::postgres::prepare;
use hub_test_servers::{Kind, Namespace, Server};
use secrecy::SecretString;

use super::harness::deadline;

#[tokio::test]
async fn reads_leave_the_connection_for_new_messages_alone() {
    let namespace = Namespace::on_shared(Kind::Postgres).await.unwrap();
    let url = SecretString::from(namespace.url().to_owned());
    let pool = TestPool::new(&url, 3).unwrap();
    prepare(&url, deadline()).await.unwrap();

    let backend = "SELECT pg_backend_pid()::text";
    let first = pool.accept(backend).await.unwrap();
    assert_ne!(pool.read(backend).await.unwrap(), first);
    assert_eq!(pool.accept(backend).await.unwrap(), first);
}

#[tokio::test]
async fn no_statement_of_another_connection_runs_when_a_pooler_stops_renaming_them() {
    let server = Server::launch(Kind::PostgresHa).await.unwrap();
    server.exec(&["ha", "pooler", "default_pool_size=1"]).await.unwrap();
    let url = SecretString::from(server.url());
    let [one, other] = [(); 2].map(|()| TestPool::new(&url, 1).unwrap());
    prepare(&url, deadline()).await.unwrap();
    assert_eq!(one.work("SELECT 'one'").await.unwrap(), "one");

    server.exec(&["ha", "pooler", "max_prepared_statements=0"]).await.unwrap();
    assert_eq!(other.work("SELECT 'other'").await.unwrap(), "other");
    let third = "SELECT statement FROM pg_prepared_statements WHERE name = 'sqlx_s_3'";
    assert_eq!(server.sql(third).await.unwrap(), "SELECT 'other'", "both connections use this name");
    assert_eq!(one.work("SELECT 'one'").await.unwrap(), "one", "on a new connection, in a new session");

    server.exec(&["ha", "pooler", "max_prepared_statements=200"]).await.unwrap();
    assert_eq!(other.work("SELECT 'other'").await.unwrap(), "other");
}
