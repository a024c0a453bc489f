//! Sagas and schedules from the command line: with topics, with `resend`, and after a restore or a recovery.

use std::path::Path;

use anyhow::{Context, ensure};
use hub_node::recover::{Action, recover};
use hub_node_workers::clock::{SystemTimeSource, TimeSource};
use serde_json::{Value, json};

use crate::support::user::User;
use crate::support::{Http, TestNode, until};

/// A node with the pull service `stock`, and the file `saga.json` with the steps `a` and `b`.
async fn start(home: &Path) -> anyhow::Result<TestNode> {
    let node = TestNode::start(&home.join("node"), &[]).await?;
    node.ready(&Http::new()).await?;
    User { home, url: &node.url }.succeed("services register stock --mode pull").await?;
    let message = json!({"message_type": "t", "content": 1});
    let step =
        |name| json!({"name": name, "target_service": "stock", "action": message, "compensation": message});
    std::fs::write(
        home.join("saga.json"),
        json!({"sender_service": "shop", "steps": [step("a"), step("b")]}).to_string(),
    )?;
    Ok(node)
}

fn id(item: &Value) -> anyhow::Result<String> {
    item["id"].as_str().map(str::to_owned).with_context(|| format!("no id in {item}"))
}

/// Receives the next message, and acknowledges it.
async fn process(url: &str) -> anyhow::Result<Value> {
    let http = Http::new();
    let (_, mut batch) =
        http.post(&format!("{url}/api/v1/services/stock/receive"), json!({"wait_seconds": 30})).await?;
    let message = batch.pointer_mut("/messages/0").context("no message")?.take();
    let (status, response) =
        http.post(&format!("{url}/api/v1/messages/{}/ack", id(&message)?), json!({})).await?;
    ensure!(status.is_success(), "{response}");
    Ok(message)
}

/// Waits until a message is pending, and returns its id.
async fn waiting_message(user: &User<'_>) -> anyhow::Result<String> {
    until("a message waits", || async {
        id(&user.succeed("messages list --status pending").await?["items"][0])
    })
    .await
}

/// Processes these steps, and returns their messages.
async fn expect_steps(url: &str, phase: &str, steps: [&str; 2]) -> anyhow::Result<Vec<Value>> {
    let mut messages = Vec::new();
    for step in steps {
        let message = process(url).await?;
        let saga = &message["saga"];
        ensure!(saga["phase"] == phase && saga["step"] == step, "{saga} instead of the {phase} of {step}");
        messages.push(message);
    }
    Ok(messages)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restored_saga_is_stuck_until_an_operator_moves_it_forward_or_back() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let home = folder.path();
    let mut node = start(home).await?;
    let user = User { home, url: &node.url };
    let saga = id(&user.succeed("sagas start -f saga.json").await?)?;
    user.succeed("schedules set nightly --cron @yearly --sender shop --target stock --type t").await?;
    waiting_message(&user).await?;
    user.succeed("backup save hub.backup").await?;
    // The backup does not know these.
    let lost = expect_steps(&node.url, "action", ["a", "b"]).await?;
    node.stop().await;

    for (decision, phase, steps, end) in
        [("retry", "action", ["a", "b"], "completed"), ("abort", "compensation", ["b", "a"], "compensated")]
    {
        let data = home.join(decision);
        assert_eq!(
            hub_node::backup::restore(&std::fs::File::open(home.join("hub.backup"))?, &data)
                .await?
                .1
                .stuck_sagas,
            1
        );
        let mut node = TestNode::start(&data, &[]).await?;
        node.ready(&Http::new()).await?;
        let user = User { home, url: &node.url };
        assert_eq!(user.run("schedules run nightly").await?.0, Some(3));
        user.succeed("cluster resume").await?;
        assert_eq!(user.succeed("sagas list").await?["items"][0]["stuck_reason"], "restored");
        assert_eq!(user.succeed("sagas retry --service stock").await?["retried"], json!([]));

        let withheld = waiting_message(&user).await?;
        assert_eq!(user.succeed("messages receive stock").await?["messages"], json!([]));
        assert_eq!(user.succeed(&format!("messages get {withheld}")).await?["status"], "expired");

        assert_ne!(user.run(&format!("sagas retry {saga}")).await?.0, Some(0));
        let confirmation = if decision == "retry" { " --nothing-undone" } else { "" };
        user.succeed(&format!("sagas {decision} {saga}{confirmation}")).await?;
        for message in expect_steps(&node.url, phase, steps).await? {
            let is_known = |field: &str| lost.iter().any(|earlier| earlier[field] == message[field]);
            assert_eq!(
                (is_known("id"), is_known("idempotency_key")),
                (false, phase == "action"),
                "{message}"
            );
        }
        assert_eq!(user.succeed(&format!("sagas get {saga} --wait 1m")).await?["status"], end);
        user.succeed("schedules run nightly").await?;
        node.stop().await;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recovery_makes_open_sagas_stuck_and_a_restart_does_not() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let home = folder.path();
    let mut node = start(home).await?;
    User { home, url: &node.url }.succeed("sagas start -f saga.json").await?;
    for (action, status) in [(Action::Inspect, "running"), (Action::Recover, "stuck")] {
        node.stop().await;
        recover(&node.folder, SystemTimeSource.wall(), action).await?;
        node.restart().await?;
        node.ready(&Http::new()).await?;
        assert_eq!(User { home, url: &node.url }.succeed("sagas list").await?["items"][0]["status"], status);
    }
    node.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_copy_of_a_scheduled_publication_can_be_resent_but_not_the_message_of_a_saga()
-> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let mut node = start(folder.path()).await?;
    let user = User { home: folder.path(), url: &node.url };
    for command in [
        "topics create ticks",
        "topics subscribe ticks stock",
        "schedules set tick --cron @yearly --sender shop --topic ticks --type t",
        "schedules run tick",
    ] {
        user.succeed(command).await?;
    }
    let copy = process(&node.url).await?;
    assert_eq!(
        (&copy["schedule"]["name"], &copy["metadata"]),
        (&json!("tick"), &json!({"correlation_id": "schedule:tick"}))
    );
    user.succeed("sagas start -f saga.json").await?;
    let action = id(&process(&node.url).await?)?;
    assert_eq!(user.run(&format!("messages resend {action}")).await?.0, Some(1));

    until("both are listed", || async {
        let page = user.succeed("messages list --target stock --status delivered").await?;
        ensure!(page["items"].as_array().map(Vec::len) == Some(2), "{page}");
        Ok(())
    })
    .await?;
    let preview = user.succeed("messages resend --service stock --dry-run").await?["newest"].to_string();
    assert!(preview.contains(&id(&copy)?) && !preview.contains(&action), "{preview}");
    node.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_schedule_keeps_its_zone_and_its_sender_when_its_time_is_changed() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let mut node = start(folder.path()).await?;
    let user = User { home: folder.path(), url: &node.url };
    let set = "schedules set report --target stock --type t";
    user.succeed(&format!("{set} --cron @yearly --time-zone Europe/Berlin --sender shop")).await?;
    let changed = user.succeed(&format!("{set} --cron @monthly")).await?;
    assert_eq!(
        [&changed["cron"], &changed["time_zone"], &changed["message"]["sender_service"]],
        ["@monthly", "Europe/Berlin", "shop"]
    );
    node.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_service_stays_until_the_sagas_that_are_stuck_at_it_are_retried() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let mut node = start(folder.path()).await?;
    let user = User { home: folder.path(), url: &node.url };
    let write_manifest =
        |text| std::fs::write(folder.path().join("hub.yaml"), format!("label: shop\n{text}"));
    write_manifest("services: {stock: {delivery: {mode: pull}}}")?;
    user.succeed("apply -f hub.yaml").await?;

    // The second action is cancelled, and then the compensation of the first.
    let saga = id(&user.succeed("sagas start -f saga.json").await?)?;
    process(&node.url).await?;
    for _ in 0..2 {
        user.succeed(&format!("messages cancel {}", waiting_message(&user).await?)).await?;
    }
    assert_eq!(user.succeed(&format!("sagas get {saga} --wait 1m")).await?["status"], "stuck");

    write_manifest("topics: [other]")?;
    assert_eq!(user.run("apply -f hub.yaml --prune --yes").await?.0, Some(3));
    assert_eq!(user.succeed("topics list").await?["items"], json!([]));

    assert_eq!(user.succeed("sagas retry --service other").await?["retried"], json!([]));
    assert_eq!(user.succeed("sagas retry --service stock").await?["retried"], json!([saga]));
    process(&node.url).await?;
    assert_eq!(user.succeed(&format!("sagas get {saga} --wait 1m")).await?["status"], "compensated");

    user.succeed("schedules set nightly --cron @yearly --sender shop --target stock --type t").await?;
    let removal = user.command("services deregister stock").env("MESSAGE_HUB_URL", user.url).output().await?;
    let notes = String::from_utf8(removal.stderr)?;
    assert!(removal.status.success() && notes.contains("the schedule nightly sends to stock"), "{notes}");
    node.stop().await;
    Ok(())
}
