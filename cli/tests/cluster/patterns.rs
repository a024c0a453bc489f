//! Pull, deferral, order, replies and topics on three nodes, with each call at another node than the one
//! before.

use std::sync::atomic::{AtomicUsize, Ordering};

use anyhow::{Context, ensure};
use axum::routing::post;
use axum::{Json, Router};
use hyper::{Method, StatusCode};
use serde_json::{Value, json};

use crate::support::{Http, Receiver, TestNode, serve_router, stop_all, three_nodes, until};

/// Calls the nodes in turn.
struct Cluster {
    http: Http,
    nodes: Vec<TestNode>,
    calls: AtomicUsize,
    _folder: tempfile::TempDir,
}

impl Cluster {
    async fn start() -> anyhow::Result<Self> {
        let folder = tempfile::tempdir()?;
        let http = Http::new();
        Ok(Self {
            nodes: three_nodes(folder.path(), &http).await?,
            http,
            calls: AtomicUsize::new(0),
            _folder: folder,
        })
    }

    async fn call(
        &self,
        expected: u16,
        method: Method,
        path: &str,
        body: Option<Value>,
    ) -> anyhow::Result<Value> {
        let node = &self.nodes[self.calls.fetch_add(1, Ordering::Relaxed) % self.nodes.len()];
        let (status, answer) = self.http.call(method, &format!("{}/api/v1{path}", node.url), body).await?;
        ensure!(status == expected, "{path}: {status} instead of {expected}: {answer}");
        Ok(answer)
    }

    async fn post(&self, expected: u16, path: &str, body: Value) -> anyhow::Result<Value> {
        self.call(expected, Method::POST, path, Some(body)).await
    }

    async fn get(&self, path: &str) -> anyhow::Result<Value> {
        self.call(200, Method::GET, path, None).await
    }

    /// Sends a message with these fields; its path.
    async fn send(&self, fields: Value) -> anyhow::Result<String> {
        path_of(&self.post(202, "/messages", message(fields)).await?)
    }

    async fn register_pull(&self, name: &str) -> anyhow::Result<()> {
        self.post(201, "/services/register", json!({"name": name, "delivery": {"mode": "pull"}}))
            .await
            .map(drop)
    }

    async fn receive(&self, service: &str, wait_seconds: u32) -> anyhow::Result<Vec<Value>> {
        let body = json!({"max": 100, "wait_seconds": wait_seconds});
        let mut answer = self.post(200, &format!("/services/{service}/receive"), body).await?;
        Ok(serde_json::from_value(answer["messages"].take())?)
    }

    async fn ack(&self, message: &Value, reply: Value) -> anyhow::Result<()> {
        self.post(200, &format!("{}/ack", path_of(message)?), json!({"reply": reply})).await.map(drop)
    }
}

fn message(mut fields: Value) -> Value {
    fields["sender_service"] = "tester".into();
    for (name, default) in [("message_type", json!("test.made")), ("content", json!(0))] {
        if fields[name].is_null() {
            fields[name] = default;
        }
    }
    fields
}

fn path_of(message: &Value) -> anyhow::Result<String> {
    Ok(format!("/messages/{}", message["id"].as_str().with_context(|| format!("no id in {message}"))?))
}

fn contents(messages: &[Value]) -> Value {
    messages.iter().map(|message| message["content"].clone()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn consumers_pull_in_order_and_reply_through_any_node() -> anyhow::Result<()> {
    let mut cluster = Cluster::start().await?;
    cluster.register_pull("printer").await?;
    let keyed =
        |number| message(json!({"target_service": "printer", "ordering_key": "tray", "content": number}));
    cluster.post(200, "/messages/batch", json!([keyed(1), keyed(2)])).await?;
    let last = path_of(&cluster.post(202, "/messages", keyed(3)).await?)?;
    assert_eq!(cluster.get(&last).await?["waiting_for"]["reason"], "ordering_key");

    let head = cluster.receive("printer", 0).await?;
    assert_eq!(contents(&head), json!([1]));
    cluster
        .post(200, &format!("{}/extend", path_of(&head[0])?), json!({"attempt": 1, "seconds": 600}))
        .await?;
    cluster
        .post(200, &format!("{}/nack", path_of(&head[0])?), json!({"attempt": 1, "delay_seconds": 1}))
        .await?;
    for (number, attempt) in [(1, 2), (2, 1), (3, 1)] {
        let received = cluster.receive("printer", 30).await?;
        assert_eq!((contents(&received), &received[0]["attempt"]), (json!([number]), &json!(attempt)));
        cluster.ack(&received[0], Value::Null).await?;
    }

    for number in 0..3 {
        let consumer = async {
            let received = cluster.receive("printer", 30).await?;
            cluster.ack(received.first().context("no request")?, json!({"pages": number})).await
        };
        let caller = cluster.post(200, "/messages?wait=30", message(json!({"target_service": "printer"})));
        let ((), outcome) = tokio::try_join!(consumer, caller)?;
        assert_eq!(outcome["reply"], json!({"status": 200, "body": {"pages": number}}));
        // The next round begins at another node.
        cluster.get("/cluster").await?;
    }
    stop_all(&mut cluster.nodes).await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pushed_service_replies_or_defers_and_can_change_to_pull() -> anyhow::Result<()> {
    let mut cluster = Cluster::start().await?;
    let work = |Json(message): Json<Value>| async move {
        let seconds = if message["attempt"] == 1 { "1" } else { "600" };
        let deferral = (message["message_type"] == "long").then_some([("hub-defer", seconds)]);
        (StatusCode::OK, deferral, Json(message["content"].clone()))
    };
    let (url, _server) = serve_router(Router::new().route("/messages", post(work))).await?;
    let pushed = json!({"name": "worker", "url": url, "health_check": {"kind": "none"}});
    cluster.post(201, "/services/register", pushed.clone()).await?;
    for number in 0..3 {
        let request = message(json!({"target_service": "worker", "content": [number]}));
        assert_eq!(
            cluster.post(200, "/messages?wait=30", request).await?["reply"],
            json!({"status": 200, "body": [number]})
        );
    }

    // The first lease expires, so the message is pushed again.
    let job =
        cluster.send(json!({"target_service": "worker", "message_type": "long", "keep_reply": true})).await?;
    until("the second deferral", || async {
        let shown = cluster.get(&job).await?;
        ensure!(shown["retry_count"] == 1 && shown["waiting_for"]["reason"] == "ack", "{shown}");
        Ok(())
    })
    .await?;
    cluster.post(409, &format!("{job}/extend"), json!({"attempt": 1, "seconds": 60})).await?;
    cluster.post(200, &format!("{job}/ack"), json!({"reply": "done"})).await?;
    assert_eq!(cluster.get(&format!("{job}?wait=30")).await?["reply"]["body"], "done");

    // A message that no consumer has pulled is pushed once the mode is `push` again.
    cluster.post(200, "/services/register", json!({"name": "worker", "delivery": {"mode": "pull"}})).await?;
    for _ in &cluster.nodes {
        cluster.get("/services/worker").await?;
    }
    let waiting = cluster.send(json!({"target_service": "worker"})).await?;
    assert_eq!(cluster.get(&format!("{waiting}?wait=1")).await?["waiting_for"]["reason"], "consumer");
    cluster.post(200, "/services/register", pushed).await?;
    assert_eq!(cluster.get(&format!("{waiting}?wait=30")).await?["status"], "delivered");
    stop_all(&mut cluster.nodes).await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn subscribers_get_what_is_published_or_committed_and_a_repeat_publishes_nothing() -> anyhow::Result<()>
{
    let mut cluster = Cluster::start().await?;
    let receiver = Receiver::start().await?;
    cluster.http.register(&cluster.nodes[0].url, "mailer", &receiver).await?;
    cluster.register_pull("billing").await?;
    cluster.call(201, Method::PUT, "/topics/orders", None).await?;
    cluster.call(201, Method::PUT, "/topics/orders/subscriptions/mailer", None).await?;

    let first = message(
        json!({"topic": "orders", "ordering_key": "7", "content": "first", "idempotency_key": "first"}),
    );
    let publication = cluster.post(202, "/messages", first.clone()).await?;
    let copies = cluster.get(&format!("{}?wait=30", path_of(&publication)?)).await?["copies"].take();
    cluster.get(&format!("{}?wait=30", path_of(&copies[0])?)).await?;
    let pushed = receiver.received().pop().context("no delivery")?;
    let names = ["id", "target_service", "topic", "publication_id", "ordering_key"];
    assert_eq!(
        json!(names.map(|name| &pushed[name])),
        json!([copies[0]["id"], "mailer", "orders", publication["id"], "7"])
    );

    cluster
        .call(
            201,
            Method::PUT,
            "/topics/orders/subscriptions/billing",
            Some(json!({"message_types": ["test.*"]})),
        )
        .await?;
    assert_eq!(cluster.post(202, "/messages", first.clone()).await?["id"], publication["id"]);
    for (decision, content) in [("rollback", "rolled back"), ("commit", "committed")] {
        let begun = cluster.post(201, "/transactions", json!({})).await?;
        let id = begun["id"].as_str().context("no id")?;
        cluster
            .send(json!({"topic": "orders", "ordering_key": "7", "content": content, "transaction_id": id}))
            .await?;
        cluster.call(200, Method::POST, &format!("/transactions/{id}/{decision}"), None).await?;
    }
    assert_eq!(contents(&cluster.receive("billing", 30).await?), json!(["committed"]));
    until("the push", || async {
        ensure!(contents(&receiver.received()) == json!(["first", "committed"]), "{:?}", receiver.received());
        Ok(())
    })
    .await?;

    cluster.call(204, Method::DELETE, "/topics/orders", None).await?;
    for _ in &cluster.nodes {
        cluster.call(404, Method::GET, "/topics/orders", None).await?;
    }
    assert_eq!(cluster.post(202, "/messages", first).await?["id"], publication["id"]);
    cluster.post(404, "/messages", message(json!({"topic": "orders"}))).await?;
    stop_all(&mut cluster.nodes).await;
    Ok(())
}
