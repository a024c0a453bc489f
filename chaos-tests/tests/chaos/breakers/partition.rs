//! One node cannot reach a target, but the others can, so the target is not at fault: the cluster's breaker
//! stays closed, the node stops sending, and the others carry the load. They object in time only if they have
//! just delivered to it, so these tests have the machine to themselves.

use std::time::Duration;

use anyhow::Context;
use hub_chaos_tests::receiver::Receiver;
use hub_chaos_tests::test_dir::TestDir;
use hub_chaos_tests::{scenario, wait};

use super::harness::{FAILING, Harness, Store, TRANSITION_TIMEOUT, print_line};
use super::view::Breaker;

/// The node that is cut off.
const PARTITIONED: usize = 1;

async fn partitioned(dir: &TestDir, store: Store) -> anyhow::Result<()> {
    // This receiver closes the connection after each call, so that none outlives the cut.
    let receiver = Receiver::without_keep_alive(Duration::ZERO).await?;
    let mut harness = Box::pin(Harness::launch(dir, store, receiver, &[])).await?;
    harness.start_load(harness.nodes())?;
    let id = harness.cluster.view(PARTITIONED).await?.node_id;
    delivers(&harness, id).await?;
    let before = harness.breaker(0, FAILING).await?;

    let disk = harness.cluster.nodes.get(PARTITIONED).context("a node")?.disk().clone();
    disk.block_port(harness.failing.address().port())?;
    let is_locally_open = |view: &Breaker| view.is_locally_open(id);
    harness.wait_for_breaker(harness.nodes(), "the node calls the target unhealthy", is_locally_open).await?;
    // The votes stay for a while: first undecided, then decided.
    let decided = |view: &Breaker| {
        let stand = |stand: &str| view.votes.iter().filter(|vote| vote.stand == stand).count();
        let voted_unhealthy = view.votes.iter().any(|vote| vote.node_id == id && vote.stand == "unhealthy");
        voted_unhealthy && stand("unhealthy") == 1 && stand("healthy") > 0 && view.decide_at.is_none()
    };
    let views = harness.wait_for_breaker(harness.nodes(), "the others have objected", decided).await?;
    print_line(format!("votes: {:?}", views.first().map(|view| &view.votes)))?;
    let decided: i64 = harness.sql("SELECT hub_millis(hub_now())").await?.trim().parse()?;

    // The others carry the load, including the messages that this node accepts.
    let begun = harness.post_many(harness.nodes(), FAILING, 10).await?;
    harness.wait_for_accepted(&harness.failing, &begun).await?;
    wait::until("it holds back no message", TRANSITION_TIMEOUT, async || {
        Ok((harness.metric(PARTITIONED, "hub_rabbitmq_waiting").await? < 1.0).then_some(()))
    })
    .await?;
    let tries = failed_attempt_times(&harness, id).await?;
    wait::until("it tries again by itself", TRANSITION_TIMEOUT, async || {
        Ok((self::failed_attempt_times(&harness, id).await?.len() > tries.len() + 1).then_some(()))
    })
    .await?;
    let ids = harness.post_many(harness.nodes(), FAILING, 10).await?;
    harness.wait_for_accepted(&harness.failing, &ids).await?;
    let tries = self::failed_attempt_times(&harness, id).await?;
    let foreign = format!("SELECT count(*) FROM attempts WHERE node <> {id} AND error_class IS NOT NULL");
    let foreign = harness.sql(&foreign).await?;
    anyhow::ensure!(foreign == "0", "the others failed {foreign} times: more than one node was cut off");
    assert_backs_off(&tries, decided)?;

    disk.unblock_port()?;
    harness.wait_for_breaker(harness.nodes(), "the node sends again", |view| !is_locally_open(view)).await?;
    delivers(&harness, id).await?;
    for node in harness.nodes() {
        let view = harness.breaker(node, FAILING).await?;
        let events = harness.events(node, FAILING).await?;
        let opened = events.since(before.epoch, "votes");
        anyhow::ensure!(opened == 0 && view.trip_count == 0, "node {node}: {view:?} {events:?}");
        anyhow::ensure!(view.epoch == before.epoch, "it moved: {view:?} {events:?}");
    }
    print_line(format!("the cut node failed {} times, the others never", tries.len()))?;
    harness.verify().await.map(drop)
}

/// Waits until the node delivers to the target.
async fn delivers(harness: &Harness, node: u64) -> anyhow::Result<()> {
    let count = format!(
        "SELECT count(*) FROM attempts a JOIN messages m USING (id) \
         WHERE a.node = {node} AND a.outcome = 'delivered' AND m.target_service = '{FAILING}'"
    );
    let before = harness.sql(&count).await?;
    wait::until("the node delivers", TRANSITION_TIMEOUT, async || {
        Ok((harness.sql(&count).await? != before).then_some(()))
    })
    .await
}

/// The times of the node's failed attempts, in milliseconds.
async fn failed_attempt_times(harness: &Harness, node: u64) -> anyhow::Result<Vec<i64>> {
    let rows = format!(
        "SELECT (extract(epoch FROM started_at) * 1000)::bigint FROM attempts \
         WHERE node = {node} AND error_class = 'connect' ORDER BY started_at"
    );
    harness.sql(&rows).await?.lines().map(|row| Ok(row.trim().parse()?)).collect()
}

/// Checks that the node tries again after its verdict, but no more than one message per reset timeout of a
/// second.
fn assert_backs_off(tries: &[i64], verdict: i64) -> anyhow::Result<()> {
    // The most attempts that fail before the node calls the target unhealthy, and those that are then still
    // under way.
    const BURST: usize = 64 + 5;
    let crowded = |tries: &[i64]| {
        tries.windows(2).filter(|pair| matches!(pair, [one, next] if next - one < 1_000)).count()
    };
    let (before, after) = tries.split_at(tries.partition_point(|at| *at <= verdict));
    let burst = crowded(before);
    anyhow::ensure!(
        before.len() > 4 && burst <= BURST,
        "{burst} tries within a second of another: {tries:?}"
    );
    let early = crowded(after);
    anyhow::ensure!(
        after.len() > 1 && early == 0,
        "after its verdict at {verdict}, {early} came too early: {tries:?}"
    );
    Ok(())
}

mod extended {
    use super::*;

    mod exclusive {
        use super::*;

        #[test]
        fn a_node_whose_way_is_cut_opens_no_breaker_for_the_others() -> anyhow::Result<()> {
            scenario::run("breakers-cut-way", async |dir| Box::pin(partitioned(dir, Store::Postgres)).await)
        }

        /// The other nodes also get the messages that the node has fetched in advance.
        #[test]
        fn a_node_whose_way_is_cut_holds_no_messages_back() -> anyhow::Result<()> {
            scenario::run("breakers-cut-way-rabbitmq", async |dir| {
                Box::pin(partitioned(dir, Store::PostgresAndRabbitMq)).await
            })
        }
    }
}
