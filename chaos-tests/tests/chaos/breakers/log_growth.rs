//! Breakers, deliveries and health checks add next to nothing to the control log.

use std::time::Duration;

use anyhow::Context;
use futures::{StreamExt, TryStreamExt, stream};
use hub_chaos_tests::receiver::Behavior;
use hub_chaos_tests::{scenario, sizes, wait};
use hyper::Method;
use serde_json::{Value, json};

use super::harness::{FAILING, HEALTHY, Harness, Store, TRANSITION_TIMEOUT, print_line};
use super::view::Breaker;

const BATCH: usize = 1_000;
/// Registrations or heartbeats in parallel.
const CONCURRENCY: usize = 32;
const INSTANCES: usize = 10;
/// Seconds between two checks of an instance, or two of its heartbeats.
const INTERVAL: u64 = 10;

/// The entries of the control log, without those of markers: there is one a second while messages change.
async fn entries_without_markers(harness: &Harness) -> anyhow::Result<u64> {
    wait::until("no marker is on its way to the log", TRANSITION_TIMEOUT, async || {
        let markers = harness.markers().await?;
        tokio::time::sleep(Duration::from_millis(200)).await;
        let index = harness.cluster.view(0).await?.groups.control.last_log_index;
        Ok((harness.markers().await? == markers).then(|| index - markers))
    })
    .await
}

/// Those entries, and how many commands about breakers all nodes have written to the log.
async fn log_counters(harness: &Harness) -> anyhow::Result<(u64, u64)> {
    let mut commands = 0;
    for node in harness.nodes() {
        commands += harness.metric(node, "hub_breaker_log_entries_total{").await? as u64;
    }
    Ok((entries_without_markers(harness).await?, commands))
}

/// Waits until nothing has been written to the log for a moment. Returns the same numbers as
/// [`log_counters`].
async fn wait_until_idle(harness: &Harness) -> anyhow::Result<(u64, u64)> {
    let mut last = log_counters(harness).await?;
    wait::until("the log comes to rest", TRANSITION_TIMEOUT, async || {
        harness.wait_hub_seconds(1).await?;
        let before = std::mem::replace(&mut last, log_counters(harness).await?);
        Ok((before == last).then_some(last))
    })
    .await
}

/// Sends this many messages to the healthy target in batches, and waits until they are delivered.
async fn deliver(harness: &Harness, count: usize) -> anyhow::Result<()> {
    for from in (0..count).step_by(BATCH) {
        let message =
            |number| json!({ "target_service": HEALTHY, "message_type": "chaos.batch", "content": number });
        let body = json!({ "messages": (from..count.min(from + BATCH)).map(message).collect::<Vec<_>>() });
        let node = from / BATCH % harness.nodes().len();
        harness.call(node, Method::POST, "messages/batch", Some(&body)).await?.success()?;
        let taken = || harness.healthy.all_accepted().len();
        wait::until("few are under way", TRANSITION_TIMEOUT, async || {
            anyhow::ensure!(taken() + 10 * BATCH >= from, "{} of {from}", taken());
            Ok(Some(()))
        })
        .await?;
    }
    // The target must have accepted each message, and the hubs must have recorded that.
    let written = format!(
        "SELECT count(DISTINCT a.id) FROM attempts a JOIN messages m USING (id) \
         WHERE a.outcome = 'delivered' AND m.message_type = 'chaos.batch' AND m.target_service = '{HEALTHY}'"
    );
    wait::until("all are delivered", TRANSITION_TIMEOUT, async || {
        let taken = harness.healthy.all_accepted().len();
        let written = harness.sql(&written).await?;
        let all = taken >= count && written == count.to_string();
        anyhow::ensure!(all, "{taken} of {count} are accepted, {written} are recorded");
        Ok(Some(()))
    })
    .await
}

mod extended {
    use super::*;

    #[test]
    fn trips_cost_little_and_deliveries_and_open_breakers_nothing() -> anyhow::Result<()> {
        scenario::run_concurrently("breakers-entries", async |folder| {
            let mut harness = Box::pin(Harness::start_stable(folder, Store::Postgres)).await?;
            // Long enough that no probe is due before the trip has been counted.
            let settings = json!({ "reset_timeout_s": 10, "max_open_s": 10 });
            let path = format!("circuit-breakers/{FAILING}/config");
            harness.call(0, Method::PUT, &path, Some(&settings)).await?.success()?;
            let count = sizes::current().deliveries;
            let before = wait_until_idle(&harness).await?;
            deliver(&harness, count).await?;
            let after = log_counters(&harness).await?;
            anyhow::ensure!(before == after, "{count} deliveries: {before:?} became {after:?}");
            print_line(format!("{count} deliveries: 0 entries"))?;

            harness.failing.set_behavior(Behavior::Rejects(503, None));
            let parked = harness.post_many(harness.nodes(), FAILING, 8).await?;
            harness.wait_for_breaker(harness.nodes(), "open everywhere", |view| !view.is_closed()).await?;
            let tripped = log_counters(&harness).await?;
            let entries = tripped.0 - after.0;
            let commands = tripped.1 - after.1;
            let most = harness.nodes().len() as u64 + 1;
            anyhow::ensure!(entries <= most && commands <= most, "a trip: {after:?} became {tripped:?}");
            anyhow::ensure!(commands > 0, "nothing was counted");
            print_line(format!(
                "a trip of {} nodes: {entries} entries, {commands} commands",
                harness.nodes().len()
            ))?;

            for id in &parked {
                harness.cancel(id).await?;
            }
            let before = wait_until_idle(&harness).await?;
            let view = harness.breaker(0, FAILING).await?;
            anyhow::ensure!(!view.is_closed(), "{view:?}");
            // Three reset timeouts pass: a probe is due after the first.
            harness.wait_hub_seconds(30).await?;
            let after = log_counters(&harness).await?;
            let now = harness.breaker(0, FAILING).await?;
            anyhow::ensure!(before == after, "open with an empty queue: {before:?} became {after:?}");
            anyhow::ensure!(
                view.epoch == now.epoch && view.retry_at == now.retry_at,
                "{view:?} became {now:?}"
            );
            print_line("three reset timeouts open with an empty queue: 0 entries")?;
            harness.failing.set_behavior(Behavior::Healthy);
            let next = harness.post_many(0..1, FAILING, 2).await?;
            harness.wait_for_breaker(harness.nodes(), "closed everywhere", Breaker::is_closed).await?;
            harness.wait_for_accepted(&harness.failing, &next).await?;
            harness.verify().await.map(drop)
        })
    }

    #[test]
    fn an_idle_cluster_writes_next_to_nothing() -> anyhow::Result<()> {
        scenario::run_concurrently("breakers-idle", async |folder| {
            let harness = Box::pin(Harness::start(folder, Store::Embedded)).await?;
            let sizes = sizes::current();
            populate(&harness, sizes.services).await?;
            // Heartbeats continue during all of this.
            let idle = async {
                let before = wait_until_idle(&harness).await?;
                let checks = harness.healthy.health_checks();
                harness.wait_hub_seconds(sizes.idle_s).await?;
                let after = log_counters(&harness).await?;
                let checked = harness.healthy.health_checks() - checks;
                let entries = after.0 - before.0;
                let seconds = sizes.idle_s;
                anyhow::ensure!(checked > 0, "nothing was checked, so this test proves nothing");
                anyhow::ensure!(
                    entries <= seconds,
                    "{entries} entries in {seconds} s: {before:?}, {after:?}"
                );
                anyhow::ensure!(before.1 == after.1, "about breakers: {before:?}, {after:?}");
                let instances = sizes.services * INSTANCES;
                let breakers = sizes.services;
                print_line(format!(
                    "{instances} instances, {breakers} breakers, {checked} checks in {seconds} s: {entries} entries"
                ))
            };
            let beats = send_heartbeats(&harness, sizes.services);
            tokio::select! {
                done = idle => done?,
                ended = beats => ended?,
            }
            all_pass(&harness, sizes.services).await
        })
    }
}

fn service(number: usize) -> String {
    format!("idle-{number}")
}

/// Registers services with ten instances each, and breaker settings of their own. The hub checks half of the
/// services; the others send heartbeats.
async fn populate(harness: &Harness, services: usize) -> anyhow::Result<()> {
    let url = harness.healthy.url();
    let made = (0..services).map(|number| {
        let url = url.clone();
        async move {
            let instances: Vec<_> = (0..INSTANCES)
                .map(|at| json!({ "id": format!("i{at}"), "url": format!("{url}/{number}/{at}") }))
                .collect();
            let kind = if number % 2 == 0 { "http" } else { "ttl" };
            let body = json!({
                "name": service(number),
                "instances": instances,
                "health_check": { "kind": kind, "interval_s": INTERVAL },
            });
            let node = number % harness.nodes().len();
            harness.call(node, Method::POST, "services/register", Some(&body)).await?.success()?;
            let path = format!("circuit-breakers/{}/config", service(number));
            let settings = json!({ "failure_threshold": 7 });
            harness.call(node, Method::PUT, &path, Some(&settings)).await?.success().map(drop)
        }
    });
    stream::iter(made).buffer_unordered(CONCURRENCY).try_collect().await
}

/// Sends heartbeats, again and again, for every instance that the hub does not check.
async fn send_heartbeats(harness: &Harness, services: usize) -> anyhow::Result<()> {
    let mut ticks = tokio::time::interval(Duration::from_secs(INTERVAL));
    loop {
        ticks.tick().await;
        let told = (1..services).step_by(2).flat_map(|number| (0..INSTANCES).map(move |at| (number, at)));
        let beats = told.map(|(number, at)| async move {
            let path = format!("services/{}/instances/i{at}/heartbeat", service(number));
            let node = (number + at) % harness.nodes().len();
            harness.call(node, Method::PUT, &path, None).await?.success().map(drop)
        });
        stream::iter(beats).buffer_unordered(CONCURRENCY).try_collect::<()>().await?;
    }
}

/// Checks that all instances are passing, for a sample of the services.
async fn all_pass(harness: &Harness, services: usize) -> anyhow::Result<()> {
    for number in (0..services).step_by((services / 10).max(1)) {
        let path = format!("services/{}/health", service(number));
        let response = harness.call(0, Method::GET, &path, None).await?.success()?;
        let instances = response.body.get("instances").and_then(Value::as_array).context("instances")?;
        let passing =
            instances.iter().filter(|one| one.get("health").is_some_and(|health| health == "passing"));
        anyhow::ensure!(passing.count() == INSTANCES, "{}", response.body);
    }
    Ok(())
}
