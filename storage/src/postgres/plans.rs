//! Tests that every statement finds its rows by a suitable index, whatever the tables looked like when the plan was made.
//!
//! Each connection makes its plans once. A plan that scans all waiting rows is fast while there are none, and stops delivery once
//! there are many.

use std::time::Duration;

use hub_core::id::ServiceName;
use hub_core::message::{Filter, Status};
use hub_core::port::Clock;
use hub_test_servers::{Kind, Place};
use secrecy::SecretString;
use serde_json::Value;
use sqlx::{AssertSqlSafe, Connection, Executor, PgConnection, Row, raw_sql};

use super::accept::judge;
use super::{
    archive, backlog, claim, groups, hasten, holding, list, load, operator, outbox, pool, prepare, record,
    settle, surplus, sweep, unsent,
};
use crate::listing::{Path, walks};
use crate::suite::RealClock;

const STATEMENTS: [(&str, &str); 43] = [
    ("claim", claim::CLAIM),
    ("untried", claim::UNTRIED),
    ("lapse", claim::LAPSE),
    ("due", claim::DUE),
    ("claim these", outbox::CLAIM_THESE),
    ("take parked", outbox::TAKE_PARKED),
    ("take overdue", outbox::TAKE_OVERDUE),
    ("undertaken", outbox::UNDERTAKEN_BY_TARGET),
    ("parked", outbox::PARKED),
    ("park", unsent::PARK),
    ("end", settle::END),
    ("give back", settle::GIVE_BACK),
    ("hasten", hasten::HASTEN),
    ("ended targets", sweep::ENDED_TARGETS),
    ("end of time", sweep::END_OF_TIME),
    ("next end", sweep::NEXT),
    ("prune", sweep::PRUNE),
    ("old keys", sweep::OLD_KEYS),
    ("settled before", settle::SETTLED_BEFORE),
    ("one", record::ONE),
    ("many", record::MANY),
    ("known", judge::KNOWN),
    ("keys", judge::KEYS),
    ("open", operator::OPEN),
    ("message", operator::MESSAGE),
    ("lapse of one", operator::LAPSE),
    ("cancel", operator::CANCEL),
    ("replay", operator::REPLAY),
    ("discard", operator::DISCARD),
    ("dead groups", groups::ALL),
    ("dead groups of one", groups::OF_TARGET),
    ("dead letter sizes", surplus::SIZES),
    ("drop old dead letters", surplus::DROP_OLDER),
    ("drop dead letters of one", surplus::DROP_UP_TO),
    ("scheduled", backlog::SCHEDULED),
    ("sizes", list::SIZES),
    ("loads", load::LOADS_OF),
    ("end a hold", holding::END_HOLD),
    ("standing", holding::STANDING),
    ("held", holding::HELD),
    ("expire held", sweep::EXPIRE_HELD),
    ("archived", archive::READ),
    ("forget archived", archive::FORGET),
];

/// Statements that may scan a whole index: one needs all rows, the other only the first.
const MEANT: [(&str, &str); 3] =
    [("undertaken", "deliveries_publish"), ("next end", "deliveries_end"), ("next end", "held_end")];

/// Rows that are all claimed, so that none waits, with statistics of that moment.
const ALL_CLAIMED: &str = "INSERT INTO deliveries (id, target, priority, status, created_at, due, ends_at, owner, claimed_at, \
      lease_end) \
     SELECT gen_random_uuid(), 'a', 4, 'delivering', now(), now(), now() + interval '1 day', 1, now(), \
      now() + interval '20 s' FROM generate_series(1, 2000); \
     ANALYZE deliveries";
/// Makes parallel plans look attractive.
const EAGER: &str = "SET parallel_setup_cost = 0; SET parallel_tuple_cost = 0; SET min_parallel_table_scan_size = 0; \
     SET min_parallel_index_scan_size = 0";
const CLEARED: &str = "DELETE FROM deliveries";
const LOOKED_AT: &str = "VACUUM ANALYZE";

#[tokio::test]
async fn waiting_rows_are_not_walked_over() {
    let place = Place::on_shared(Kind::Postgres).await.unwrap();
    let deadline = RealClock.instant() + Duration::from_secs(60);
    prepare(&SecretString::from(place.url().to_owned()), deadline).await.unwrap();
    let mut connection = PgConnection::connect(place.url()).await.unwrap();
    connection.execute(EAGER).await.unwrap();
    connection.execute(pool::SESSION).await.unwrap();
    let mut walks = look(&mut connection, "empty").await;
    connection.execute(ALL_CLAIMED).await.unwrap();
    walks.extend(look(&mut connection, "all claimed").await);
    connection.execute(CLEARED).await.unwrap();
    connection.execute(LOOKED_AT).await.unwrap();
    walks.extend(look(&mut connection, "empty again").await);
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
async fn look(connection: &mut PgConnection, when: &str) -> Vec<String> {
    let mut walks = Vec::new();
    for (name, statement) in STATEMENTS {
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
                if node.get("Index Cond").is_none() && !MEANT.contains(&(name, index)) {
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

/// With thousands of targets and claims, looking at all claims for each target would take seconds.
#[tokio::test]
async fn claims_are_read_once_for_all_targets() {
    let place = Place::on_shared(Kind::Postgres).await.unwrap();
    let deadline = RealClock.instant() + Duration::from_secs(60);
    prepare(&SecretString::from(place.url().to_owned()), deadline).await.unwrap();
    let mut connection = PgConnection::connect(place.url()).await.unwrap();
    connection.execute(ALL_CLAIMED).await.unwrap();
    connection.execute(pool::SESSION).await.unwrap();
    let plan = explain(&mut connection, backlog::ALL).await;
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
    let place = Place::on_shared(Kind::Postgres).await.unwrap();
    let deadline = RealClock.instant() + Duration::from_secs(60);
    prepare(&SecretString::from(place.url().to_owned()), deadline).await.unwrap();
    let mut connection = PgConnection::connect(place.url()).await.unwrap();
    connection.execute(FEW_TARGETS).await.unwrap();
    connection.execute(pool::SESSION).await.unwrap();
    let mut statements = vec![
        (backlog::ONE.to_owned(), "deliveries_waiting"),
        (groups::ALL.to_owned(), "endings_status"),
        (groups::MORE.to_owned(), "endings_status"),
        (groups::OF_TARGET.to_owned(), "endings_dead"),
        (groups::MORE_OF_TARGET.to_owned(), "endings_dead"),
        (surplus::SIZES.to_owned(), "endings_dead"),
        (surplus::DROP_OLDER.to_owned(), "endings_status"),
        (surplus::DROP_UP_TO.to_owned(), "endings_dead"),
        (backlog::SCHEDULED.to_owned(), "deliveries_due"),
    ];
    for (filter, index) in lists() {
        let walks = walks(&filter);
        let [walk] = walks.as_slice() else { panic!("{walks:?}") };
        let statement = list::query(walk, &filter, &Path::new(&filter, None, 50));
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
