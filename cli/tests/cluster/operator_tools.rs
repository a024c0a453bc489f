//! Bulk resends, and the display of odd JSON, against a real node.

use anyhow::{Context, ensure};
use hub_node_workers::clock::SystemTimeSource;
use hyper::Method;
use serde_json::json;

use crate::support::user::User;
use crate::support::{Http, Receiver, single_node};

#[tokio::test(flavor = "multi_thread")]
async fn a_resend_takes_neither_a_discarded_hold_nor_its_own_copies() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let http = Http::new();
    let receiver = Receiver::start().await?;
    let mut node = single_node(SystemTimeSource, folder.path(), &http, &receiver).await?;
    let user = User { home: folder.path(), url: &node.url };
    let body = json!({"sender_service": "target", "target_service": "target", "message_type": "t", "content": 1, "check": {"path": "/check"}});
    let (_, held) = http.post(&format!("{}/api/v1/messages?hold=true", node.url), body).await?;
    let id = held["id"].as_str().context("no id")?;
    user.succeed(&format!("messages discard {id}")).await?;
    let preview = user.succeed("messages resend --service target --status cancelled --dry-run").await?;
    assert_eq!((&preview["matched"], &preview["excluded"][0]["reason"]), (&json!(0), &json!("unreleased")));
    assert_eq!(user.run(&format!("messages resend {id}")).await?.0, Some(1));

    http.send_and_await_delivery(&node.url, "target", 1).await?;
    for _ in 0..3 {
        assert_eq!(user.succeed("messages resend --since 1h --yes").await?["done"], 1);
    }
    node.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn whatever_was_accepted_is_shown_unchanged() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let http = Http::new();
    let receiver = Receiver::start().await?;
    let mut node = single_node(SystemTimeSource, folder.path(), &http, &receiver).await?;
    let user = User { home: folder.path(), url: &node.url };
    let odd = r#"{"z":"\ud83d","a":[1e400,1.10,12345678901234567890123]}"#;
    let deep = format!("{}{}", "[".repeat(128), "]".repeat(128));
    std::fs::write(
        folder.path().join("odd.json"),
        format!(r#"{{"name":"odd","delivery":{{"mode":"pull"}},"metadata":{odd}}}"#),
    )?;
    let fields = format!("--sender shop --target odd --type t --metadata {odd} --content");
    for (words, expected) in [
        ("services register --file odd.json", "odd"),
        ("services get odd", odd),
        (&format!("messages send {fields} {odd}"), "pending"),
        (&format!("messages send {fields} {deep}"), "pending"),
        (&format!("schedules set odd --cron @yearly {fields} {deep}"), &deep),
        ("messages list", "shop"),
        ("messages receive odd --max 2", odd),
    ] {
        let output = user.command(words).env("MESSAGE_HUB_URL", &node.url).output().await?;
        ensure!(
            output.status.success() && String::from_utf8_lossy(&output.stdout).contains(expected),
            "{words}: {output:?}"
        );
    }
    for (page, expected) in [
        ("messages", "1e400,1.10"),
        ("messages.csv", "shop,odd"),
        ("services/odd", r"\ud83d"),
        ("schedules/odd", "[]"),
    ] {
        let (status, _, body) = http.exchange(Method::GET, &format!("{}/ui/{page}", node.url), None).await?;
        ensure!(status.is_success() && String::from_utf8_lossy(&body).contains(expected), "{page}: {status}");
    }
    node.stop().await;
    Ok(())
}
