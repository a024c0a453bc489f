//! `messages erase` and `sagas erase`, and their exit codes.

use anyhow::{Context, ensure};
use hub_node_workers::clock::SystemTimeSource;
use serde_json::{Value, json};

use crate::support::user::User;
use crate::support::{Http, Receiver, single_node};

async fn create(http: &Http, url: &str, path: &str, body: Value) -> anyhow::Result<String> {
    let (status, created) = http.post(&format!("{url}/api/v1/{path}"), body).await?;
    ensure!(status.is_success(), "{path}: {status} {created}");
    Ok(created["id"].as_str().context("no id")?.to_owned())
}

fn message(delay_seconds: u32) -> Value {
    json!({
        "sender_service": "shop", "target_service": "target", "message_type": "order.placed", "content": "Ada",
        "metadata": {"correlation_id": "customer-42"}, "delay_seconds": delay_seconds,
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn an_erasure_by_filter_exits_with_6_while_a_message_keeps_its_content() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let http = Http::new();
    let receiver = Receiver::start().await?;
    let mut node = single_node(SystemTimeSource, folder.path(), &http, &receiver).await?;
    let user = User { home: folder.path(), url: &node.url };
    let content = async |id| anyhow::Ok(user.run(&format!("messages get {id}")).await?.1["content"].take());
    let erase = "messages erase --correlation-id customer-42 --yes";

    let delivered = create(&http, &node.url, "messages", message(0)).await?;
    let scheduled = create(&http, &node.url, "messages", message(3600)).await?;
    http.wait_delivered(&node.url, &delivered).await?;

    for _ in 0..2 {
        assert_eq!(user.run(erase).await?.0, Some(6));
        assert_eq!((content(&delivered).await?, content(&scheduled).await?), (Value::Null, json!("Ada")));
    }

    user.run(&format!("messages cancel {scheduled}")).await?;
    assert_eq!(user.run(erase).await?.0, Some(0));
    assert_eq!(content(&scheduled).await?, Value::Null);

    node.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn one_message_or_saga_is_erased_by_its_id() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let http = Http::new();
    let receiver = Receiver::start().await?;
    let mut node = single_node(SystemTimeSource, folder.path(), &http, &receiver).await?;
    let user = User { home: folder.path(), url: &node.url };

    let id = http.send_and_await_delivery(&node.url, "target", 1).await?;
    let erased = user.run(&format!("messages erase {id}")).await?;
    assert_eq!(erased, (Some(0), json!({"erased": [id], "skipped": []})));

    let step = json!({"name": "only", "target_service": "target", "action": {"message_type": "order.placed", "content": "Ada"}});
    let saga = json!({"sender_service": "shop", "steps": [step]});
    let id = create(&http, &node.url, "sagas?wait=60", saga).await?;
    let (code, report) = user.run(&format!("sagas erase {id}")).await?;
    assert_eq!((code, &report["saga_id"]), (Some(0), &json!(id)));

    node.stop().await;
    Ok(())
}
