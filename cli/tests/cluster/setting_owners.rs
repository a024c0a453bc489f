//! What an operator's commands, `apply` and a worker's start do to each other's values.

use std::fs;

use serde_json::{Value, json};

use crate::support::user::User;
use crate::support::{Http, TestNode};

/// A node, and a folder with a manifest for the service `stock`.
async fn start() -> anyhow::Result<(TestNode, tempfile::TempDir)> {
    let folder = tempfile::tempdir()?;
    let node = TestNode::start(&folder.path().join("node"), &[]).await?;
    node.ready(&Http::new()).await?;

    fs::write(folder.path().join("hub.yaml"), "services: {stock: {retry: {max_retries: 3}}}")?;
    Ok((node, folder))
}

async fn restart_worker(user: &User<'_>) -> anyhow::Result<()> {
    let worker = json!({
        "name": "stock", "url": "http://127.0.0.1:1", "delivery": {"max_concurrency": 50, "rate_per_second": 9},
    });
    let (status, body) = Http::new().post(&format!("{}/api/v1/services/register", user.url), worker).await?;
    anyhow::ensure!(status.is_success(), "{body}");
    Ok(())
}

async fn setting(user: &User<'_>, pointer: &str) -> anyhow::Result<Value> {
    Ok(user.succeed("services get stock").await?.pointer(pointer).cloned().unwrap_or_default())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_operators_limit_and_a_manifests_retries_survive_a_workers_restart() -> anyhow::Result<()> {
    let (mut node, folder) = start().await?;
    let user = User { home: folder.path(), url: &node.url };
    restart_worker(&user).await?;
    user.succeed("apply -f hub.yaml").await?;
    user.succeed("services limit stock --max-concurrency 2 --no-rate").await?;
    user.succeed("services register stock http://127.0.0.1:1 --attempt-timeout 60s").await?;

    restart_worker(&user).await?;
    assert_eq!(setting(&user, "/delivery/max_concurrency").await?, 2);
    assert_eq!(setting(&user, "/delivery/rate_per_second").await?, Value::Null);
    assert_eq!(setting(&user, "/retry/max_retries").await?, 3);
    assert_eq!(setting(&user, "/delivery/timeout_ms").await?, 60_000);
    node.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_new_service_needs_an_address() -> anyhow::Result<()> {
    let (mut node, folder) = start().await?;
    let user = User { home: folder.path(), url: &node.url };
    restart_worker(&user).await?;
    let instances = setting(&user, "/instances/0/url").await?;

    user.succeed("services register stock --rate 7").await?;
    assert_eq!(setting(&user, "/delivery/rate_per_second").await?, 7);
    assert_eq!(setting(&user, "/instances/0/url").await?, instances);

    assert_eq!(user.run("services register stokc --rate 7").await?.0, Some(2));
    node.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn unset_gives_a_limit_back_to_the_registration() -> anyhow::Result<()> {
    let (mut node, folder) = start().await?;
    let user = User { home: folder.path(), url: &node.url };
    restart_worker(&user).await?;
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
    restart_worker(&user).await?;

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

const WAREHOUSE: &str = "\
label: warehouse
topics: [moves]
services:
  stock:
    instances: [{id: canary, url: 'http://127.0.0.1:2', weight: 1}]
    delivery: {headers: {X-Api-Key: k}}
    subscriptions: {moves: {metadata: {region: [eu]}}}
  picker: {delivery: {mode: pull}}
schedules:
  count: {cron: '30 2 * * *', message: {sender_service: stock, target_service: picker, message_type: count, content: 1}}
access:
  moves: {senders: [{service: shop}], subscribers: [stock]}
";

#[tokio::test(flavor = "multi_thread")]
async fn a_manifest_subscribes_the_services_of_another_without_owning_them_in_either_order()
-> anyhow::Result<()> {
    for files in [["warehouse", "checkout"], ["checkout", "warehouse"]] {
        let (mut node, folder) = start().await?;
        let user = User { home: folder.path(), url: &node.url };
        let write = |name: &str, text: &str| fs::write(folder.path().join(name), text);
        let subscriber = "{subscriptions: {sales: {}}}";
        write("warehouse", WAREHOUSE)?;
        write(
            "checkout",
            &format!(
                "label: checkout\ntopics: [sales]\nservices: {{stock: {subscriber}, picker: {subscriber}}}"
            ),
        )?;

        for file in files {
            user.succeed(&format!("apply -f {file}")).await?;
        }
        for file in files {
            assert_eq!(user.succeed(&format!("apply -f {file} --prune")).await?, json!([]), "{files:?}");
        }

        write("checkout", "label: checkout\ntopics: [sales]\nservices: {picker: {tags: [mine]}}")?;
        assert_eq!(user.run("apply -f checkout").await?.0, Some(2));
        write("checkout", "label: checkout\ntopics: [sales]")?;
        assert_eq!(user.succeed("apply -f checkout --prune --yes").await?.as_array().map(Vec::len), Some(2));
        assert_eq!(user.succeed("apply -f warehouse").await?, json!([]));

        write("checkout", "label: checkout\ntopics: [sales]\nservices: {picker: {tags: [mine]}}")?;
        user.succeed("apply -f checkout --take-over").await?;
        assert_eq!(user.succeed("services get picker").await?["label"], "checkout");
        node.stop().await;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_operators_commands_change_only_what_they_name_until_it_is_unset() -> anyhow::Result<()> {
    let (mut node, folder) = start().await?;
    let user = User { home: folder.path(), url: &node.url };
    fs::write(folder.path().join("hub.yaml"), WAREHOUSE)?;
    let weight =
        json!({"name": "stock", "instances": [{"id": "canary", "url": "http://127.0.0.1:2", "weight": 5}]});
    fs::write(folder.path().join("weight.json"), weight.to_string())?;
    user.succeed("apply -f hub.yaml").await?;
    let mut expected = user.succeed("export --label warehouse").await?;
    let before = expected.clone();

    for command in [
        "topics subscribe moves stock --type move.*",
        "topics subscribe moves stock --since 1h",
        "schedules set count --every 1h",
        "access set moves --sender hr",
        "services register --file weight.json",
        "apply -f hub.yaml",
    ] {
        user.succeed(command).await?;
    }
    expected["services"]["stock"]["subscriptions"]["moves"]["message_types"] = json!(["move.*"]);
    expected["services"]["stock"]["instances"][0]["weight"] = 5.into();
    expected["schedules"]["count"] =
        json!({"every_seconds": 3_600, "message": before["schedules"]["count"]["message"]});
    expected["access"]["moves"]["senders"] = json!([{"service": "hr"}]);
    expected["x-owners"]["stock"]["subscriptions.moves.message_types"] = "operator".into();
    expected["x-owners"]["stock"]["instances.canary.weight"] = "operator".into();
    expected["x-owners"]["schedules.count"]["timing"] = "operator".into();
    expected["x-owners"]["access.moves"]["senders"] = "operator".into();
    assert_eq!(user.succeed("export --label warehouse").await?, expected);
    assert_eq!(user.succeed("apply -f hub.yaml").await?, json!([]));

    for command in [
        "topics unset moves stock message_types",
        "schedules unset count timing",
        "access unset moves senders",
        "services unset stock --weight canary",
    ] {
        user.succeed(command).await?;
    }
    assert_eq!(user.succeed("export --label warehouse").await?, before);
    node.stop().await;
    Ok(())
}
