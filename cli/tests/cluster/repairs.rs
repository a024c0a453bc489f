//! Order and leases while an operator corrects a file, a message or a manifest, or brings a node back.

use std::time::Duration;

use anyhow::{Context, ensure};
use hub_core::port::Clock;
use hub_core::time::Timestamp;
use hub_storage::suite::RealClock;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::support::{Http, TestNode, shell, until};

/// A node with the strict pull service `ledger`.
struct StrictService {
    node: TestNode,
    http: Http,
    folder: TempDir,
}

impl StrictService {
    async fn start() -> anyhow::Result<Self> {
        let folder = tempfile::tempdir()?;
        let ledger = Self {
            node: TestNode::start(&folder.path().join("data"), &[]).await?,
            http: Http::new(),
            folder,
        };
        ledger.node.ready(&ledger.http).await?;

        let delivery = json!({"mode": "pull", "ordering": "strict"});
        ledger.post(201, "services/register", json!({"name": "ledger", "delivery": delivery})).await?;
        Ok(ledger)
    }

    async fn post(&self, expected: u16, path: &str, body: Value) -> anyhow::Result<Value> {
        let (status, body) = self.http.post(&format!("{}/api/v1/{path}", self.node.url), body).await?;
        ensure!(status == expected, "{path}: {status} {body}");
        Ok(body)
    }

    async fn get(&self, path: &str) -> anyhow::Result<Value> {
        Ok(self.http.get(&format!("{}/api/v1/{path}", self.node.url)).await?.1)
    }

    /// `DIR` stands for the folder of the test.
    async fn run(&self, arguments: &str) -> anyhow::Result<String> {
        let arguments = arguments.replace("DIR", &format!("'{}'", self.folder.path().display()));
        shell(&format!("message-hub {arguments}"), &self.node.url).await
    }

    /// Sends a message, and returns the id of the next one that a consumer gets.
    async fn send_and_receive(&self, message: Value) -> anyhow::Result<String> {
        self.post(202, "messages", message).await?;
        let batch = self.post(200, "services/ledger/receive", json!({"wait_seconds": 20})).await?;
        Ok(batch["messages"][0]["id"].as_str().context("nothing was received")?.to_owned())
    }

    async fn dead_head(&self, message: Value) -> anyhow::Result<String> {
        let id = self.send_and_receive(message).await?;
        self.post(200, &format!("messages/{id}/nack"), json!({"attempt": 1, "reject": true})).await?;
        Ok(id)
    }
}

fn update(content: u32, field: &str, value: impl Into<Value>) -> Value {
    let mut message = json!({
        "sender_service": "bank", "target_service": "ledger", "message_type": "update", "ordering_key": "a", "content": content,
    });
    message[field] = value.into();
    message
}

#[tokio::test(flavor = "multi_thread")]
async fn a_corrected_file_keeps_the_order_of_its_keys() -> anyhow::Result<()> {
    let mut ledger = StrictService::start().await?;

    for (priority, is_valid, expected) in [(99, false, json!([0])), (1, true, json!([0, 1, 2]))] {
        let file = json!([
            update(0, "priority", 1),
            update(1, "priority", priority),
            update(2, "priority", 1),
            update(3, "ordering_key", "b")
        ]);
        std::fs::write(ledger.folder.path().join("updates.json"), file.to_string())?;
        assert_eq!(ledger.run("messages send --file DIR/updates.json --resume").await.is_ok(), is_valid);

        for (key, expected) in [("a", expected), ("b", json!([3]))] {
            let page = ledger.get(&format!("messages?target_service=ledger&ordering_key={key}")).await?;
            let contents: Value = page["items"]
                .as_array()
                .context("no items")?
                .iter()
                .map(|item| item["content"].clone())
                .collect();
            assert_eq!(contents, expected);
        }
    }
    ledger.node.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn no_message_with_a_key_passes_a_line_that_cannot_be_read() -> anyhow::Result<()> {
    let mut ledger = StrictService::start().await?;
    let file = format!(
        "{}\n{{broken}}\n{}\n{}\n",
        update(0, "priority", 1),
        update(2, "priority", 1),
        update(3, "ordering_key", Value::Null)
    );
    std::fs::write(ledger.folder.path().join("updates.jsonl"), file)?;

    assert!(ledger.run("messages send --file DIR/updates.jsonl").await.is_err());

    let page = ledger.get("messages?target_service=ledger").await?;
    let contents: Vec<_> =
        page["items"].as_array().context("no items")?.iter().map(|item| &item["content"]).collect();
    assert_eq!(contents, [3, 0]);
    ledger.node.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_correction_that_cannot_take_the_place_of_its_original_is_refused() -> anyhow::Result<()> {
    let mut ledger = StrictService::start().await?;

    let expiring = ledger.dead_head(update(0, "ttl_seconds", 8)).await?;
    until("the advice is to discard it", async || {
        let shown = ledger.get(&format!("messages/{expiring}")).await?;
        ensure!(
            shown["waiting_for"]["action"] == format!("message-hub dead-letters discard {expiring}"),
            "{shown}"
        );
        Ok(())
    })
    .await?;
    ledger.post(409, &format!("messages?replaces={expiring}"), update(0, "priority", 1)).await?;

    let keyed = update(1, "idempotency_key", "one");
    let dead = ledger.dead_head(keyed.clone()).await?;
    ledger.post(409, &format!("messages?replaces={dead}"), keyed).await?;
    ledger.node.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repeated_correction_gets_its_first_id_without_the_original() -> anyhow::Result<()> {
    let mut ledger = StrictService::start().await?;
    let dead = ledger.dead_head(update(0, "priority", 1)).await?;
    let first =
        ledger.post(202, &format!("messages?replaces={dead}"), update(1, "idempotency_key", "fix")).await?;

    let deleted = "messages?replaces=019ab0c4-7d1e-7a3b-8f52-2b1f6f0c9f10";
    assert_eq!(ledger.post(202, deleted, update(1, "idempotency_key", "fix")).await?["id"], first["id"]);
    ledger.post(404, deleted, update(1, "idempotency_key", "new")).await?;
    ledger.post(404, deleted, update(1, "priority", 1)).await?;
    ledger.node.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_correction_of_a_copy_keeps_its_topic() -> anyhow::Result<()> {
    let mut ledger = StrictService::start().await?;
    ledger.run("topics create accounts").await?;
    ledger.run("topics subscribe accounts ledger").await?;
    let dead = ledger.dead_head(update(0, "target_service", "accounts")).await?;

    ledger.post(202, &format!("messages?replaces={dead}"), update(1, "priority", 1)).await?;

    let received = ledger.post(200, "services/ledger/receive", json!({})).await?;
    assert_eq!(received["messages"][0]["topic"], "accounts");
    ledger.node.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_manifest_without_mode_and_ordering_gives_them_back_to_the_registration() -> anyhow::Result<()> {
    let mut ledger = StrictService::start().await?;

    for (settings, mode, ordering) in [
        ("{delivery: {mode: push, ordering: skip_dead_letters}}", "push", "skip_dead_letters"),
        ("{}", "pull", "strict"),
    ] {
        std::fs::write(ledger.folder.path().join("hub.yaml"), format!("services: {{ledger: {settings}}}"))?;
        ledger.run("apply -f DIR/hub.yaml").await?;

        let delivery = &ledger.get("services/ledger").await?["delivery"];
        assert!(delivery["mode"] == mode && delivery["ordering"] == ordering, "{delivery}");
    }
    ledger.node.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_and_a_recovery_shorten_a_lease_of_twelve_hours() -> anyhow::Result<()> {
    for (repair, data, resume) in [
        ("backup restore DIR/hub.backup", "restored", "cluster resume"),
        ("cluster recover --accept-loss", "data", "transactions resume"),
    ] {
        let mut ledger = StrictService::start().await?;
        let path = format!("messages/{}", ledger.send_and_receive(update(0, "priority", 1)).await?);
        ledger.post(200, &format!("{path}/extend"), json!({"attempt": 1, "seconds": 43_200})).await?;
        ledger.run("backup save DIR/hub.backup").await?;
        ledger.node.stop().await;

        ledger.run(&format!("{repair} --data DIR/{data}")).await?;
        ledger.node = TestNode::start(&ledger.folder.path().join(data), &[]).await?;
        ledger.node.ready(&ledger.http).await?;
        ledger.run(resume).await?;

        let until: Timestamp =
            serde_json::from_value(ledger.get(&path).await?["waiting_for"]["until"].take())?;
        assert!(
            until < RealClock.now().plus(Duration::from_secs(60)),
            "after {repair}, the lease lasts until {until}"
        );
        ledger.node.stop().await;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_advice_of_a_refused_resend_leads_to_a_new_message() -> anyhow::Result<()> {
    let mut ledger = StrictService::start().await?;
    let follow_advice = async |id: &str| {
        let refusal = ledger.run(&format!("messages resend {id}")).await.err().context("not refused")?;
        let refusal = refusal.to_string();
        let start = refusal.find(": message-hub ").with_context(|| format!("no advice: {refusal}"))?;

        for command in refusal[start + 2..].lines().take(1).flat_map(|line| line.split(" && ")) {
            shell(command, &ledger.node.url).await?;
        }
        anyhow::Ok(())
    };

    let expired = ledger.dead_head(update(1, "ttl_seconds", 5)).await?;
    let expires_at = ledger.get(&format!("messages/{expired}")).await?["expires_at"].take();
    let expires_at: Timestamp = serde_json::from_value(expires_at)?;
    until("it has expired", async || (RealClock.now() > expires_at).then_some(()).context("not yet")).await?;
    follow_advice(&expired).await?;

    ledger.run("topics create news").await?;
    ledger.run("topics subscribe news ledger").await?;
    let publication = json!({"sender_service": "bank", "topic": "news", "message_type": "t", "content": 1});
    let published = ledger.post(202, "messages", publication).await?;
    let id = published["id"].as_str().context("no id")?;
    ledger.run("topics delete news").await?;
    let send = ledger.run("messages send --sender bank --target news --type t --content 1").await;
    let refusal = send.err().context("not refused")?.to_string();
    assert!(refusal.contains(": message-hub topics create news"), "{refusal}");
    follow_advice(id).await?;
    ledger.run(&format!("messages resend {id}")).await?;

    ledger.node.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_resend_by_id_does_not_reach_a_topic_that_has_taken_the_name() -> anyhow::Result<()> {
    let mut ledger = StrictService::start().await?;
    let id = ledger.send_and_receive(update(1, "priority", 4)).await?;
    ledger.post(200, &format!("messages/{id}/ack"), json!({})).await?;
    ledger.run("services deregister ledger --yes").await?;
    ledger.run("topics create ledger").await?;

    let refusal = ledger.run(&format!("messages resend {id}")).await.err().context("not refused")?;

    ensure!(refusal.to_string().contains("a topic has that name now"), "{refusal}");
    ledger.node.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn apply_gives_the_waiting_publications_of_a_returning_topic_to_all_its_subscribers()
-> anyhow::Result<()> {
    let mut ledger = StrictService::start().await?;
    let subscriber =
        |number| format!("  s{number}: {{delivery: {{mode: pull}}, subscriptions: {{news: {{}}}}}}\n");
    let services: String = (0..20).map(subscriber).collect();
    std::fs::write(ledger.folder.path().join("hub.yaml"), format!("topics: [news]\nservices:\n{services}"))?;
    ledger.run("apply -f DIR/hub.yaml").await?;
    ledger.run("services pause news").await?;
    let event = json!({"sender_service": "bank", "topic": "news", "message_type": "t", "content": 1});
    let id = ledger.post(202, "messages", event).await?["id"].as_str().context("no id")?.to_owned();
    ledger.run("topics delete news --yes --force").await?;

    ledger.run("apply -f DIR/hub.yaml").await?;

    let copies = until("it is fanned out", async || {
        let shown = ledger.get(&format!("messages/{id}")).await?;
        shown["copies"].as_array().map(Vec::len).context("not yet")
    });
    ensure!(copies.await? == 20);
    ledger.node.stop().await;
    Ok(())
}
