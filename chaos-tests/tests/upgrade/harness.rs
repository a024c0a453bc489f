//! Clusters of the released version, and what the tests ask them about an upgrade.

use std::ffi::OsStr;
use std::path::Path;

use anyhow::{Context, ensure};
use hub_chaos_tests::cluster::{Cluster, READY_TIMEOUT, RestEndpoint};
use hub_chaos_tests::node::Node;
use hub_chaos_tests::support::{metrics, value_of};
use hub_chaos_tests::test_dir::TestDir;
use hub_chaos_tests::{program, shim, wait};
use hyper::Method;
use serde_json::Value;
use tokio::process::Command;

/// The version that founded a cluster. If it is an old one, the cluster has never finished an upgrade.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Founder {
    LastRelease,
    /// A version with a data folder in `golden`.
    Old(&'static str),
}

/// Three nodes of the released version.
pub(crate) async fn released_cluster(
    dir: &TestDir,
    founder: Founder,
    environment: &[(&'static str, String)],
) -> anyhow::Result<Cluster> {
    Cluster::from_nodes(nodes(dir, &program::released()?, 3, founder, environment).await?).await
}

/// Nodes of this program that have not started yet. The first has the data of an old founder.
pub(crate) async fn nodes(
    dir: &TestDir,
    program: &Path,
    count: usize,
    founder: Founder,
    environment: &[(&'static str, String)],
) -> anyhow::Result<Vec<Node>> {
    let library = shim::compile(dir.path())?;
    let nodes = (1..=count).map(|number| {
        let mut node = Node::new(number, &library, dir.path(), &[])?;
        environment.iter().for_each(|(name, value)| node.set_env(name, value));
        node.set_program(program);
        anyhow::Ok(node)
    });
    let nodes: Vec<Node> = nodes.collect::<Result<_, _>>()?;

    let Founder::Old(version) = founder else { return Ok(nodes) };
    let data = nodes.first().context("a node")?.data();
    let golden = format!("{}/tests/upgrade/golden/{version}.tar.gz", env!("CARGO_MANIFEST_DIR"));
    run("tar", &["--no-same-owner", "-xzf", &golden, "-C"], &data).await?;
    if let Some((_, url)) = environment.iter().find(|(name, _)| *name == "DATABASE_URL") {
        let copy =
            ["store", "copy", "--from", "embedded", "--to", "postgres", "--database-url", url, "--data"];
        run(program, &copy, &data).await?;
    }
    Ok(nodes)
}

/// Runs a program whose last argument is a folder.
async fn run(program: impl AsRef<OsStr>, arguments: &[&str], folder: &Path) -> anyhow::Result<()> {
    let output = Command::new(program).args(arguments).arg(folder).output().await?;
    ensure!(output.status.success(), "{output:?}");
    Ok(())
}

/// The URL of a call of the API at this node.
pub(crate) fn api(cluster: &Cluster, node: usize, path: &str) -> anyhow::Result<String> {
    Ok(format!("{}/api/v1/{path}", cluster.nodes.get(node).context("a node")?.rest_url()?))
}

/// The cluster as this node describes it.
pub(crate) async fn describe(cluster: &Cluster, node: usize) -> anyhow::Result<Value> {
    Ok(cluster.client.get(&api(cluster, node, "cluster")?).await?.success()?.body)
}

/// The oldest version that the cluster admits, according to this node.
pub(crate) async fn oldest_version(cluster: &Cluster, node: usize) -> anyhow::Result<String> {
    let described = describe(cluster, node).await?;
    described["upgrade"]["oldest_version"].as_str().map(str::to_owned).context("no oldest version")
}

/// Finishes the upgrade through this node. Returns the status of the answer.
pub(crate) async fn finish(cluster: &Cluster, node: usize) -> anyhow::Result<u16> {
    let url = api(cluster, node, "cluster/upgrade/finish")?;
    Ok(cluster.client.call(Method::POST, &url, None, None).await?.status)
}

/// Checks that the dead letter of the golden folder is there.
pub(crate) async fn has_old_dead_letter(cluster: &Cluster) -> anyhow::Result<()> {
    let listed = cluster.client.get(&api(cluster, 0, "dead-letters")?).await?.success()?.body;
    let is_old = |item: &Value| item["target_service"] == "archive" && item["content"]["kept"] == true;
    ensure!(listed["items"].as_array().is_some_and(|items| items.iter().any(is_old)), "{listed}");
    Ok(())
}

/// Waits until each node has compared its replica of each group again, and checks that none differs. The
/// hashes are rolling ones, so this covers all entries so far.
pub(crate) async fn replicas_agree(cluster: &Cluster) -> anyhow::Result<()> {
    let before = comparisons(cluster).await?;
    let after = wait::until("all replicas are compared again", READY_TIMEOUT, async || {
        let now = comparisons(cluster).await?;
        // One comparison with each of the two other nodes.
        let has_compared = now.iter().zip(&before).all(|(now, before)| now.count >= before.count + 2.0);
        ensure!(has_compared, "before: {before:?}, now: {now:?}");
        Ok(Some(now))
    })
    .await?;

    ensure!(after.iter().all(|comparisons| !comparisons.differs), "replicas differ: {after:?}");
    Ok(())
}

/// What one node has found about its replica of one group.
#[derive(Debug)]
struct Comparisons {
    count: f64,
    differs: bool,
}

async fn comparisons(cluster: &Cluster) -> anyhow::Result<Vec<Comparisons>> {
    let has_messages = cluster.view(0).await?.groups.messages().is_ok();
    let groups: &[_] = if has_messages { &["control", "messages"] } else { &["control"] };

    let mut found = Vec::new();
    for node in 0..cluster.nodes.len() {
        let metrics = metrics(cluster, node).await?;
        for group in groups {
            let value = |name: &str| value_of(&metrics, &format!("{name}{{group=\"{group}\"}}"));
            let count = value("hub_raft_replica_checks_total")?;
            found.push(Comparisons { count, differs: value("hub_raft_replicas_differ")? > 0.0 });
        }
    }
    Ok(found)
}
