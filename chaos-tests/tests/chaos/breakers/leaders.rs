//! Leaders die while a breaker changes its state: it never gets stuck, there is one probe at a time, and everything is delivered
//! in the end.

use std::time::Duration;

use anyhow::Context;
use hub_chaos_tests::folder::Folder;
use hub_chaos_tests::receiver::Mood;
use hub_chaos_tests::{scenario, wait};

use super::arena::{Arena, MOVED, SICK, Store, say};
use super::view::Breaker;

/// How often the test tries to stop the leader between a vote and the decision, which are a quarter of a second apart.
const SOUGHT: usize = 30;

#[test]
fn a_breaker_survives_its_leaders() -> anyhow::Result<()> {
    scenario::run_beside("breakers-leaders", async |folder| Box::pin(survives(folder, Store::Embedded)).await)
}

#[test]
fn a_breaker_survives_its_leaders_where_every_node_delivers() -> anyhow::Result<()> {
    scenario::run_beside("breakers-leaders-postgres", async |folder| {
        Box::pin(survives(folder, Store::Postgres)).await
    })
}

async fn survives(folder: &Folder, store: Store) -> anyhow::Result<()> {
    let mut arena = Arena::start(folder, store).await?;
    let mut parked = killed_while_undecided(&mut arena).await?;
    one_probe_from_now_on(&arena).await?;
    killed_while_open(&mut arena).await?;
    parked.extend(arena.posts(arena.nodes(), SICK, 2).await?);
    killed_while_half_open(&mut arena, Victim::Leader).await?;
    killed_while_half_open(&mut arena, Victim::Holder).await?;
    let calls = arena.sick.calls();
    anyhow::ensure!(calls.peak <= 1, "more than one probe at a time: {calls:?}");
    arena.sick.set_mood(Mood::Well);
    arena.until(arena.nodes(), "closed everywhere", Breaker::is_closed).await?;
    arena.taken(&arena.sick, &parked).await?;
    arena.close_books().await.map(drop)
}

/// Kills the leader of `control`, and waits until another node leads. Returns the killed node.
async fn replaced(arena: &mut Arena) -> anyhow::Result<usize> {
    let leader = arena.cluster.control_leader().await?;
    arena.cluster.kill(leader).await?;
    let asked = (leader + 1) % arena.cluster.nodes.len();
    wait::until("another leads", Duration::from_secs(60), async || {
        let view = arena.cluster.view(asked).await?;
        let leads = view.groups.control.leader.context("nobody leads")?;
        let place = view.nodes.iter().find(|node| node.id == leads).map(|node| node.rest_url.clone());
        let dead = arena.cluster.nodes.get(leader).context("a node")?.url()?;
        let other = place.is_some_and(|url| url.trim_end_matches('/') != dead.trim_end_matches('/'));
        Ok(other.then_some(()))
    })
    .await?;
    Ok(leader)
}

async fn back(arena: &mut Arena, node: usize) -> anyhow::Result<()> {
    arena.cluster.restart(node).await?;
    arena.cluster.ready().await
}

/// The leader dies between the first vote and the decision: the next one decides.
async fn killed_while_undecided(arena: &mut Arena) -> anyhow::Result<Vec<String>> {
    let mut sent = Vec::new();
    for round in 0..SOUGHT {
        let leader = arena.cluster.control_leader().await?;
        let asked = (leader + 1) % arena.cluster.nodes.len();
        let before = arena.breaker(asked, SICK).await?.epoch;
        arena.sick.set_mood(Mood::Refuses(503, None));
        sent.extend(arena.posts(arena.nodes(), SICK, 3).await?);
        let accused = |view: &Breaker| !view.votes.is_empty() || view.epoch > before;
        arena.until(asked..asked + 1, "a node has voted against the target", accused).await?;
        arena.cluster.nodes.get(leader).context("a node")?.freeze().await?;
        let view = arena.breaker(asked, SICK).await?;
        if view.epoch == before && view.decide_at.is_some() {
            arena.cluster.kill(leader).await?;
            let others = arena.nodes().filter(|node| *node != leader);
            arena.until(others, "the next leader decides", |view| !view.is_closed()).await?;
            back(arena, leader).await?;
            say(format!("the leader died before it decided, in round {round}: {:?}", view.votes))?;
            return Ok(sent);
        }
        // The leader has decided already: try again.
        arena.cluster.nodes.get(leader).context("a node")?.thaw()?;
        arena.sick.set_mood(Mood::Well);
        arena.cluster.ready().await?;
        sent.extend(arena.posts(arena.nodes(), SICK, 2).await?);
        arena.until(arena.nodes(), "closed again", Breaker::is_closed).await?;
        arena.taken(&arena.sick, &sent).await?;
    }
    anyhow::bail!("in {SOUGHT} rounds, no leader was stopped in time")
}

/// Starts to count calls at a moment when the breaker is open everywhere and no call is under way.
async fn one_probe_from_now_on(arena: &Arena) -> anyhow::Result<()> {
    arena.until(arena.nodes(), "open everywhere", |view| !view.is_closed()).await?;
    let epoch = arena.breaker(0, SICK).await?.epoch;
    arena.happened(0, "a probe has failed", |events| events.since(epoch, "probe_failed") > 0).await?;
    wait::until("no call is under way", MOVED, async || Ok(arena.sick.count_anew())).await
}

async fn killed_while_open(arena: &mut Arena) -> anyhow::Result<()> {
    let opened_at = arena.breaker(0, SICK).await?.opened_at;
    let leader = replaced(arena).await?;
    let others = arena.nodes().filter(|node| *node != leader);
    let stays = |view: &Breaker| view.opened_at.is_some() && view.opened_at == opened_at;
    arena.until(others, "still open", stays).await?;
    back(arena, leader).await?;
    arena.until(arena.nodes(), "still open", stays).await?;
    let epoch = arena.breaker(0, SICK).await?.epoch;
    arena.happened(0, "it is probed", |events| events.since(epoch, "probe_failed") > 0).await?;
    say("the leader died while the breaker was open: it stays open, and is probed")
}

/// Which node dies while the target holds a probe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Victim {
    Leader,
    Holder,
}

/// Freezes a node while the target holds a probe. Returns the node, and the breaker at that moment.
async fn stopped_while_held(arena: &Arena, victim: Victim) -> anyhow::Result<(usize, Breaker)> {
    let places = arena.places().await?;
    let leader = arena.cluster.control_leader().await?;
    arena.sick.set_mood(Mood::Holds);
    wait::until("a node is frozen while the target holds a probe", MOVED, async || {
        let view = arena.breaker(0, SICK).await?;
        let holder = view.probe.as_ref().context("no probe")?.node_id;
        anyhow::ensure!(arena.sick.in_flight() == 1, "it is not at the target yet");
        let holder = *places.get(&holder).context("the holder is a node")?;
        let place = if victim == Victim::Leader { leader } else { holder };
        let node = arena.cluster.nodes.get(place).context("a node")?;
        node.freeze().await?;
        let now = arena.breaker((place + 1) % arena.cluster.nodes.len(), SICK).await;
        if arena.sick.in_flight() == 1 && now.is_ok_and(|now| now.epoch == view.epoch) {
            say(format!(
                "node {place} is frozen; it leads: {}; it sent the probe: {}",
                place == leader,
                place == holder
            ))?;
            return Ok(Some((place, view)));
        }
        node.thaw()?;
        Ok(None)
    })
    .await
}

/// Kills a node while the target holds a probe. The probe's lease must not block the breaker, whether its holder lives or not.
async fn killed_while_half_open(arena: &mut Arena, victim: Victim) -> anyhow::Result<()> {
    let (place, view) = stopped_while_held(arena, victim).await?;
    arena.cluster.kill(place).await?;
    let others = arena.nodes().filter(|node| *node != place);
    arena.until(others.clone(), "it moves on", |now| now.epoch > view.epoch).await?;
    let asked = others.clone().next().context("another node")?;
    if victim == Victim::Holder {
        // Nobody else may probe before the lease ends. Then another node does.
        let events = arena.happened(asked, "another probe follows", |events| {
            events.since(view.epoch, "lease_ended") > 0 && events.since(view.epoch, "probe_granted") > 0
        });
        events.await?;
    }
    back(arena, place).await
}
