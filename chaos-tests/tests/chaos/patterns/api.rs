//! Calls the nodes in turn, and repeats a call at the next node as a client should.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use anyhow::Context;
use hub_chaos_tests::client::{ApiResponse, Client};
use hub_chaos_tests::cluster::{Cluster, READY_TIMEOUT};
use hub_chaos_tests::wait;
use hyper::Method;
use serde_json::{Value, json};

pub(crate) struct Api {
    client: Client,
    urls: Vec<String>,
    calls: AtomicUsize,
    backoff: Duration,
}

impl Api {
    pub(crate) fn new(cluster: &Cluster) -> anyhow::Result<Self> {
        let (client, urls) = (cluster.client.clone(), cluster.urls()?);
        Ok(Self { client, urls, calls: AtomicUsize::new(0), backoff: Duration::ZERO })
    }

    /// Calls only this node.
    pub(crate) fn at(cluster: &Cluster, node: usize) -> anyhow::Result<Self> {
        Ok(Self { urls: vec![cluster.urls()?.remove(node)], ..Self::new(cluster)? })
    }

    /// Calls with the token and the time limit of this client.
    pub(crate) fn with_client(self, client: Client) -> Self {
        Self { client, ..self }
    }

    /// Waits at least this long before it repeats a call.
    pub(crate) fn with_backoff(self, backoff: Duration) -> Self {
        Self { backoff, ..self }
    }

    /// The base URL of the node whose turn it is.
    pub(crate) fn next_url(&self) -> anyhow::Result<&String> {
        self.urls.get(self.calls.fetch_add(1, Ordering::Relaxed) % self.urls.len()).context("a node")
    }

    /// Calls one node, whatever comes of it.
    pub(crate) async fn call_once(
        &self,
        method: Method,
        path: &str,
        key: Option<&str>,
        body: Option<&Value>,
    ) -> anyhow::Result<ApiResponse> {
        self.client.call(method, &format!("{}/api/v1{path}", self.next_url()?), key, body).await
    }

    /// The first response that does not ask to try again.
    pub(crate) async fn call(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> anyhow::Result<ApiResponse> {
        self.call_with_key(method, path, None, body).await
    }

    pub(crate) async fn call_with_key(
        &self,
        method: Method,
        path: &str,
        key: Option<&str>,
        body: Option<&Value>,
    ) -> anyhow::Result<ApiResponse> {
        let mut is_repeat = false;
        wait::until(path, READY_TIMEOUT, async || {
            if std::mem::replace(&mut is_repeat, true) {
                tokio::time::sleep(self.backoff).await;
            }

            let response = self.call_once(method.clone(), path, key, body).await?;
            let is_first_try_running = response.code() == "HUB-1205";
            anyhow::ensure!(!matches!(response.status, 503 | 504) && !is_first_try_running, "{response:?}");
            Ok(Some(response))
        })
        .await
    }

    pub(crate) async fn get(&self, path: &str) -> anyhow::Result<Value> {
        Ok(self.call(Method::GET, path, None).await?.success()?.body)
    }

    pub(crate) async fn put(&self, path: &str) -> anyhow::Result<()> {
        self.call(Method::PUT, path, None).await?.success().map(drop)
    }

    pub(crate) async fn post(&self, path: &str, body: &Value) -> anyhow::Result<ApiResponse> {
        self.call(Method::POST, path, Some(body)).await?.success()
    }

    pub(crate) async fn register_pull(&self, name: &str) -> anyhow::Result<()> {
        let retry = json!({ "base_ms": 1_000, "cap_ms": 2_000, "max_retries": 100 });
        self.post(
            "/services/register",
            &json!({ "name": name, "delivery": { "mode": "pull" }, "retry": retry }),
        )
        .await
        .map(drop)
    }

    /// Waits up to five seconds for messages.
    pub(super) async fn receive(&self, service: &str, lease_seconds: u32) -> anyhow::Result<Vec<Value>> {
        let body = json!({ "max": 100, "lease_seconds": lease_seconds, "wait_seconds": 5 });
        let mut response = self.post(&format!("/services/{service}/receive"), &body).await?;
        Ok(serde_json::from_value(response.body["messages"].take())?)
    }
}

pub(super) fn message_path(message: &Value) -> anyhow::Result<String> {
    Ok(format!("/messages/{}", message["id"].as_str().context("a message has an id")?))
}
