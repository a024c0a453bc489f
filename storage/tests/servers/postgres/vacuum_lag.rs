//! The query behind the metric of how far open transactions hold back vacuum.

use hub_storage::postgres::internals::VACUUM_LAG;
use hub_test_servers::{Kind, Namespace};
use sqlx::{Connection, Executor, PgConnection};

async fn lag(connection: &mut PgConnection) -> i64 {
    sqlx::query_scalar(VACUUM_LAG).fetch_one(connection).await.unwrap()
}

#[tokio::test]
async fn an_open_transaction_holds_back_vacuum_until_it_ends() {
    let namespace = Namespace::on_shared(Kind::Postgres).await.unwrap();
    let mut forgotten = PgConnection::connect(namespace.url()).await.unwrap();
    let mut other = PgConnection::connect(namespace.url()).await.unwrap();
    for begin in ["BEGIN; SELECT txid_current()", "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1"] {
        assert_eq!(lag(&mut other).await, 0);
        forgotten.execute(begin).await.unwrap();
        for _ in 0..10 {
            other.execute("SELECT txid_current()").await.unwrap();
        }
        assert!(lag(&mut other).await >= 10, "{begin}");
        forgotten.execute("ROLLBACK").await.unwrap();
    }
}
