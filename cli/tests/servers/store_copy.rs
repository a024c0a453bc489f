//! A node moves from its own store into a database, and continues there with every message. Each arrives
//! once, whatever fails in between.

use std::path::Path;
use std::process::{Child, Command, Output, Stdio};
use std::sync::Arc;
use std::sync::atomic::AtomicI64;

use anyhow::{Context, ensure};
use hub_core::error::code;
use hub_core::port::Clock;
use hub_node::data_folder::DataFolder;
use hub_node::rejoin;
use hub_node::settings::Settings;
use hub_node::store_copy::{self, Options};
use hub_node::wiring::Node;
use hub_node_workers::clock::HubClock;
use hub_storage::copy::Origin;
use hub_storage::postgres::{Import, prepare};
use hub_storage::sqlite::Export;
use hub_test_servers::{Kind, Namespace, Server};
use hyper::{Method, StatusCode};
use secrecy::SecretString;
use serde_json::{Value, json};
use sqlx::{Connection, SqliteConnection};
use tokio::task::JoinSet;

use crate::support::clock::SkewedClockMachine;
use crate::support::{
    DEADLINE, Http, Receiver, TestNode, configuration, settings, start_expecting_error, stop_all,
    three_nodes, until, wait_for_voters,
};

async fn database_url() -> anyhow::Result<String> {
    Ok(Namespace::on_shared(Kind::Postgres).await?.url().to_owned())
}

/// `store copy` for this data folder and this database.
fn command(folder: &Path, url: &str) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_message-hub"));
    command
        .args(["store", "copy", "--from", "embedded", "--to", "postgres", "--data"])
        .arg(folder)
        .env_clear()
        .env("DATABASE_URL", url)
        .current_dir(std::env::temp_dir());
    command
}

fn store_copy(folder: &Path, url: &str, more: &[&str]) -> anyhow::Result<Output> {
    Ok(command(folder, url).args(more).output()?)
}

/// Starts a node in a process of its own, which must refuse this folder or database.
fn assert_serve_fails(folder: &Path, url: &str, code: &str) -> anyhow::Result<()> {
    let output = Command::new(env!("CARGO_BIN_EXE_message-hub"))
        .args(["serve", "--no-auth", "--rest", "127.0.0.1:0", "--raft", "127.0.0.1:0", "--data"])
        .arg(folder)
        .env_clear()
        .env("DATABASE_URL", url)
        .env("CLUSTER_KEY", "a cluster key that is long enough for a test")
        .current_dir(std::env::temp_dir())
        .output()?;
    let said = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.code() == Some(3) && said.contains(code), "{}: {said}", output.status);
    Ok(())
}

fn copy_ok(folder: &Path, url: &str, more: &[&str]) -> anyhow::Result<Value> {
    let output = store_copy(folder, url, &[more, &["--output", "json"]].concat())?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Ok(serde_json::from_slice(&output.stdout)?)
}

fn assert_copy_fails(folder: &Path, url: &str, exit: i32, code: &str) -> anyhow::Result<()> {
    let output = store_copy(folder, url, &[])?;
    let said = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.code() == Some(exit) && said.contains(code), "{}: {said}", output.status);
    Ok(())
}

/// Sends a message with the fields in `more`. Its target need not be registered.
async fn post(http: &Http, url: &str, target: &str, more: Value) -> anyhow::Result<String> {
    let mut body =
        json!({"sender_service": "tester", "target_service": target, "message_type": "t", "content": 1});
    if let (Some(body), Some(more)) = (body.as_object_mut(), more.as_object()) {
        body.extend(more.clone());
    }
    let (status, answer) = http.post(&format!("{url}/api/v1/messages?allow_unregistered=true"), body).await?;
    ensure!(status == StatusCode::ACCEPTED, "{status}: {answer}");
    Ok(answer["id"].as_str().context("no id")?.to_owned())
}

async fn status(http: &Http, url: &str, id: &str) -> anyhow::Result<String> {
    let (_, message) = http.get(&format!("{url}/api/v1/messages/{id}")).await?;
    Ok(message["status"].as_str().context("no status")?.to_owned())
}

/// How often this message arrived.
fn arrival_count(receiver: &Receiver, id: &str) -> usize {
    receiver.received().iter().filter(|message| message["id"] == *id).count()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_goes_on_in_the_database_with_every_message() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let http = Http::new();
    let receiver = Receiver::start().await?;
    let data = folder.path().join("1");
    let url = database_url().await?;
    let mut node = TestNode::start(&data, &[]).await?;
    node.ready(&http).await?;
    http.register(&node.url, "target", &receiver).await?;
    let mut done = Vec::new();
    for number in 0..5 {
        done.push(http.send_and_await_delivery(&node.url, "target", number).await?);
    }
    let gone = json!({"name": "gone", "url": receiver.url, "delivery": {"path": "/refuse"}});
    let (code, answer) = http.post(&format!("{}/api/v1/services/register", node.url), gone).await?;
    ensure!(code.is_success(), "{answer}");
    let dead = post(&http, &node.url, "gone", json!({})).await?;
    until("dead", || async {
        ensure!(status(&http, &node.url, &dead).await? == "dead_letter");
        Ok(())
    })
    .await?;
    let mut waiting = Vec::new();
    for _ in 0..7 {
        waiting.push(post(&http, &node.url, "later", json!({})).await?);
    }
    let scheduled = post(&http, &node.url, "target", json!({"delay_seconds": 3_600})).await?;

    assert_copy_fails(&data, &url, 3, "HUB-2005")?;
    node.stop().await;
    let moved = start_expecting_error(&data, &[("postgres.url", &url)]).await?;
    ensure!(moved.code == code::OTHER_STORE && moved.render().contains("store copy"), "{}", moved.render());
    let plan = copy_ok(&data, &url, &["--dry-run"])?;
    ensure!(plan["messages"] == 14 && plan["open"] == 8 && plan["finished"] == false, "{plan}");
    let report = copy_ok(&data, &url, &[])?;
    ensure!(report["messages"] == 14 && report["dead_letters"] == 1, "{report}");
    ensure!(report["open"] == 8 && report["copied_before"] == false, "{report}");
    ensure!(!data.join("messages").exists(), "the old data is not set aside");
    ensure!(copy_ok(&data, &url, &[])?["copied_before"] == true);
    assert_copy_fails(&data, &database_url().await?, 3, "HUB-2028")?;
    let embedded = start_expecting_error(&data, &[]).await?;
    ensure!(embedded.code == code::OTHER_STORE, "{}", embedded.render());
    assert_serve_fails(&data, &database_url().await?, "HUB-2022")?;

    let mut node = TestNode::start(&data, &[("postgres.url", &url)]).await?;
    node.ready(&http).await?;
    http.register(&node.url, "later", &receiver).await?;
    for id in &waiting {
        http.wait_delivered(&node.url, id).await?;
    }
    for id in done.iter().chain(&waiting) {
        ensure!(arrival_count(&receiver, id) == 1, "{id} came {} times", arrival_count(&receiver, id));
    }
    ensure!(status(&http, &node.url, &dead).await? == "dead_letter");
    ensure!(status(&http, &node.url, &scheduled).await? == "pending");
    http.send_and_await_delivery(&node.url, "target", 99).await?;
    node.stop().await;
    Ok(())
}

mod extended {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_cluster_moves_through_the_one_node_that_is_left() -> anyhow::Result<()> {
        let folder = tempfile::tempdir()?;
        let http = Http::new();
        let receiver = Receiver::start().await?;
        let url = database_url().await?;
        let mut nodes = three_nodes(folder.path(), &http).await?;
        http.register(&nodes[0].url, "target", &receiver).await?;
        let done = http.send_and_await_delivery(&nodes[2].url, "target", 1).await?;
        let waiting = post(&http, &nodes[1].url, "later", json!({})).await?;
        stop_all(&mut nodes).await;
        // Each may lack what the two others have.
        assert_copy_fails(&nodes[0].folder, &url, 3, "HUB-2028")?;
        for node in &mut nodes {
            node.restart().await?;
        }
        nodes[0].ready(&http).await?;
        for left in [2, 1] {
            let gone = &nodes[left];
            let path = format!("{}/api/v1/cluster/members/{}", nodes[0].url, gone.id());
            until("removed", || async {
                let (status, answer) = http.call(Method::DELETE, &path, None).await?;
                ensure!(status.is_success(), "{status}: {answer}");
                Ok(())
            })
            .await?;
            wait_for_voters(&http, &nodes[0].url, left).await?;
        }
        // A node shows its new voters before it has applied their entry, but accepts this only afterwards.
        post(&http, &nodes[0].url, "other", json!({})).await?;
        stop_all(&mut nodes).await;
        assert_copy_fails(&nodes[1].folder, &url, 3, "HUB-2028")?;
        let report = copy_ok(&nodes[0].folder, &url, &[])?;
        ensure!(report["messages"] == 3 && report["open"] == 2, "{report}");

        let mut first = TestNode::start(&nodes[0].folder, &[("postgres.url", &url)]).await?;
        first.ready(&http).await?;
        let joining = settings(&[("postgres.url", &url), ("raft.join", &first.raft)]);
        let config = configuration(&nodes[1].folder, &joining)?;
        let stale = Node::start(Settings::new(config.clone())?)
            .await
            .err()
            .context("it went on with its old data")?;
        ensure!(rejoin::is_needed(stale.code), "{stale}");
        rejoin::run(Settings::new(config.clone())?, stale.code).await?;
        let second = Node::start(Settings::new(config)?).await?;
        http.register(&first.url, "later", &receiver).await?;
        http.wait_delivered(&second.endpoints().rest_url, &waiting).await?;
        ensure!(arrival_count(&receiver, &waiting) == 1 && arrival_count(&receiver, &done) == 1);
        second.stop(true).await;
        first.stop().await;
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn wherever_it_dies_neither_side_starts_until_it_is_done() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let http = Http::new();
    let data = folder.path().join("1");
    let url = database_url().await?;
    let mut node = TestNode::start(&data, &[]).await?;
    node.ready(&http).await?;
    post(&http, &node.url, "later", json!({})).await?;
    node.stop().await;
    let clock = Arc::new(HubClock::default());
    let secret = SecretString::from(url.clone());
    let identity = DataFolder::open(&data)?.identity().cloned().context("an identity")?;
    let mut walk = Export::open(&data.join("messages/db")).await?;
    let origin =
        Origin { cluster: identity.cluster.unwrap_or_default(), node: 1, entry: walk.applied().index };
    let with = [("postgres.url", url.as_str())];

    // The copy dies when all is copied: the folder still counts.
    let (mut import, _) = Import::begin(&secret, origin, clock.clone(), false).await?;
    hub_storage::copy::run(&mut walk, &mut import, |_| {}).await?;
    walk.close().await?;
    drop(import);
    let hub = start_expecting_error(&folder.path().join("2"), &with).await?;
    ensure!(hub.code == code::COPY_UNFINISHED, "{}", hub.render());

    // It dies when the folder has given up its messages, but the database has not been told yet.
    DataFolder::open(&data)?.save(identity.moved(origin.entry))?;
    assert_serve_fails(&data, &url, "HUB-2030")?;
    let embedded = start_expecting_error(&data, &[]).await?;
    ensure!(embedded.code == code::OTHER_STORE, "{}", embedded.render());
    assert_serve_fails(&data, &database_url().await?, "HUB-2022")?;
    assert_copy_fails(&data, &database_url().await?, 3, "HUB-2028")?;

    // It dies before the old data is set aside.
    let (import, _) = Import::begin(&secret, origin, clock.clone(), false).await?;
    import.finish().await?;
    let options = Options { data: data.clone(), url: secret, start_over: false };
    let report = store_copy::run(&options, clock.clone(), clock.wall(), |_, _| {}).await?;
    ensure!(report.already_copied && report.aside.is_some_and(|aside| aside.join("db").exists()));
    let mut node = TestNode::start(&data, &with).await?;
    node.ready(&http).await?;
    node.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn waiting_messages_of_a_cluster_ahead_of_the_date_are_due_after_a_copy() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let http = Http::new();
    let receiver = Receiver::start().await?;
    let data = folder.path().join("1");
    let url = database_url().await?;
    // The clock was wrong at the founding, and is right from the copy on.
    let machine = SkewedClockMachine(Arc::new(AtomicI64::new(30 * 24 * 3_600_000)));
    let mut node = TestNode::start_on(machine, &data, &[]).await?;
    node.ready(&http).await?;
    let waiting = post(&http, &node.url, "later", json!({})).await?;
    node.stop().await;
    copy_ok(&data, &url, &[])?;
    let mut node = TestNode::start(&data, &[("postgres.url", &url)]).await?;
    node.ready(&http).await?;
    http.register(&node.url, "later", &receiver).await?;
    http.wait_delivered(&node.url, &waiting).await?;
    node.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn damaged_messages_are_named_again_after_a_copy_that_died_at_its_end() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let http = Http::new();
    let data = folder.path().join("1");
    let url = database_url().await?;
    let mut node = TestNode::start(&data, &[]).await?;
    node.ready(&http).await?;
    post(&http, &node.url, "later", json!({})).await?;
    let damaged = post(&http, &node.url, "later", json!({})).await?;
    node.stop().await;
    let database = data.join("messages/db/messages-0.db");
    let mut database = SqliteConnection::connect(&format!("sqlite://{}", database.display())).await?;
    let changed =
        sqlx::query("UPDATE messages SET content = 'x' WHERE seq = 2").execute(&mut database).await?;
    ensure!(changed.rows_affected() == 1);
    database.close().await?;

    let options = Options { data: data.clone(), url: SecretString::from(url), start_over: false };
    let clock = Arc::new(HubClock::default());
    let copy = || store_copy::run(&options, clock.clone(), clock.wall(), |_, _| {});
    let first = copy().await?;
    let names = first.damaged.iter().map(ToString::to_string).collect::<Vec<_>>();
    ensure!(!first.already_copied && names == [damaged], "{first:?}");
    // As if it had died before the old data was set aside.
    std::fs::rename(first.aside.context("not set aside")?, data.join("messages"))?;
    let second = copy().await?;
    ensure!(second.already_copied && second.aside.is_some() && second.damaged == first.damaged, "{second:?}");
    // As if it had died just after that.
    let third = copy().await?;
    ensure!(third.already_copied && third.aside.is_none() && third.damaged == first.damaged, "{third:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_moved_goes_on_with_another_database_if_an_operator_accepts_it() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let http = Http::new();
    let data = folder.path().join("1");
    let copy = database_url().await?;
    let other = database_url().await?;
    let mut node = TestNode::start(&data, &[]).await?;
    node.ready(&http).await?;
    node.stop().await;
    copy_ok(&data, &copy, &[])?;
    TestNode::start(&data, &[("postgres.url", &copy)]).await?.stop().await;

    let missing = start_expecting_error(&data, &[("postgres.url", &other)]).await?;
    let (_, id) = missing.detail.rsplit_once("ACCEPT_DATABASE=").context("no way out")?;
    for settings in [
        &[("postgres.url", other.as_str()), ("postgres.accept_database", id)][..],
        &[("postgres.url", &other)],
    ] {
        let mut node = TestNode::start(&data, settings).await?;
        node.ready(&http).await?;
        node.stop().await;
    }
    let back = start_expecting_error(&data, &[("postgres.url", &copy)]).await?;
    ensure!(back.code == code::DATABASE_REPLACED, "{}", back.render());
    Ok(())
}

/// Starts a copy that a lock holds between the messages and their keys.
async fn start_blocked_copy(
    server: &Arc<Server>,
    folder: &Path,
    held: &mut JoinSet<()>,
) -> anyhow::Result<Child> {
    let url = server.url();
    let locks = Arc::clone(server);
    held.spawn(async move {
        // Ended from outside.
        let _ended = locks.sql("BEGIN; LOCK TABLE idempotency IN SHARE MODE; SELECT pg_sleep(600)").await;
    });
    until("locked", || async {
        let held = "SELECT count(*) FROM pg_locks WHERE relation = 'idempotency'::regclass AND granted \
                    AND mode = 'ShareLock'";
        ensure!(server.sql(held).await? == "1");
        Ok(())
    })
    .await?;
    let child = command(folder, &url).stdout(Stdio::null()).stderr(Stdio::piped()).spawn()?;
    until("all messages written", || async {
        let waits = "SELECT count(*) FROM pg_locks WHERE relation = 'idempotency'::regclass AND NOT granted";
        ensure!(
            server.sql("SELECT messages FROM store_copy").await? == "50" && server.sql(waits).await? == "1"
        );
        Ok(())
    })
    .await?;
    Ok(child)
}

#[tokio::test(flavor = "multi_thread")]
async fn killed_or_cut_off_it_goes_on_where_it_was() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let http = Http::new();
    let data = folder.path().join("1");
    let server = Arc::new(Server::launch(Kind::Postgres).await?);
    let mut node = TestNode::start(&data, &[]).await?;
    node.ready(&http).await?;
    let message = |number: usize| {
        json!({"sender_service": "tester", "target_service": "later", "message_type": "t", "content": number,
            "idempotency_key": format!("key {number}")})
    };
    let batch = json!({ "messages": (0..50).map(message).collect::<Vec<_>>() });
    let path = "api/v1/messages/batch?allow_unregistered=true";
    let (status, answer) = http.post(&format!("{}/{path}", node.url), batch).await?;
    ensure!(status == StatusCode::OK && answer["results"][49]["status"] == "pending", "{status}: {answer}");
    node.stop().await;
    let soon = HubClock::default().instant() + DEADLINE;
    prepare(&SecretString::from(server.url()), soon).await?;

    let mut held = JoinSet::new();
    let mut killed = start_blocked_copy(&server, &data, &mut held).await?;
    killed.kill()?;
    killed.wait()?;
    let end = "SELECT count(pg_terminate_backend(pid)) FROM pg_stat_activity WHERE query LIKE 'BEGIN; LOCK%'";
    server.sql(end).await?;
    held.join_next().await.context("the lock")??;

    let cut = start_blocked_copy(&server, &data, &mut held).await?;
    server.kill().await?;
    let cut = tokio::task::spawn_blocking(|| cut.wait_with_output()).await??;
    let said = String::from_utf8_lossy(&cut.stderr);
    ensure!(cut.status.code() == Some(1) && said.contains("HUB-2031"), "{}: {said}", cut.status);
    server.start().await?;
    let report = copy_ok(&data, &server.url(), &[])?;
    ensure!(report["messages"] == 50 && report["idempotency_keys"] == 50, "{report}");
    let there = "SELECT count(*) || ' ' || (SELECT count(*) FROM deliveries) || ' ' || (SELECT count(*) FROM idempotency) \
                 FROM messages";
    ensure!(server.sql(there).await? == "50 50 50");
    Ok(())
}
