//! Two of three nodes are dead: the third keeps what the cluster has agreed, decides the rest for itself, and rarely calls
//! targets that fail.

use std::time::Duration;

use anyhow::Context;
use hub_chaos_tests::receiver::Mood;
use hub_chaos_tests::{scenario, wait};

use super::arena::{Arena, MOVED, SICK, Store, WELL, say};
use super::view::Breaker;

/// The node that survives.
const LEFT: usize = 2;
/// The fewest attempts that are examined.
const TRIES: usize = 3;

#[test]
fn without_a_quorum_a_node_tries_little_and_forgets_nothing() -> anyhow::Result<()> {
    scenario::run_beside("breakers-quorum", async |folder| {
        let mut arena = Box::pin(Arena::start(folder, Store::Postgres)).await?;
        arena.sick.set_mood(Mood::Refuses(503, None));
        let parked = arena.posts(arena.nodes(), SICK, 8).await?;
        arena.until(arena.nodes(), "open everywhere", |view| !view.is_closed()).await?;
        for node in [0, 1] {
            arena.cluster.kill(node).await?;
        }
        leaderless(&arena).await?;
        let agreed = arena.breaker(LEFT, SICK).await?;
        anyhow::ensure!(!agreed.is_closed(), "the cluster had agreed that it is open: {agreed:?}");
        let id = arena.cluster.view(LEFT).await?.node_id;
        let since = arena.sql("SELECT clock_timestamp()").await?;
        arena.sick.set_mood(Mood::Refuses(503, None));
        let before = tries(&arena, id, SICK, &since).await?.len();
        wait::until("it tries by itself", MOVED, async || {
            Ok((tries(&arena, id, SICK, &since).await?.len() > before + TRIES).then_some(()))
        })
        .await?;

        // Another target fails meanwhile: the node decides by itself to stop sending.
        arena.well.set_mood(Mood::Refuses(503, None));
        arena.posts(LEFT..LEFT + 1, WELL, 8).await?;
        wait::until("it has its own verdict", MOVED, async || {
            Ok(arena.breaker(LEFT, WELL).await?.is_shunned_by(id).then_some(()))
        })
        .await?;
        let turned = arena.sql("SELECT clock_timestamp() + interval '1 second'").await?;
        wait::until("it tries that one by itself, too", MOVED, async || {
            Ok((tries(&arena, id, WELL, &turned).await?.len() >= TRIES).then_some(()))
        })
        .await?;
        for (target, since) in [(SICK, &since), (WELL, &turned)] {
            let tries = tries(&arena, id, target, since).await?;
            let apart = tries.windows(2).all(|pair| matches!(pair, [one, next] if next - one >= 1_000));
            anyhow::ensure!(apart, "{target}: tries within one reset timeout: {tries:?}");
            say(format!("{target}: without a quorum {} tries, each a second or more apart", tries.len()))?;
        }
        let now = arena.breaker(LEFT, SICK).await?;
        anyhow::ensure!(now.epoch == agreed.epoch && now.state == agreed.state, "{agreed:?} became {now:?}");
        leaderless(&arena).await?;

        taken_up_without_closing(&arena, &parked, &agreed).await?;
        others_come_back(&mut arena).await?;
        // Until the restarted nodes hear from a leader, they use the state from before they died, and may have emptied the queue.
        // An open breaker without messages stays open, so send some.
        arena.posts(arena.nodes(), SICK, 2).await?;
        let views = arena.until(arena.nodes(), "closed everywhere", Breaker::is_closed).await?;
        let epochs: Vec<_> = views.iter().map(|view| view.epoch).collect();
        say(format!("closed again at epochs {epochs:?}"))?;
        arena.taken(&arena.sick, &parked).await?;
        arena.close_books().await.map(drop)
    })
}

/// Makes both targets healthy again. The node notices when an attempt succeeds, but without the others it closes no breaker.
async fn taken_up_without_closing(arena: &Arena, parked: &[String], agreed: &Breaker) -> anyhow::Result<()> {
    arena.sick.set_mood(Mood::Well);
    arena.well.set_mood(Mood::Well);
    wait::until("a try succeeds", MOVED, async || {
        Ok(parked.iter().any(|id| arena.sick.taken(id) > 0).then_some(()))
    })
    .await?;
    let alone = arena.breaker(LEFT, SICK).await?;
    anyhow::ensure!(!alone.is_closed() && alone.epoch == agreed.epoch, "closed by itself: {alone:?}");
    Ok(())
}

async fn others_come_back(arena: &mut Arena) -> anyhow::Result<()> {
    for node in [0, 1] {
        arena.cluster.nodes.get_mut(node).context("a node")?.launch(&[])?;
    }
    for node in [0, 1] {
        arena.cluster.nodes.get_mut(node).context("a node")?.listening().await?;
    }
    arena.cluster.ready().await
}

async fn leaderless(arena: &Arena) -> anyhow::Result<()> {
    wait::until("no leader is known", Duration::from_secs(60), async || {
        let leader = arena.cluster.view(LEFT).await?.groups.control.leader;
        anyhow::ensure!(leader.is_none(), "{leader:?} leads");
        Ok(Some(()))
    })
    .await
}

/// The times at which the node has called this target since then, in milliseconds.
async fn tries(arena: &Arena, node: u64, target: &str, since: &str) -> anyhow::Result<Vec<i64>> {
    let rows = format!(
        "SELECT (extract(epoch FROM a.started_at) * 1000)::bigint FROM attempts a JOIN messages m USING (id) \
         WHERE a.node = {node} AND m.target_service = '{target}' AND a.started_at >= '{since}' ORDER BY a.started_at"
    );
    arena.sql(&rows).await?.lines().map(|row| Ok(row.trim().parse()?)).collect()
}
