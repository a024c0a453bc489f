//! A target fails in several ways, and recovers: the hub leaves it alone, its messages wait, and no other target is affected.

use anyhow::Context;
use hub_chaos_tests::folder::Folder;
use hub_chaos_tests::receiver::Mood;
use hub_chaos_tests::{scenario, sizes, wait};
use hyper::Method;
use serde_json::json;

use super::arena::{Arena, MOVED, SICK, Store, WELL, say};
use super::view::{Breaker, Events};

/// How a target fails.
#[derive(Clone, Copy, Debug)]
enum Illness {
    /// Its port is closed.
    Away,
    /// It answers like this, or not at all.
    Answers(Mood),
}

const HANGS: Illness = Illness::Answers(Mood::Hangs);
const BUSY: Illness = Illness::Answers(Mood::Refuses(429, Some(1)));
const OVERLOADED: Illness = Illness::Answers(Mood::Refuses(503, Some(1)));
const FLAPS: Illness = Illness::Answers(Mood::Flaps);

#[test]
fn a_sick_target_is_left_alone() -> anyhow::Result<()> {
    scenario::run_beside("breakers-outage", async |folder| {
        let illnesses = of_this_run(&[HANGS, BUSY, FLAPS]);
        Box::pin(outages(folder, Store::Embedded, illnesses)).await
    })
}

#[test]
fn a_sick_target_is_left_alone_where_every_node_delivers() -> anyhow::Result<()> {
    scenario::run_beside("breakers-outage-postgres", async |folder| {
        let illnesses = of_this_run(&[Illness::Away, OVERLOADED, FLAPS]);
        Box::pin(outages(folder, Store::Postgres, illnesses)).await
    })
}

/// All illnesses in a long run, otherwise only these.
fn of_this_run(short: &'static [Illness]) -> &'static [Illness] {
    let all = &[HANGS, Illness::Away, BUSY, OVERLOADED, FLAPS];
    if sizes::of_this_run().every_illness { all } else { short }
}

async fn outages(folder: &Folder, store: Store, illnesses: &[Illness]) -> anyhow::Result<()> {
    let mut arena = Arena::calm(folder, store).await?;
    arena.send(arena.nodes())?;
    let first = arena.posts(arena.nodes(), SICK, 5).await?;
    arena.taken(&arena.sick, &first).await?;
    for illness in illnesses {
        outage(&mut arena, *illness).await.with_context(|| format!("{illness:?}"))?;
    }
    poisoned(&arena).await?;
    arena.close_books().await.map(drop)
}

async fn outage(arena: &mut Arena, illness: Illness) -> anyhow::Result<()> {
    let before = arena.breaker(0, SICK).await?.epoch;
    match illness {
        Illness::Away => arena.sick.close().await,
        Illness::Answers(mood) => arena.sick.set_mood(mood),
    }
    // Send many at once: a target that asks to be left alone is not called again for a while after its first answer.
    let mut ids = arena.posts(arena.nodes(), SICK, 8).await?;
    arena.until(arena.nodes(), "open everywhere", |view| !view.is_closed() && view.epoch > before).await?;
    // When the first probe has ended, so have all calls that began before the breaker opened.
    arena.happened(0, "a probe has failed", |events| failed(events, before) > 0).await?;
    let epoch = wait::until("no call is under way", MOVED, async || {
        let epoch = arena.breaker(0, SICK).await?.epoch;
        Ok(arena.sick.count_anew().map(|()| epoch))
    })
    .await?;
    let parked = arena.posts(arena.nodes(), SICK, 2).await?;
    they_wait(arena, &parked).await?;
    if let Illness::Answers(mood) = illness {
        arena.sick.set_mood(mood);
    }
    let opened_at = arena.breaker(0, SICK).await?.opened_at;
    let beside = arena.posts(arena.nodes(), WELL, 10).await?;
    arena.taken(&arena.well, &beside).await?;
    arena.happened(0, "another probe has failed", |events| failed(events, epoch) > 0).await?;
    if illness_flaps(illness) {
        wait::until("a probe succeeds among those that fail", MOVED, async || {
            Ok((arena.sick.calls().taken > 0).then_some(()))
        })
        .await?;
    }
    let spent = left_alone(arena, &parked, epoch).await?;
    let now = arena.breaker(0, SICK).await?;
    anyhow::ensure!(opened_at.is_some() && now.opened_at == opened_at, "not open all the time: {now:?}");
    say(format!("{illness:?}: {spent}"))?;

    match illness {
        Illness::Away => arena.sick.reopen().await?,
        Illness::Answers(_) => arena.sick.set_mood(Mood::Well),
    }
    arena.until(arena.nodes(), "closed everywhere", Breaker::is_closed).await?;
    ids.extend(parked);
    arena.taken(&arena.sick, &ids).await
}

fn illness_flaps(illness: Illness) -> bool {
    matches!(illness, Illness::Answers(Mood::Flaps))
}

/// Probes that failed after an epoch.
fn failed(events: &Events, epoch: u64) -> usize {
    events.since(epoch, "probe_failed") + events.since(epoch, "probe_throttled")
}

/// Waits until every node shows that each of these messages waits, and until when.
async fn they_wait(arena: &Arena, parked: &[String]) -> anyhow::Result<()> {
    for id in parked {
        for node in arena.nodes() {
            wait::until("it waits for the breaker", MOVED, async || {
                let message = arena.message(node, id).await?;
                let waits = matches!(message.status.as_str(), "pending" | "retrying" | "delivering");
                anyhow::ensure!(waits && message.retry_at.is_some(), "node {node}: {message:?}");
                Ok(Some(()))
            })
            .await?;
        }
    }
    Ok(())
}

/// Checks that since `epoch` only probes have reached the target, one at a time, and that waiting messages have spent attempts on
/// nothing else.
async fn left_alone(arena: &Arena, parked: &[String], epoch: u64) -> anyhow::Result<String> {
    let mut attempts = 0;
    for id in parked {
        attempts += arena.message(0, id).await?.attempts.len();
    }
    let calls = arena.sick.calls();
    let events = arena.events(0, SICK).await?;
    // A probe that succeeds is followed by another under the same grant.
    let probes = events.since(epoch, "probe_granted") + calls.taken;
    anyhow::ensure!(calls.peak <= 1, "{calls:?}: more than one probe at a time");
    anyhow::ensure!(calls.all <= probes, "{calls:?}, but only {probes} probes");
    anyhow::ensure!(attempts <= probes, "{attempts} attempts were spent, but only {probes} probes made");
    Ok(format!("{probes} probes, {} calls, {} at a time, {attempts} attempts spent", calls.all, calls.peak))
}

/// The target always refuses one message, which is ahead of all others and due again at once: the next probe must take another.
async fn poisoned(arena: &Arena) -> anyhow::Result<()> {
    let before = arena.breaker(0, SICK).await?.epoch;
    arena.sick.set_mood(Mood::Refuses(500, None));
    let mut ids = arena.posts(arena.nodes(), SICK, 8).await?;
    arena.until(arena.nodes(), "open everywhere", |view| !view.is_closed() && view.epoch > before).await?;
    let body = json!({
        "target_service": SICK, "message_type": "chaos.poison", "content": 1, "priority": 9, "max_retries": 50,
    });
    let answer = arena.call(0, Method::POST, "messages", Some(&body)).await?.success()?;
    let poison = answer.text("id")?.to_owned();
    arena.sick.cannot_stand(std::slice::from_ref(&poison));
    ids.extend(arena.posts(arena.nodes(), SICK, 3).await?);
    wait::until("the poison message is a probe", MOVED, async || {
        Ok((arena.sick.arrived(&poison) > 0).then_some(()))
    })
    .await?;
    anyhow::ensure!(!arena.breaker(0, SICK).await?.is_closed(), "it was not a probe: the breaker is closed");
    let arrived = arena.sick.arrived(&poison);
    arena.sick.set_mood(Mood::Well);
    arena.until(arena.nodes(), "closed everywhere", Breaker::is_closed).await?;
    let probes = arena.sick.arrived(&poison) - arrived;
    // It may be a probe again if no other message is ready in time, but not again and again.
    anyhow::ensure!(
        probes <= 2,
        "it was a probe {probes} more times before a message that the target accepts"
    );
    say(format!("the poison message was a probe, and {probes} more times before the breaker closed"))?;
    arena.withdraw(&poison).await?;
    arena.taken(&arena.sick, &ids).await
}
