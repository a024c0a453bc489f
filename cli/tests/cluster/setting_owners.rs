//! What `services limit`, `services unset`, `apply` and a worker's registration do to each other's settings.

use std::fs;

use serde_json::{Value, json};

use crate::support::user::User;
use crate::support::{Http, TestNode};

const RESTART_WORKER: &str = "services register --file worker.json";

/// A node, and a folder with the registration of a worker and with a manifest for its service.
async fn start() -> anyhow::Result<(TestNode, tempfile::TempDir)> {
    let folder = tempfile::tempdir()?;
    let node = TestNode::start(&folder.path().join("node"), &[]).await?;
    node.ready(&Http::new()).await?;

    let worker = json!({
        "name": "stock", "url": "http://127.0.0.1:1", "delivery": {"max_concurrency": 50, "rate_per_second": 9},
    });
    fs::write(folder.path().join("worker.json"), worker.to_string())?;
    fs::write(folder.path().join("hub.yaml"), "services: {stock: {retry: {max_retries: 3}}}")?;
    Ok((node, folder))
}

async fn setting(user: &User<'_>, pointer: &str) -> anyhow::Result<Value> {
    Ok(user.succeed("services get stock").await?.pointer(pointer).cloned().unwrap_or_default())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_operators_limit_and_a_manifests_retries_survive_a_workers_restart() -> anyhow::Result<()> {
    let (mut node, folder) = start().await?;
    let user = User { home: folder.path(), url: &node.url };
    user.succeed(RESTART_WORKER).await?;
    user.succeed("apply -f hub.yaml").await?;
    user.succeed("services limit stock --max-concurrency 2 --no-rate").await?;

    user.succeed(RESTART_WORKER).await?;
    assert_eq!(setting(&user, "/delivery/max_concurrency").await?, 2);
    assert_eq!(setting(&user, "/delivery/rate_per_second").await?, Value::Null);
    assert_eq!(setting(&user, "/retry/max_retries").await?, 3);
    node.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn unset_gives_a_limit_back_to_the_registration() -> anyhow::Result<()> {
    let (mut node, folder) = start().await?;
    let user = User { home: folder.path(), url: &node.url };
    user.succeed(RESTART_WORKER).await?;
    user.succeed("services limit stock --max-concurrency 2").await?;

    user.succeed("services unset stock delivery.max_concurrency").await?;
    assert_eq!(setting(&user, "/delivery/max_concurrency").await?, 50);
    assert_eq!(
        user.succeed("export").await?["x-owners"]["stock"]["delivery.max_concurrency"],
        "registration"
    );
    node.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn apply_makes_the_changes_that_show_in_no_value() -> anyhow::Result<()> {
    let (mut node, folder) = start().await?;
    let user = User { home: folder.path(), url: &node.url };
    let apply = async |limit: u16| {
        let manifest = json!({"services": {"stock": {"delivery": {"max_concurrency": limit}}}});
        fs::write(folder.path().join("hub.yaml"), manifest.to_string())?;
        anyhow::Ok(user.succeed("apply -f hub.yaml").await?[0]["fields"].clone())
    };
    user.succeed(RESTART_WORKER).await?;

    let taken_over =
        json!([{"field": "owners.delivery.max_concurrency", "from": "registration", "to": "manifest"}]);
    assert_eq!(apply(50).await?, taken_over);

    user.succeed("services limit stock --max-concurrency 2").await?;
    assert_eq!(
        apply(60).await?,
        json!([{"field": "overridden.delivery.max_concurrency", "from": 50, "to": 60}])
    );
    assert_eq!(apply(60).await?, Value::Null);
    node.stop().await;
    Ok(())
}
