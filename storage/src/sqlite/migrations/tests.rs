//! The databases of all releases are adopted and upgraded, and stay usable for the last release.

use std::collections::BTreeSet;

use sqlx::AssertSqlSafe;

use super::*;
use crate::migration::tests::{assert_allows_the_last_release, assert_checksums, assert_lists_every_file};
use crate::sqlite::backup;

/// The folders in `tests/golden`, each with the `user_version` of its schema. Each release adds its schema
/// there.
const RELEASES: [(&str, i64); 6] =
    [("0.1.0", 4), ("0.2.0", 4), ("0.3.0", 5), ("0.4.0", 6), ("0.5.0", 7), ("0.6.0", 7)];

/// One row for each table, column and index. Columns are in the order in which they were added, which does
/// not matter.
const DESCRIBE: &str = "SELECT concat_ws(' ', 'table', name, wr, strict) FROM pragma_table_list WHERE schema = 'main' \
     UNION ALL SELECT concat_ws(' ', 'column', t.name, c.name, c.type, c.\"notnull\", c.dflt_value, c.pk) \
      FROM sqlite_schema t, pragma_table_info(t.name) c WHERE t.type = 'table' \
     UNION ALL SELECT coalesce(sql, name) FROM sqlite_schema WHERE type <> 'table' \
     UNION ALL SELECT concat_ws(' ', 'header', application_id, user_version) FROM pragma_application_id, pragma_user_version";

fn all() -> impl Iterator<Item = &'static Migration> {
    MIGRATIONS.iter().map(|(_, migration)| migration)
}

async fn execute(connection: &mut SqliteConnection, sql: &str) {
    sqlx::raw_sql(AssertSqlSafe(sql)).execute(connection).await.unwrap();
}

async fn empty_database() -> SqliteConnection {
    SqliteConnection::connect("sqlite::memory:").await.unwrap()
}

async fn new_database() -> SqliteConnection {
    let mut connection = empty_database().await;
    apply_pending(&mut connection).await.unwrap();
    connection
}

async fn released_database(release: &str) -> SqliteConnection {
    let path = format!("{}/tests/golden/{release}/sqlite_schema.sql", env!("CARGO_MANIFEST_DIR"));
    let mut connection = empty_database().await;
    execute(&mut connection, &std::fs::read_to_string(path).unwrap()).await;
    connection
}

async fn apply_those_of_the_log(connection: &mut SqliteConnection) {
    for (_, migration) in MIGRATIONS.iter().filter(|(applied, _)| *applied == Applied::ByLog) {
        ensure(connection, migration).await.unwrap();
    }
}

async fn describe(connection: &mut SqliteConnection) -> BTreeSet<String> {
    sqlx::query_scalar(DESCRIBE).fetch_all(connection).await.unwrap().into_iter().collect()
}

#[test]
fn every_file_is_listed_in_order() {
    assert_lists_every_file("sqlite", all());
}

#[tokio::test]
async fn every_table_has_a_rule_for_a_backup_without_history() {
    let mut connection = new_database().await;
    apply_those_of_the_log(&mut connection).await;

    let select = sqlx::query_scalar(
        "SELECT name FROM sqlite_schema WHERE type = 'table' AND name NOT LIKE 'sqlite%' ORDER BY name",
    );
    let tables: Vec<String> = select.fetch_all(&mut connection).await.unwrap();

    let listed: Vec<&str> = backup::TABLES.iter().map(|(name, _)| *name).collect();
    assert_eq!(tables, listed, "say in `backup::TABLES` which rows of each table a backup keeps");
}

#[test]
fn every_migration_that_is_applied_at_open_lets_the_last_release_run() {
    for (_, migration) in MIGRATIONS.iter().filter(|(applied, _)| *applied == Applied::AtOpen) {
        assert_allows_the_last_release(migration);
    }
}

#[test]
fn released_migrations_are_unchanged() {
    #[rustfmt::skip]
    let released = [
        0x6653_c6d0, 0xd8f6_2bf3, 0x1d6b_abc6, 0xd745_1b21, 0x29b4_9a94, 0xa833_83f8,
        0x3fbe_f0c6, 0xb8f8_4375, 0xa935_a5bc, 0xf83a_fe2c, 0xc286_325b, 0x677b_db47,
        0x8bf5_ff36,
    ];
    assert_checksums(all(), &released);
}

#[tokio::test]
async fn the_database_of_each_release_is_upgraded_to_the_schema_of_a_new_one() {
    let mut new = new_database().await;
    apply_those_of_the_log(&mut new).await;

    for (release, _) in RELEASES {
        let mut upgraded = released_database(release).await;
        apply_pending(&mut upgraded).await.unwrap();
        apply_those_of_the_log(&mut upgraded).await;

        assert_eq!(describe(&mut upgraded).await, describe(&mut new).await, "{release}");
        assert_eq!(read_records(&mut upgraded).await.unwrap().len(), MIGRATIONS.len(), "{release}");
    }
}

#[tokio::test]
async fn a_new_database_gets_the_whole_schema_of_the_last_release() {
    let [.., (last_release, _)] = RELEASES;
    let released = describe(&mut released_database(last_release).await).await;

    let mut new = new_database().await;
    apply_those_of_the_log(&mut new).await;

    assert_eq!(&released - &describe(&mut new).await, BTreeSet::new());
}

/// The replicas' hash begins with `0006_retention`, so all replicas must apply it at the same entry.
#[tokio::test]
async fn opening_a_database_applies_no_migration_of_the_log() {
    assert_eq!(user_version(&mut new_database().await).await.unwrap(), 4);

    for (release, version) in RELEASES {
        let mut connection = released_database(release).await;
        apply_pending(&mut connection).await.unwrap();

        assert_eq!(user_version(&mut connection).await.unwrap(), version, "{release}");
        let recorded = read_records(&mut connection).await.unwrap();
        assert_eq!(recorded.into_iter().filter(|number| *number <= 7).max(), Some(version), "{release}");
    }
}

#[tokio::test]
async fn a_migration_that_the_last_release_applied_after_a_rollback_is_recorded_and_not_repeated() {
    let mut connection = new_database().await;
    execute(&mut connection, RETENTION.sql).await;

    apply_pending(&mut connection).await.unwrap();
    assert!(read_records(&mut connection).await.unwrap().contains(&RETENTION.number()));

    ensure(&mut connection, &ORDERING_MARK).await.unwrap();
    assert_eq!(user_version(&mut connection).await.unwrap(), 6);
}

#[tokio::test]
async fn opening_a_database_that_is_up_to_date_writes_nothing() {
    let mut connection = new_database().await;
    execute(&mut connection, "PRAGMA query_only = on").await;

    apply_pending(&mut connection).await.unwrap();
}

#[tokio::test]
async fn an_upgrade_that_fails_halfway_changes_nothing() {
    let mut connection = released_database("0.1.0").await;
    execute(&mut connection, "CREATE INDEX deliveries_key ON deliveries (target)").await;
    let before = describe(&mut connection).await;

    let error = apply_pending(&mut connection).await.unwrap_err();

    assert!(format!("{error:?}").contains("deliveries_key already exists"), "{error:?}");
    assert_eq!(describe(&mut connection).await, before);
}

#[tokio::test]
async fn a_newer_migration_that_allows_this_version_is_accepted() {
    let mut connection = new_database().await;
    let version = env!("CARGO_PKG_VERSION");
    execute(
        &mut connection,
        &format!("INSERT INTO message_hub_migrations VALUES (900, '0900_new', '{version}')"),
    )
    .await;

    apply_pending(&mut connection).await.unwrap();
}

#[tokio::test]
async fn a_newer_migration_that_needs_a_newer_version_is_refused_with_that_version() {
    let mut connection = new_database().await;
    execute(&mut connection, "INSERT INTO message_hub_migrations VALUES (900, '0900_new', '99.0.0')").await;

    let error = apply_pending(&mut connection).await.unwrap_err();

    assert!(error.to_string().contains("0900_new needs message-hub 99.0.0"), "{error}");
}
