//! The faults of a container, each with the proof that it has happened.

use std::time::Duration;

use anyhow::{Context, ensure};
use hub_chaos_tests::cluster::{ClusterView, READY_TIMEOUT};
use hub_chaos_tests::containers::save_log;
use hub_chaos_tests::test_dir::TestDir;
use hub_chaos_tests::wait;
use tokio::time::error::Elapsed;

use super::ContainerCluster;

/// The exit code of a container that has died of SIGKILL.
const KILLED: i64 = 128 + 9;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    /// SIGKILL, and later a start with the same volume.
    Kill,
    /// Its processes get no processor time for a while.
    Freeze,
    /// It loses its peers and servers, while clients still call it.
    Partition,
    /// SIGKILL, and later a new container with an empty volume.
    Replace,
}

impl Fault {
    pub(super) async fn inject(self, cluster: &ContainerCluster, index: usize) -> anyhow::Result<()> {
        let node = cluster.nodes.get(index).context("no such node")?;
        let url = node.url();

        match self {
            Self::Kill | Self::Replace => {
                node.kill().await?;

                let code =
                    wait::until("the container has ended", READY_TIMEOUT, async || node.exit_code().await)
                        .await?;
                ensure!(code == KILLED, "it ended with {code}, not by SIGKILL");
            }
            Self::Freeze => {
                node.pause().await?;

                let response =
                    cluster.client.with_timeout(Duration::from_secs(2)).get(&format!("{url}/livez")).await;
                ensure!(
                    response.as_ref().is_err_and(anyhow::Error::is::<Elapsed>),
                    "no timeout: {response:?}"
                );
            }
            Self::Partition => {
                node.disconnect().await?;

                wait::until("the node has lost its quorum", READY_TIMEOUT, async || {
                    Ok(cluster.view(index).await?.groups.control.leader.is_none().then_some(()))
                })
                .await?;
                let read = cluster.client.get(&format!("{url}/api/v1/services")).await?;
                ensure!(read.status == 503, "a linearizable read without a quorum: {read:?}");
            }
        }
        Ok(())
    }

    /// Ends the fault, and waits until the node votes again. `before` is its view before the fault.
    pub(super) async fn repair(
        self,
        dir: &TestDir,
        cluster: &mut ContainerCluster,
        index: usize,
        before: &ClusterView,
    ) -> anyhow::Result<()> {
        let node = cluster.nodes.get_mut(index).context("no such node")?;
        match self {
            Self::Kill => node.start().await?,
            Self::Freeze => node.unpause().await?,
            Self::Partition => node.connect().await?,
            Self::Replace => {
                save_log(node, dir).await?;
                node.replace().await?;
            }
        }
        cluster.ready().await?;

        // A node that has lost its volume joins as a new member.
        let after = cluster.view(index).await?;
        let is_new_member = after.node_id != before.node_id;
        ensure!(is_new_member == (self == Self::Replace), "node {} came back as {after:?}", before.node_id);
        ensure!(after.groups.control.voters.contains(&after.node_id), "it does not vote: {after:?}");
        Ok(())
    }
}
