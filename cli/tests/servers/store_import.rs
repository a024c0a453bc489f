//! Moving from an existing hub: its database is refused as a store, and `store import` sends its unfinished
//! rows once.

use std::collections::BTreeSet;
use std::process::Stdio;

use anyhow::{Context, ensure};
use hub_core::error::code;
use hub_node_workers::clock::SystemTimeSource;
use hub_test_servers::{Kind, Namespace};
use serde_json::{Value, json};

use crate::support::user::User;
use crate::support::{Http, Receiver, TestNode, settings, single_node, start_expecting_error, until};

const TABLES: &str = "
    CREATE TABLE messages (id uuid PRIMARY KEY DEFAULT gen_random_uuid(), sender_service varchar(100) DEFAULT 'shop',
        target_service varchar(100) DEFAULT 'target', message_type varchar(100) DEFAULT 'order.placed', content jsonb,
        created_at timestamp DEFAULT clock_timestamp(), processed_at timestamp, status varchar(20) DEFAULT 'pending',
        retry_count integer, error_message text, metadata jsonb);
    CREATE TABLE circuit_breaker_state (id uuid PRIMARY KEY, service_name varchar(100) UNIQUE, state varchar(20),
        failure_count integer, last_failure_time timestamp, last_success_time timestamp, reset_timeout integer,
        failure_threshold integer, metadata jsonb);
    CREATE TABLE transactions (id uuid PRIMARY KEY, status varchar(20) DEFAULT 'pending', participants jsonb,
        created_at timestamp, updated_at timestamp, timeout_at timestamp, metadata jsonb)";
/// Changes with every table, function and row.
const FINGERPRINT: &str = "SELECT (SELECT count(*) FROM pg_class), (SELECT count(*) FROM pg_proc), sum(hashtext(m::text)) FROM messages m";
const JOURNAL: &str = ".local/state/message-hub/import.jsonl";

async fn old_database(insert: &str) -> anyhow::Result<Namespace> {
    let database = Namespace::on_shared(Kind::Postgres).await?;
    database.sql(&format!("{TABLES}; INSERT INTO messages {insert}")).await?;
    Ok(database)
}

fn counts(report: &Value) -> Value {
    json!([report["imported"], report["imported_before"], report["refused"], report["unknown"]])
}

#[tokio::test(flavor = "multi_thread")]
async fn the_database_of_another_hub_is_refused_with_the_cause_and_left_unchanged() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let old = old_database("(content) VALUES ('1')").await?;
    let before = old.sql(FINGERPRINT).await?;
    let error = start_expecting_error(&folder.path().join("1"), &[("postgres.url", old.url())]).await?;
    assert_eq!(error.code, code::DATABASE_FOREIGN);
    assert!(error.detail.contains("circuit_breaker_state, messages, transactions"), "{error}");
    for command in ["migrate", "doctor"] {
        let mut command = User { home: folder.path(), url: "" }.command(command);
        let output = command.env("DATABASE_URL", old.url()).output().await?;
        let printed = String::from_utf8([output.stdout, output.stderr].concat())?;
        assert!(
            !output.status.success()
                && printed.contains("tables of another program")
                && printed.contains("store import"),
            "{printed}"
        );
    }
    assert_eq!(old.sql(FINGERPRINT).await?, before);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_that_is_killed_and_repeated_delivers_each_unfinished_row_under_one_id()
-> anyhow::Result<()> {
    let unfinished = if std::env::var("HUB_LONG").as_deref() == Ok("1") { 90_000 } else { 1_500 };
    let old = old_database(&format!(
        "(content, status) SELECT to_jsonb(n), CASE WHEN n <= {unfinished} THEN 'pending' ELSE 'delivered' END \
         FROM generate_series(1, 100000) n"
    ))
    .await?;
    let before = old.sql(FINGERPRINT).await?;
    let new = Namespace::on_shared(Kind::Postgres).await?;
    let folder = tempfile::tempdir()?;
    let http = Http::new();
    // The limit keeps the first run from finishing.
    let limited =
        [("postgres.url", new.url()), ("limits.target_per_second", "1"), ("limits.target_burst", "500")];
    let mut node = TestNode::start(&folder.path().join("1"), &limited).await?;
    node.ready(&http).await?;
    let receiver = Receiver::start().await?;
    http.register(&node.url, "target", &receiver).await?;
    let url = node.url.clone();
    let user = User { home: folder.path(), url: &url };
    let import = format!("store import --from {}", old.url().replace("postgres:", "postgresql+asyncpg:"));

    let journal = folder.path().join(JOURNAL);
    let mut first = user
        .command(&import)
        .env("MESSAGE_HUB_URL", &url)
        .stderr(Stdio::null())
        .kill_on_drop(true)
        .spawn()?;
    let written = until("the first run is under way", || async {
        Some(std::fs::read_to_string(&journal)?).filter(|text| text.contains("refused")).context("no refusal")
    })
    .await?;
    ensure!(first.try_wait()?.is_none(), "it has ended by itself");
    first.kill().await?;
    // As if it had died while it wrote results.
    let (torn, _) = written.match_indices("accepted").nth(300).context("too few results")?;
    std::fs::write(&journal, &written[..torn])?;

    node.set(&settings(&[("limits.target_per_second", "0"), ("limits.target_burst", "0")]));
    node.restart().await?;
    node.ready(&http).await?;
    let stored: u64 = new.sql("SELECT count(*) FROM messages").await?.parse()?;
    assert!((500..unfinished).contains(&stored), "{stored}");
    assert_eq!(counts(&user.succeed(&import).await?), json!([unfinished - stored, stored, 0, 0]));

    // A day later, the hub has forgotten the keys.
    new.sql("DELETE FROM idempotency").await?;
    assert_eq!(counts(&user.succeed(&import).await?), json!([0, unfinished, 0, 0]));

    until("all are delivered", || async {
        ensure!(new.sql("SELECT count(*) FROM deliveries").await? == "0");
        Ok(())
    })
    .await?;
    let received = receiver.received();
    let deliveries: BTreeSet<_> =
        received.iter().map(|one| (one["content"].as_u64(), one["id"].as_str())).collect();
    assert!(deliveries.iter().map(|(row, id)| id.and(*row)).eq((1..=unfinished).map(Some)));
    assert_eq!(old.sql(FINGERPRINT).await?, before);
    let (exit, _) = user.run(&format!("store import --from {}", new.url())).await?;
    assert_eq!(exit, Some(1), "the hub's own database is no source");
    node.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn refused_and_unknown_rows_are_named_and_sent_only_on_request() -> anyhow::Result<()> {
    let old = old_database(
        r#"(target_service, content, metadata, status) VALUES ('target', '{"n": 1.50}', '{"a": "b"}', 'PENDING'),
           ('target', NULL, 'null', NULL), ('later', '3', NULL, 'retrying'), ('target', '4', NULL, 'failed')"#,
    )
    .await?;
    let folder = tempfile::tempdir()?;
    let http = Http::new();
    let receiver = Receiver::start().await?;
    let mut node = single_node(SystemTimeSource, folder.path(), &http, &receiver).await?;
    let user = User { home: folder.path(), url: &node.url };
    let import = async |flags: &str| user.run(&format!("store import --from {}{flags}", old.url())).await;

    let (_, plan) = import(" --dry-run").await?;
    assert_eq!(plan["statuses"][0], json!({"status": "failed", "rows": 1, "selected": false}));
    let (exit, report) = import("").await?;
    assert_eq!((exit, counts(&report)), (Some(6), json!([2, 0, 1, 0])), "{report}");
    assert_eq!(
        report["refusals"][0]["rows"],
        json!([old.sql("SELECT id FROM messages WHERE content = '3'").await?])
    );
    let (exit, report) = import(" --allow-unregistered").await?;
    assert_eq!((exit, counts(&report)), (Some(0), json!([1, 2, 0, 0])));
    let delivered = until("delivered", || async {
        receiver.received().into_iter().find(|message| message["content"]["n"] == 1.5).context("not yet")
    })
    .await?;
    assert_eq!((&delivered["sender_service"], &delivered["metadata"]), (&json!("shop"), &json!({"a": "b"})));

    // A run that died long ago, while it sent the last row.
    let row = old.sql("SELECT id FROM messages WHERE content = '4'").await?;
    let journal = folder.path().join(JOURNAL);
    let entry = json!({"sending": {"attempt": {"unix_seconds": 0}, "rows": [row]}});
    std::fs::write(&journal, format!("{}{entry}\n", std::fs::read_to_string(&journal)?))?;
    let (exit, report) = import(" --status failed").await?;
    assert_eq!((exit, &report["unknown_rows"]), (Some(4), &json!([row])));
    let (exit, report) = import(" --status failed --resend-unknown").await?;
    assert_eq!((exit, counts(&report)), (Some(0), json!([1, 0, 0, 0])));
    node.stop().await;
    Ok(())
}
