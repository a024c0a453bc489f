//! Databases that cannot be used are refused with a reason, and the others are made ready.

use std::time::Duration;

use hub_core::message::NewMessage;
use hub_storage::postgres::{SetupError, prepare, probe};
use secrecy::SecretString;
use sqlx::{AssertSqlSafe, Executor as _};
use tokio::io::AsyncReadExt;
use tokio::net::TcpListener;

use super::harness::{Node, TestDatabase, deadline, wait_until};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_database_has_partitions_for_today_and_a_week() {
    let db = TestDatabase::migrated().await;

    assert_eq!(db.query_i64(COUNT_UPCOMING_PARTITIONS).await, 8);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_status_view_shows_the_current_state_of_an_open_message() {
    let db = TestDatabase::migrated().await;
    let node = Node::start(&db.url, 1);
    node.accept(node.message("target")).await.unwrap();
    db.sql(
        "UPDATE deliveries SET status = 'retrying', retry_count = 3, error_message = 'target answered 500', \
         owner = NULL, claimed_at = NULL, lease_end = NULL",
    )
    .await;
    let told = "SELECT count(*) FROM message_status WHERE status = 'retrying' AND retry_count = 3 \
         AND error_message = 'target answered 500' AND next_attempt_at IS NOT NULL";
    assert_eq!(db.query_i64(told).await, 1);
    node.stop().await;
    let commented = "SELECT count(*) FROM pg_description d JOIN pg_attribute a ON (a.attrelid, a.attnum) = (d.objoid, d.objsubid) \
         WHERE d.objoid = 'messages'::regclass AND a.attname IN ('status', 'retry_count', 'error_message')";
    assert_eq!(db.query_i64(commented).await, 3);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wrong_login_is_a_permanent_error_and_an_unreachable_server_is_not() {
    let db = TestDatabase::empty().await;
    let (server, name) = db.url.rsplit_once('/').unwrap();
    let missing = SecretString::from(format!("{server}/{name}_missing"));
    let error = prepare(&missing, deadline()).await.unwrap_err();
    assert!(matches!(error, SetupError::Login { .. }) && error.is_permanent(), "{error}");
    let place = server.rsplit_once('@').unwrap().1;
    let stranger = SecretString::from(format!("postgres://stranger:nonsense@{place}/{name}"));
    let error = prepare(&stranger, deadline()).await.unwrap_err();
    assert!(matches!(error, SetupError::Login { .. }), "{error}");
    assert!(!error.to_string().contains("nonsense"), "{error}");
    let nobody = SecretString::from("postgres://hub:secret@127.0.0.1:1/hub");
    let error = prepare(&nobody, deadline()).await.unwrap_err();
    assert!(matches!(error, SetupError::Unreachable { .. }) && !error.is_permanent(), "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_missing_right_is_named() {
    let db = TestDatabase::empty().await;
    let (server, name) = db.url.rsplit_once('/').unwrap();
    let role = format!("{name}_poor");
    db.sql(&format!("CREATE ROLE {role} LOGIN PASSWORD 'poor'; REVOKE CREATE ON SCHEMA public FROM PUBLIC"))
        .await;
    let place = server.rsplit_once('@').unwrap().1;
    let poor = SecretString::from(format!("postgres://{role}:poor@{place}/{name}"));
    let error = prepare(&poor, deadline()).await.unwrap_err();
    assert!(matches!(error, SetupError::Denied(_)) && error.is_permanent(), "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_database_that_cannot_hold_every_character_is_refused() {
    let db = TestDatabase::empty().await;
    let (server, name) = db.url.rsplit_once('/').unwrap();
    db.sql(&format!("CREATE DATABASE {name}_latin ENCODING 'LATIN1' TEMPLATE template0 LOCALE 'C'")).await;
    let latin = SecretString::from(format!("{server}/{name}_latin"));
    let error = prepare(&latin, deadline()).await.unwrap_err();
    assert!(matches!(&error, SetupError::Encoding { found } if found == "LATIN1"), "{error}");
    assert!(error.is_permanent());
    let error = probe(&latin, deadline()).await.unwrap_err();
    assert!(matches!(error, SetupError::Encoding { .. }), "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_database_that_an_earlier_version_took_opens_whatever_its_encoding() {
    let db = TestDatabase::migrated().await;
    let latin =
        "UPDATE pg_database SET encoding = pg_char_to_encoding('LATIN1') WHERE datname = current_database()";
    db.sql(latin).await;
    let url = SecretString::from(db.url.clone());
    let error = probe(&url, deadline()).await.unwrap_err();
    assert!(matches!(error, SetupError::Encoding { .. }), "{error}");
    prepare(&url, deadline()).await.unwrap();
}

/// A user that may read and write the rows of the owner's tables, and no more.
pub(super) async fn unprivileged_user(db: &TestDatabase) -> TestDatabase {
    let (server, name) = db.url.rsplit_once('/').unwrap();
    let role = format!("{name}_clerk");
    db.sql(&format!(
        "CREATE ROLE {role} LOGIN PASSWORD 'clerk'; REVOKE CREATE ON SCHEMA public FROM PUBLIC; \
         GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA public TO {role}"
    ))
    .await;
    let place = server.rsplit_once('@').unwrap().1;
    TestDatabase { url: format!("postgres://{role}:clerk@{place}/{name}") }
}

const COUNT_UPCOMING_PARTITIONS: &str =
    "SELECT count(*) FROM pg_inherits WHERE inhparent = 'messages'::regclass";
/// Drops all partitions, as if a week had passed.
const DROP_ALL_PARTITIONS: &str = "DO $$ DECLARE one regclass; BEGIN FOR one IN SELECT inhrelid FROM pg_inherits \
     WHERE inhparent IN ('messages'::regclass, 'attempts'::regclass) LOOP EXECUTE format('DROP TABLE %s', one); END LOOP; END $$";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_user_without_the_right_to_create_tables_is_sufficient() {
    let db = TestDatabase::migrated().await;
    let unprivileged = unprivileged_user(&db).await;
    db.sql(DROP_ALL_PARTITIONS).await;
    assert_eq!(db.query_i64(COUNT_UPCOMING_PARTITIONS).await, 0);
    prepare(unprivileged.secret(), deadline()).await.unwrap();
    assert_eq!(db.query_i64(COUNT_UPCOMING_PARTITIONS).await, 8, "today and a week");
    let node = Node::start(&unprivileged.url, 1);
    node.accept(node.message("target")).await.unwrap();
    let report = probe(unprivileged.secret(), deadline()).await.unwrap();
    assert!(report.can_create_partitions && report.write_problem.is_none(), "{report:?}");
    assert_eq!(node.store.warning(), None);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_missing_partition_is_a_write_problem_only_if_a_node_could_not_create_it() {
    let db = TestDatabase::migrated().await;
    let unprivileged = unprivileged_user(&db).await;
    db.sql(DROP_ALL_PARTITIONS).await;

    assert_eq!(probe(unprivileged.secret(), deadline()).await.unwrap().write_problem, None);
    assert_eq!(db.query_i64(COUNT_UPCOMING_PARTITIONS).await, 0, "the examination has left one");

    db.sql("ALTER FUNCTION hub_make_partitions SECURITY INVOKER").await;
    assert!(probe(unprivileged.secret(), deadline()).await.unwrap().write_problem.is_some());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_user_that_cannot_create_partitions_causes_a_warning_at_once() {
    let db = TestDatabase::migrated().await;
    db.sql("ALTER FUNCTION hub_make_partitions SECURITY INVOKER").await;
    let unprivileged = unprivileged_user(&db).await;
    prepare(unprivileged.secret(), deadline()).await.unwrap();
    assert!(!probe(unprivileged.secret(), deadline()).await.unwrap().can_create_partitions);
    let node = Node::start(&unprivileged.url, 1);
    node.accept(node.message("target")).await.unwrap();
    let is_warned = || async { node.store.warning().is_some_and(|why| why.contains("SECURITY DEFINER")) };
    wait_until("it is told", is_warned).await;
    node.stop().await;

    // The remedy that the warning names.
    db.sql("ALTER FUNCTION hub_make_partitions SECURITY DEFINER").await;
    assert!(probe(unprivileged.secret(), deadline()).await.unwrap().can_create_partitions);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_role_that_may_insert_messages_may_change_partitions() {
    let db = TestDatabase::migrated().await;
    let user = unprivileged_user(&db).await;
    let role = format!("{}_clerk", db.url.rsplit_once('/').unwrap().1);
    let calls = ["SELECT hub_make_partitions(now(), now())", "SELECT hub_drop_partitions(now())"];
    user.sql(&calls.join(";")).await;
    db.sql(&format!("REVOKE INSERT ON messages FROM {role}")).await;
    for call in calls {
        for (login, before) in
            [(&user, "CREATE TEMP TABLE messages ()".to_owned()), (&db, format!("SET ROLE {role}"))]
        {
            let error =
                login.connect().await.execute(AssertSqlSafe(format!("{before}; {call}"))).await.unwrap_err();
            assert!(error.to_string().contains("permission denied for table messages"), "{call}: {error}");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_view_with_jsonb_finds_messages_by_their_content() {
    let db = TestDatabase::migrated().await;
    let node = Node::start(&db.url, 1);
    for content in [r#"{"a":1,"b":2}"#, r#"{"a":2}"#, r#"{"a":"\u0000"}"#] {
        node.accept(NewMessage { content: content.into(), ..node.message("target") }).await.unwrap();
    }
    node.stop().await;
    assert_eq!(db.query_i64(r#"SELECT count(*) FROM messages_jsonb WHERE content @> '{"a":1}'"#).await, 1);
}

/// A pooler refuses settings that it does not know.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_connection_begins_with_settings_that_poolers_know() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let url = SecretString::from(format!("postgres://hub:hub@127.0.0.1:{port}/hub?sslmode=disable"));
    let pooler = async {
        let (mut client, _) = listener.accept().await.unwrap();
        let length = client.read_u32().await.unwrap();
        let mut said = vec![0; length as usize - 4];
        client.read_exact(&mut said).await.unwrap();
        said
    };
    let (said, refused) = tokio::join!(pooler, prepare(&url, deadline()));
    assert!(refused.is_err(), "nobody answers");
    // After the protocol's version, names and values in turn.
    let words: Vec<_> = said[4..].split(|byte| *byte == 0).map(String::from_utf8_lossy).collect();
    let names: Vec<_> = words.iter().step_by(2).filter(|name| !name.is_empty()).collect();
    let known = ["user", "database", "client_encoding", "DateStyle", "TimeZone", "application_name"];
    assert!(!names.is_empty() && names.iter().all(|name| known.contains(&name.as_ref())), "{names:?}");
}

#[tokio::test]
async fn a_login_that_hangs_is_given_up_long_before_the_deadline_for_migrations() {
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("postgres://hub@{}/hub?sslmode=disable", silent.local_addr().unwrap()).into();
    let in_an_hour = deadline() + Duration::from_secs(3_600);

    let prepared = tokio::time::timeout_at(deadline().into(), prepare(&url, in_an_hour)).await;

    assert!(matches!(prepared, Ok(Err(SetupError::Unreachable { .. }))), "{prepared:?}");
}

const APPLICATION_MIGRATIONS: &str =
    "CREATE TABLE _sqlx_migrations AS SELECT 1::int8 AS version, true AS success";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_shared_database_that_cannot_work_is_refused_with_its_cause_and_left_unchanged() {
    for (setup, cause) in [
        (APPLICATION_MIGRATIONS, "another program: _sqlx_migrations"),
        ("CREATE TABLE servers ()", "another program: servers"),
        ("CREATE TABLE message_hub_migrations ()", "another program: message_hub_migrations"),
        ("CREATE VIEW message_status AS SELECT 1", "another program: message_status"),
        ("DROP SCHEMA public", "no schema of the search_path"),
    ] {
        let db = TestDatabase::empty().await;
        db.sql(setup).await;
        let relations = db.query_i64("SELECT count(*) FROM pg_class").await;

        let examined = probe(db.secret(), deadline()).await.unwrap_err();
        let migrated = prepare(db.secret(), deadline()).await.unwrap_err();

        for error in [examined, migrated] {
            assert!(error.is_permanent() && error.to_string().contains(cause), "{setup}: {error}");
        }
        assert_eq!(db.query_i64("SELECT count(*) FROM pg_class").await, relations);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_schema_of_its_own_lets_the_hub_share_a_database_with_another_user_of_sqlx() {
    let db = TestDatabase::empty().await;
    db.sql(&format!("{APPLICATION_MIGRATIONS}; CREATE TABLE servers (); CREATE SCHEMA hub")).await;
    let url = SecretString::from(format!("{}?options=-csearch_path%3Dhub,public", db.url));

    assert!(prepare(&url, deadline()).await.unwrap().applied_migrations > 0);
    assert_eq!(prepare(&url, deadline()).await.unwrap().applied_migrations, 0);
    assert_eq!(db.query_i64("SELECT count(*) FROM public._sqlx_migrations").await, 1);
}
