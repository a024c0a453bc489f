//! A cluster is upgraded under load, node by node: from the released version, back to it, and forward again.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, ensure};
use hub_chaos_tests::cluster::{Cluster, READY_TIMEOUT};
use hub_chaos_tests::ledger::Ledger;
use hub_chaos_tests::load::Load;
use hub_chaos_tests::servers::{Backends, ServerSet};
use hub_chaos_tests::support::{TARGETS, accepted, finish_and_verify, receiver};
use hub_chaos_tests::test_dir::TestDir;
use hub_chaos_tests::{program, scenario, wait};
use hyper::Method;
use serde_json::{Value, json};

use crate::harness::{
    Founder, api, describe, finish, has_old_dead_letter, oldest_version, released_cluster, replicas_agree,
};

/// Senders, and how long each pauses before a message: 75 messages a second.
const LOAD: (usize, Duration) = (15, Duration::from_millis(200));
/// Messages that a cluster of two versions accepts before the next node changes.
const MESSAGES_PER_STEP: usize = 100;

/// The formats with which both versions serve.
const SHARED_FORMATS: &str = "0.6.0";

#[test]
fn an_upgrade_raises_the_formats_of_0_5_and_goes_both_ways() -> anyhow::Result<()> {
    scenario::run_concurrently("upgrade-0-3", async |dir| upgrade(dir, Founder::Old("0.3.0"), &[]).await)
}

mod extended {
    use super::*;

    #[test]
    fn an_upgrade_goes_both_ways_and_loses_nothing() -> anyhow::Result<()> {
        scenario::run_concurrently("upgrade", async |dir| upgrade(dir, Founder::LastRelease, &[]).await)
    }

    #[test]
    fn an_upgrade_goes_both_ways_on_postgres() -> anyhow::Result<()> {
        scenario::run_concurrently("upgrade-postgres", async |dir| {
            let servers = Backends::find(ServerSet::Postgres).await?;
            upgrade(dir, Founder::LastRelease, &servers.environment()).await
        })
    }

    #[test]
    fn an_upgrade_raises_the_formats_of_0_5_and_goes_both_ways_on_postgres() -> anyhow::Result<()> {
        scenario::run_concurrently("upgrade-0-3-postgres", async |dir| {
            let servers = Backends::find(ServerSet::Postgres).await?;
            upgrade(dir, Founder::Old("0.3.0"), &servers.environment()).await
        })
    }
}

async fn upgrade(
    dir: &TestDir,
    founder: Founder,
    environment: &[(&'static str, String)],
) -> anyhow::Result<()> {
    let old = program::released()?;
    let new = program::message_hub()?;
    let mut cluster = released_cluster(dir, founder, environment).await?;
    if founder != Founder::LastRelease {
        ensure!(oldest_version(&cluster, 0).await? == "0.5.0", "there are no formats to raise");
    }
    let receiver = receiver(&cluster, Duration::ZERO).await?;
    let ledger = Arc::new(Ledger::default());
    let load = Load::paced(&cluster.client, cluster.urls()?, &TARGETS, LOAD, &ledger);

    for program in [&new, &old, &new] {
        for node in 0..cluster.nodes.len() {
            restart(&mut cluster, node, program, &ledger).await?;

            // The first new node has raised older formats, and nothing has finished the upgrade.
            let formats = oldest_version(&cluster, node).await?;
            ensure!(formats == SHARED_FORMATS, "the cluster writes the formats of {formats}");
            if node == 0 && *program == new {
                ensure!(finish(&cluster, node).await? == 409, "it finishes beside old nodes");
            }
        }
    }

    // The settings of the released version do not wait for the upgrade.
    let has_store = environment.is_empty();
    if has_store {
        wait::until("the setting applies", READY_TIMEOUT, async || {
            Ok((describe(&cluster, 0).await?["store"]["key_retention_seconds"] == 3_600).then_some(()))
        })
        .await?;
    }

    for node in 0..cluster.nodes.len() {
        ensure!(finish(&cluster, node).await? == 200, "node {} does not finish", node + 1);
        replicas_agree(&cluster).await?;
    }
    work(&cluster, 0, &ledger).await?;
    ensure!(oldest_version(&cluster, 0).await? != SHARED_FORMATS, "the formats are still the old ones");
    if founder != Founder::LastRelease {
        has_old_dead_letter(&cluster).await?;
    } else if has_store {
        ensure!(describe(&cluster, 0).await?["store"]["limit_bytes"].is_u64(), "history has lost its limit");
    }

    refuses(&mut cluster, &old).await?;
    restart(&mut cluster, 0, &new, &ledger).await?;
    finish_and_verify(&cluster, load, &ledger, &receiver).await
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

    work(cluster, index, ledger).await
}

/// Changes both replicated states, and checks that all nodes have made the same of it.
async fn work(cluster: &Cluster, node: usize, ledger: &Ledger) -> anyhow::Result<()> {
    use_released_features(cluster, node, ledger.accepted()).await?;
    accepted(ledger, ledger.accepted() + MESSAGES_PER_STEP).await?;
    replicas_agree(cluster).await
}

/// Makes the calls that need the formats of versions 0.3 to 0.6. A new `step` changes the service.
async fn use_released_features(cluster: &Cluster, node: usize, step: usize) -> anyhow::Result<()> {
    let message = |field: &str, value: Value| json!({ "target_service": TARGETS[0], "message_type": "t", "content": 1, field: value });
    let puller = json!({
        "name": "puller", "version": step.to_string(), "delivery": { "mode": "pull", "ordering": "strict", "tenant_concurrency": 2 },
    });

    for (method, path, body) in [
        (Method::POST, "services/register", Some(puller)),
        (Method::PUT, "topics/events", None),
        (Method::PUT, "topics/events/subscriptions/puller", None),
        (Method::POST, "messages", Some(message("ordering_key", json!("key")))),
        (Method::POST, "messages", Some(message("keep_reply", json!(true)))),
        (Method::POST, "messages", Some(message("tenant", json!("acme")))),
        (Method::POST, "services/puller/receive", None),
    ] {
        // An election may follow a restart. Like a client, repeat the call then, but after no other refusal.
        let url = api(cluster, node, path)?;
        let answer = wait::until("the cluster has a leader", READY_TIMEOUT, async || {
            let answer = cluster.client.call(method.clone(), &url, None, body.as_ref()).await?;
            ensure!(answer.status != 503, "{answer:?}");
            Ok(Some(answer))
        });
        answer.await?.success()?;
    }
    Ok(())
}

/// Checks that the old version refuses to start once the upgrade is finished: it can read neither the data
/// nor the log.
async fn refuses(cluster: &mut Cluster, old: &Path) -> anyhow::Result<()> {
    let node = cluster.nodes.first_mut().context("a node")?;
    node.stop().await?;
    node.set_program(old);
    node.launch(&[])?;
    let status = node.wait_exit(READY_TIMEOUT).await?;
    ensure!(!status.success() && node.log()?.contains("upgrade this node"), "it ended with {status}");
    Ok(())
}
