//! `apply` and `export` against a node.

use std::fs;

use anyhow::Context;
use serde_json::json;

use crate::support::user::User;
use crate::support::{Http, TestNode};

const SECRET: &str = "YWJjZGVmZ2hpamtsbW5vcHFyc3R1dnd4";
const MANIFEST: &str = "\
label: shop
topics: [orders]
services:
  stock:
    url: http://127.0.0.1:1
    signing_secret: {file: secret}
    delivery: {body: content, headers: {X-Api-Key: {file: secret}}}
    health_check: {kind: none, interval_s: 1}
    breaker: {failure_threshold: 3}
    subscriptions:
      orders: {message_types: [order.*]}
  mail:
    delivery: {mode: pull}
    subscriptions:
      orders:
";

/// A node, and a folder with `hub.yaml` and its secret.
async fn start() -> anyhow::Result<(TestNode, tempfile::TempDir)> {
    let folder = tempfile::tempdir()?;
    let node = TestNode::start(&folder.path().join("node"), &[]).await?;
    node.ready(&Http::new()).await?;
    fs::write(folder.path().join("secret"), format!("{SECRET}\r\n"))?;
    fs::write(folder.path().join("hub.yaml"), MANIFEST)?;
    Ok((node, folder))
}

#[tokio::test(flavor = "multi_thread")]
async fn apply_changes_only_the_difference_and_an_export_has_none() -> anyhow::Result<()> {
    let (mut node, folder) = start().await?;
    let user = User { home: folder.path(), url: &node.url };
    let planned = user.succeed("apply -f hub.yaml --dry-run").await?;
    assert_eq!(planned.as_array().map(Vec::len), Some(5));
    assert_eq!(user.succeed("apply -f hub.yaml").await?, planned);
    // Registering and subscribing again keeps the labels.
    user.succeed("services register mail --mode pull").await?;
    user.succeed("topics create orders").await?;
    user.succeed("topics subscribe orders mail").await?;
    assert_eq!(user.succeed("apply -f hub.yaml --prune").await?, json!([]));

    let exported = user.command(&format!("export --label shop --url {}", node.url)).output().await?.stdout;
    fs::write(folder.path().join("exported.yaml"), &exported)?;
    assert_eq!(user.succeed("apply -f exported.yaml --prune").await?, json!([]));
    let (_, audit) = Http::new().get(&format!("{}/api/v1/audit", node.url)).await?;
    for output in [planned.to_string(), String::from_utf8(exported)?, audit.to_string()] {
        assert!(output.contains("stock") && !output.contains(SECRET), "{output}");
    }

    fs::write(folder.path().join("hub.yaml"), "services: {stock: {url: 'http://127.0.0.1:2'}}")?;
    assert_eq!(user.run("apply -f hub.yaml").await?.0, Some(2), "it lacks the label of the service");
    user.succeed("apply -f hub.yaml --take-over").await?;
    let instance = json!({"id": "127.0.0.1-2", "url": "http://127.0.0.1:2"});
    assert_eq!(
        user.succeed("export --label shop").await?["services"]["stock"],
        json!({"instances": [instance], "subscriptions": {"orders": {"message_types": ["order.*"]}}})
    );
    node.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_mistake_in_the_last_service_changes_nothing() -> anyhow::Result<()> {
    let (mut node, folder) = start().await?;
    let user = User { home: folder.path(), url: &node.url };
    for (settings, exit) in [
        ("retry: {cap_ms: 0}", 3),
        ("subscriptions: {missing: {}}", 2),
        ("signing_secret: {env: UNSET}", 2),
        (&format!("signing_secret: {SECRET}"), 2),
    ] {
        fs::write(folder.path().join("hub.yaml"), format!("{MANIFEST}  zoo:\n    {settings}"))?;
        let output = user.command(&format!("apply -f hub.yaml --url {}", node.url)).output().await?;
        let error = String::from_utf8(output.stderr)?;
        assert_eq!(output.status.code(), Some(exit), "{error}");
        assert!(error.contains("services.zoo") && !error.contains(SECRET), "{error}");
    }
    assert_eq!(user.succeed("export").await?, json!({"services": {}}));
    node.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_changed_secret_is_applied_only_after_a_rotation() -> anyhow::Result<()> {
    let (mut node, folder) = start().await?;
    let user = User { home: folder.path(), url: &node.url };
    user.succeed("apply -f hub.yaml").await?;
    fs::write(folder.path().join("secret"), SECRET.to_lowercase())?;
    assert_eq!(user.run("apply -f hub.yaml").await?.0, Some(3));
    assert_eq!(user.succeed("services secret rotate stock --secret-file secret").await?.get("secret"), None);
    assert_eq!(
        user.succeed("apply -f hub.yaml").await?[0]["fields"],
        json!([{"field": "delivery.headers.x-api-key", "from": "(hidden)", "to": "(hidden)"}])
    );
    node.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn pruning_needs_a_yes_and_an_empty_backlog() -> anyhow::Result<()> {
    let (mut node, folder) = start().await?;
    let user = User { home: folder.path(), url: &node.url };
    user.succeed("apply -f hub.yaml").await?;
    fs::write(folder.path().join("hub.yaml"), "label: shop\ntopics: [other]")?;
    let unpruned =
        user.command("apply -f hub.yaml --dry-run").env("MESSAGE_HUB_URL", user.url).output().await?;
    assert!(String::from_utf8(unpruned.stderr)?.contains("the service mail is no longer in the file"));

    let before = user.succeed("export").await?;
    assert_eq!(user.run("apply -f hub.yaml --prune").await?.0, Some(2));
    let sent = user.succeed("messages send --sender shop --target mail --type t --content 1").await?;
    assert_eq!(user.run("apply -f hub.yaml --prune --yes").await?.0, Some(3));
    assert_eq!(user.succeed("export").await?, before);

    user.succeed(&format!("messages cancel {}", sent["id"].as_str().context("no id")?)).await?;
    user.succeed("apply -f hub.yaml --prune --yes").await?;
    assert_eq!(user.succeed("export").await?, json!({"topics": ["other"], "services": {}}));
    node.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn schedules_are_applied_with_their_targets_exported_and_pruned() -> anyhow::Result<()> {
    let (mut node, folder) = start().await?;
    let user = User { home: folder.path(), url: &node.url };
    let write = |text: String| fs::write(folder.path().join("hub.yaml"), text);
    let schedule = |target: &str, kind: &str| {
        let message = format!(
            "{{sender_service: shop, target_service: {target}, message_type: {kind}, content: {{a: null}}}}"
        );
        format!("label: shop\nschedules:\n  nightly: {{cron: '@yearly', message: {message}}}\n")
    };
    let service =
        |kind: &str| format!("services:\n  mail: {{delivery: {{mode: pull}}, message_types: [{kind}]}}");

    write(schedule("mial", "old") + &service("old"))?;
    assert_eq!(user.run("apply -f hub.yaml").await?.0, Some(2));
    for kind in ["old", "new"] {
        write(schedule("mail", kind) + &service(kind))?;
        assert_eq!(user.succeed("apply -f hub.yaml").await?[1]["kind"], "schedule");
    }
    user.succeed("schedules disable nightly").await?;
    assert_eq!(user.succeed("apply -f hub.yaml").await?, json!([]), "an operator's decision stays");
    user.succeed("schedules enable nightly").await?;
    write(user.succeed("export --label shop").await?.to_string())?;
    assert_eq!(user.succeed("apply -f hub.yaml --prune").await?, json!([]));
    user.succeed("schedules disable nightly").await?;

    write(schedule("mail", "new"))?;
    assert_eq!(user.run("apply -f hub.yaml --prune --yes").await?.0, Some(2), "its target cannot be pruned");
    write(format!("label: shop\n{}", service("new")))?;
    user.succeed("apply -f hub.yaml --prune --yes").await?;
    assert_eq!(user.succeed("schedules list").await?["items"], json!([]));
    node.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_may_be_larger_than_a_request_and_is_checked_whole_before_any_change() -> anyhow::Result<()> {
    let (mut node, folder) = start().await?;
    let user = User { home: folder.path(), url: &node.url };
    let manifest = |message_type: &str| {
        format!(
            "services: {{mail: {{delivery: {{mode: pull}}, message_types: [digest]}}}}\n---\n\
             schedules: {{nightly: {{cron: '@yearly', message: {{sender_service: shop, target_service: mail, \
             message_type: {message_type}, content: 1}}}}}}\n"
        )
    };

    fs::write(folder.path().join("hub.yaml"), manifest("other"))?;
    assert_eq!(user.run("apply -f hub.yaml").await?.0, Some(2));
    assert_eq!(user.succeed("export").await?, json!({"services": {}}));

    fs::write(folder.path().join("hub.yaml"), format!("{}#{}", manifest("digest"), "x".repeat(17 << 20)))?;
    assert_eq!(user.succeed("apply -f hub.yaml").await?[1]["name"], "nightly");
    node.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn services_limit_changes_only_the_limits() -> anyhow::Result<()> {
    let (mut node, folder) = start().await?;
    let user = User { home: folder.path(), url: &node.url };
    user.succeed("apply -f hub.yaml").await?;

    user.succeed("services limit stock --max-concurrency 200 --rate 7").await?;
    let exported = user.succeed("export --label shop").await?;
    assert_eq!(exported["services"]["stock"]["delivery"]["max_concurrency"], 200);
    assert_eq!(exported["services"]["stock"]["delivery"]["rate_per_second"], 7);

    user.succeed("services limit stock --max-concurrency 10000 --no-rate").await?;
    assert_eq!(user.succeed("apply -f hub.yaml --dry-run").await?, json!([]));
    node.stop().await;
    Ok(())
}
