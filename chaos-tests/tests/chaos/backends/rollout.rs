//! A restarted node reaches its peers, but they do not reach it, as while a DNS cache has its old address.

use std::time::Duration;

use anyhow::Context;
use hub_chaos_tests::cluster::{Cluster, READY_TIMEOUT};
use hub_chaos_tests::proxy::FaultProxy;
use hub_chaos_tests::servers::{Backends, ServerSet};
use hub_chaos_tests::{scenario, sizes, wait};

/// Longer than a node waits for a leader before it serves without one: 15 s with the profile `wan`.
const OBSERVATION: Duration = Duration::from_secs(22);

mod extended {
    use super::*;

    #[test]
    fn a_restarted_node_is_unready_until_the_leader_of_its_peers_reaches_it() -> anyhow::Result<()> {
        scenario::run_concurrently("rollout-stale-address", async |dir| {
            let backends = Backends::find(ServerSet::Postgres).await?;
            let mut cluster =
                Cluster::start_with(dir, 3, &[sizes::current().calm_profile], &backends.environment())
                    .await?;
            let proxy = FaultProxy::to(3);
            cluster
                .nodes
                .last_mut()
                .context("a node")?
                .set_env("MESSAGE_HUB_RAFT__ADVERTISE", &proxy.address().to_string());
            cluster.kill(2).await?;
            cluster.restart(2).await?;
            cluster.ready().await?;
            cluster.move_control_leader(0).await?;

            proxy.set_refusing(true);
            cluster.kill(2).await?;
            cluster.restart(2).await?;

            let url = format!("{}/readyz", cluster.urls()?.remove(2));
            let becomes_ready = wait::until("the node is ready", READY_TIMEOUT, async || {
                Ok(cluster.client.get(&url).await?.is_success().then_some(()))
            });
            anyhow::ensure!(
                tokio::time::timeout(OBSERVATION, becomes_ready).await.is_err(),
                "the node got ready without a leader"
            );
            anyhow::ensure!(
                cluster.view(2).await?.groups.control.leader.is_none(),
                "the leader has reached the node"
            );

            proxy.set_refusing(false);
            cluster.ready().await
        })
    }
}
