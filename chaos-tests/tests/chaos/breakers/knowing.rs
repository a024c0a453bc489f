//! Measures how long it takes from the first failed call until every node knows that the breaker is open. It prints the times and
//! asserts none. With `HUB_LONG=1`, it measures twenty trips.

use std::time::{Duration, Instant};

use anyhow::Context;
use futures::future::{try_join, try_join_all};
use hub_chaos_tests::folder::Folder;
use hub_chaos_tests::receiver::Mood;
use hub_chaos_tests::{scenario, sizes, wait};
use hyper::Method;
use serde_json::Value;

use super::arena::{Arena, MOVED, SICK, Store, say};
use super::view::Breaker;

/// Messages that each node accepts before a trip, and again to cause it.
const EACH: usize = 12;

#[test]
fn every_node_knows_soon() -> anyhow::Result<()> {
    scenario::run_beside("breakers-knowing", async |folder| Box::pin(measured(folder, Store::Embedded)).await)
}

#[test]
fn every_node_knows_soon_where_every_node_delivers() -> anyhow::Result<()> {
    scenario::run_beside("breakers-knowing-postgres", async |folder| {
        Box::pin(measured(folder, Store::Postgres)).await
    })
}

async fn measured(folder: &Folder, store: Store) -> anyhow::Result<()> {
    let mut arena = Arena::start(folder, store).await?;
    let mut first = Vec::new();
    let mut last = Vec::new();
    for _ in 0..sizes::of_this_run().trips {
        let mut known = trip(&arena).await?;
        known.sort_unstable();
        first.push(*known.first().context("nodes")?);
        last.push(*known.last().context("nodes")?);
        recover(&arena).await?;
    }
    say(format!(
        "{store:?}: from the first failed call until {} nodes know, {} trips",
        arena.nodes().len(),
        last.len()
    ))?;
    say(format!("  the first node: {}", spread(&mut first)))?;
    say(format!("  every node:     {}", spread(&mut last)))?;
    let mut sum = 0.0;
    let mut count = 0.0;
    for node in arena.nodes() {
        sum += arena.metric(node, "hub_breaker_decision_seconds_sum").await?;
        count += arena.metric(node, "hub_breaker_decision_seconds_count").await?;
    }
    say(format!(
        "  from a node's verdict until it sees the breaker open: {:.0} ms on average",
        1_000.0 * sum / count
    ))?;
    arena.close_books().await.map(drop)
}

fn spread(times: &mut [Duration]) -> String {
    times.sort_unstable();
    let at = |share: usize| {
        times.get((times.len() * share / 100).min(times.len() - 1)).copied().unwrap_or_default()
    };
    format!("p50 {:.0?}, max {:.0?}", at(50), at(100))
}

/// Makes the target fail. Returns for each node how long after the first failed call it reported an open breaker.
async fn trip(arena: &Arena) -> anyhow::Result<Vec<Duration>> {
    // First the target receives messages at full speed.
    let before = arena.posts(arena.nodes(), SICK, EACH).await?;
    arena.taken(&arena.sick, &before).await?;
    let watched = try_join_all(arena.nodes().map(|node| watch(arena, node, None))).await?;
    let watches = watched.into_iter().zip(arena.nodes());
    let watches = watches.map(|((index, _), node)| opened(arena, node, index));
    arena.sick.set_mood(Mood::Refuses(503, None));
    let posts = try_join_all(arena.nodes().map(|node| arena.posts(node..node + 1, SICK, EACH)));
    let (opened, _) = try_join(try_join_all(watches), posts).await?;
    let first = arena.sick.turned_away().context("no call failed")?;
    Ok(opened.into_iter().map(|at| at.saturating_duration_since(first)).collect())
}

/// The current index, and whether the sick target's breaker is open. With an `index`, waits up to ten seconds for a change since
/// then.
async fn watch(arena: &Arena, node: usize, index: Option<u64>) -> anyhow::Result<(u64, bool)> {
    let since = index.map(|index| format!("&index={index}&wait=10")).unwrap_or_default();
    let path = format!("circuit-breakers/watch?state=open&consistency=stale{since}");
    let answer = arena.call(node, Method::GET, &path, None).await?.success()?;
    let items = answer.body.get("items").and_then(Value::as_array).context("items")?;
    let index = answer.body.get("index").and_then(Value::as_u64).context("index")?;
    Ok((index, items.iter().any(|item| item.get("service").is_some_and(|name| name == SICK))))
}

async fn opened(arena: &Arena, node: usize, mut index: u64) -> anyhow::Result<Instant> {
    loop {
        let (next, open) = watch(arena, node, Some(index)).await?;
        if open {
            #[expect(clippy::disallowed_methods, reason = "a measurement")]
            return Ok(Instant::now());
        }
        index = next;
    }
}

/// Makes the target healthy again, resets its breaker, and waits until everything is delivered.
async fn recover(arena: &Arena) -> anyhow::Result<()> {
    arena.sick.set_mood(Mood::Well);
    arena.call(0, Method::POST, &format!("circuit-breakers/{SICK}/reset"), None).await?.success()?;
    arena.until(arena.nodes(), "closed everywhere", Breaker::is_closed).await?;
    wait::until("what waited is delivered", MOVED, async || {
        let balance = arena.ledger.balance(&[&arena.sick, &arena.well]);
        Ok(balance.missing.is_empty().then_some(()))
    })
    .await?;
    // A node reports a changed verdict at most once a second. This pause keeps the last trip from delaying the next.
    arena.passes(1).await
}
