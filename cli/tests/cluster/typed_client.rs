//! The Rust client's typed calls against a node.

use std::collections::HashMap;
use std::time::Duration;

use anyhow::Context;
use message_hub_client::{
    AckBatchItem, AckInput, Call, CheckInput, Error, ExtendInput, MessageError, MessageInput, NackInput,
    Options, ReceiveInput, ResultAction, ResultInput,
};
use serde_json::json;
use serde_json::value::to_raw_value;

use crate::support::{Http, TestNode};

#[tokio::test(flavor = "multi_thread")]
async fn typed_calls_send_hold_consume_and_reply() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let mut node = TestNode::start(folder.path(), &[]).await?;
    node.ready(&Http::new()).await?;
    let timeout = Duration::from_secs(30);
    let client =
        Options { urls: vec![node.url.parse()?], token: None, timeout, authorities: None }.build()?;
    client
        .send(
            Call::post("/api/v1/services/register")
                .json(r#"{"name": "rules", "delivery": {"mode": "pull"}}"#),
        )
        .await?;
    let messages = client.messages();
    let message = MessageInput {
        sender_service: Some("shop".into()),
        target_service: Some("rules".into()),
        message_type: Some("double".into()),
        content: Some("21".into()),
        ..MessageInput::default()
    };
    let malformed = MessageInput { content: Some("{".into()), ..message.clone() };
    assert!(matches!(messages.send(&malformed).await, Err(MessageError::NotJson(_))));

    let request = MessageInput { idempotency_key: Some("k".into()), ..message.clone() };
    let id = messages.request(&request, 0).await?.id;
    let wait = ReceiveInput { wait_seconds: Some(30), ..ReceiveInput::default() };
    assert_eq!(messages.receive("rules", &wait).await?[0].content.get(), "21");
    messages.extend(id, &ExtendInput { attempt: 1, seconds: 600 }).await?;
    messages.nack(id, &NackInput { attempt: 1, delay_seconds: Some(0), ..NackInput::default() }).await?;
    assert_eq!(messages.receive("rules", &wait).await?[0].attempt, 2);
    let snooze = NackInput { attempt: 2, delay_seconds: Some(1), snooze: true, ..NackInput::default() };
    messages.nack(id, &snooze).await?;
    assert_eq!(messages.receive("rules", &wait).await?[0].attempt, 3);
    messages.ack(id, &AckInput { reply: Some(&to_raw_value(&42)?), ..AckInput::default() }).await?;
    let reply = messages.request(&request, 30).await?.reply.context("no reply")?;
    assert_eq!(json!(reply.body), 42);

    let held = MessageInput { check: Some(CheckInput { path: "/check".into() }), ..message };
    let (confirmed, discarded) = (messages.send(&held).await?.id, messages.send(&held).await?.id);
    messages.confirm(confirmed).await?;
    messages.discard(discarded).await?;
    assert_eq!(
        json!([messages.get(confirmed).await?.status, messages.get(discarded).await?.status]),
        json!(["pending", "cancelled"])
    );
    node.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn sends_that_overlap_share_requests_and_keep_their_own_results() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let mut node = TestNode::start(folder.path(), &[]).await?;
    node.ready(&Http::new()).await?;
    let timeout = Duration::from_secs(30);
    let client =
        Options { urls: vec![node.url.parse()?], token: None, timeout, authorities: None }.build()?;
    let registration = r#"{"name": "rules", "delivery": {"mode": "pull"}}"#;
    client.send(Call::post("/api/v1/services/register").json(registration)).await?;
    let message = |number: usize| MessageInput {
        sender_service: Some("shop".into()),
        target_service: Some(if number == 50 { "nobody" } else { "rules" }.into()),
        message_type: Some("count".into()),
        content: Some(number.to_string().into()),
        ..MessageInput::default()
    };
    let messages: Vec<_> = (0..100).map(message).collect();

    let mut sent = futures::future::join_all(messages.iter().map(|one| client.messages().send(one))).await;

    let refused = sent.remove(50).unwrap_err();
    assert!(
        matches!(&refused, MessageError::Call(Error::Refused(problem)) if problem.status == 404),
        "{refused}"
    );
    let metrics = String::from_utf8(client.send(Call::get("/metrics")).await?.body.into())?;
    assert!(metrics.contains(r#"route="/api/v1/messages/batch""#), "no request was shared");

    let all = ReceiveInput { max: Some(1), ahead: Some(100), ..ReceiveInput::default() };
    let received = client.messages().receive("rules", &all).await?;
    let contents: HashMap<_, _> = received.iter().map(|one| (one.id, one.content.get())).collect();
    assert_eq!(contents.len(), 99);
    for (accepted, number) in sent.into_iter().zip((0..100).filter(|number| *number != 50)) {
        assert_eq!(contents[&accepted?.id], number.to_string());
    }

    let acks = received.iter().map(|one| ResultInput::new(one.id, one.attempt, ResultAction::Ack));
    let report = ReceiveInput { results: Some(acks.collect()), ..all };
    let reported = client.messages().report_and_receive("rules", &report).await?;
    assert_eq!(reported.results.iter().filter(|one| matches!(one, AckBatchItem::Stored(_))).count(), 99);
    node.stop().await;
    Ok(())
}
