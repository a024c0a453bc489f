//! A database as the message store: no node leads the messages, every node delivers, and none needs a leader
//! of `control` for that.

use anyhow::{Context, ensure};
use hub_core::error::code;
use hub_node::doctor::{Finding, diagnose};
use hub_node::error::CodedError;
use hub_test_servers::{ClosedPort, Kind, Namespace, Server};
use hyper::StatusCode;
use serde_json::json;

use crate::support::tls;
use crate::support::{
    DEADLINE, DEFAULT_RAFT_PROFILE, Http, Receiver, TestNode, configuration, message_to, settings,
    start_expecting_error, stop_all, three_nodes_with, until,
};

async fn database_url() -> anyhow::Result<String> {
    Ok(Namespace::on_shared(Kind::Postgres).await?.url().to_owned())
}

/// What `/readyz?verbose` says.
async fn readiness(http: &Http, node: &TestNode) -> anyhow::Result<(StatusCode, String)> {
    let (status, body) = http.get(&format!("{}/readyz?verbose", node.url)).await?;
    let text =
        body.as_str().map_or_else(|| body["detail"].as_str().unwrap_or_default().to_owned(), str::to_owned);
    Ok((status, text))
}

#[tokio::test(flavor = "multi_thread")]
async fn every_node_takes_and_delivers() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let http = Http::new();
    let receiver = Receiver::start().await?;
    let url = database_url().await?;
    let mut nodes = three_nodes_with(folder.path(), &http, &[("postgres.url", &url)]).await?;
    http.register(&nodes[0].url, "target", &receiver).await?;
    let (_, cluster) = http.get(&format!("{}/api/v1/cluster", nodes[1].url)).await?;
    ensure!(cluster["groups"].get("messages").is_none(), "{cluster}");
    let (_, health) = http.get(&format!("{}/health", nodes[1].url)).await?;
    ensure!(health["checks"]["store"]["status"] == "ok", "{health}");
    ensure!(health["leaders"].get("messages").is_none(), "{health}");
    for (number, node) in nodes.iter().enumerate() {
        until("the service is known", || async {
            let (status, answer) =
                http.get(&format!("{}/api/v1/services/target?consistency=stale", node.url)).await?;
            ensure!(status == StatusCode::OK, "{status}: {answer}");
            Ok(())
        })
        .await?;
        let id = http.send(&node.url, "target", number).await?;
        // Any node shows what another one has taken; the one that took it has delivered it.
        for other in &nodes {
            let shown = http.wait_delivered(&other.url, &id).await?;
            ensure!(shown["attempts"][0]["node"] == node.id(), "{shown}");
        }
    }
    let refused = json!({"group": "messages"});
    let (status, answer) =
        http.post(&format!("{}/api/v1/cluster/transfer-leader", nodes[0].url), refused).await?;
    ensure!(status == StatusCode::NOT_FOUND && answer["code"] == "HUB-1411", "{status}: {answer}");
    stop_all(&mut nodes).await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn without_a_majority_the_last_node_takes_and_delivers_also_after_a_restart() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let http = Http::new();
    let receiver = Receiver::start().await?;
    let url = database_url().await?;
    let settings = [("postgres.url", url.as_str()), ("rest.request_timeout", "10s"), DEFAULT_RAFT_PROFILE];
    let mut nodes = three_nodes_with(folder.path(), &http, &settings).await?;
    http.register(&nodes[0].url, "target", &receiver).await?;
    // The node that stays need not have led; it must have heard that the registration is committed.
    let mut last = nodes.pop().context("three nodes")?;
    until("the service is known", || async {
        let (status, answer) =
            http.get(&format!("{}/api/v1/services/target?consistency=stale", last.url)).await?;
        ensure!(status == StatusCode::OK, "{status}: {answer}");
        Ok(())
    })
    .await?;
    for node in &mut nodes {
        node.fail().await;
    }
    for round in 0..2 {
        let id = http.send(&last.url, "target", round).await?;
        http.wait_delivered(&last.url, &id).await?;
        until("degraded", || async {
            let (status, text) = readiness(&http, &last).await?;
            ensure!(status == StatusCode::OK && text.starts_with("degraded"), "{status}: {text}");
            ensure!(text.contains("[~] control") && text.contains("[+] store"), "{text}");
            Ok(())
        })
        .await?;
        // Nobody can say whether a target that is not known here is registered.
        let (status, answer) =
            http.post(&format!("{}/api/v1/messages", last.url), message_to("stranger")).await?;
        ensure!(
            status == StatusCode::SERVICE_UNAVAILABLE && answer["code"] == "HUB-1401",
            "{status}: {answer}"
        );
        // A message for a known target in the same batch is taken.
        let batch = json!({"messages": [message_to("stranger"), message_to("target")]});
        let (_, answer) = http.post(&format!("{}/api/v1/messages/batch", last.url), batch).await?;
        let id = answer["results"][1]["id"].as_str().with_context(|| answer.to_string())?;
        http.wait_delivered(&last.url, id).await?;
        if round == 0 {
            last.fail().await;
            last.restart().await?;
        }
    }
    last.fail().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_drained_node_delivers_nothing() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let http = Http::new();
    let receiver = Receiver::start().await?;
    let url = database_url().await?;
    let mut nodes = three_nodes_with(folder.path(), &http, &[("postgres.url", &url)]).await?;
    http.register(&nodes[0].url, "target", &receiver).await?;
    let drained = &nodes[1];
    let other = nodes[0].url.clone();
    let body = json!({"node_id": drained.id()});
    let (status, answer) = http.post(&format!("{other}/api/v1/cluster/drain"), body.clone()).await?;
    ensure!(status.is_success(), "{status}: {answer}");
    until("unready", || async {
        let (status, text) = readiness(&http, drained).await?;
        ensure!(status == StatusCode::SERVICE_UNAVAILABLE, "{status}: {text}");
        Ok(())
    })
    .await?;
    // Others deliver what it still takes.
    for number in 0..10 {
        let id = http.send(&drained.url, "target", number).await?;
        let shown = http.wait_delivered(&drained.url, &id).await?;
        let attempts = shown["attempts"].as_array().cloned().unwrap_or_default();
        let delivered = attempts.iter().find(|attempt| attempt["outcome"] == "delivered");
        ensure!(delivered.is_some_and(|attempt| attempt["node"] != drained.id()), "{shown}");
    }
    let (status, answer) = http.post(&format!("{other}/api/v1/cluster/undrain"), body).await?;
    ensure!(status.is_success(), "{status}: {answer}");
    drained.ready(&http).await?;
    stop_all(&mut nodes).await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_database_that_is_down_is_waited_for_and_missed() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let http = Http::new();
    let receiver = Receiver::start().await?;
    let server = Server::launch(Kind::Postgres).await?;
    let url = server.url();
    let mut node = TestNode::start(&folder.path().join("1"), &[("postgres.url", &url)]).await?;
    node.stop().await;
    server.stop().await?;
    node.restart().await?;
    let (status, text) = readiness(&http, &node).await?;
    ensure!(
        status == StatusCode::SERVICE_UNAVAILABLE && text.contains("waiting for PostgreSQL"),
        "{status}: {text}"
    );
    http.register(&node.url, "target", &receiver).await?;
    let (status, answer) = http.post(&format!("{}/api/v1/messages", node.url), message_to("target")).await?;
    ensure!(status == StatusCode::SERVICE_UNAVAILABLE && answer["code"] == "HUB-1406", "{status}: {answer}");
    server.start().await?;
    node.ready(&http).await?;
    let id = http.send(&node.url, "target", 1).await?;
    http.wait_delivered(&node.url, &id).await?;

    server.stop().await?;
    until("the store is missed", || async {
        let (status, text) = readiness(&http, &node).await?;
        ensure!(status == StatusCode::SERVICE_UNAVAILABLE, "{status}: {text}");
        ensure!(text.contains("[-] store") && !text.contains("message_hub:message_hub"), "{text}");
        Ok(())
    })
    .await?;
    server.start().await?;
    node.ready(&http).await?;
    let id = http.send(&node.url, "target", 2).await?;
    http.wait_delivered(&node.url, &id).await?;
    node.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_database_that_cannot_be_used_refuses_the_start() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let url = database_url().await?;
    let with = async |name: &str, url: &str| {
        start_expecting_error(&folder.path().join(name), &[("postgres.url", url)]).await
    };
    let wrong = with("1", &url.replacen(":message_hub@", ":hunter2@", 1)).await?;
    ensure!(wrong.code == code::DATABASE_LOGIN && !wrong.render().contains("hunter2"), "{}", wrong.render());
    let missing = with("2", &format!("{url}_nowhere")).await?;
    ensure!(missing.code == code::DATABASE_LOGIN, "{}", missing.render());

    // One cluster, one store: neither the next start of a node nor a node that joins may have another one.
    let mut node = TestNode::start(&folder.path().join("3"), &[("postgres.url", &url)]).await?;
    let embedded = start_expecting_error(&folder.path().join("4"), &[("raft.join", &node.raft)]).await?;
    ensure!(embedded.code == code::OTHER_STORE, "{}", embedded.render());
    let elsewhere = [("raft.join", node.raft.as_str()), ("postgres.url", &database_url().await?)];
    let elsewhere = start_expecting_error(&folder.path().join("6"), &elsewhere).await?;
    ensure!(elsewhere.code == code::OTHER_STORE, "{}", elsewhere.render());
    node.stop().await;
    let embedded = start_expecting_error(&folder.path().join("3"), &[]).await?;
    ensure!(embedded.code == code::OTHER_STORE, "{}", embedded.render());
    let mut node = TestNode::start(&folder.path().join("5"), &[]).await?;
    node.stop().await;
    let moved = with("5", &url).await?;
    ensure!(moved.code == code::OTHER_STORE, "{}", moved.render());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_continues_with_another_database_only_if_an_operator_accepts_it() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let http = Http::new();
    let before = database_url().await?;
    let now = Server::launch(Kind::Postgres).await?;
    let mut node = TestNode::start(folder.path(), &[("postgres.url", &before)]).await?;
    node.stop().await;

    let url = now.url();
    let empty = start_expecting_error(folder.path(), &[("postgres.url", &url)]).await?;
    ensure!(empty.code == code::DATABASE_REPLACED, "{}", empty.render());
    let tables = now.sql("SELECT count(*) FROM pg_tables WHERE schemaname = current_schema()").await?;
    ensure!(tables == "0", "the refused start has left {tables} tables");
    let (_, id) = empty.detail.rsplit_once("ACCEPT_DATABASE=").context("the error names no id")?;

    // Once it was accepted, it is the node's database.
    for settings in
        [&[("postgres.url", url.as_str()), ("postgres.accept_database", id)][..], &[("postgres.url", &url)]]
    {
        let mut node = TestNode::start(folder.path(), settings).await?;
        node.ready(&http).await?;
        node.stop().await;
    }
    let back = start_expecting_error(folder.path(), &[("postgres.url", &before)]).await?;
    ensure!(back.code == code::DATABASE_REPLACED, "{}", back.render());
    Ok(())
}

/// The database was down when its node joined, so the two databases could not be compared.
#[tokio::test(flavor = "multi_thread")]
async fn another_database_is_found_out_when_it_answers() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let url = database_url().await?;
    let server = Server::launch(Kind::Postgres).await?;
    let mut node = TestNode::start(&folder.path().join("1"), &[("postgres.url", &url)]).await?;
    server.stop().await?;
    let elsewhere = [("raft.join", node.raft.as_str()), ("postgres.url", &server.url())];
    let mut other = TestNode::start(&folder.path().join("2"), &elsewhere).await?;
    server.start().await?;
    let failure = tokio::time::timeout(DEADLINE, other.node.as_ref().context("it runs")?.failed()).await?;
    let found = failure.error.downcast_ref::<CodedError>().context("a code")?;
    ensure!(found.code == code::OTHER_STORE, "{}", found.render());
    other.fail().await;
    node.stop().await;
    Ok(())
}

/// Its certificate comes from a private authority.
#[tokio::test(flavor = "multi_thread")]
async fn a_broker_is_reached_by_tls_and_its_authority_is_checked() -> anyhow::Result<()> {
    let broker = Namespace::on_shared(Kind::RabbitMq).await?;
    let folder = tempfile::tempdir()?;
    let url = database_url().await?;
    let (port, _proxy) = tls::tls_proxy(broker.port(), &[]).await?;
    let amqps = broker.url().replace("amqp://", "amqps://").replace("127.0.0.1", "localhost");
    let amqps = amqps.replace(&format!(":{}/", broker.port()), &format!(":{port}/"));
    let trusting =
        [("postgres.url", url.as_str()), ("rabbitmq.url", &amqps), ("rabbitmq.ca_file", tls::AUTHORITY)];
    for (pairs, status, expected) in
        [(&trusting[..], "ok", "has the rights"), (&trusting[..2], "failing", "certificate")]
    {
        let found = diagnose(&configuration(&folder.path().join("1"), &settings(pairs))?).await;
        let fits = |line: &Finding| line.part == "rabbitmq" && line.status == status;
        ensure!(
            found.iter().any(|line| fits(line) && line.found.contains(expected)),
            "{expected}: {found:?}"
        );
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_carries_what_the_database_keeps() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let http = Http::new();
    let receiver = Receiver::start().await?;
    let url = database_url().await?;
    let broker = Server::launch(Kind::RabbitMq).await?;
    let amqp = broker.url();
    let prefix = "shop";
    let settings =
        [("postgres.url", url.as_str()), ("rabbitmq.url", &amqp), ("rabbitmq.queue_prefix", prefix)];
    let mut nodes = three_nodes_with(folder.path(), &http, &settings).await?;
    http.register(&nodes[0].url, "target", &receiver).await?;
    for (number, node) in nodes.iter().cycle().take(30).enumerate() {
        let id = http.send(&node.url, "target", number).await?;
        http.wait_delivered(&node.url, &id).await?;
    }
    let queues = broker.admin().queues().await?;
    ensure!(queues.iter().any(|queue| queue.name == "shop.target" && queue.kind == "quorum"), "{queues:?}");

    // Without the broker messages are taken; they are delivered when it is back.
    broker.kill().await?;
    until("the broker is missed", || async {
        let (status, text) = readiness(&http, &nodes[0]).await?;
        ensure!(status == StatusCode::OK && text.contains("[~] broker"), "{status}: {text}");
        Ok(())
    })
    .await?;
    let id = http.send(&nodes[0].url, "target", 31).await?;
    broker.start().await?;
    http.wait_delivered(&nodes[1].url, &id).await?;
    stop_all(&mut nodes).await;

    let wrong = amqp.replacen(":message_hub@", ":hunter2@", 1);
    let url = database_url().await?;
    let settings = [("postgres.url", url.as_str()), ("rabbitmq.url", &wrong)];
    let login = start_expecting_error(&folder.path().join("9"), &settings).await?;
    ensure!(login.code == code::BROKER_LOGIN && !login.render().contains("hunter2"), "{}", login.render());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_doctor_finds_what_is_wrong() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let url = database_url().await?;
    let lines = async |url: &str, pairs: &[(&str, &str)]| {
        let all = [&[("postgres.url", url)], pairs].concat();
        let config = configuration(&folder.path().join("1"), &settings(&all))?;
        anyhow::Ok(diagnose(&config).await)
    };
    let fresh = lines(&url, &[]).await?;
    ensure!(fresh.iter().all(|line| !line.is_failing()), "{fresh:?}");
    let has = |lines: &[Finding], part: &str, text: &str| {
        lines.iter().any(|line| line.part == part && line.found.contains(text))
    };
    ensure!(has(&fresh, "postgres", "migrations are missing"), "{fresh:?}");
    ensure!(has(&fresh, "clock", "ms from PostgreSQL's"), "{fresh:?}");

    let mut node = TestNode::start(&folder.path().join("1"), &[("postgres.url", &url)]).await?;
    let running = lines(&url, &[("raft.join", &node.raft)]).await?;
    ensure!(has(&running, "postgres", "tables are up to date"), "{running:?}");
    ensure!(has(&running, "data folder", "is using the data folder"), "{running:?}");
    ensure!(has(&running, "peer", "is a node of cluster"), "{running:?}");
    node.stop().await;

    let wrong = url.replacen(":message_hub@", ":hunter2@", 1);
    let closed = ClosedPort::reserve()?;
    let nobody = closed.address()?.to_string();
    let broker = format!("amqp://hub:hunter2@{nobody}/%2f");
    let ill = lines(&wrong, &[("rabbitmq.url", &broker), ("raft.join", &nobody)]).await?;
    for (part, code) in [("postgres", "HUB-2017"), ("rabbitmq", "HUB-2027")] {
        let found = ill.iter().find(|line| line.part == part && line.is_failing());
        let found = found.with_context(|| format!("{ill:?}"))?;
        ensure!(found.code.as_deref() == Some(code) && found.cure.is_some(), "{found:?}");
    }
    ensure!(has(&ill, "peer", "cannot be reached") && !format!("{ill:?}").contains("hunter2"), "{ill:?}");
    Ok(())
}

/// Other programs find the breakers in the database, even after the table was emptied and after the leader
/// has stopped, but not those of removed services.
#[tokio::test(flavor = "multi_thread")]
async fn others_find_the_breakers_in_the_database() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let http = Http::new();
    let receiver = Receiver::start().await?;
    let server = Server::launch(Kind::Postgres).await?;
    let mut nodes = three_nodes_with(folder.path(), &http, &[("postgres.url", &server.url())]).await?;
    let order = async |node: &TestNode, service: &str, what: &str| {
        let url = format!("{}/api/v1/circuit-breakers/{service}/{what}", node.url);
        let (status, answer) = http.post(&url, json!({"reason": "tidying up"})).await?;
        ensure!(status == StatusCode::OK, "{status}: {answer}");
        Ok(answer["epoch"].clone())
    };
    let shows = async |wanted: &str| {
        until("copied", || async {
            let rows = "SELECT string_agg(concat_ws(' ', service_name, state, metadata->>'epoch'), ', ' \
                        ORDER BY service_name) FROM circuit_breaker_state";
            let found = server.sql(rows).await?;
            ensure!(found.trim() == wanted, "{found}, not {wanted}");
            Ok(())
        })
        .await
    };

    // A breaker that has never changed has a row, too, for as long as its service is registered.
    http.register(&nodes[0].url, "idle", &receiver).await?;
    shows("idle closed 0").await?;
    http.call(hyper::Method::DELETE, &format!("{}/api/v1/services/idle", nodes[0].url), None).await?;
    shows("").await?;

    let mut epochs = Vec::new();
    for service in ["one", "two"] {
        http.register(&nodes[0].url, service, &receiver).await?;
        epochs.push(order(&nodes[0], service, "force-open").await?);
    }
    let both = format!("one open {}, two open {}", epochs[0], epochs[1]);
    shows(&both).await?;
    server.sql("DELETE FROM circuit_breaker_state").await?;
    shows(&both).await?;

    let leader = crate::support::leader(&http, &nodes[0].url, "control").await?;
    let led = nodes.iter().position(|node| node.id() == leader).context("no leader")?;
    nodes.remove(led).stop().await;
    let epoch = until("closed", || async { order(&nodes[0], "one", "reset").await }).await?;
    shows(&format!("one closed {epoch}, two open {}", epochs[1])).await?;

    let url = format!("{}/api/v1/services/two", nodes[0].url);
    let (status, answer) = http.call(hyper::Method::DELETE, &url, None).await?;
    ensure!(status.is_success(), "{status}: {answer}");
    shows(&format!("one closed {epoch}")).await?;
    stop_all(&mut nodes).await;
    Ok(())
}
