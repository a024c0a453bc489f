//! What the table "When something fails" in `docs/guarantees.md` says about parts that are half dead, and
//! about routine events.

mod broker;
mod credentials;
mod database;
mod nodes;

use std::time::Duration;

use anyhow::Context;
use hub_chaos_tests::client::ApiResponse;
use hub_chaos_tests::cluster::{Cluster, READY_TIMEOUT};
use hub_chaos_tests::receiver::Receiver;
use hub_chaos_tests::support::{TARGETS, metric, receiver};
use hub_chaos_tests::test_dir::TestDir;
use hub_chaos_tests::{sizes, wait};
use hyper::Method;
use serde_json::{Value, json};

use crate::patterns::api::Api;

/// A cluster with a service that takes every message.
struct Harness {
    cluster: Cluster,
    receiver: Receiver,
}

fn message() -> Value {
    json!({ "target_service": TARGETS[0], "message_type": "work", "content": 1 })
}

fn saga(service: &str) -> Value {
    json!({ "steps": [{ "name": "only", "pivot": true, "target_service": service, "action": { "message_type": "work", "content": 1 } }] })
}

impl Harness {
    /// A busy machine causes no election in this cluster.
    async fn start(
        dir: &TestDir,
        nodes: usize,
        environment: &[(&'static str, String)],
    ) -> anyhow::Result<Self> {
        Self::new(Cluster::start_with(dir, nodes, &[sizes::current().calm_profile], environment).await?).await
    }

    async fn new(cluster: Cluster) -> anyhow::Result<Self> {
        Ok(Self { receiver: receiver(&cluster, Duration::ZERO).await?, cluster })
    }

    fn api(&self, node: usize) -> anyhow::Result<Api> {
        Api::at(&self.cluster, node)
    }

    /// Waits until this node accepts a message, and that arrives. Returns its path.
    async fn delivers(&self, node: usize) -> anyhow::Result<String> {
        let accepted = self.api(node)?.post("/messages", &message()).await?;
        let id = accepted.text("id")?;
        wait::until("the message arrives", READY_TIMEOUT, async || {
            Ok((self.receiver.arrived(id) > 0).then_some(()))
        })
        .await?;
        Ok(format!("/messages/{id}"))
    }

    /// Demands that the clock of the node `fast` is reported as wrong, and that its ids do not show it.
    async fn issues_no_ids_from_the_future(&self, fast: usize, correct: usize) -> anyhow::Result<()> {
        let first = self.delivers(fast).await?;
        self.finding(fast, "HUB-2011").await?;

        // Ids sort by their time, on which two nodes agree only roughly.
        wait::until("the node with the correct clock issues a later id", READY_TIMEOUT, async || {
            Ok((self.delivers(correct).await? > first).then_some(()))
        })
        .await
    }

    /// Waits until a new saga has completed, which is the leader's work.
    async fn completes_a_saga(&self, node: usize) -> anyhow::Result<()> {
        let started = self.api(node)?.post("/sagas", &saga(TARGETS[0])).await?;
        self.reaches(node, &format!("/sagas/{}", started.text("id")?), "completed").await.map(drop)
    }

    async fn reaches(&self, node: usize, path: &str, status: &str) -> anyhow::Result<Value> {
        wait::until(&format!("{path} is {status}"), READY_TIMEOUT, async || {
            let found = self.api(node)?.get(path).await?;
            anyhow::ensure!(found["status"] == status, "{found}");
            Ok(Some(found))
        })
        .await
    }

    /// Makes one request with an idempotency key, and demands a 503.
    async fn refuses(&self, node: usize, path: &str, body: &Value) -> anyhow::Result<()> {
        let response = self.api(node)?.call_once(Method::POST, path, Some("refused"), Some(body)).await?;
        anyhow::ensure!(response.status == 503, "{path}: {response:?}");
        Ok(())
    }

    /// Waits until `/readyz` responds with this status and these words.
    async fn readiness_says(&self, node: usize, expected: u16, words: &str) -> anyhow::Result<()> {
        let url = format!("{}/readyz?verbose", self.cluster.urls()?[node]);
        wait::until(&format!("node {node} says: {words}"), READY_TIMEOUT, async || {
            let ApiResponse { status, body, .. } = self.cluster.client.get(&url).await?;
            anyhow::ensure!(status == expected && body.to_string().contains(words), "{status} {body}");
            Ok(Some(()))
        })
        .await
    }

    /// Waits for a finding with these words in the overview of this node.
    async fn finding(&self, node: usize, words: &str) -> anyhow::Result<Value> {
        wait::until(&format!("a finding says: {words}"), READY_TIMEOUT, async || {
            let overview = self.api(node)?.get("/overview").await?;
            let findings = overview["findings"].as_array().context("findings")?;
            let found = findings.iter().find(|finding| finding.to_string().contains(words));
            found.cloned().map(Some).with_context(|| format!("{findings:?}"))
        })
        .await
    }

    /// Waits until a message to the first node goes through RabbitMQ.
    async fn uses_the_broker(&self) -> anyhow::Result<()> {
        let fallback_claims = || metric(&self.cluster, 0, "hub_rabbitmq_fallback_claims_total");
        wait::until("deliveries use the broker", READY_TIMEOUT, async || {
            let before = fallback_claims().await?;
            self.delivers(0).await?;
            Ok((fallback_claims().await? <= before).then_some(()))
        })
        .await
    }
}
