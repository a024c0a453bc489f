//! `access` against a node, and the rules in the work that no caller waits for.

use std::collections::BTreeMap;
use std::fs;

use anyhow::{Context, ensure};
use hyper::Method;
use serde_json::{Value, json};

use crate::support::user::User;
use crate::support::{Http, TestNode, until};

const MANIFEST: &str = "\
topics: [orders]
services:
  billing: {delivery: {mode: pull}}
  mail: {delivery: {mode: pull}, subscriptions: {orders: {}}}
schedules:
  yearly: {cron: '@yearly', message: {sender_service: cron, target_service: billing, message_type: close, content: 1}}
";
const PUBLISH: &str = "messages send --sender shop --topic orders --type placed --content 1";

async fn start() -> anyhow::Result<(TestNode, tempfile::TempDir)> {
    let folder = tempfile::tempdir()?;
    let node = TestNode::start(&folder.path().join("node"), &[]).await?;
    node.ready(&Http::new()).await?;

    fs::write(folder.path().join("hub.yaml"), MANIFEST)?;
    User { home: folder.path(), url: &node.url }.succeed("apply -f hub.yaml").await?;
    Ok((node, folder))
}

#[tokio::test(flavor = "multi_thread")]
async fn suggested_rules_cover_schedules_and_compensations_and_are_applied_exported_and_pruned()
-> anyhow::Result<()> {
    let (mut node, folder) = start().await?;
    let user = User { home: folder.path(), url: &node.url };
    let message = |message_type| json!({"message_type": message_type, "content": 1});
    let step = json!({"name": "pay", "target_service": "billing", "action": message("charge"), "compensation": message("refund")});
    Http::new()
        .post(&format!("{}/api/v1/sagas", node.url), json!({"sender_service": "shop", "steps": [step]}))
        .await?;
    user.succeed(PUBLISH).await?;
    user.succeed("messages receive billing --wait 1m").await?;
    user.succeed("messages receive mail --wait 1m").await?;

    let suggested = user.command(&format!("access suggest --url {}", node.url)).output().await?.stdout;
    fs::write(folder.path().join("access.yaml"), [&b"label: rules\n"[..], &suggested].concat())?;
    user.succeed("apply -f access.yaml").await?;

    let sender = |service, types: &[&str]| json!({"service": service, "message_types": types});
    let expected = json!({
        "billing": {"mode": "report", "senders": [sender("cron", &["close"]), sender("shop", &["charge", "refund"])]},
        "mail": {"mode": "report", "senders": [sender("shop", &["placed"])]},
        "orders": {"mode": "report", "senders": [sender("shop", &["placed"])], "subscribers": ["mail"]},
    });
    assert_eq!(user.succeed("export --label rules").await?["access"], expected);
    assert_eq!(user.succeed("apply -f access.yaml --prune").await?, json!([]));

    fs::write(folder.path().join("access.yaml"), "label: rules\naccess: {mail: {senders: []}}")?;
    user.succeed("apply -f access.yaml --prune --yes").await?;
    assert_eq!(user.succeed("export").await?["access"], json!({"mail": {"mode": "enforce", "senders": []}}));

    user.succeed("access set billing --report --sender shop=yearly").await?;
    let again = user.succeed("access suggest").await?;
    assert_eq!(again["access"]["mail"], json!({"mode": "enforce", "senders": []}));
    assert_eq!(
        again["access"]["billing"]["senders"],
        json!([sender("shop", &["charge", "refund", "yearly"]), sender("cron", &["close"])])
    );

    // The schedule and the subscription that these rules deny do not keep the export from being applied.
    assert_eq!(user.run("access set billing --no-senders").await?.0, Some(2), "it must name the mode");
    user.succeed("access set billing --no-senders --enforce").await?;
    user.succeed("access set orders --no-subscribers --enforce").await?;
    fs::write(folder.path().join("all.yaml"), user.succeed("export").await?.to_string())?;
    let applied = user.succeed("apply -f all.yaml --take-over").await?;
    assert!(
        applied.as_array().context("no list")?.iter().all(|change| change["kind"] == "access"),
        "{applied}"
    );
    node.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rule_stops_copies_the_runs_of_schedules_and_resends() -> anyhow::Result<()> {
    let (mut node, folder) = start().await?;
    let user = User { home: folder.path(), url: &node.url };
    let publish = async || {
        let sent = user.succeed(PUBLISH).await?;
        Http::new().wait_delivered(&node.url, sent["id"].as_str().context("no id")?).await
    };

    user.succeed("access set orders --subscriber billing --report").await?;
    assert_eq!(publish().await?["copies"][0]["target_service"], "mail");
    user.succeed("access set orders --enforce").await?;
    assert_eq!(publish().await?["copies"], json!([]));
    assert_eq!(user.succeed("topics get orders").await?["subscriptions"][0]["denied"], true);

    user.succeed("schedules set often --every 1s --sender cron --target billing --type tick").await?;
    user.succeed("access set billing --sender cron=close").await?;
    until("a run is denied", || async {
        ensure!(user.succeed("schedules get often").await?["last_skip"]["reason"] == "denied");
        Ok(())
    })
    .await?;

    assert_eq!(user.succeed("access set orders --no-senders").await?["subscribers"], json!(["billing"]));
    let (_, job) = user.run("messages resend --service orders --yes --reason test").await?;
    assert_eq!([&job["done"], &job["failed"]], [0, 2], "{job}");
    assert_eq!(user.succeed("access denials").await?.as_array().map(Vec::len), Some(4));
    node.stop().await;
    Ok(())
}

/// The calls of each publish `MESSAGE`. `ID` stands for the id in the last response.
const WAYS_TO_A_COPY: &[(&str, &[(&str, &str)])] = &[
    ("single", &[("messages", "{MESSAGE}")]),
    ("batch", &[("messages/batch", r#"{"messages": [{MESSAGE}]}"#)]),
    (
        "held",
        &[("messages?hold=true", r#"{MESSAGE, "check": {"path": "/check"}}"#), ("messages/ID/confirm", "")],
    ),
    ("transaction", &[("transactions", r#"{"messages": [{MESSAGE}]}"#), ("transactions/ID/commit", "")]),
];

/// The reason of each copy for this subscriber that is a dead letter, by sender and type.
async fn outcomes(user: &User<'_>, subscriber: &str) -> anyhow::Result<BTreeMap<String, Value>> {
    let (_, page) =
        Http::new().get(&format!("{}/api/v1/messages?target_service={subscriber}", user.url)).await?;
    let outcome = |copy: &Value| {
        let text = |field: &str| copy[field].as_str().unwrap_or_default().to_owned();
        (format!("{} {}", text("sender_service"), text("message_type")), copy["reason"].clone())
    };
    Ok(page["items"].as_array().context("no items")?.iter().map(outcome).collect())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_rule_of_a_subscriber_holds_on_every_way_through_a_topic_without_one() -> anyhow::Result<()> {
    let (mut node, folder) = start().await?;
    let (user, http) = (User { home: folder.path(), url: &node.url }, Http::new());
    user.succeed("access set mail --sender shop").await?;
    user.succeed("access set billing --sender shop").await?;

    let mut expected = BTreeMap::new();
    for (sender, reason) in [("shop", Value::Null), ("rogue", json!("access_denied"))] {
        user.succeed(&format!("services register {sender} --mode pull")).await?;
        for (way, calls) in WAYS_TO_A_COPY {
            let message = format!(
                r#""sender_service": "{sender}", "topic": "orders", "message_type": "{way}", "content": 1"#
            );
            let mut id = String::new();
            for (path, body) in *calls {
                let url = format!("{}/api/v1/{}", node.url, path.replace("ID", &id));
                let body =
                    (!body.is_empty()).then(|| serde_json::from_str(&body.replace("MESSAGE", &message)));
                let (status, response) = http.call(Method::POST, &url, body.transpose()?).await?;
                ensure!(status.is_success(), "{way}: {response}");
                id = response["id"].as_str().unwrap_or_default().to_owned();
            }
            expected.insert(format!("{sender} {way}"), reason.clone());
        }

        let schedule = format!("{sender} --every 1h --sender {sender} --topic orders --type schedule");
        user.succeed(&format!("schedules set {schedule}")).await?;
        user.succeed(&format!("schedules run {sender}")).await?;
        expected.insert(format!("{sender} schedule"), reason);
    }
    until("mail has all copies", || async {
        let found = outcomes(&user, "mail").await?;
        ensure!(found == expected, "{found:?}");
        Ok(())
    })
    .await?;

    let (exit, _) = user.run("topics subscribe orders billing --since 1h").await?;
    assert_ne!(exit, Some(0));
    assert_eq!(outcomes(&user, "billing").await?, expected);

    let replay = "dead-letters replay --service mail --yes --reason test";
    let (_, job) = user.run(replay).await?;
    assert_eq!([&job["done"], &job["failed"]], [0, 5], "{job}");

    user.succeed("access set orders --sender rogue").await?;
    assert_eq!(user.succeed(replay).await?["done"], 5);
    node.stop().await;
    Ok(())
}
