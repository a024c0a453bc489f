//! A follower that was down catches up under load: by the log, or by a snapshot, whatever happens to its
//! transfer.

use std::time::Duration;

use anyhow::{Context, ensure};
use hub_chaos_tests::absence::{Absence, TIMEOUT};
use hub_chaos_tests::cluster::Cluster;
use hub_chaos_tests::proxy::FaultProxy;
use hub_chaos_tests::support::{TARGETS, metric};
use hub_chaos_tests::{scenario, sizes, volume, wait};
use hyper::Method;

mod extended {
    use super::*;

    #[test]
    fn a_follower_may_die_at_every_step_of_a_transfer() -> anyhow::Result<()> {
        scenario::run_concurrently("catch-up-follower-dies", async |dir| {
            let mut absence = Absence::long(dir).await?;
            let follower = absence.follower();
            for point in ["chunk_stored=3", "received=1", "installing=1", "installed=1"] {
                follower.set_env("HUB_DIE_AT", &format!("snapshot_{point}"));
                follower.launch(&[])?;
                follower.wait_killed_within(TIMEOUT).await.context(point)?;
            }

            follower.set_env("HUB_DIE_AT", "");
            follower.start(&[]).await?;
            absence.end(1).await
        })
    }

    #[test]
    fn a_transfer_over_a_slow_link_shows_its_progress_and_outlasts_lost_connections() -> anyhow::Result<()> {
        scenario::run_concurrently("catch-up-slow", async |dir| {
            let mut absence = Absence::long(dir).await?;
            absence.store_megabytes(30).await?;
            let proxy = FaultProxy::to(3);
            absence.follower().set_env("MESSAGE_HUB_RAFT__ADVERTISE", &proxy.address().to_string());
            absence.follower().launch(&[])?;

            let leader = absence.cluster.messages_leader().await?;
            for share in [4, 2] {
                wait::until("a part is sent", TIMEOUT, async || {
                    let follower = absence.group(leader).await?.catching_up.pop();
                    Ok(follower.filter(|one| {
                        (one.snapshot_bytes / share..one.snapshot_bytes).contains(&one.sent_bytes)
                    }))
                })
                .await?;
                ensure!(proxy.drop_connections() > 0);
            }

            absence.cluster.ready().await?;
            ensure!(absence.logged("did not get its snapshot")? == 0, "the transfer began again");
            absence.end(1).await
        })
    }

    #[test]
    fn a_transfer_that_pins_too_much_ends_and_says_why() -> anyhow::Result<()> {
        scenario::run_concurrently("catch-up-bound", async |dir| {
            let mut absence = Absence::long(dir).await?;
            absence.follower().set_env("HUB_FREEZE_AT", "snapshot_chunk_stored");
            absence.follower().launch(&[])?;
            absence.follower().wait_frozen().await?;

            // The follower takes one chunk for each 20 MB that the cluster accepts.
            absence.last_index = absence.group(0).await?.last_log_index;
            while absence.logged("raise raft.log_bytes")? == 0 {
                absence.store_megabytes(20).await?;
                absence.follower().thaw()?;
                absence.follower().wait_frozen().await?;
            }
            absence.follower().kill().await?;
            absence.overflow_logs().await?;

            absence.follower().set_env("HUB_FREEZE_AT", "");
            absence.follower().start(&[]).await?;
            absence.end(1).await
        })
    }

    #[test]
    fn an_emptied_node_rejoins_full_volumes_and_is_a_finding_while_it_lacks_room() -> anyhow::Result<()> {
        scenario::run_concurrently("catch-up-full", async |dir| {
            let megabytes = sizes::current().full_volume;
            let reserve = format!("messages.min_free_disk={}MiB", megabytes / 8);
            // The backlog alone exceeds the default limit, which would delete after a minute what the ledger
            // reads back.
            let settings = [reserve.as_str(), "messages.retention_bytes=0"];
            let (_volumes, cluster) = volume::start_cluster(dir, 3, megabytes, &settings).await?;
            let mut absence = Absence::begin(cluster).await?;
            set_delivery(&absence.cluster, "pause").await?;
            absence.store_megabytes((megabytes << 20) * 6 / 10 / 1_000_000).await?;
            absence.overflow_logs().await?;

            let other_file = absence.follower().disk().root().join("other");
            std::fs::remove_dir_all(absence.follower().data())?;
            std::fs::write(&other_file, vec![0; megabytes << 19])?;
            let first = absence.cluster.nodes[0].raft_addr()?.to_owned();
            absence.follower().launch(&["--join", &first])?;

            let finding = wait::until("a finding", Duration::from_secs(60), async || {
                absence.finding("node_behind").await
            })
            .await?;
            ensure!(finding.contains("node 4 does not catch up in messages: its disk lacks"), "{finding}");
            let leader = absence.cluster.messages_leader().await?;
            ensure!(
                metric(&absence.cluster, leader, r#"hub_check_status{check="replication"}"#).await? == 1.0
            );

            std::fs::remove_file(other_file)?;
            absence.cluster.ready().await?;
            ensure!(absence.logged("free disk space is low")? == 0, "messages were refused");
            set_delivery(&absence.cluster, "resume").await?;
            absence.end(1).await
        })
    }

    async fn set_delivery(cluster: &Cluster, action: &str) -> anyhow::Result<()> {
        for target in TARGETS {
            let url = format!("{}/api/v1/services/{target}/{action}", cluster.urls()?[0]);
            cluster.client.call(Method::PUT, &url, None, None).await?.success()?;
        }
        Ok(())
    }

    #[test]
    fn a_leader_may_die_at_every_step_of_a_transfer() -> anyhow::Result<()> {
        scenario::run_concurrently("catch-up-leader-dies", async |dir| {
            let mut absence = Absence::long(dir).await?;
            for point in ["opened=1", "chunk_sent=3", "sent=1", "acknowledged=1"] {
                absence
                    .restart_others(|node| node.set_env("HUB_DIE_AT", &format!("snapshot_{point}")))
                    .await?;
                // The follower runs on, with what each leader has left.
                if !absence.follower().is_running()? {
                    absence.follower().launch(&[])?;
                }
                wait::until(point, TIMEOUT, async || {
                    let [first, second, _] = &mut absence.cluster.nodes[..] else {
                        anyhow::bail!("three nodes")
                    };
                    Ok((!first.is_running()? || !second.is_running()?).then_some(()))
                })
                .await?;
            }

            absence.restart_others(|node| node.set_env("HUB_DIE_AT", "")).await?;
            absence.end(1).await
        })
    }

    mod exclusive {
        use super::*;

        /// The leader gives up after 20 seconds. Beside other tests, the writes during the freeze can take
        /// longer.
        #[test]
        fn a_follower_that_freezes_for_ten_seconds_in_its_install_needs_one_snapshot() -> anyhow::Result<()> {
            scenario::run_concurrently("catch-up-frozen", async |dir| {
                let mut absence = Absence::long(dir).await?;
                absence.follower().set_env("HUB_FREEZE_AT", "snapshot_installing");
                absence.follower().launch(&[])?;
                absence.follower().wait_frozen().await?;

                // More than the log keeps for a node that is away.
                let (stored, ()) =
                    tokio::join!(absence.store_megabytes(35), tokio::time::sleep(Duration::from_secs(10)));
                stored?;
                absence.follower().thaw()?;
                absence.end(1).await
            })
        }

        /// Beside other clusters, the nodes cannot write this many entries within the time limit.
        #[test]
        fn a_short_absence_is_served_from_the_log_by_a_leader_that_never_saw_the_follower()
        -> anyhow::Result<()> {
            scenario::run_concurrently("catch-up-log", async |dir| {
                let mut absence = Absence::begin(Cluster::start(dir, 3, &[]).await?).await?;
                absence.restart_others(|_| {}).await?;
                absence.add_entries(|group| group.snapshot_index > absence.last_index + 2_500).await?;

                absence.follower().start(&[]).await?;
                absence.end(0).await
            })
        }
    }
}
