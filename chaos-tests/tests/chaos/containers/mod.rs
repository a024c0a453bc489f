//! Three nodes run in containers of the project's image, with PostgreSQL, RabbitMQ and Redis. Their leader
//! fails under load, and messages, transactions, the registry and an open breaker all survive.

mod control_state;
mod faults;
mod workload;

use std::net::Ipv4Addr;

use hub_chaos_tests::cluster::Cluster;
use hub_chaos_tests::containers::save_log;
use hub_chaos_tests::servers::{ServerSet, Servers};
use hub_chaos_tests::test_dir::TestDir;
use hub_chaos_tests::{scenario, sizes};
use hub_test_servers::{HubContainer, Network};

use self::faults::Fault;
use self::workload::Workload;

type ContainerCluster = Cluster<HubContainer>;

/// Lets the first `leaders` nodes lead and fail in turn.
fn run(name: &str, fault: Fault, leaders: usize) -> anyhow::Result<()> {
    scenario::run(name, async |dir| {
        let network = Network::create().await?;
        let servers = Box::pin(Servers::launch(ServerSet::Everything)).await?;
        let mut cluster = Box::pin(Cluster::in_containers(&network, &servers)).await?;

        let result = Box::pin(fail_leaders(dir, &mut cluster, network.gateway(), fault, leaders)).await;
        for node in &cluster.nodes {
            save_log(node, dir).await?;
        }
        result
    })
}

async fn fail_leaders(
    dir: &TestDir,
    cluster: &mut ContainerCluster,
    host: Ipv4Addr,
    fault: Fault,
    leaders: usize,
) -> anyhow::Result<()> {
    cluster.ready().await?;
    let mut workload = Workload::start(dir, cluster, host).await?;

    for leader in (0..leaders).cycle().take(leaders * sizes::current().rounds) {
        workload.advance(cluster, leader).await?;

        cluster.move_control_leader(leader).await?;
        let before = cluster.view(leader).await?;
        fault.inject(cluster, leader).await?;
        cluster.wait_for_next_leader(leader, &before).await?;

        // The other two must do all kinds of work before the third is back.
        workload.advance(cluster, (leader + 1) % cluster.nodes.len()).await?;

        fault.repair(dir, cluster, leader, &before).await?;
        workload.control_state.check_replicas(cluster).await?;
    }
    workload.finish_and_verify(cluster).await
}

mod exclusive {
    use super::*;

    #[test]
    fn nothing_is_lost_when_the_leader_is_killed() -> anyhow::Result<()> {
        run("containers-killed", Fault::Kill, 1)
    }

    mod extended {
        use super::*;

        #[test]
        fn nothing_is_lost_when_the_leader_is_frozen() -> anyhow::Result<()> {
            run("containers-frozen", Fault::Freeze, 2)
        }

        #[test]
        fn nothing_is_lost_when_the_leader_is_cut_off() -> anyhow::Result<()> {
            run("containers-cut-off", Fault::Partition, 2)
        }

        #[test]
        fn nothing_is_lost_when_each_node_is_replaced_in_turn() -> anyhow::Result<()> {
            run("containers-replaced", Fault::Replace, 3)
        }
    }
}
