//! A cluster is upgraded under load, node by node: from the released version, back to it, and forward again.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use hub_chaos_tests::client::ApiResponse;
use hub_chaos_tests::cluster::{Cluster, READY_TIMEOUT};
use hub_chaos_tests::ledger::Ledger;
use hub_chaos_tests::load::Load;
use hub_chaos_tests::node::Node;
use hub_chaos_tests::servers::{Backends, ServerSet};
use hub_chaos_tests::support::{TARGETS, accepted, finish_and_verify, receiver};
use hub_chaos_tests::test_dir::TestDir;
use hub_chaos_tests::{program, scenario, shim, wait};
use hyper::Method;
use serde_json::{Value, json};

/// Senders, and how long each pauses before a message: 75 messages a second.
const LOAD: (usize, Duration) = (15, Duration::from_millis(200));
/// Messages that a cluster of two versions accepts before the next node changes.
const MESSAGES_PER_STEP: usize = 100;

#[test]
fn an_upgrade_goes_both_ways_and_loses_nothing() -> anyhow::Result<()> {
    scenario::run_concurrently("upgrade", async |dir| upgrade(dir, &[]).await)
}

#[test]
fn an_upgrade_goes_both_ways_on_postgres() -> anyhow::Result<()> {
    scenario::run_concurrently("upgrade-postgres", async |dir| {
        let servers = Backends::find(ServerSet::Postgres).await?;
        upgrade(dir, &servers.environment()).await
    })
}

/// Three nodes of the released version.
pub(crate) async fn released_cluster(
    dir: &TestDir,
    environment: &[(&'static str, String)],
) -> anyhow::Result<Cluster> {
    let released = program::released()?;
    let library = shim::compile(dir.path())?;
    let nodes = (1..=3).map(|number| {
        let mut node = Node::new(number, &library, dir.path(), &[])?;
        environment.iter().for_each(|(name, value)| node.set_env(name, value));
        node.set_program(&released);
        anyhow::Ok(node)
    });
    Cluster::from_nodes(nodes.collect::<Result<_, _>>()?).await
}

async fn upgrade(dir: &TestDir, environment: &[(&'static str, String)]) -> anyhow::Result<()> {
    let old = program::released()?;
    let new = program::message_hub()?;
    let mut cluster = released_cluster(dir, environment).await?;
    let receiver = receiver(&cluster, Duration::ZERO).await?;
    let ledger = Arc::new(Ledger::default());
    let load = Load::paced(&cluster.client, cluster.urls()?, &TARGETS, LOAD, &ledger);
    let released = oldest_version(&cluster).await?;
    anyhow::ensure!(released != env!("CARGO_PKG_VERSION"), "{} is not an older version", old.display());
    for program in [&new, &old] {
        for node in 0..cluster.nodes.len() {
            restart(&mut cluster, node, program, &ledger).await?;
        }
    }
    for node in 0..cluster.nodes.len() {
        restart(&mut cluster, node, &new, &ledger).await?;
        if node == 0 {
            anyhow::ensure!(finish(&cluster, node).await? == 409, "it finishes beside old nodes");
        }
    }
    anyhow::ensure!(oldest_version(&cluster).await? == released, "it has finished by itself");
    for response in use_released_features(&cluster).await? {
        response.success()?;
    }

    // The released version has founded this cluster, so its settings and defaults do not wait for the upgrade.
    let has_store = environment.is_empty();
    if has_store {
        wait::until("the setting applies", READY_TIMEOUT, async || {
            Ok((store(&cluster).await?["key_retention_seconds"] == 3_600).then_some(()))
        })
        .await?;
    }

    for node in 0..cluster.nodes.len() {
        anyhow::ensure!(finish(&cluster, node).await? == 200, "node {} does not finish", node + 1);
    }
    accepted(&ledger, ledger.accepted() + MESSAGES_PER_STEP).await?;
    anyhow::ensure!(oldest_version(&cluster).await? != released, "the formats are still the old ones");
    if has_store {
        anyhow::ensure!(store(&cluster).await?["limit_bytes"].is_u64(), "history has lost its limit");
    }

    refuses(&mut cluster, &old).await?;
    restart(&mut cluster, 0, &new, &ledger).await?;
    finish_and_verify(&cluster, load, &ledger, &receiver).await
}

async fn store(cluster: &Cluster) -> anyhow::Result<Value> {
    let url = cluster.urls()?.first().cloned().context("a node")?;
    Ok(cluster.client.get(&format!("{url}/api/v1/cluster")).await?.success()?.body["store"].take())
}

/// Makes the calls that need the formats of versions 0.3 to 0.5.
async fn use_released_features(cluster: &Cluster) -> anyhow::Result<Vec<ApiResponse>> {
    let url = cluster.urls()?.first().cloned().context("a node")?;
    let message = |field: &str, value: Value| json!({ "target_service": TARGETS[0], "message_type": "t", "content": 1, field: value });
    let mut responses = Vec::new();
    for (method, path, body) in [
        (
            Method::POST,
            "services/register",
            Some(json!({ "name": "puller", "delivery": { "mode": "pull", "ordering": "strict" } })),
        ),
        (Method::PUT, "topics/events", None),
        (Method::PUT, "topics/events/subscriptions/puller", None),
        (Method::POST, "messages", Some(message("ordering_key", json!("key")))),
        (Method::POST, "messages", Some(message("keep_reply", json!(true)))),
        (Method::POST, "messages", Some(message("tenant", json!("acme")))),
        (Method::POST, "services/puller/receive", None),
    ] {
        responses
            .push(cluster.client.call(method, &format!("{url}/api/v1/{path}"), None, body.as_ref()).await?);
    }
    Ok(responses)
}

/// Restarts a node with this program, and lets the cluster work for a while.
async fn restart(cluster: &mut Cluster, index: usize, program: &Path, ledger: &Ledger) -> anyhow::Result<()> {
    let node = cluster.nodes.get_mut(index).context("a node")?;
    if node.is_running()? {
        node.stop().await?;
    }
    node.set_program(program);
    let settings: &[_] =
        if program == program::released()? { &[] } else { &["--set", "messages.key_retention=1h"] };
    node.start(settings).await.with_context(|| format!("node {} with {}", index + 1, program.display()))?;
    cluster.ready().await?;
    accepted(ledger, ledger.accepted() + MESSAGES_PER_STEP).await
}

/// The oldest version that the cluster admits, according to its first node.
async fn oldest_version(cluster: &Cluster) -> anyhow::Result<String> {
    let url = cluster.urls()?.first().cloned().context("a node")?;
    let response = cluster.client.get(&format!("{url}/api/v1/cluster")).await?.success()?;
    let version = response.body.pointer("/upgrade/oldest_version").and_then(Value::as_str);
    version.map(str::to_owned).context("no oldest version")
}

/// Finishes the upgrade through this node. Returns the status of the answer.
async fn finish(cluster: &Cluster, node: usize) -> anyhow::Result<u16> {
    let url = cluster.urls()?.get(node).cloned().context("a node")?;
    let url = format!("{url}/api/v1/cluster/upgrade/finish");
    Ok(cluster.client.call(Method::POST, &url, None, None).await?.status)
}

/// Checks that the old version refuses to start once the upgrade is finished: it can read neither the data nor the log.
async fn refuses(cluster: &mut Cluster, old: &Path) -> anyhow::Result<()> {
    let node = cluster.nodes.first_mut().context("a node")?;
    node.stop().await?;
    node.set_program(old);
    node.launch(&[])?;
    let status = node.wait_exit(READY_TIMEOUT).await?;
    anyhow::ensure!(!status.success() && node.log()?.contains("upgrade this node"), "it ended with {status}");
    Ok(())
}
