//! Tests that every statement finds its rows by a suitable index, whatever the tables looked like when the plan was made.
//!
//! Each connection makes its plans once. A plan that scans all waiting rows is fast while there are none, and stops delivery once
//! there are many.

use std::sync::LazyLock;
use std::time::Duration;

use hub_core::id::ServiceName;
use hub_core::message::{Filter, Status};
use hub_core::port::Clock;
use hub_test_servers::{Kind, Namespace};
use secrecy::SecretString;
use serde_json::Value;
use sqlx::{AssertSqlSafe, Connection, Executor, PgConnection, Row, raw_sql};

use super::accept::dedup;
use super::{
    archive, backlog, blocked_keys, claim, commands, consumers, dead_letter_groups, dead_letter_retention,
    expedite, held, key_locks, list, load, outbox, prepare, promoter, record, retention, session, settle,
    sweep, unpublished,
};
use crate::listing::{ScanState, plan_scans};
use crate::suite::RealClock;

fn statements() -> [(&'static str, &'static str); 58] {
    static PROMOTE: LazyLock<String> = LazyLock::new(|| promoter::statement(None, true));
    [
        ("promote", PROMOTE.as_str()),
        ("extend all leases", claim::EXTEND_LEASES),
        ("exhausted", consumers::EXHAUSTED),
        ("unlock", key_locks::UNLOCK),
        ("blocked keys", blocked_keys::LIST),
        ("ack", consumers::ACK),
        ("extend", settle::EXTEND),
        ("list a key", list::SELECT_KEY),
        ("claim", claim::CLAIM.as_str()),
        ("untried", claim::UNTRIED),
        ("expire leases", claim::EXPIRE_LEASES),
        ("due", claim::DUE),
        ("claim by id", claim::CLAIM_BY_ID.as_str()),
        ("take parked", outbox::TAKE_PARKED),
        ("take overdue", outbox::TAKE_OVERDUE),
        ("pending publishes", outbox::PENDING_PUBLISHES),
        ("parked", outbox::TARGETS_WITH_PARKED),
        ("park", unpublished::PARK),
        ("finish", settle::FINISH.as_str()),
        ("requeue", settle::REQUEUE.as_str()),
        ("expedite", expedite::EXPEDITE),
        ("ended targets", sweep::TARGETS_WITH_EXPIRED),
        ("expire waiting", sweep::EXPIRE_WAITING),
        ("next end", sweep::NEXT_EXPIRY),
        ("prune delivered", retention::PRUNE_DELIVERED),
        ("prune undelivered", retention::PRUNE_UNDELIVERED),
        ("old keys", sweep::PRUNE_KEYS),
        ("already settled", settle::ALREADY_SETTLED),
        ("one", record::SELECT_ONE.as_str()),
        ("many", record::SELECT_MANY.as_str()),
        ("find existing", dedup::FIND_EXISTING),
        ("keys", dedup::FIND_KEYS),
        ("open", commands::LOCK_DELIVERY),
        ("message", commands::LOCK_MESSAGE),
        ("expire one lease", commands::EXPIRE_LEASE),
        ("cancel", commands::CANCEL),
        ("replay", commands::REPLAY),
        ("discard", commands::DISCARD),
        ("ack a dead letter", commands::ACK_DEAD_LETTER),
        ("dead groups", dead_letter_groups::GROUP_ALL),
        ("dead groups of one", dead_letter_groups::GROUP_FOR_TARGET),
        ("dead letter sizes", dead_letter_retention::SELECT_SIZES),
        ("drop old dead letters", dead_letter_retention::DROP_OLDER),
        ("drop dead letters of one", dead_letter_retention::DROP_UP_TO),
        ("scheduled", backlog::SCHEDULED),
        ("sizes", list::SELECT_SIZES),
        ("loads", load::TARGET_LOADS),
        ("end a hold", held::END_HOLD),
        ("summaries", record::SELECT_SUMMARIES),
        ("held", held::SELECT_HELD.as_str()),
        ("expire held", sweep::EXPIRE_HELD),
        ("archived", archive::SELECT),
        ("prune archive", archive::PRUNE),
        ("list archive", archive::LIST),
        ("erase", super::erasure::ERASE),
        ("last attempts", record::SELECT_LAST_ATTEMPTS.as_str()),
        ("record a copy", super::backfills::RECORD_COPY),
        ("held copies", super::backfills::SELECT_COPIES),
    ]
}

/// Statements that may scan a whole index: one needs all rows, the other only the first.
const ALLOWED_FULL_SCANS: [(&str, &str); 3] =
    [("pending publishes", "deliveries_publish"), ("next end", "deliveries_end"), ("next end", "held_end")];

/// Rows that are all claimed, so that none waits, with statistics of that moment.
const ALL_CLAIMED: &str = "INSERT INTO deliveries (id, target, priority, status, created_at, due, ends_at, owner, claimed_at, \
      lease_end) \
     SELECT gen_random_uuid(), 'a', 4, 'delivering', now(), now(), now() + interval '1 day', 1, now(), \
      now() + interval '20 s' FROM generate_series(1, 2000); \
     ANALYZE deliveries";
/// Makes parallel plans look attractive.
const FAVOR_PARALLEL_PLANS: &str = "SET parallel_setup_cost = 0; SET parallel_tuple_cost = 0; SET min_parallel_table_scan_size = 0; \
     SET min_parallel_index_scan_size = 0";
const DELETE_DELIVERIES: &str = "DELETE FROM deliveries";
const VACUUM_ANALYZE: &str = "VACUUM ANALYZE";

#[tokio::test]
async fn waiting_rows_are_not_walked_over() {
    let namespace = Namespace::on_shared(Kind::Postgres).await.unwrap();
    let deadline = RealClock.instant() + Duration::from_secs(60);
    prepare(&SecretString::from(namespace.url().to_owned()), deadline).await.unwrap();
    let mut connection = PgConnection::connect(namespace.url()).await.unwrap();
    connection.execute(FAVOR_PARALLEL_PLANS).await.unwrap();
    connection.execute(AssertSqlSafe(session::dedicated_settings())).await.unwrap();
    let mut walks = bad_plans(&mut connection, "empty").await;
    connection.execute(ALL_CLAIMED).await.unwrap();
    walks.extend(bad_plans(&mut connection, "all claimed").await);
    connection.execute(DELETE_DELIVERIES).await.unwrap();
    connection.execute(VACUUM_ANALYZE).await.unwrap();
    walks.extend(bad_plans(&mut connection, "empty again").await);
    assert!(walks.is_empty(), "{walks:#?}");
}

/// The plan that a session uses, whatever the arguments.
async fn explain(connection: &mut PgConnection, statement: &str) -> Value {
    connection.execute(raw_sql(AssertSqlSafe(format!("PREPARE it AS {statement}")))).await.unwrap();
    let count = "SELECT cardinality(parameter_types) FROM pg_prepared_statements WHERE name = 'it'";
    let count: i32 = connection.fetch_one(count).await.unwrap().get(0);
    let arguments = vec!["NULL"; usize::try_from(count).unwrap()].join(", ");
    let arguments = if count > 0 { format!("({arguments})") } else { String::new() };
    let explain = format!("EXPLAIN (FORMAT JSON) EXECUTE it {arguments}");
    let plan = connection.fetch_one(raw_sql(AssertSqlSafe(explain))).await.unwrap().get(0);
    connection.execute("DEALLOCATE it").await.unwrap();
    plan
}

/// Returns the statements whose plans scan whole indexes or start other processes.
async fn bad_plans(connection: &mut PgConnection, when: &str) -> Vec<String> {
    let mut walks = Vec::new();
    for (name, statement) in statements() {
        let plan = explain(connection, statement).await;
        let mut scans = 0;
        walk(&plan, &mut |node| {
            let of = |key: &str| node.get(key).and_then(Value::as_str).unwrap_or_default();
            let kind = of("Node Type");
            let index = of("Index Name");
            // A null argument may exclude every partition.
            scans += usize::from(node.get("Subplans Removed").is_some());
            if kind.starts_with("Gather") {
                walks.push(format!("{when}: {name} starts other processes"));
            }
            let large = ["deliveries_", "messages_", "attempts_", "idempotency_", "held_", "archive_"];
            if kind == "Seq Scan" || large.iter().any(|name| index.starts_with(name)) {
                scans += 1;
                if node.get("Index Cond").is_none() && !ALLOWED_FULL_SCANS.contains(&(name, index)) {
                    walks.push(format!(
                        "{when}: {name} walks {} {index} {}",
                        of("Relation Name"),
                        of("Filter")
                    ));
                }
            }
        });
        assert!(scans > 0, "{name} does not look at the table: {plan:#}");
    }
    walks
}

fn walk(value: &Value, visit: &mut impl FnMut(&Value)) {
    match value {
        Value::Array(values) => values.iter().for_each(|value| walk(value, visit)),
        Value::Object(fields) => {
            if fields.contains_key("Node Type") {
                visit(value);
            }
            fields.values().for_each(|value| walk(value, visit));
        }
        _ => {}
    }
}

#[tokio::test]
async fn messages_are_found_by_their_primary_key_after_a_vacuum_of_empty_partitions() {
    let namespace = Namespace::on_shared(Kind::Postgres).await.unwrap();
    let deadline = RealClock.instant() + Duration::from_secs(60);
    prepare(&SecretString::from(namespace.url().to_owned()), deadline).await.unwrap();
    let mut connection = PgConnection::connect(namespace.url()).await.unwrap();
    connection.execute(VACUUM_ANALYZE).await.unwrap();
    connection.execute(AssertSqlSafe(session::dedicated_settings())).await.unwrap();

    for statement in
        [claim::CLAIM.as_str(), settle::FINISH.as_str(), consumers::ACK, record::SELECT_SUMMARIES]
    {
        let mut used = Vec::new();
        walk(&explain(&mut connection, statement).await, &mut |node| {
            used.extend(
                node["Index Name"].as_str().filter(|name| name.starts_with("messages_")).map(str::to_owned),
            );
        });
        assert!(!used.is_empty() && used.iter().all(|name| name.ends_with("_pkey")), "{statement}: {used:?}");
    }
}

/// With thousands of targets and claims, looking at all claims for each target would take seconds.
#[tokio::test]
async fn claims_are_read_once_for_all_targets() {
    let namespace = Namespace::on_shared(Kind::Postgres).await.unwrap();
    let deadline = RealClock.instant() + Duration::from_secs(60);
    prepare(&SecretString::from(namespace.url().to_owned()), deadline).await.unwrap();
    let mut connection = PgConnection::connect(namespace.url()).await.unwrap();
    connection.execute(ALL_CLAIMED).await.unwrap();
    connection.execute(AssertSqlSafe(session::dedicated_settings())).await.unwrap();
    let plan = explain(&mut connection, backlog::SUM_ALL).await;
    let mut once = 0;
    let mut for_each = 0;
    walk(&plan, &mut |node| {
        let reads_claims = |node: &Value| usize::from(node["Index Name"] == "deliveries_lease");
        once += reads_claims(node);
        if node["Parent Relationship"] == "SubPlan" {
            walk(node, &mut |node| for_each += reads_claims(node));
        }
    });
    assert_eq!((once, for_each), (1, 0), "{plan:#}");
}

/// Waiting messages and dead letters of four services, in the order of their ids.
const FEW_TARGETS: &str = "SELECT hub_make_partitions(now(), now()); \
     INSERT INTO messages (id, sender_service, target_service, message_type, content, created_at, priority, too_old_at, \
      correlation_id) \
     SELECT (left(hub_id_at(now())::text, 14) || '7000-8000-' || lpad(to_hex(n), 12, '0'))::uuid, 'from-' || n % 4, \
      'to-' || n % 4, 'a', to_json(repeat('x', 250)), now(), 4, now() + interval '1 day', n % 4 \
     FROM generate_series(1, 10000) n; \
     INSERT INTO deliveries (id, target, priority, status, created_at, due, ends_at) \
     SELECT m.id, m.target_service, 4, 'pending', now(), now(), m.too_old_at FROM messages m ORDER BY m.id; \
     INSERT INTO endings (id, target, status, ended_at) \
     SELECT m.id, m.target_service, 'dead_letter', now() FROM messages m ORDER BY m.id; \
     ANALYZE";

/// Filters of lists, each with the index that it has to use.
fn lists() -> Vec<(Filter, &'static str)> {
    let service: ServiceName = "a".parse().unwrap();
    let target = Some(service.clone());
    let sender = Some(service);
    let of =
        |status, target: &Option<ServiceName>| Filter { status, target: target.clone(), ..Filter::default() };
    vec![
        (of(None, &target), "target_service_id_idx"),
        (Filter { sender, ..Filter::default() }, "sender_service_id_idx"),
        (Filter { correlation_id: Some("a".into()), ..Filter::default() }, "correlation_id_id_idx"),
        (of(Some(Status::Pending), &target), "deliveries_waiting"),
        (of(Some(Status::DeadLetter), &target), "endings_dead"),
        (of(Some(Status::Cancelled), &None), "endings_status"),
    ]
}

#[tokio::test]
async fn each_query_uses_the_index_that_fits_its_filter() {
    let namespace = Namespace::on_shared(Kind::Postgres).await.unwrap();
    let deadline = RealClock.instant() + Duration::from_secs(60);
    prepare(&SecretString::from(namespace.url().to_owned()), deadline).await.unwrap();
    let mut connection = PgConnection::connect(namespace.url()).await.unwrap();
    connection.execute(FEW_TARGETS).await.unwrap();
    connection.execute(AssertSqlSafe(session::dedicated_settings())).await.unwrap();
    let mut statements = vec![
        (backlog::SUM_ONE.to_owned(), "deliveries_waiting"),
        (dead_letter_groups::GROUP_ALL.to_owned(), "endings_status"),
        (dead_letter_groups::HAS_MORE.to_owned(), "endings_status"),
        (dead_letter_groups::GROUP_FOR_TARGET.to_owned(), "endings_dead"),
        (dead_letter_groups::HAS_MORE_FOR_TARGET.to_owned(), "endings_dead"),
        (dead_letter_retention::SELECT_SIZES.to_owned(), "endings_dead"),
        (dead_letter_retention::DROP_OLDER.to_owned(), "endings_status"),
        (dead_letter_retention::DROP_UP_TO.to_owned(), "endings_dead"),
        (key_locks::EXPIRE.to_owned(), "key_locks_end"),
        (blocked_keys::COUNT.to_owned(), "deliveries_head"),
        (backlog::SCHEDULED.to_owned(), "deliveries_due"),
        (claim::UNTRIED.to_owned(), "deliveries_due"),
        (promoter::statement(None, true), "deliveries_head"),
        (promoter::statement(None, true), "deliveries_behind"),
    ];
    for (filter, index) in lists() {
        let walks = plan_scans(&filter);
        let [walk] = walks.as_slice() else { panic!("{walks:?}") };
        let statement = list::query(walk, &filter, &ScanState::new(&filter, None, 50));
        statements.push((statement.sql().as_str().to_owned(), index));
    }
    for (statement, index) in statements {
        let plan = explain(&mut connection, &statement).await;
        let mut used = Vec::new();
        walk(&plan, &mut |node| {
            used.extend(node.get("Index Name").and_then(Value::as_str).map(str::to_owned))
        });
        assert!(used.iter().any(|used| used.ends_with(index)), "{statement}: {used:?} and not {index}");
    }
}
