//! A target fails in several ways, and recovers: the hub leaves it alone, its messages wait, and no other target is affected.

use anyhow::Context;
use hub_chaos_tests::folder::Folder;
use hub_chaos_tests::receiver::Mood;
use hub_chaos_tests::{scenario, sizes, wait};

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
const ERRS: Illness = Illness::Answers(Mood::Refuses(500, None));
const FLAPS: Illness = Illness::Answers(Mood::Flaps);

/// So many throttled calls that at least one of the three nodes has seen `min_calls` of them.
const THROTTLED: usize = 60;

#[test]
fn a_sick_target_is_left_alone() -> anyhow::Result<()> {
    scenario::run_beside("breakers-outage", async |folder| {
        let illnesses = of_this_run(&[HANGS, FLAPS]);
        Box::pin(outages(folder, Store::Embedded, 429, illnesses)).await
    })
}

#[test]
fn a_sick_target_is_left_alone_where_every_node_delivers() -> anyhow::Result<()> {
    scenario::run_beside("breakers-outage-postgres", async |folder| {
        let illnesses = of_this_run(&[Illness::Away, ERRS, FLAPS]);
        Box::pin(outages(folder, Store::Postgres, 503, illnesses)).await
    })
}

/// All illnesses in a long run, otherwise only these.
fn of_this_run(short: &'static [Illness]) -> &'static [Illness] {
    let all = &[HANGS, Illness::Away, ERRS, FLAPS];
    if sizes::of_this_run().every_illness { all } else { short }
}

/// `busy` is the status with which the target throttles.
async fn outages(folder: &Folder, store: Store, busy: u16, illnesses: &[Illness]) -> anyhow::Result<()> {
    let mut arena = Arena::calm(folder, store).await?;
    arena.send(arena.nodes())?;
    let first = arena.posts(arena.nodes(), SICK, 5).await?;
    arena.taken(&arena.sick, &first).await?;
    throttles(&arena, Mood::Refuses(busy, Some(1))).await?;
    for illness in illnesses {
        outage(&mut arena, *illness).await.with_context(|| format!("{illness:?}"))?;
    }
    arena.close_books().await.map(drop)
}

async fn outage(arena: &mut Arena, illness: Illness) -> anyhow::Result<()> {
    let before = arena.breaker(0, SICK).await?.epoch;
    match illness {
        Illness::Away => arena.sick.close().await,
        Illness::Answers(mood) => arena.sick.set_mood(mood),
    }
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
    events.since(epoch, "probe_failed")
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

/// The target asks for a pause whenever it is called. It is alive, so its breaker stays closed.
async fn throttles(arena: &Arena, mood: Mood) -> anyhow::Result<()> {
    let before = arena.breaker(0, SICK).await?;
    wait::until("no call is under way", MOVED, async || Ok(arena.sick.count_anew())).await?;
    arena.sick.set_mood(mood);
    let ids = arena.posts(arena.nodes(), SICK, 8).await?;
    wait::until("it throttles more than `min_calls` calls", MOVED, async || {
        let calls = arena.sick.calls();
        Ok((calls.all - calls.taken > THROTTLED).then_some(()))
    })
    .await?;
    arena.sick.set_mood(Mood::Well);
    arena.taken(&arena.sick, &ids).await?;
    let after = arena.breaker(0, SICK).await?;
    anyhow::ensure!(after.epoch == before.epoch, "{before:?} became {after:?}");
    Ok(())
}
