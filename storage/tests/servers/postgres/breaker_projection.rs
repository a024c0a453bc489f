//! Runs the conformance suite of the breaker projection.

use std::sync::Arc;
use std::time::Duration;

use hub_core::port::{BreakerProjection, Clock};
use hub_core::time::Timestamp;
use hub_storage::postgres::PgBreakerProjection;
use hub_storage::suite::ManualClock;
use hub_storage::suite::projections::{
    ExternalOp, ProjectedBreaker, ProjectionHarness, breaker_snapshot, cases,
};
use sqlx::{Connection, Executor, PgConnection, Row};

use super::harness::TestDatabase;

async fn read_rows(url: String) -> Vec<ProjectedBreaker> {
    let mut connection = PgConnection::connect(&url).await.unwrap();
    let query = "SELECT service_name, state, (metadata->>'epoch')::int8, metadata->>'reason', \
          (extract(epoch FROM last_failure_time) * 1000)::int8 FROM circuit_breaker_state \
         WHERE failure_count = 7 AND reset_timeout = 60 AND failure_threshold = 5 AND last_success_time IS NULL ORDER BY 1";
    let rows = sqlx::query(query).fetch_all(&mut connection).await.unwrap();
    let found = |row: &sqlx::postgres::PgRow| ProjectedBreaker {
        service: row.get(0),
        state: row.get(1),
        epoch: u64::try_from(row.get::<i64, _>(2)).unwrap(),
        reason: row.get(3),
        last_failure: Timestamp::from_millis(row.get(4)),
    };
    rows.iter().map(found).collect()
}

/// Runs a statement as another program.
fn external_statement(url: &str, statement: &'static str) -> Arc<dyn Fn() -> ExternalOp<()> + Send + Sync> {
    let url = url.to_owned();
    Arc::new(move || {
        let db = TestDatabase { url: url.clone() };
        Box::pin(async move {
            db.sql(statement).await;
            Ok(())
        })
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn copies_in_postgres_pass_every_case() {
    let db = TestDatabase::with_manual_clock().await;
    let of = |generation| {
        PgBreakerProjection::new(db.secret(), generation, Arc::new(ManualClock::default())).unwrap()
    };
    let cases = cases();
    for case in &cases {
        db.sql("TRUNCATE circuit_breaker_state").await;
        let reader = db.url.clone();
        let kept = ProjectionHarness {
            projections: Arc::new(of(1)),
            after_recovery: Arc::new(of(2)),
            read_all: Arc::new(move || {
                let url = reader.clone();
                Box::pin(async move { Ok(read_rows(url).await) })
            }),
            corrupt: external_statement(&db.url, "UPDATE circuit_breaker_state SET state = 'half_open'"),
            wipe: external_statement(&db.url, "TRUNCATE circuit_breaker_state"),
        };
        if let Err(failure) = (case.run)(&kept).await {
            panic!("{}: {failure}", case.name);
        }
    }
    println!("{} cases of the copies of breakers on PostgreSQL", cases.len());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_locked_table_delays_the_projection_only_briefly() {
    let db = TestDatabase::with_manual_clock().await;
    let copies = PgBreakerProjection::new(db.secret(), 1, Arc::new(ManualClock::default())).unwrap();
    let deadline = || ManualClock::default().instant() + Duration::from_secs(60);
    let one = || vec![breaker_snapshot("a".parse().unwrap(), 5, true)];
    let mut outsider = db.connect().await;
    outsider.execute("BEGIN; LOCK TABLE circuit_breaker_state").await.unwrap();
    let error = copies.write(one(), 10, deadline()).await.unwrap_err().to_string();
    assert!(error.contains("lock timeout"), "{error}");
    outsider.execute("COMMIT").await.unwrap();
    copies.write(one(), 10, deadline()).await.unwrap();
    copies.finish(None, 10, deadline()).await.unwrap();
    assert!(copies.is_intact(1, 10, deadline()).await.unwrap());
}

/// The projection has been restored from a backup.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_projection_that_was_restored_from_a_backup_is_detected() {
    let db = TestDatabase::with_manual_clock().await;
    let copies = PgBreakerProjection::new(db.secret(), 1, Arc::new(ManualClock::default())).unwrap();
    let deadline = || ManualClock::default().instant() + Duration::from_secs(60);
    copies.write(vec![breaker_snapshot("a".parse().unwrap(), 5, true)], 10, deadline()).await.unwrap();
    db.sql("CREATE TABLE backup AS TABLE circuit_breaker_state").await;
    copies.write(vec![breaker_snapshot("a".parse().unwrap(), 6, false)], 11, deadline()).await.unwrap();
    copies.finish(None, 11, deadline()).await.unwrap();
    assert!(copies.is_intact(1, 11, deadline()).await.unwrap());
    db.sql("TRUNCATE circuit_breaker_state; INSERT INTO circuit_breaker_state TABLE backup").await;
    assert!(!copies.is_intact(1, 11, deadline()).await.unwrap());
}
