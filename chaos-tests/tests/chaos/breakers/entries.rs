//! Breakers, deliveries and health checks add next to nothing to the control log.

use std::time::Duration;

use anyhow::Context;
use futures::{StreamExt, TryStreamExt, stream};
use hub_chaos_tests::receiver::Mood;
use hub_chaos_tests::{scenario, sizes, wait};
use hyper::Method;
use serde_json::{Value, json};

use super::arena::{Arena, MOVED, SICK, Store, WELL, say};
use super::view::Breaker;

/// Messages in a batch.
const BATCH: usize = 1_000;
/// Registrations or heartbeats in parallel.
const AT_ONCE: usize = 32;
/// Instances of a service.
const INSTANCES: usize = 10;
/// Seconds between two checks of an instance, or two of its heartbeats.
const INTERVAL: u64 = 10;

/// The last index of the control log, and how many commands about breakers all nodes have written to it.
async fn written(arena: &Arena) -> anyhow::Result<(u64, u64)> {
    let mut commands = 0;
    for node in arena.nodes() {
        commands += arena.metric(node, "hub_breaker_log_entries_total{").await? as u64;
    }
    Ok((arena.cluster.view(0).await?.groups.control.last_log_index, commands))
}

/// Waits until nothing has been written to the log for a moment. Returns the same numbers as [`written`].
async fn at_rest(arena: &Arena) -> anyhow::Result<(u64, u64)> {
    let mut last = written(arena).await?;
    wait::until("the log comes to rest", MOVED, async || {
        arena.passes(1).await?;
        let before = std::mem::replace(&mut last, written(arena).await?);
        Ok((before == last).then_some(last))
    })
    .await
}

#[test]
fn trips_cost_little_and_deliveries_and_open_breakers_nothing() -> anyhow::Result<()> {
    scenario::run_beside("breakers-entries", async |folder| {
        let mut arena = Box::pin(Arena::calm(folder, Store::Postgres)).await?;
        // Long enough that no probe is due before the trip has been counted.
        let settings = json!({ "reset_timeout_s": 5, "max_open_s": 5 });
        let path = format!("circuit-breakers/{SICK}/config");
        arena.call(0, Method::PUT, &path, Some(&settings)).await?.success()?;
        let count = sizes::of_this_run().deliveries;
        let before = at_rest(&arena).await?;
        deliver(&arena, count).await?;
        let after = written(&arena).await?;
        anyhow::ensure!(before == after, "{count} deliveries: {before:?} became {after:?}");
        say(format!("{count} deliveries: 0 entries"))?;

        arena.sick.set_mood(Mood::Refuses(503, None));
        let parked = arena.posts(arena.nodes(), SICK, 8).await?;
        arena.until(arena.nodes(), "open everywhere", |view| !view.is_closed()).await?;
        let tripped = written(&arena).await?;
        let entries = tripped.0 - after.0;
        let commands = tripped.1 - after.1;
        let most = arena.nodes().len() as u64 + 1;
        anyhow::ensure!(entries <= most && commands <= most, "a trip: {after:?} became {tripped:?}");
        anyhow::ensure!(commands > 0, "nothing was counted");
        say(format!("a trip of {} nodes: {entries} entries, {commands} commands", arena.nodes().len()))?;

        for id in &parked {
            arena.withdraw(id).await?;
        }
        let before = at_rest(&arena).await?;
        let view = arena.breaker(0, SICK).await?;
        anyhow::ensure!(!view.is_closed(), "{view:?}");
        // Three reset timeouts pass: a probe is due after the first.
        arena.passes(15).await?;
        let after = written(&arena).await?;
        let now = arena.breaker(0, SICK).await?;
        anyhow::ensure!(before == after, "open with an empty queue: {before:?} became {after:?}");
        anyhow::ensure!(view.epoch == now.epoch && view.retry_at == now.retry_at, "{view:?} became {now:?}");
        say("three reset timeouts open with an empty queue: 0 entries")?;
        arena.sick.set_mood(Mood::Well);
        let next = arena.posts(0..1, SICK, 2).await?;
        arena.until(arena.nodes(), "closed everywhere", Breaker::is_closed).await?;
        arena.taken(&arena.sick, &next).await?;
        arena.close_books().await.map(drop)
    })
}

/// Sends this many messages to the healthy target in batches, and waits until they are delivered.
async fn deliver(arena: &Arena, count: usize) -> anyhow::Result<()> {
    for from in (0..count).step_by(BATCH) {
        let message =
            |number| json!({ "target_service": WELL, "message_type": "chaos.batch", "content": number });
        let body = json!({ "messages": (from..count.min(from + BATCH)).map(message).collect::<Vec<_>>() });
        let node = from / BATCH % arena.nodes().len();
        arena.call(node, Method::POST, "messages/batch", Some(&body)).await?.success()?;
        let taken = || arena.well.all_taken().len();
        wait::until("few are under way", MOVED, async || {
            anyhow::ensure!(taken() + 10 * BATCH >= from, "{} of {from}", taken());
            Ok(Some(()))
        })
        .await?;
    }
    // The target must have accepted each message, and the hubs must have recorded that.
    let written = format!(
        "SELECT count(DISTINCT a.id) FROM attempts a JOIN messages m USING (id) \
         WHERE a.outcome = 'delivered' AND m.message_type = 'chaos.batch' AND m.target_service = '{WELL}'"
    );
    wait::until("all are delivered", MOVED, async || {
        let taken = arena.well.all_taken().len();
        let written = arena.sql(&written).await?;
        let all = taken >= count && written == count.to_string();
        anyhow::ensure!(all, "{taken} of {count} are accepted, {written} are recorded");
        Ok(Some(()))
    })
    .await
}

#[test]
fn an_idle_cluster_writes_next_to_nothing() -> anyhow::Result<()> {
    scenario::run_beside("breakers-idle", async |folder| {
        let arena = Box::pin(Arena::start(folder, Store::Embedded)).await?;
        let sizes = sizes::of_this_run();
        populate(&arena, sizes.services).await?;
        // Heartbeats continue during all of this.
        let idle = async {
            let before = at_rest(&arena).await?;
            let checks = arena.well.checks();
            arena.passes(sizes.idle_s).await?;
            let after = written(&arena).await?;
            let checked = arena.well.checks() - checks;
            let entries = after.0 - before.0;
            let seconds = sizes.idle_s;
            anyhow::ensure!(checked > 0, "nothing was checked, so this test proves nothing");
            anyhow::ensure!(entries <= seconds, "{entries} entries in {seconds} s: {before:?}, {after:?}");
            anyhow::ensure!(before.1 == after.1, "about breakers: {before:?}, {after:?}");
            let instances = sizes.services * INSTANCES;
            let breakers = sizes.services;
            say(format!(
                "{instances} instances, {breakers} breakers, {checked} checks in {seconds} s: {entries} entries"
            ))
        };
        let beats = beating(&arena, sizes.services);
        tokio::select! {
            done = idle => done?,
            ended = beats => ended?,
        }
        all_pass(&arena, sizes.services).await
    })
}

fn service(number: usize) -> String {
    format!("idle-{number}")
}

/// Registers services with ten instances each, and breaker settings of their own. The hub checks half of the services; the others
/// send heartbeats.
async fn populate(arena: &Arena, services: usize) -> anyhow::Result<()> {
    let url = arena.well.url();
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
            let node = number % arena.nodes().len();
            arena.call(node, Method::POST, "services/register", Some(&body)).await?.success()?;
            let path = format!("circuit-breakers/{}/config", service(number));
            let settings = json!({ "failure_threshold": 7 });
            arena.call(node, Method::PUT, &path, Some(&settings)).await?.success().map(drop)
        }
    });
    stream::iter(made).buffer_unordered(AT_ONCE).try_collect().await
}

/// Sends heartbeats, again and again, for every instance that the hub does not check.
async fn beating(arena: &Arena, services: usize) -> anyhow::Result<()> {
    let mut ticks = tokio::time::interval(Duration::from_secs(INTERVAL));
    loop {
        ticks.tick().await;
        let told = (1..services).step_by(2).flat_map(|number| (0..INSTANCES).map(move |at| (number, at)));
        let beats = told.map(|(number, at)| async move {
            let path = format!("services/{}/instances/i{at}/heartbeat", service(number));
            let node = (number + at) % arena.nodes().len();
            arena.call(node, Method::PUT, &path, None).await?.success().map(drop)
        });
        stream::iter(beats).buffer_unordered(AT_ONCE).try_collect::<()>().await?;
    }
}

/// Checks that all instances are passing, for a sample of the services.
async fn all_pass(arena: &Arena, services: usize) -> anyhow::Result<()> {
    for number in (0..services).step_by((services / 10).max(1)) {
        let path = format!("services/{}/health", service(number));
        let answer = arena.call(0, Method::GET, &path, None).await?.success()?;
        let instances = answer.body.get("instances").and_then(Value::as_array).context("instances")?;
        let passing =
            instances.iter().filter(|one| one.get("health").is_some_and(|health| health == "passing"));
        anyhow::ensure!(passing.count() == INSTANCES, "{}", answer.body);
    }
    Ok(())
}
