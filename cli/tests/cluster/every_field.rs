//! A message with every field set goes through the API, a backup, delivery, and every way of sending it
//! again.
//!
//! The literal and the pattern of the request have no `..`, so a new field fails to compile until it is set
//! and checked. `storage/src/suite/every_field.rs` covers the stores, `store copy` and the repair.

use std::time::Duration;

use anyhow::{Context, ensure};
use hub_core::port::Clock;
use hub_core::time::Timestamp;
use hub_node_workers::clock::SystemTimeSource;
use hub_storage::suite::RealClock;
use hub_types::message::{CheckInput, MessageInput};
use hyper::{Method, StatusCode};
use serde_json::{Value, json};

use crate::support::{Http, Receiver, TestNode, shell, single_node, until};

/// A request to send with `?hold=true`.
fn full_request(now: Timestamp) -> MessageInput {
    MessageInput {
        sender_service: Some("sender".to_owned()),
        target_service: Some("target".to_owned()),
        message_type: Some("order placed".to_owned()),
        content: Some(r#"{"note":"it's <2>"}"#.into()),
        metadata: Some(r#"{"correlation_id":"c-1","reply_to":"sender"}"#.into()),
        priority: Some(9),
        deliver_at: Some(now.plus(Duration::from_secs(2)).to_string()),
        expires_at: Some(now.plus(Duration::from_secs(3_600)).to_string()),
        max_retries: Some(7),
        idempotency_key: Some("every field".to_owned()),
        check: Some(CheckInput { path: "/check".to_owned() }),
        check_after_seconds: Some(600),
        keep_reply: Some(true),
        tenant: Some("Ada & Co".to_owned()),
        // These cannot be combined with `deliver_at`, `expires_at` and `check`.
        delay_seconds: None,
        ttl_seconds: None,
        transaction_id: None,
        ordering_key: None,
        // It stands instead of `target_service`.
        topic: None,
    }
}

/// The same with an ordering key, which excludes `deliver_at`.
fn keyed_request(now: Timestamp) -> MessageInput {
    MessageInput { ordering_key: Some("Ada's cart".to_owned()), deliver_at: None, ..full_request(now) }
}

/// The fields that must show on each way of a message. `null` stands for a field that must be missing.
struct Expected {
    read: Value,
    delivered: Value,
    resent: Value,
    corrected: Value,
}

impl Expected {
    fn new(request: &MessageInput, id: &str) -> anyhow::Result<Self> {
        let MessageInput {
            sender_service,
            target_service,
            message_type,
            content,
            metadata,
            priority,
            deliver_at,
            expires_at,
            max_retries,
            ordering_key,
            keep_reply,
            tenant,
            // No read shows these. The store suite checks what the hub keeps of them.
            idempotency_key: _,
            check: _,
            check_after_seconds: _,
            // Not set.
            delay_seconds: _,
            ttl_seconds: _,
            transaction_id: _,
            topic: _,
        } = request;
        let content: Value = serde_json::from_str(content.as_deref().context("no content")?)?;
        let metadata: Value = serde_json::from_str(metadata.as_deref().context("no metadata")?)?;
        let delivered = json!({
            "sender_service": sender_service, "target_service": target_service, "message_type": message_type,
            "content": content, "metadata": metadata, "ordering_key": ordering_key, "tenant": tenant,
        });

        let mut corrected = delivered.clone();
        corrected["priority"] = json!(priority);
        corrected["keep_reply"] = json!(keep_reply);
        corrected["max_retries"] = json!(max_retries);
        corrected["deliver_at"] = Value::Null;
        corrected["expires_at"] = Value::Null;

        let mut resent = corrected.clone();
        resent["metadata"]["resent_from"] = json!(id);

        let mut read = corrected.clone();
        read["deliver_at"] = json!(deliver_at);
        read["expires_at"] = json!(expires_at);
        Ok(Self { read, delivered, resent, corrected })
    }
}

fn ensure_fields(way: &str, found: &Value, expected: &Value) -> anyhow::Result<()> {
    for (name, value) in expected.as_object().context("no fields")? {
        ensure!(found[name] == *value, "{way}: {name} is not {value} in {found}");
    }
    Ok(())
}

fn id_of(message: &Value) -> anyhow::Result<String> {
    Ok(message["id"].as_str().with_context(|| format!("no id in {message}"))?.to_owned())
}

async fn send(http: &Http, url: &str, query: &str, body: Value) -> anyhow::Result<String> {
    let (status, accepted) = http.post(&format!("{url}/api/v1/messages{query}"), body).await?;
    ensure!(status == StatusCode::ACCEPTED, "{status}: {accepted}");
    id_of(&accepted)
}

async fn confirm(http: &Http, url: &str, id: &str) -> anyhow::Result<()> {
    let (status, body) =
        http.call(Method::POST, &format!("{url}/api/v1/messages/{id}/confirm"), None).await?;
    ensure!(status.is_success(), "{status}: {body}");
    Ok(())
}

async fn read(http: &Http, url: &str, id: &str) -> anyhow::Result<Value> {
    let (status, message) = http.get(&format!("{url}/api/v1/messages/{id}")).await?;
    ensure!(status == StatusCode::OK, "{status}: {message}");
    Ok(message)
}

#[tokio::test(flavor = "multi_thread")]
async fn every_field_survives_a_backup_a_delivery_and_a_resend() -> anyhow::Result<()> {
    back_up_deliver_and_resend(full_request).await?;
    back_up_deliver_and_resend(keyed_request).await
}

async fn back_up_deliver_and_resend(request: fn(Timestamp) -> MessageInput) -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let http = Http::new();
    let receiver = Receiver::start().await?;
    let mut node = single_node(SystemTimeSource, folder.path(), &http, &receiver).await?;
    http.register(&node.url, "sender", &receiver).await?;
    let request = request(RealClock.now());
    let id = send(&http, &node.url, "?hold=true", serde_json::to_value(&request)?).await?;
    let expected = Expected::new(&request, &id)?;
    let accepted = read(&http, &node.url, &id).await?;
    ensure_fields("read", &accepted, &expected.read)?;

    let backup = folder.path().join("hub.backup");
    let restored = folder.path().join("restored");
    shell(&format!("message-hub backup save '{}'", backup.display()), &node.url).await?;
    node.stop().await;
    let restore =
        format!("message-hub backup restore '{}' --data '{}'", backup.display(), restored.display());
    shell(&restore, &node.url).await?;
    let mut node = TestNode::start(&restored, &[]).await?;
    node.ready(&http).await?;
    ensure_fields("restored", &read(&http, &node.url, &id).await?, &expected.read)?;

    shell("message-hub cluster resume", &node.url).await?;
    confirm(&http, &node.url, &id).await?;
    http.wait_delivered(&node.url, &id).await?;
    ensure_fields("delivered", receiver.received().first().context("no delivery")?, &expected.delivered)?;

    // A job builds the new message in the node. It takes one with an ordering key only by its id.
    let job = json!({"action": "resend", "filter": {"ids": [id]}});
    let (status, job) = http.post(&format!("{}/api/v1/messages/jobs", node.url), job).await?;
    ensure!(status == StatusCode::ACCEPTED, "{status}: {job}");
    let mut with_expiry = expected.resent.clone();
    with_expiry["expires_at"] = json!(request.expires_at);
    let by_job = until("resent by the job", || async {
        let delivery = receiver.received().into_iter().find(|delivery| delivery["id"] != id);
        id_of(&delivery.context("no delivery")?)
    });
    ensure_fields("resent by a job", &read(&http, &node.url, &by_job.await?).await?, &with_expiry)?;

    // For a single message, the command line builds it.
    let output = shell(&format!("message-hub messages resend {id} -o json"), &node.url).await?;
    let resent = id_of(&serde_json::from_str(&output)?)?;
    ensure_fields("resent", &read(&http, &node.url, &resent).await?, &expected.resent)?;
    node.stop().await;
    Ok(())
}

/// The body that the form "Correct and send" posts if nobody changes it.
fn correction_form_body(page: &str) -> Option<String> {
    let (_, form) = page.split_once(r#"id="correct-form""#)?;
    let (_, body) = form.split_once(r#"name="body" value=""#)?;
    let (body, _) = body.split_once('"')?;
    let (_, field) = form.split_once("<textarea")?;
    let (content, _) = field.split_once('>')?.1.split_once("</textarea>")?;
    let body = format!(r#"{},"content":{content}}}"#, body.strip_suffix('}')?);
    let entities = [("&#34;", "\""), ("&#39;", "'"), ("&#60;", "<"), ("&#62;", ">"), ("&#38;", "&")];
    Some(entities.into_iter().fold(body, |text, (entity, character)| text.replace(entity, character)))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_corrected_message_keeps_the_fields_of_the_rejected_one() -> anyhow::Result<()> {
    reject_and_correct(full_request).await?;
    reject_and_correct(keyed_request).await
}

async fn reject_and_correct(request: fn(Timestamp) -> MessageInput) -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let http = Http::new();
    let receiver = Receiver::start().await?;
    let mut node = single_node(SystemTimeSource, folder.path(), &http, &receiver).await?;
    let url = node.url.clone();
    http.register(&url, "sender", &receiver).await?;
    let rejecting = json!({"name": "target", "url": receiver.url, "delivery": {"path": "/refuse"}});
    let (status, body) = http.post(&format!("{url}/api/v1/services/register"), rejecting).await?;
    ensure!(status.is_success(), "{status}: {body}");
    let request = request(RealClock.now());
    let id = send(&http, &url, "?hold=true", serde_json::to_value(&request)?).await?;
    let expected = Expected::new(&request, &id)?;
    confirm(&http, &url, &id).await?;
    until("rejected", || async {
        let message = read(&http, &url, &id).await?;
        ensure!(message["reason"] == "rejected", "{message}");
        Ok(())
    })
    .await?;

    let (_, page) = http.get(&format!("{url}/ui/messages/{id}")).await?;
    let body = page.as_str().and_then(correction_form_body).with_context(|| format!("no form in {page}"))?;
    let corrected = send(&http, &url, "", serde_json::from_str(&body)?).await?;
    ensure_fields("console", &read(&http, &url, &corrected).await?, &expected.corrected)?;

    let shown = shell(&format!("message-hub messages get {id}"), &url).await?;
    let command = shown.lines().find_map(|line| line.get(line.find("message-hub messages send")?..));
    let command = command.with_context(|| format!("no command in {shown}"))?;
    let output = shell(&format!("{command} -o json"), &url).await?;
    let corrected = id_of(&serde_json::from_str(&output)?)?;
    ensure_fields("command line", &read(&http, &url, &corrected).await?, &expected.corrected)?;

    node.stop().await;
    Ok(())
}
