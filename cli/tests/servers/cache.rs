//! Rate limits in a real cluster that shares a Redis: the nodes count together while it answers, each has its
//! share while it does not, and no request fails because of it.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use anyhow::{Context, ensure};
use hub_core::port::Clock;
use hub_node::doctor::diagnose;
use hub_node_workers::clock::HubClock;
use hub_test_servers::{ClosedPort, Kind, Server};
use hyper::StatusCode;
use serde_json::{Value, json};

use crate::support::tls::{AUTHORITY, tls_proxy};
use crate::support::{Http, Receiver, TestNode, configuration, settings, stop_all, three_nodes_with, until};

/// So many permits that the one that comes back each second hardly matters.
const BURST: usize = 60;

/// The `cache` check of a node, which must be ready whatever the check says.
async fn cache_check(http: &Http, node: &TestNode) -> anyhow::Result<Value> {
    let (status, answer) = http.get(&format!("{}/readyz", node.url)).await?;
    ensure!(status == StatusCode::OK, "{status}: {answer}");
    let (_, health) = http.get(&format!("{}/health", node.url)).await?;
    Ok(health["checks"]["cache"].clone())
}

/// Waits until the `cache` check has this status on every node.
async fn wait_for_cache_status(http: &Http, nodes: &[TestNode], wanted: &str) -> anyhow::Result<()> {
    until("cache", || async {
        for node in nodes {
            let check = cache_check(http, node).await?;
            ensure!(check["status"] == wanted, "{check}");
        }
        Ok(())
    })
    .await
}

/// Sends one message. Returns whether it was taken; any answer but 202 and 429 is a failure.
async fn send(http: &Http, node: &TestNode, target: &str) -> anyhow::Result<bool> {
    let body = json!({
        "sender_service": "tester", "target_service": target, "message_type": "test.made", "content": 1,
    });
    let (status, answer) = http.post(&format!("{}/api/v1/messages", node.url), body).await?;
    if status == StatusCode::TOO_MANY_REQUESTS {
        ensure!(answer["code"] == "HUB-1210", "{answer}");
        return Ok(false);
    }
    ensure!(status == StatusCode::ACCEPTED, "{status}: {answer}");
    Ok(true)
}

/// How many of `tries` messages the nodes take in turn, and how long that took.
async fn count_accepted(
    http: &Http,
    nodes: &[TestNode],
    target: &str,
    tries: usize,
) -> anyhow::Result<(usize, u64)> {
    let clock = HubClock::default();
    let mut taken = 0;
    let started = clock.instant();
    for node in nodes.iter().cycle().take(tries) {
        taken += usize::from(send(http, node, target).await?);
    }
    Ok((taken, clock.instant().duration_since(started).as_secs() + 1))
}

/// Checks that `wanted` messages were taken, and at most as many more as permits came back meanwhile.
fn assert_accepted_about(wanted: usize, (found, seconds): (usize, u64), what: &str) -> anyhow::Result<()> {
    let most = wanted + usize::try_from(seconds)? + 3;
    ensure!((wanted..=most).contains(&found), "{what}: {found} taken in {seconds} s, expected {wanted}");
    Ok(())
}

mod extended {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn nodes_share_a_limit_and_divide_it_while_redis_is_away() -> anyhow::Result<()> {
        let folder = tempfile::tempdir()?;
        let http = Http::new();
        let receiver = Receiver::start().await?;
        let server = Server::launch(Kind::Redis).await?;
        let url = server.url();
        let burst = BURST.to_string();
        let settings = [
            ("redis.url", url.as_str()),
            // The machine may be busy with other tests.
            ("redis.timeout", "2s"),
            ("limits.target_per_second", "1"),
            ("limits.target_burst", &burst),
        ];
        let mut nodes = three_nodes_with(folder.path(), &http, &settings).await?;
        for target in ["shared", "divided", "emptied", "again"] {
            http.register(&nodes[0].url, target, &receiver).await?;
        }
        wait_for_cache_status(&http, &nodes, "ok").await?;
        assert_accepted_about(
            BURST,
            count_accepted(&http, &nodes, "shared", 2 * BURST).await?,
            "three nodes together",
        )?;

        assert_accepted_about(
            BURST,
            count_accepted(&http, &nodes[..1], "emptied", 2 * BURST).await?,
            "one node alone may have all",
        )?;
        server.redis(&["FLUSHALL"]).await?;
        assert_accepted_about(
            BURST,
            count_accepted(&http, &nodes, "emptied", 2 * BURST).await?,
            "emptied: from the start",
        )?;
        wait_for_cache_status(&http, &nodes, "ok").await?;

        server.kill().await?;
        ensure!(!server.is_ready().await, "it still runs");
        wait_for_cache_status(&http, &nodes, "degraded").await?;
        assert_accepted_about(
            BURST / 3,
            count_accepted(&http, &nodes[..1], "divided", BURST).await?,
            "a third for each",
        )?;
        assert_accepted_about(
            BURST / 3,
            count_accepted(&http, &nodes[1..2], "divided", BURST).await?,
            "a third for each",
        )?;
        server.start().await?;
        wait_for_cache_status(&http, &nodes, "ok").await?;
        assert_accepted_about(
            BURST,
            count_accepted(&http, &nodes[..2], "again", 2 * BURST).await?,
            "together again",
        )?;
        stop_all(&mut nodes).await;
        Ok(())
    }
}

/// Redis is emptied, killed, frozen and restarted under load: every message is taken and delivered.
#[tokio::test(flavor = "multi_thread")]
async fn no_request_fails_for_redis() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let http = Http::new();
    let receiver = Receiver::start().await?;
    let server = Server::launch(Kind::Redis).await?;
    let url = server.url();
    let settings = [
        ("redis.url", url.as_str()),
        ("limits.caller_per_second", "1000000"),
        ("limits.target_per_second", "1000000"),
    ];
    let mut nodes = three_nodes_with(folder.path(), &http, &settings).await?;
    http.register(&nodes[0].url, "target", &receiver).await?;
    wait_for_cache_status(&http, &nodes, "ok").await?;
    let stop = AtomicBool::new(false);
    let sent = AtomicUsize::new(0);
    let load = |node: usize| {
        let http = &http;
        let node = &nodes[node];
        let stop = &stop;
        let sent = &sent;
        async move {
            while !stop.load(Ordering::SeqCst) {
                ensure!(send(http, node, "target").await?, "refused at {}", node.url);
                sent.fetch_add(1, Ordering::SeqCst);
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
            Ok(())
        }
    };
    let faults = async {
        let faults = async {
            server.redis(&["FLUSHALL"]).await?;
            server.kill().await?;
            wait_for_cache_status(&http, &nodes, "degraded").await?;
            server.start().await?;
            wait_for_cache_status(&http, &nodes, "ok").await?;
            server.pause().await?;
            wait_for_cache_status(&http, &nodes, "degraded").await?;
            server.unpause().await?;
            wait_for_cache_status(&http, &nodes, "ok").await?;
            server.restart().await?;
            wait_for_cache_status(&http, &nodes, "ok").await
        };
        let done = faults.await;
        stop.store(true, Ordering::SeqCst);
        done
    };
    let (first, second, third, faults) = tokio::join!(load(0), load(1), load(2), faults);
    first.and(second).and(third).context("a request failed")?;
    faults?;
    let sent = sent.load(Ordering::SeqCst);
    until("delivered", || async {
        let delivered = receiver.received().len();
        ensure!(delivered >= sent, "{delivered} of {sent}");
        Ok(())
    })
    .await?;
    let (_, metrics) = http.get(&format!("{}/metrics", nodes[0].url)).await?;
    let metrics = metrics.as_str().context("metrics are text")?;
    for series in ["hub_cache_up 1", "hub_cache_failures_total", "by=\"redis\"", "by=\"node\""] {
        ensure!(metrics.contains(series), "{series} is missing");
    }
    stop_all(&mut nodes).await;
    Ok(())
}

/// Every node shows a final message from Redis, exactly as it would without Redis.
#[tokio::test(flavor = "multi_thread")]
async fn an_ended_message_is_shown_alike_with_and_without_redis() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let http = Http::new();
    let receiver = Receiver::start().await?;
    let server = Server::launch(Kind::Redis).await?;
    let url = server.url();
    let settings = [("redis.url", url.as_str()), ("redis.timeout", "2s")];
    let mut nodes = three_nodes_with(folder.path(), &http, &settings).await?;
    http.register(&nodes[0].url, "target", &receiver).await?;
    wait_for_cache_status(&http, &nodes, "ok").await?;
    let id = http.send(&nodes[0].url, "target", 1).await?;
    let shown = http.wait_delivered(&nodes[0].url, &id).await?;
    let keys = server.redis(&["KEYS", "message-hub:*:ended:*"]).await?;
    ensure!(keys.contains(&id), "not kept: {keys}");
    let again = async |node: &TestNode| http.get(&format!("{}/api/v1/messages/{id}", node.url)).await;
    for node in &nodes {
        ensure!(again(node).await? == (StatusCode::OK, shown.clone()), "another answer");
    }
    let (_, metrics) = http.get(&format!("{}/metrics", nodes[1].url)).await?;
    ensure!(
        metrics.as_str().is_some_and(|text| text.contains("hub_cache_reads_total{result=\"hit\"} 1")),
        "no hit"
    );
    server.kill().await?;
    for node in &nodes {
        ensure!(again(node).await? == (StatusCode::OK, shown.clone()), "another answer without Redis");
    }
    stop_all(&mut nodes).await;
    Ok(())
}

/// A Redis that wants a password, or is not there: the node starts, says so, and limits by itself.
#[tokio::test(flavor = "multi_thread")]
async fn a_redis_that_refuses_or_is_missing_stops_nobody() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let http = Http::new();
    let receiver = Receiver::start().await?;
    let server = Server::launch(Kind::Redis).await?;
    let without = format!("redis://127.0.0.1:{}", server.port());
    let closed = ClosedPort::reserve()?;
    let missing = format!("redis://{}", closed.address()?);
    for (name, url, expected) in [("1", &without, "password"), ("2", &missing, "cannot be reached")] {
        let settings =
            [("redis.url", url.as_str()), ("limits.caller_per_second", "1"), ("limits.caller_burst", "9")];
        let mut node = TestNode::start(&folder.path().join(name), &settings).await?;
        node.ready(&http).await?;
        http.register(&node.url, "target", &receiver).await?;
        until("said", || async {
            let check = cache_check(&http, &node).await?;
            let detail = check["detail"].as_str().unwrap_or_default();
            ensure!(check["status"] == "degraded" && detail.contains(expected), "{check}");
            Ok(())
        })
        .await?;
        assert_accepted_about(
            9,
            count_accepted(&http, std::slice::from_ref(&node), "target", 20).await?,
            "limited by itself",
        )?;
        node.stop().await;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn redis_is_reached_by_tls_and_its_authority_is_checked() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let http = Http::new();
    let receiver = Receiver::start().await?;
    let server = Server::launch(Kind::Redis).await?;
    let (port, _proxy) = tls_proxy(server.port(), &[]).await?;
    // The password of `server.url()`, another database.
    let url = server.url().replace("redis://", "rediss://").replace("127.0.0.1", "localhost");
    let url = url.replace(&format!(":{}/0", server.port()), &format!(":{port}/3"));
    let trusting = [
        ("redis.url", url.as_str()),
        ("redis.ca_file", AUTHORITY),
        ("redis.timeout", "2s"),
        ("limits.caller_per_second", "1"),
        ("limits.caller_burst", "900"),
    ];
    let mut node = TestNode::start(&folder.path().join("1"), &trusting).await?;
    node.ready(&http).await?;
    wait_for_cache_status(&http, std::slice::from_ref(&node), "ok").await?;
    http.register(&node.url, "target", &receiver).await?;
    // The limit's key expires a second later for each message, so it outlasts the node's stop.
    let (accepted, _) = count_accepted(&http, std::slice::from_ref(&node), "target", 120).await?;
    ensure!(accepted == 120, "{accepted} were accepted");
    node.stop().await;
    let clients = server.redis(&["INFO", "keyspace"]).await?;
    ensure!(clients.contains("db3:"), "another database was used: {clients}");

    let mut node = TestNode::start(&folder.path().join("2"), &trusting[..1]).await?;
    node.ready(&http).await?;
    until("refused", || async {
        let check = cache_check(&http, &node).await?;
        let detail = check["detail"].as_str().unwrap_or_default();
        ensure!(check["status"] == "degraded" && detail.contains("certificate"), "{check}");
        Ok(())
    })
    .await?;
    node.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_doctor_says_how_redis_is_and_what_it_lacks() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let server = Server::launch(Kind::Redis).await?;
    let found = async |url: &str| {
        let config = configuration(&folder.path().join("1"), &settings(&[("redis.url", url)]))?;
        let found = diagnose(&config).await.into_iter().find(|line| line.part == "redis");
        found.context("nothing is said of redis")
    };
    let sound = found(&server.url()).await?;
    ensure!(sound.status == "ok" && sound.found.contains("Redis 8"), "{sound:?}");
    let wrong = server.url().replace(":message_hub@", ":hunter2@");
    let closed = ClosedPort::reserve()?;
    let missing = format!("redis://{}", closed.address()?);
    for (url, expected) in [(wrong, "password"), (missing, "cannot be reached")] {
        let ill = found(&url).await?;
        ensure!(ill.status == "degraded" && ill.found.contains(expected) && ill.cure.is_some(), "{ill:?}");
        ensure!(!format!("{ill:?}").contains("hunter2"), "{ill:?}");
    }
    Ok(())
}

/// Other programs find the breakers in Redis, even after Redis was emptied and after the leader has stopped,
/// but not those of removed services.
#[tokio::test(flavor = "multi_thread")]
async fn others_find_the_breakers_in_redis() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let http = Http::new();
    let receiver = Receiver::start().await?;
    let server = Server::launch(Kind::Redis).await?;
    let url = server.url();
    let mut nodes = three_nodes_with(folder.path(), &http, &[("redis.url", url.as_str())]).await?;
    wait_for_cache_status(&http, &nodes, "ok").await?;
    let order = async |node: &TestNode, service: &str, what: &str| {
        let url = format!("{}/api/v1/circuit-breakers/{service}/{what}", node.url);
        let (status, answer) = http.post(&url, json!({"reason": "tidying up"})).await?;
        ensure!(status == StatusCode::OK, "{status}: {answer}");
        Ok(answer)
    };
    for service in ["one", "two"] {
        http.register(&nodes[0].url, service, &receiver).await?;
        order(&nodes[0], service, "force-open").await?;
    }
    let (_, cluster) = http.get(&format!("{}/api/v1/cluster", nodes[0].url)).await?;
    let id = cluster["cluster_id"].as_str().context("no id")?.replace('-', "");
    let hash = format!("message-hub:{{{id}}}:circuit_breakers");
    let shows = async |service: &str, state: &str, epoch: &Value| {
        until("copied", || async {
            let found = server.redis(&["HGET", &hash, service]).await?;
            let copy: Value = serde_json::from_str(&found).with_context(|| found.clone())?;
            ensure!(copy["state"] == state && copy["reason"] == "tidying up", "{copy}");
            ensure!(copy["epoch"] == *epoch || epoch.is_null(), "{copy}, not {epoch}");
            Ok(())
        })
        .await
    };
    shows("one", "open", &Value::Null).await?;
    shows("two", "open", &Value::Null).await?;
    server.redis(&["FLUSHALL"]).await?;
    shows("one", "open", &Value::Null).await?;

    let leader = crate::support::leader(&http, &nodes[0].url, "control").await?;
    let led = nodes.iter().position(|node| node.id() == leader).context("no leader")?;
    nodes[led].stop().await;
    let rest: Vec<&TestNode> = nodes.iter().filter(|node| node.node.is_some()).collect();
    let epoch = until("closed", || async { order(rest[0], "one", "reset").await }).await?["epoch"].clone();
    until("copied by the next leader", || async {
        let found = server.redis(&["HGET", &hash, "one"]).await?;
        let copy: Value = serde_json::from_str(&found).with_context(|| found.clone())?;
        ensure!(copy["state"] == "closed" && copy["epoch"] == epoch, "{copy}, not {epoch}");
        Ok(())
    })
    .await?;

    let url = format!("{}/api/v1/services/two", rest[0].url);
    let (status, answer) = http.call(hyper::Method::DELETE, &url, None).await?;
    ensure!(status.is_success(), "{status}: {answer}");
    until("gone", || async {
        let names = server.redis(&["HKEYS", &hash]).await?;
        ensure!(names.contains("one") && !names.contains("two"), "{names}");
        Ok(())
    })
    .await?;
    stop_all(&mut nodes).await;
    Ok(())
}
