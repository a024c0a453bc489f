//! The databases of all releases are adopted and upgraded, also beside nodes of other versions and after a
//! crash.

use std::collections::BTreeSet;

use hub_storage::postgres::{SetupError, prepare, probe};
use sqlx::{AssertSqlSafe, Executor as _, PgConnection};

use super::harness::{Node, TestDatabase, deadline, wait_until};
use super::ordering::deliver_head;
use super::setup::unprivileged_user;

/// The folders in `tests/golden`, each with the number of migrations that its schema has.
const RELEASES: [(&str, i64); 6] =
    [("0.1.0", 9), ("0.2.0", 9), ("0.3.0", 13), ("0.4.0", 16), ("0.5.0", 16), ("0.6.0", 19)];
const LAST_RELEASE: &str = RELEASES[RELEASES.len() - 1].0;
/// How many migrations a version up to 0.5 may have applied without a record.
const UNRECORDED: i64 = 16;

const COUNT_RECORDS: &str = "SELECT count(*) FROM message_hub_migrations";
const WAITING_SESSIONS: &str = "pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock' AND wait_event = 'relation'";

fn read(path: &str) -> String {
    std::fs::read_to_string(format!("{}/{path}", env!("CARGO_MANIFEST_DIR"))).unwrap()
}

fn released_schema(release: &str) -> String {
    read(&format!("tests/golden/{release}/postgres_schema.sql"))
}

async fn released_database(release: &str) -> TestDatabase {
    let db = TestDatabase::empty().await;
    db.sql(&released_schema(release)).await;
    db
}

/// A complete schema, with no record of what the versions up to 0.5 apply.
async fn database_without_records() -> TestDatabase {
    let db = TestDatabase::migrated().await;
    db.sql(&format!("DELETE FROM message_hub_migrations WHERE number <= {UNRECORDED}")).await;
    db
}

fn migration_count() -> i64 {
    std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../migrations/postgres")).unwrap().count() as i64
}

/// Returns how many migrations it has applied.
async fn migrate(db: &TestDatabase) -> i64 {
    prepare(db.secret(), deadline()).await.unwrap().applied_migrations as i64
}

async fn describe(db: &TestDatabase) -> BTreeSet<String> {
    let query = sqlx::query_scalar(include_str!("describe_schema.sql"));
    query.fetch_all(&mut db.connect().await).await.unwrap().into_iter().collect()
}

#[track_caller]
fn assert_same(found: &BTreeSet<String>, expected: &BTreeSet<String>, case: &str) {
    let (extra, missing) = (Vec::from_iter(found - expected), Vec::from_iter(expected - found));
    assert!(extra.is_empty() && missing.is_empty(), "{case}: extra {extra:#?}, missing {missing:#?}");
}

/// Holds the lock that a write takes on these tables, until the result is dropped.
async fn begin_write(db: &TestDatabase, tables: &str) -> PgConnection {
    let mut writer = db.connect().await;
    writer.execute(AssertSqlSafe(format!("BEGIN; LOCK {tables} IN ROW EXCLUSIVE MODE"))).await.unwrap();
    writer
}

/// A database of 0.2 whose upgrade lost its connection in the migration of `deliveries`.
async fn interrupted_upgrade() -> TestDatabase {
    let db = released_database("0.2.0").await;
    let _writer = begin_write(&db, "deliveries").await;

    let terminate = format!("SELECT count(pg_terminate_backend(pid)) FROM {WAITING_SESSIONS}");
    let kill =
        wait_until("the waiting migration is killed", || async { db.query_i64(&terminate).await == 1 });
    let (prepared, ()) = tokio::join!(prepare(db.secret(), deadline()), kill);

    assert!(!prepared.unwrap_err().is_permanent());
    assert_eq!(db.query_i64(COUNT_RECORDS).await, 11);
    db
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_database_of_each_release_is_upgraded_to_the_schema_of_a_new_one() {
    let new = describe(&TestDatabase::migrated().await).await;

    for (release, applied) in RELEASES {
        let db = released_database(release).await;
        let announced = probe(db.secret(), deadline()).await.unwrap().pending_migrations;

        let pending = migration_count() - applied;
        assert_eq!((announced as i64, migrate(&db).await), (pending, pending), "{release}");
        assert_same(&describe(&db).await, &new, release);
        assert_eq!(db.query_i64(COUNT_RECORDS).await, migration_count(), "{release}");
    }
}

/// That includes the rows of `_sqlx_migrations`, by which 0.6 recognises a database.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_database_has_the_whole_schema_of_the_last_release() {
    let released = describe(&released_database(LAST_RELEASE).await).await;

    let mut new = describe(&TestDatabase::migrated().await).await;

    new.retain(|part| released.contains(part) || part.starts_with("sqlx "));
    assert_same(&new, &released, LAST_RELEASE);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_database_is_recognised_without_the_table_of_sqlx() {
    let db = TestDatabase::migrated().await;
    db.sql("DROP TABLE _sqlx_migrations").await;

    assert_eq!(probe(db.secret(), deadline()).await.unwrap().pending_migrations, 0);
    assert_eq!(migrate(&db).await, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_database_is_adopted_without_waiting_for_open_writes() {
    let db = database_without_records().await;
    let _writer = begin_write(&db, "messages, deliveries, held, transactions, circuit_breaker_state").await;

    assert_eq!(migrate(&db).await, 0);
    assert_eq!(db.query_i64(COUNT_RECORDS).await, migration_count());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_complete_schema_needs_no_record_on_a_read_only_server() {
    let db = database_without_records().await;
    let name = db.url.rsplit_once('/').unwrap().1;
    db.sql(&format!("ALTER DATABASE {name} SET default_transaction_read_only = on")).await;

    assert_eq!(migrate(&db).await, 0);
    assert_eq!(db.query_i64(COUNT_RECORDS).await, migration_count() - UNRECORDED);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_user_that_does_not_own_a_complete_schema_uses_it_and_records_nothing() {
    let db = database_without_records().await;
    let user = unprivileged_user(&db).await;

    assert_eq!(migrate(&user).await, 0);
    assert_eq!(db.query_i64(COUNT_RECORDS).await, migration_count() - UNRECORDED);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_user_that_cannot_add_columns_is_told_to_migrate_and_needs_no_new_grant() {
    let db = released_database("0.2.0").await;
    let user = unprivileged_user(&db).await;
    let error = prepare(user.secret(), deadline()).await.unwrap_err();
    assert!(error.is_permanent() && error.to_string().contains("message-hub migrate"), "{error}");

    migrate(&db).await;

    assert_eq!(migrate(&user).await, 0);
    let node = Node::start(&user.url, 1);
    deliver_head(&node, node.accept(node.keyed_message("key")).await.unwrap().id).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_owner_of_the_tables_can_record_migrations_after_a_superuser_has_adopted_them() {
    let db = TestDatabase::empty().await;
    let owner = unprivileged_user(&db).await;
    db.sql("GRANT CREATE ON SCHEMA public TO PUBLIC").await;
    owner.sql(&released_schema("0.5.0")).await;
    migrate(&db).await;
    db.sql("DELETE FROM message_hub_migrations WHERE number = 16").await;

    migrate(&owner).await;

    assert_eq!(db.query_i64(COUNT_RECORDS).await, migration_count());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn migrations_go_into_the_schema_of_the_tables_whatever_the_search_path() {
    let db = released_database("0.2.0").await;
    db.sql("CREATE SCHEMA other").await;

    migrate(&TestDatabase { url: format!("{}?options=-csearch_path%3Dother,public", db.url) }).await;

    assert_same(&describe(&db).await, &describe(&TestDatabase::migrated().await).await, "public");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_that_start_together_apply_each_migration_once() {
    let db = TestDatabase::empty().await;

    let applied = futures::future::join_all((0..4).map(|_| migrate(&db))).await;

    assert_eq!(applied.iter().sum::<i64>(), migration_count());
    assert_eq!(migrate(&db).await, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_migration_that_waits_for_a_table_lets_writes_pass_and_tries_again() {
    let db = released_database("0.2.0").await;
    let long_writer = begin_write(&db, "deliveries").await;

    let write = async {
        let waiting = format!("SELECT count(*) FROM {WAITING_SESSIONS}");
        wait_until("the migration waits for the table", || async { db.query_i64(&waiting).await == 1 }).await;
        // It queues behind the migration, so it ends only if the migration gives up its place.
        db.sql("SET lock_timeout = '30s'; DELETE FROM deliveries").await;
        drop(long_writer);
    };
    tokio::join!(migrate(&db), write);

    assert_eq!(db.query_i64(COUNT_RECORDS).await, migration_count());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_interrupted_upgrade_goes_on_with_the_migration_that_failed() {
    let db = interrupted_upgrade().await;

    assert_eq!(migrate(&db).await, migration_count() - 11);
    assert_same(&describe(&db).await, &describe(&TestDatabase::migrated().await).await, "resumed");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn migrations_that_an_older_node_applied_after_an_interrupted_upgrade_are_not_repeated() {
    let db = interrupted_upgrade().await;
    for name in ["0012_ordering_deliveries", "0013_markers_and_key_locks"] {
        db.sql(&read(&format!("../migrations/postgres/{name}.sql"))).await;
    }

    assert_eq!(migrate(&db).await, migration_count() - 13);
    assert_eq!(db.query_i64(COUNT_RECORDS).await, migration_count());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_newer_migration_that_allows_this_version_is_accepted() {
    let db = TestDatabase::migrated().await;
    let version = env!("CARGO_PKG_VERSION");
    db.sql(&format!("INSERT INTO message_hub_migrations VALUES (900, '0900_new', '{version}')")).await;

    assert_eq!(migrate(&db).await, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_newer_migration_that_needs_a_newer_version_is_refused_with_that_version() {
    let db = TestDatabase::migrated().await;
    db.sql("INSERT INTO message_hub_migrations VALUES (900, '0900_new', '99.0.0')").await;

    let examined = probe(db.secret(), deadline()).await.unwrap_err();
    let migrated = prepare(db.secret(), deadline()).await.unwrap_err();

    for error in [examined, migrated] {
        assert!(matches!(error, SetupError::Incompatible(_)) && error.is_permanent(), "{error}");
        assert!(error.to_string().contains("0900_new needs message-hub 99.0.0"), "{error}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unknown_migration_in_the_table_of_sqlx_is_refused() {
    let db = TestDatabase::migrated().await;
    db.sql(
        "INSERT INTO _sqlx_migrations (version, description, success, checksum, execution_time) \
         VALUES (9000, 'of the future', true, '', 0)",
    )
    .await;

    let error = prepare(db.secret(), deadline()).await.unwrap_err();

    assert!(matches!(error, SetupError::SchemaTooNew { found: 9_000, .. }), "{error}");
    assert!(error.is_permanent());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_upgrade_fills_the_columns_for_reports_in_existing_rows() {
    let db = released_database("0.1.0").await;
    let begin = "INSERT INTO transactions (id, status, created_at, expires_at) VALUES (gen_random_uuid(), 'active', now(), now())";
    db.sql(begin).await;
    db.sql("INSERT INTO circuit_breaker_state (service_name, state) VALUES ('a', 'open'), ('b', 'open')")
        .await;

    migrate(&db).await;
    db.sql(begin).await;

    assert_eq!(db.query_i64("SELECT count(DISTINCT id) FROM circuit_breaker_state").await, 2);
    assert_eq!(db.query_i64("SELECT count(*) FROM transactions WHERE timeout_at = expires_at").await, 2);
}
