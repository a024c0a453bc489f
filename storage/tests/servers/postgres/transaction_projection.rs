//! Tests of the transaction projection: its rows are written once per state and never replaced by older ones,
//! and open ones are removed when the transaction no longer exists.

use std::sync::Arc;
use std::time::Duration;

use hub_core::port::{Clock, TransactionProjection as _};
use hub_core::transaction::{Phase, Transaction};
use hub_storage::postgres::PgTransactionProjection;
use hub_storage::suite::{ManualClock, ended_transaction};
use sqlx::Row;

use super::harness::{TestDatabase, advance, deadline};

const DAY: Duration = Duration::from_secs(24 * 3600);

fn open(number: u64, version: u64) -> Arc<Transaction> {
    let at = ManualClock::default().now();
    let phase = Phase::Active { until: at.plus(DAY) };
    Arc::new(Transaction {
        phase,
        version,
        metadata: None,
        ..(*ended_transaction(number, at, 0).unwrap()).clone()
    })
}

/// Number, status and version of each row.
async fn projected_rows(db: &TestDatabase) -> Vec<(i64, String, i64)> {
    let query = "SELECT ('x' || left(replace(id::text, '-', ''), 12))::bit(48)::bigint, status, version \
         FROM transactions ORDER BY id";
    let rows = sqlx::query(query).fetch_all(&mut db.connect().await).await.unwrap();
    rows.iter().map(|row| (row.get(0), row.get(1), row.get(2))).collect()
}

fn projection(db: &TestDatabase, generation: u64) -> PgTransactionProjection {
    PgTransactionProjection::new(db.secret(), generation, Arc::new(ManualClock::default())).unwrap()
}

fn one(number: i64, status: &str, version: i64) -> (i64, String, i64) {
    (number, status.to_owned(), version)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_projection_has_every_field_of_a_transaction() {
    let db = TestDatabase::with_manual_clock().await;
    let now = ManualClock::default().now();
    projection(&db, 1)
        .write(vec![ended_transaction(5, now, 2).unwrap(), open(6, 1)], 10, deadline())
        .await
        .unwrap();
    let whole = "SELECT count(*) FROM transactions WHERE status = 'aborted' AND outcome = 'aborted' \
         AND reason = 'rolled_back' AND jsonb_array_length(messages) = 2 AND decision_index = 5 AND epoch = 2 \
         AND expires_at IS NULL AND finished_at = created_at AND decided_at = hub_now() AND revision = 10 \
         AND participants @> '[{\"id\": \"b-1\", \"service\": \"bank\", \"vote\": \"prepared\", \"state\": \"done\"}]'";
    assert_eq!(db.query_i64(whole).await, 1);
    let open = "SELECT count(*) FROM transactions WHERE status = 'active' AND outcome IS NULL AND finished_at IS NULL \
         AND expires_at = hub_now() + interval '1 day' AND metadata = '{}'";
    assert_eq!(db.query_i64(open).await, 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_older_revision_does_not_replace_a_newer_row() {
    let db = TestDatabase::with_manual_clock().await;
    let now = ManualClock::default().now();
    let first = projection(&db, 1);
    let anew = projection(&db, 2);
    first.write(vec![ended_transaction(1, now, 0).unwrap(), open(2, 7)], 10, deadline()).await.unwrap();
    first.write(vec![open(1, 1), open(2, 6), open(3, 1)], 9, deadline()).await.unwrap();
    let all = [one(1, "aborted", 3), one(2, "active", 7), one(3, "active", 1)];
    assert_eq!(projected_rows(&db).await, all);
    // The log of a recovered cluster continues from an earlier index.
    anew.write(vec![open(2, 2)], 3, deadline()).await.unwrap();
    first.write(vec![open(2, 9)], 12, deadline()).await.unwrap();
    first.finish(Some(Vec::new()), 9, deadline()).await.unwrap();
    assert_eq!(projected_rows(&db).await, [one(1, "aborted", 3), one(2, "active", 2)]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn vanished_transactions_are_removed_and_ended_ones_stay_for_a_week() {
    let db = TestDatabase::with_manual_clock().await;
    let clock = ManualClock::default();
    let copies = projection(&db, 1);
    let all = vec![ended_transaction(1, clock.now(), 0).unwrap(), open(2, 1), open(3, 1)];
    copies.write(all, 10, deadline()).await.unwrap();
    copies.finish(Some(vec![open(3, 1).id]), 10, deadline()).await.unwrap();
    assert_eq!(projected_rows(&db).await, [one(1, "aborted", 3), one(3, "active", 1)]);
    advance(&db, &clock, 7 * DAY).await;
    copies.finish(None, 10, deadline()).await.unwrap();
    assert_eq!(projected_rows(&db).await.len(), 2, "not yet");
    advance(&db, &clock, Duration::from_secs(1)).await;
    copies.finish(None, 10, deadline()).await.unwrap();
    assert_eq!(projected_rows(&db).await, [one(3, "active", 1)]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_projection_that_has_lost_rows_is_detected() {
    let db = TestDatabase::with_manual_clock().await;
    let now = ManualClock::default().now();
    let copies = projection(&db, 1);
    let intact = async |count, revision| copies.is_intact(count, revision, deadline()).await.unwrap();
    assert!(intact(0, 0).await, "nothing was written");
    copies.write(vec![open(1, 1), ended_transaction(2, now, 0).unwrap()], 10, deadline()).await.unwrap();
    assert!(intact(1, 10).await);
    db.sql("CREATE TABLE backup AS TABLE transactions").await;
    copies.write(vec![ended_transaction(1, now, 0).unwrap()], 11, deadline()).await.unwrap();
    assert!(intact(0, 11).await);
    db.sql("TRUNCATE transactions").await;
    assert!(!intact(0, 11).await, "all is gone");
    db.sql("INSERT INTO transactions TABLE backup").await;
    assert!(!intact(0, 11).await, "as it was in a backup");
    copies.write(vec![ended_transaction(1, now, 0).unwrap()], 11, deadline()).await.unwrap();
    assert!(intact(0, 11).await, "written again");
    db.sql("UPDATE transactions SET status = 'active', revision = 20 WHERE revision = 10").await;
    assert!(intact(0, 11).await, "what a later leader writes is no loss");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rows_that_the_hub_removed_do_not_count_as_lost() {
    let db = TestDatabase::with_manual_clock().await;
    let copies = projection(&db, 1);
    copies.write(vec![open(1, 1)], 10, deadline()).await.unwrap();
    copies.finish(Some(Vec::new()), 11, deadline()).await.unwrap();
    assert!(projected_rows(&db).await.is_empty());
    assert!(copies.is_intact(0, 11, deadline()).await.unwrap());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_thousand_transactions_are_projected_at_once() {
    let db = TestDatabase::with_manual_clock().await;
    let copies = projection(&db, 1);
    copies.write((1..=1_000).map(|number| open(number, 1)).collect(), 10, deadline()).await.unwrap();
    assert!(copies.is_intact(1_000, 10, deadline()).await.unwrap());
}
