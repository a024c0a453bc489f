//! Leaders die while a breaker changes its state: it never gets stuck, there is one probe at a time, and
//! everything is delivered in the end.

use std::time::Duration;

use anyhow::Context;
use hub_chaos_tests::receiver::Behavior;
use hub_chaos_tests::test_dir::TestDir;
use hub_chaos_tests::{scenario, wait};

use super::harness::{FAILING, Harness, Store, TRANSITION_TIMEOUT, print_line};
use super::view::Breaker;

/// How often the test tries to stop the leader between a vote and the decision, which are a quarter of a
/// second apart.
const MAX_ATTEMPTS: usize = 30;

async fn survives(dir: &TestDir, store: Store) -> anyhow::Result<()> {
    let mut harness = Harness::start(dir, store).await?;
    let mut parked = killed_while_undecided(&mut harness).await?;
    one_probe_from_now_on(&harness).await?;
    killed_while_open(&mut harness).await?;
    parked.extend(harness.post_many(harness.nodes(), FAILING, 2).await?);
    killed_while_half_open(&mut harness, Victim::Leader).await?;
    killed_while_half_open(&mut harness, Victim::Holder).await?;
    let calls = harness.failing.calls();
    anyhow::ensure!(calls.peak <= 1, "more than one probe at a time: {calls:?}");
    harness.failing.set_behavior(Behavior::Healthy);
    harness.wait_for_breaker(harness.nodes(), "closed everywhere", Breaker::is_closed).await?;
    harness.wait_for_accepted(&harness.failing, &parked).await?;
    harness.verify().await.map(drop)
}

/// Kills the leader of `control`, and waits until another node leads. Returns the killed node.
async fn replace_leader(harness: &mut Harness) -> anyhow::Result<usize> {
    let leader = harness.cluster.control_leader().await?;
    harness.cluster.kill(leader).await?;
    let queried = (leader + 1) % harness.cluster.nodes.len();
    wait::until("another leads", Duration::from_secs(60), async || {
        let view = harness.cluster.view(queried).await?;
        let leads = view.groups.control.leader.context("nobody leads")?;
        let place = view.nodes.iter().find(|node| node.id == leads).map(|node| node.rest_url.clone());
        let dead = harness.cluster.nodes.get(leader).context("a node")?.url()?;
        let other = place.is_some_and(|url| url.trim_end_matches('/') != dead.trim_end_matches('/'));
        Ok(other.then_some(()))
    })
    .await?;
    Ok(leader)
}

async fn restart(harness: &mut Harness, node: usize) -> anyhow::Result<()> {
    harness.cluster.restart(node).await?;
    harness.cluster.ready().await
}

/// The leader dies between the first vote and the decision: the next one decides.
async fn killed_while_undecided(harness: &mut Harness) -> anyhow::Result<Vec<String>> {
    let mut sent = Vec::new();
    for round in 0..MAX_ATTEMPTS {
        let leader = harness.cluster.control_leader().await?;
        let queried = (leader + 1) % harness.cluster.nodes.len();
        let before = harness.breaker(queried, FAILING).await?.epoch;
        harness.failing.set_behavior(Behavior::Rejects(503, None));
        sent.extend(harness.post_many(harness.nodes(), FAILING, 3).await?);
        let has_votes = |view: &Breaker| !view.votes.is_empty() || view.epoch > before;
        harness
            .wait_for_breaker(queried..queried + 1, "a node has voted against the target", has_votes)
            .await?;
        harness.cluster.nodes.get(leader).context("a node")?.freeze().await?;
        let view = harness.breaker(queried, FAILING).await?;
        if view.epoch == before && view.decide_at.is_some() {
            harness.cluster.kill(leader).await?;
            let others = harness.nodes().filter(|node| *node != leader);
            harness.wait_for_breaker(others, "the next leader decides", |view| !view.is_closed()).await?;
            restart(harness, leader).await?;
            print_line(format!("the leader died before it decided, in round {round}: {:?}", view.votes))?;
            return Ok(sent);
        }
        // The leader has decided already: try again.
        harness.cluster.nodes.get(leader).context("a node")?.thaw()?;
        harness.failing.set_behavior(Behavior::Healthy);
        harness.cluster.ready().await?;
        sent.extend(harness.post_many(harness.nodes(), FAILING, 2).await?);
        harness.wait_for_breaker(harness.nodes(), "closed again", Breaker::is_closed).await?;
        harness.wait_for_accepted(&harness.failing, &sent).await?;
    }
    anyhow::bail!("in {MAX_ATTEMPTS} rounds, no leader was stopped in time")
}

/// Starts to count calls at a moment when the breaker is open everywhere and no call is under way.
async fn one_probe_from_now_on(harness: &Harness) -> anyhow::Result<()> {
    harness.wait_for_breaker(harness.nodes(), "open everywhere", |view| !view.is_closed()).await?;
    let epoch = harness.breaker(0, FAILING).await?.epoch;
    harness
        .wait_for_events(0, "a probe has failed", |events| events.since(epoch, "probe_failed") > 0)
        .await?;
    wait::until("no call is under way", TRANSITION_TIMEOUT, async || Ok(harness.failing.reset_calls())).await
}

async fn killed_while_open(harness: &mut Harness) -> anyhow::Result<()> {
    let opened_at = harness.breaker(0, FAILING).await?.opened_at;
    let leader = replace_leader(harness).await?;
    let others = harness.nodes().filter(|node| *node != leader);
    let stays = |view: &Breaker| view.opened_at.is_some() && view.opened_at == opened_at;
    harness.wait_for_breaker(others, "still open", stays).await?;
    restart(harness, leader).await?;
    harness.wait_for_breaker(harness.nodes(), "still open", stays).await?;
    let epoch = harness.breaker(0, FAILING).await?.epoch;
    harness.wait_for_events(0, "it is probed", |events| events.since(epoch, "probe_failed") > 0).await?;
    print_line("the leader died while the breaker was open: it stays open, and is probed")
}

/// Which node dies while the target holds a probe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Victim {
    Leader,
    Holder,
}

/// Freezes a node while the target holds a probe. Returns the node, and the breaker at that moment.
async fn stopped_while_held(harness: &Harness, victim: Victim) -> anyhow::Result<(usize, Breaker)> {
    let indexes = harness.node_indexes().await?;
    let leader = harness.cluster.control_leader().await?;
    harness.failing.set_behavior(Behavior::Holds);
    wait::until("a node is frozen while the target holds a probe", TRANSITION_TIMEOUT, async || {
        let view = harness.breaker(0, FAILING).await?;
        let holder = view.probe.as_ref().context("no probe")?.node_id;
        anyhow::ensure!(harness.failing.in_flight() == 1, "it is not at the target yet");
        let holder = *indexes.get(&holder).context("the holder is a node")?;
        let place = if victim == Victim::Leader { leader } else { holder };
        let node = harness.cluster.nodes.get(place).context("a node")?;
        node.freeze().await?;
        let now = harness.breaker((place + 1) % harness.cluster.nodes.len(), FAILING).await;
        if harness.failing.in_flight() == 1 && now.is_ok_and(|now| now.epoch == view.epoch) {
            print_line(format!(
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

/// Kills a node while the target holds a probe. The probe's grant must not block the breaker, whether its
/// holder lives or not.
async fn killed_while_half_open(harness: &mut Harness, victim: Victim) -> anyhow::Result<()> {
    let (place, view) = stopped_while_held(harness, victim).await?;
    harness.cluster.kill(place).await?;
    let others = harness.nodes().filter(|node| *node != place);
    harness.wait_for_breaker(others.clone(), "it moves on", |now| now.epoch > view.epoch).await?;
    let queried = others.clone().next().context("another node")?;
    if victim == Victim::Holder {
        // Nobody else may probe before the grant ends. Then another node does.
        let events = harness.wait_for_events(queried, "another probe follows", |events| {
            events.since(view.epoch, "lease_ended") > 0 && events.since(view.epoch, "probe_granted") > 0
        });
        events.await?;
    }
    restart(harness, place).await
}

mod extended {
    use super::*;

    #[test]
    fn a_breaker_survives_its_leaders() -> anyhow::Result<()> {
        scenario::run_concurrently("breakers-leaders", async |dir| {
            Box::pin(survives(dir, Store::Embedded)).await
        })
    }

    #[test]
    fn a_breaker_survives_its_leaders_where_every_node_delivers() -> anyhow::Result<()> {
        scenario::run_concurrently("breakers-leaders-postgres", async |dir| {
            Box::pin(survives(dir, Store::Postgres)).await
        })
    }
}
