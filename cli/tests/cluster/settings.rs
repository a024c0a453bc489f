//! Settings that change in a running node apply everywhere at once.

use anyhow::ensure;
use hub_node::settings::Settings;
use hub_node::wiring::Node;
use hyper::StatusCode;
use serde_json::json;

use crate::support::{Http, Receiver, configuration, settings, until};

#[tokio::test(flavor = "multi_thread")]
async fn a_running_node_takes_them_over() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let data = folder.path().join("1");
    let read = |pairs: &[(&str, &str)]| configuration(&data, &settings(pairs));
    let current = Settings::new(read(&[])?)?;
    let node = Node::start(current.clone()).await?;
    let http = Http::new();
    let receiver = Receiver::start().await?;
    let url = node.endpoints().rest_url.clone();
    http.register(&url, "target", &receiver).await?;
    http.send_and_await_delivery(&url, "target", 1).await?;

    // The receiver's address is no longer allowed: no service may name it, and the open connection is not
    // used either.
    let changes = current.apply(&read(&[
        ("targets.allowed", "127.0.0.2/32"),
        ("breakers.threshold", "7"),
        ("messages.backlog_limit", "1"),
    ])?);
    ensure!(changes.applied.len() == 3 && changes.pending_restart.is_empty(), "{changes:?}");
    let service = json!({"name": "another", "url": receiver.url});
    let (status, answer) = http.post(&format!("{url}/api/v1/services/register"), service).await?;
    ensure!(status == StatusCode::UNPROCESSABLE_ENTITY, "{status}: {answer}");
    let waiting = http.send(&url, "target", 2).await?;
    let message = json!({
        "sender_service": "tester", "target_service": "target", "message_type": "test.made", "content": 3,
    });
    let (status, answer) = http.post(&format!("{url}/api/v1/messages"), message).await?;
    ensure!(status == StatusCode::TOO_MANY_REQUESTS, "{status}: {answer}");
    let mut state = node.control_state();
    until("the new defaults of breakers", || {
        let found = state.borrow_and_update().breaker_defaults.failure_threshold;
        async move {
            ensure!(found == 7, "{found}");
            Ok(())
        }
    })
    .await?;

    current.apply(&read(&[])?);
    http.wait_delivered(&url, &waiting).await?;
    node.stop(true).await;
    Ok(())
}
