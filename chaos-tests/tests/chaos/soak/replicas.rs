//! Records what the nodes say about the comparisons of their replicas.

use hub_chaos_tests::cluster::READY_TIMEOUT;
use hub_chaos_tests::history::Event;
use hub_chaos_tests::support::{metrics, value_of};
use hub_chaos_tests::wait;

use super::stage::{NODES, Stage};
use super::world::World;

/// Returns the count of comparisons of each node and group.
pub(super) async fn record(stage: &Stage, world: &World) -> anyhow::Result<Vec<u64>> {
    let groups: &[_] = if stage.servers.is_some() { &["control"] } else { &["control", "messages"] };
    let mut counts = Vec::new();

    for node in 0..NODES {
        let metrics = metrics(&stage.cluster, node).await?;
        for group in groups {
            let value = |name: &str| value_of(&metrics, &format!("{name}{{group=\"{group}\"}}"));
            let checks = value("hub_raft_replica_checks_total")? as u64;
            let differ = value("hub_raft_replicas_differ")? > 0.0;

            world.record(Event::Compared { node: node + 1, group: (*group).to_owned(), checks, differ });
            counts.push(checks);
        }
    }
    Ok(counts)
}

/// Waits until each of these counts has risen. If one does not, the history shows it.
pub(super) async fn await_more(stage: &Stage, world: &World, before: &[u64]) {
    let _ = wait::until("all replicas are compared again", READY_TIMEOUT, async || {
        let now = record(stage, world).await?;
        Ok(now.iter().zip(before).all(|(now, before)| now > before).then_some(()))
    })
    .await;
}
