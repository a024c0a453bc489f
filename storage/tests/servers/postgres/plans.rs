//! Tests that every statement finds its rows by a suitable index, whatever the tables looked like when the
//! plan was made.
//!
//! Each connection makes its plans once. A plan that scans all waiting rows is fast while there are none, and
//! stops delivery once there are many.

use std::time::Duration;

use hub_core::id::ServiceName;
use hub_core::message::{Filter, Status};
use hub_core::port::Clock;
use hub_storage::postgres::{internals, prepare};
use hub_storage::suite::RealClock;
use hub_test_servers::{Kind, Namespace};
use secrecy::SecretString;
use serde_json::Value;
use sqlx::{AssertSqlSafe, Connection, Executor, PgConnection, Row, raw_sql};

/// Statements that may scan a whole index: they need all its rows, or only the first. `deliveries_lease` has
/// no waiting rows.
const ALLOWED_FULL_SCANS: [(&str, &str); 4] = [
    ("subtract unscheduled", "deliveries_lease"),
    ("pending publishes", "deliveries_publish"),
    ("next end", "deliveries_end"),
    ("next end", "held_end"),
];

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
async fn no_query_plan_scans_all_waiting_rows() {
    let namespace = Namespace::on_shared(Kind::Postgres).await.unwrap();
    let deadline = RealClock.instant() + Duration::from_secs(60);
    prepare(SecretString::from(namespace.url().to_owned()), deadline).await.unwrap();
    let mut connection = PgConnection::connect(namespace.url()).await.unwrap();
    connection.execute(FAVOR_PARALLEL_PLANS).await.unwrap();
    connection.execute(AssertSqlSafe(internals::session_settings())).await.unwrap();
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
    for (name, statement) in internals::statements() {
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
    prepare(SecretString::from(namespace.url().to_owned()), deadline).await.unwrap();
    let mut connection = PgConnection::connect(namespace.url()).await.unwrap();
    connection.execute(VACUUM_ANALYZE).await.unwrap();
    connection.execute(AssertSqlSafe(internals::session_settings())).await.unwrap();

    for statement in internals::primary_key_lookups() {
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
    prepare(SecretString::from(namespace.url().to_owned()), deadline).await.unwrap();
    let mut connection = PgConnection::connect(namespace.url()).await.unwrap();
    connection.execute(ALL_CLAIMED).await.unwrap();
    connection.execute(AssertSqlSafe(internals::session_settings())).await.unwrap();
    let plan = explain(&mut connection, internals::SUM_BACKLOGS).await;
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
    prepare(SecretString::from(namespace.url().to_owned()), deadline).await.unwrap();
    let mut connection = PgConnection::connect(namespace.url()).await.unwrap();
    connection.execute(FEW_TARGETS).await.unwrap();
    connection.execute(AssertSqlSafe(internals::session_settings())).await.unwrap();
    let mut statements = internals::statements_with_indexes();
    for (filter, index) in lists() {
        let [statement] = internals::list_statements(&filter).try_into().unwrap();
        statements.push((statement, index));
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
