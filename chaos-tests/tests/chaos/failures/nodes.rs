//! Nodes whose disk hangs, whose clock is wrong, that are cut off, or that are far apart.

use std::time::Duration;

use hub_chaos_tests::cluster::Cluster;
use hub_chaos_tests::node::Node;
use hub_chaos_tests::proxy::FaultProxy;
use hub_chaos_tests::scenario;
use hub_chaos_tests::shim::{self, Fault};
use hub_chaos_tests::test_dir::TestDir;

use super::{Harness, message};

async fn start_behind_proxies(
    dir: &TestDir,
    latency: Duration,
) -> anyhow::Result<(Harness, [FaultProxy; 3])> {
    let library = shim::compile(dir.path())?;
    let proxies = [1, 2, 3].map(FaultProxy::to);
    let mut nodes = Vec::new();
    for (proxy, number) in proxies.iter().zip(1..) {
        proxy.set_delay(Duration::ZERO);
        proxy.set_latency(latency);
        let mut node = Node::new(number, &library, dir.path(), &[])?;
        node.set_env("MESSAGE_HUB_RAFT__ADVERTISE", &proxy.address().to_string());
        nodes.push(node);
    }

    let hub = Harness::new(Cluster::from_nodes(nodes).await?).await?;
    Ok((hub, proxies))
}

#[test]
fn in_a_partition_the_majority_works_and_the_minority_refuses_writes() -> anyhow::Result<()> {
    scenario::run_concurrently("partition", async |dir| {
        let (hub, [first, second, third]) = start_behind_proxies(dir, Duration::ZERO).await?;

        first.set_blocked(&[2, 3]);
        second.set_blocked(&[1]);
        third.set_blocked(&[1]);

        hub.readiness_says(0, 503, "the message store accepts nothing: no majority").await?;
        hub.refuses(0, "/messages", &message()).await?;
        hub.delivers(1).await?;
        hub.completes_a_saga(2).await
    })
}

#[test]
fn a_node_that_starts_with_a_fast_clock_and_no_leader_issues_no_ids_from_the_future() -> anyhow::Result<()> {
    scenario::run_concurrently("fast-clock", async |dir| {
        let mut hub = Harness::start(dir, 3, &[]).await?;
        let fast = hub.cluster.control_leader().await?;
        let (down, running) = ((fast + 1) % 3, (fast + 2) % 3);
        hub.cluster.kill(down).await?;
        hub.cluster.kill(fast).await?;

        hub.cluster.nodes[fast].disk().step_clock(30 * 24 * 3600)?;
        hub.cluster.restart(fast).await?;
        hub.issues_no_ids_from_the_future(fast, running).await
    })
}

mod extended {
    use super::*;

    #[test]
    fn a_leader_whose_disk_hangs_is_replaced_unready_and_named() -> anyhow::Result<()> {
        scenario::run_concurrently("hung-disk", async |dir| {
            let hub = Harness::start(dir, 3, &[]).await?;
            let sick = hub.cluster.messages_leader().await?;
            let well = (sick + 1) % 3;
            let sick_id = hub.cluster.view(sick).await?.node_id;
            hub.cluster.move_control_leader(sick).await?;
            let disk = hub.cluster.nodes[sick].disk();

            disk.start(Fault::Hang)?;
            let sent = hub.delivers(well).await?;
            hub.completes_a_saga(well).await?;

            anyhow::ensure!(disk.has_hung()?, "no write met the fault");
            hub.readiness_says(sick, 503, "its disk hangs").await?;
            anyhow::ensure!(hub.finding(well, "its disk hangs").await?["node"] == sick_id);

            disk.clear_fault(Fault::Hang)?;
            hub.cluster.ready().await?;
            hub.reaches(sick, &sent, "delivered").await.map(drop)
        })
    }

    #[test]
    fn sends_to_a_node_that_starts_alone_with_a_fast_clock_do_not_move_its_ids_ahead() -> anyhow::Result<()> {
        scenario::run_concurrently("fast-clock-alone", async |dir| {
            let mut hub = Harness::start(dir, 3, &[]).await?;
            hub.cluster.kill_all().await?;

            hub.cluster.nodes[0].disk().step_clock(600)?;
            hub.cluster.restart(0).await?;
            hub.refuses(0, "/messages", &message()).await?;

            hub.cluster.restart(1).await?;
            hub.issues_no_ids_from_the_future(0, 1).await
        })
    }

    mod exclusive {
        use super::*;

        #[test]
        fn nodes_work_60_ms_apart_and_name_the_raft_profile_when_too_far() -> anyhow::Result<()> {
            scenario::run("distance", async |dir| {
                let (hub, proxies) = start_behind_proxies(dir, Duration::from_millis(30)).await?;
                hub.completes_a_saga(1).await?;

                proxies.iter().for_each(|proxy| proxy.set_latency(Duration::from_millis(200)));
                hub.readiness_says(0, 503, "raft.profile").await
            })
        }
    }
}
