//! One tenant's failures, and one tenant's slow work, on three nodes.

use std::time::Duration;

use hub_chaos_tests::receiver::{Behavior, POISON, Receiver};
use hub_chaos_tests::test_dir::TestDir;
use hub_chaos_tests::{scenario, wait};
use hyper::Method;
use serde_json::{Value, json};

use super::harness::{Harness, Store, TRANSITION_TIMEOUT};

const FLOOD: usize = 300;
const LIMIT: usize = 3;

async fn run(dir: &TestDir, store: Store) -> anyhow::Result<()> {
    let mut harness = Harness::start(dir, store).await?;
    a_failing_tenant_is_paused(&harness).await?;
    a_backlog_goes_on_when_the_limit_is_lifted(&harness).await?;
    the_limit_holds_through_a_kill(&mut harness, store).await
}

async fn register(harness: &Harness, body: &Value) -> anyhow::Result<()> {
    harness.call(0, Method::POST, "services/register", Some(body)).await?.success().map(drop)
}

/// Sends `count` copies of a message, spread over all nodes. Returns their ids.
async fn send(harness: &Harness, message: &Value, count: usize) -> anyhow::Result<Vec<String>> {
    let mut ids = Vec::new();
    for node in harness.nodes() {
        let body = json!({ "messages": vec![message; count / harness.nodes().len()] });
        let response = harness.call(node, Method::POST, "messages/batch", Some(&body)).await?.success()?;
        let results = response.body["results"].as_array().into_iter().flatten();
        ids.extend(results.filter_map(|result| Some(result["id"].as_str()?.to_owned())));
    }
    anyhow::ensure!(ids.len() == count, "only {} of {count} were accepted", ids.len());
    Ok(ids)
}

fn message(target: &str, tenant: &str, message_type: &str) -> Value {
    json!({ "target_service": target, "tenant": tenant, "message_type": message_type, "content": 1 })
}

/// Waits until the list of flows says that the largest one waits for `reason`.
async fn wait_until_held_back(
    harness: &Harness,
    node: usize,
    service: &str,
    reason: &str,
) -> anyhow::Result<()> {
    wait::until(reason, TRANSITION_TIMEOUT, async || {
        let flows = harness.call(node, Method::GET, &format!("services/{service}/flows"), None).await?.body;
        anyhow::ensure!(flows["items"][0]["waiting_for"]["reason"] == reason, "{flows}");
        Ok(Some(()))
    })
    .await
}

async fn a_failing_tenant_is_paused(harness: &Harness) -> anyhow::Result<()> {
    let receiver = Receiver::start(Duration::ZERO).await?;
    register(harness, &json!({ "name": "hooks", "url": receiver.url() })).await?;

    let failing = send(harness, &message("hooks", "down", POISON), FLOOD).await?;
    wait_until_held_back(harness, 0, "hooks", "tenant_paused").await?;
    let good = send(harness, &message("hooks", "up", "chaos.good"), 30).await?;
    harness.wait_for_accepted(&receiver, &good).await?;

    let tried = failing.iter().filter(|id| receiver.arrived(id) > 0).count();
    anyhow::ensure!((5..FLOOD).contains(&tried), "{tried} messages of the failing tenant were tried");
    let events = harness.events(0, "hooks").await?;
    anyhow::ensure!(events.items.is_empty(), "the breaker has moved: {events:?}");
    let overview = harness.call(1, Method::GET, "overview", None).await?.success()?.body;
    let mut findings = overview["findings"].as_array().into_iter().flatten();
    let names_it = |finding: &Value| {
        finding["kind"] == "tenant_paused" && finding["explanation"].to_string().contains("down")
    };
    anyhow::ensure!(findings.any(names_it), "{overview}");

    // A trial is the newest message that has not failed, so this one ends the pause.
    let repaired = send(harness, &message("hooks", "down", "chaos.good"), 3).await?;
    harness.wait_for_accepted(&receiver, &repaired).await
}

async fn a_backlog_goes_on_when_the_limit_is_lifted(harness: &Harness) -> anyhow::Result<()> {
    let receiver = Receiver::start(Duration::from_millis(100)).await?;
    let limited = json!({ "name": "lifted", "url": receiver.url(), "delivery": { "tenant_concurrency": 1 } });
    register(harness, &limited).await?;
    let ids = send(harness, &message("lifted", "slow", "chaos.good"), 90).await?;

    // By then the adaptive limit is above the tenant's, so the last claim has left slots unused.
    wait::until("some are delivered", TRANSITION_TIMEOUT, async || {
        Ok((receiver.distinct() >= 10).then_some(()))
    })
    .await?;
    register(harness, &json!({ "name": "lifted", "url": receiver.url(), "delivery": {} })).await?;

    harness.wait_for_accepted(&receiver, &ids).await?;
    anyhow::ensure!(receiver.calls().peak > 1, "the limit was not lifted");
    Ok(())
}

async fn the_limit_holds_through_a_kill(harness: &mut Harness, store: Store) -> anyhow::Result<()> {
    let receiver = Receiver::start(Duration::from_millis(40)).await?;
    receiver.set_behavior(Behavior::Holds);
    let delivery = json!({ "tenant_concurrency": LIMIT, "timeout_ms": 5_000 });
    register(harness, &json!({ "name": "reports", "url": receiver.url(), "delivery": delivery })).await?;
    for node in harness.nodes() {
        harness.call(node, Method::GET, "services/reports", None).await?.success()?;
    }

    let ids = send(harness, &message("reports", "slow", "chaos.good"), 90).await?;
    wait_until_held_back(harness, 0, "reports", "tenant_limit").await?;
    wait::until("the limit is used", TRANSITION_TIMEOUT, async || {
        Ok((receiver.in_flight() >= LIMIT).then_some(()))
    })
    .await?;

    let victim = if store == Store::Embedded { harness.cluster.messages_leader().await? } else { 0 };
    harness.cluster.kill(victim).await?;
    receiver.set_behavior(Behavior::Healthy);
    harness.wait_for_accepted(&receiver, &ids).await?;

    let peak = receiver.calls().peak;
    anyhow::ensure!(peak == LIMIT, "{peak} calls at a time");
    Ok(())
}

mod extended {
    use super::*;

    #[test]
    fn a_failing_or_slow_tenant_delays_only_itself() -> anyhow::Result<()> {
        scenario::run_concurrently("tenants", async |dir| Box::pin(run(dir, Store::Embedded)).await)
    }

    #[test]
    fn a_failing_or_slow_tenant_delays_only_itself_with_postgres() -> anyhow::Result<()> {
        scenario::run_concurrently("tenants-postgres", async |dir| Box::pin(run(dir, Store::Postgres)).await)
    }

    #[test]
    fn a_failing_or_slow_tenant_delays_only_itself_with_a_broker() -> anyhow::Result<()> {
        scenario::run_concurrently("tenants-rabbitmq", async |dir| {
            Box::pin(run(dir, Store::PostgresAndRabbitMq)).await
        })
    }
}
