//! Two of three nodes are dead: the third keeps what the cluster has agreed, decides the rest for itself, and
//! rarely calls targets that fail.

use std::time::Duration;

use anyhow::Context;
use hub_chaos_tests::receiver::Behavior;
use hub_chaos_tests::{scenario, wait};

use super::harness::{FAILING, HEALTHY, Harness, Store, TRANSITION_TIMEOUT, print_line};
use super::view::Breaker;

/// The node that survives.
const SURVIVOR: usize = 2;
/// The fewest attempts that are examined.
const MIN_ATTEMPTS: usize = 3;

mod extended {
    use super::*;

    #[test]
    fn without_a_quorum_a_node_tries_little_and_forgets_nothing() -> anyhow::Result<()> {
        scenario::run_concurrently("breakers-quorum", async |folder| {
            let mut harness = Box::pin(Harness::start(folder, Store::Postgres)).await?;
            harness.failing.set_behavior(Behavior::Rejects(503, None));
            let parked = harness.post_many(harness.nodes(), FAILING, 8).await?;
            harness.wait_for_breaker(harness.nodes(), "open everywhere", |view| !view.is_closed()).await?;
            for node in [0, 1] {
                harness.cluster.kill(node).await?;
            }
            leaderless(&harness).await?;
            let agreed = harness.breaker(SURVIVOR, FAILING).await?;
            anyhow::ensure!(!agreed.is_closed(), "the cluster had agreed that it is open: {agreed:?}");
            let id = harness.cluster.view(SURVIVOR).await?.node_id;
            let since = harness.sql("SELECT clock_timestamp()").await?;
            harness.failing.set_behavior(Behavior::Rejects(503, None));
            let before = attempt_times(&harness, id, FAILING, &since).await?.len();
            wait::until("it tries by itself", TRANSITION_TIMEOUT, async || {
                Ok((attempt_times(&harness, id, FAILING, &since).await?.len() > before + MIN_ATTEMPTS)
                    .then_some(()))
            })
            .await?;

            // Another target fails meanwhile: the node decides by itself to stop sending.
            harness.healthy.set_behavior(Behavior::Rejects(503, None));
            harness.post_many(SURVIVOR..SURVIVOR + 1, HEALTHY, 8).await?;
            wait::until("it has its own verdict", TRANSITION_TIMEOUT, async || {
                Ok(harness.breaker(SURVIVOR, HEALTHY).await?.is_locally_open(id).then_some(()))
            })
            .await?;
            let turned = harness.sql("SELECT clock_timestamp() + interval '1 second'").await?;
            wait::until("it tries that one by itself, too", TRANSITION_TIMEOUT, async || {
                Ok((attempt_times(&harness, id, HEALTHY, &turned).await?.len() >= MIN_ATTEMPTS).then_some(()))
            })
            .await?;
            for (target, since) in [(FAILING, &since), (HEALTHY, &turned)] {
                let tries = attempt_times(&harness, id, target, since).await?;
                let apart = tries.windows(2).all(|pair| matches!(pair, [one, next] if next - one >= 1_000));
                anyhow::ensure!(apart, "{target}: tries within one reset timeout: {tries:?}");
                print_line(format!(
                    "{target}: without a quorum {} tries, each a second or more apart",
                    tries.len()
                ))?;
            }
            let now = harness.breaker(SURVIVOR, FAILING).await?;
            anyhow::ensure!(
                now.epoch == agreed.epoch && now.state == agreed.state,
                "{agreed:?} became {now:?}"
            );
            leaderless(&harness).await?;

            resumes_without_closing(&harness, &parked, &agreed).await?;
            others_come_back(&mut harness).await?;
            // Until the restarted nodes hear from a leader, they use the state from before they died, and may
            // have emptied the queue. An open breaker without messages stays open, so send some.
            harness.post_many(harness.nodes(), FAILING, 2).await?;
            let views =
                harness.wait_for_breaker(harness.nodes(), "closed everywhere", Breaker::is_closed).await?;
            let epochs: Vec<_> = views.iter().map(|view| view.epoch).collect();
            print_line(format!("closed again at epochs {epochs:?}"))?;
            harness.wait_for_accepted(&harness.failing, &parked).await?;
            harness.verify().await.map(drop)
        })
    }
}

/// Makes both targets healthy again. The node notices when an attempt succeeds, but without the others it
/// closes no breaker.
async fn resumes_without_closing(
    harness: &Harness,
    parked: &[String],
    agreed: &Breaker,
) -> anyhow::Result<()> {
    harness.failing.set_behavior(Behavior::Healthy);
    harness.healthy.set_behavior(Behavior::Healthy);
    wait::until("a try succeeds", TRANSITION_TIMEOUT, async || {
        Ok(parked.iter().any(|id| harness.failing.accepted(id) > 0).then_some(()))
    })
    .await?;
    let alone = harness.breaker(SURVIVOR, FAILING).await?;
    anyhow::ensure!(!alone.is_closed() && alone.epoch == agreed.epoch, "closed by itself: {alone:?}");
    Ok(())
}

async fn others_come_back(harness: &mut Harness) -> anyhow::Result<()> {
    for node in [0, 1] {
        harness.cluster.nodes.get_mut(node).context("a node")?.launch(&[])?;
    }
    for node in [0, 1] {
        harness.cluster.nodes.get_mut(node).context("a node")?.wait_until_listening().await?;
    }
    harness.cluster.ready().await
}

async fn leaderless(harness: &Harness) -> anyhow::Result<()> {
    wait::until("no leader is known", Duration::from_secs(60), async || {
        let leader = harness.cluster.view(SURVIVOR).await?.groups.control.leader;
        anyhow::ensure!(leader.is_none(), "{leader:?} leads");
        Ok(Some(()))
    })
    .await
}

/// The times at which the node has called this target since then, in milliseconds.
async fn attempt_times(harness: &Harness, node: u64, target: &str, since: &str) -> anyhow::Result<Vec<i64>> {
    let rows = format!(
        "SELECT (extract(epoch FROM a.started_at) * 1000)::bigint FROM attempts a JOIN messages m USING (id) \
         WHERE a.node = {node} AND m.target_service = '{target}' AND a.started_at >= '{since}' ORDER BY a.started_at"
    );
    harness.sql(&rows).await?.lines().map(|row| Ok(row.trim().parse()?)).collect()
}
