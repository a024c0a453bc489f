//! Three real processes whose leader is killed. These tests are in the default tier, which has no retries:
//! they wait for states, and hold however often leadership moves on a busy machine.

use std::collections::BTreeSet;

use anyhow::{Context, ensure};
use http_body_util::Full;
use hub_devtools::dev_cluster::{DevCluster, Options};
use hyper::{Method, Request};
use serde_json::{Value, json};

use crate::support::{DEADLINE, Http, Receiver, leader, until, wait_for_voters};

/// A cluster that knows the service `target`.
struct Fixture {
    cluster: DevCluster,
    http: Http,
    receiver: Receiver,
}

impl Fixture {
    async fn start() -> anyhow::Result<Self> {
        let options = Options { auth: false, ..Options::new(env!("CARGO_BIN_EXE_message-hub").into(), 3) };
        let cluster = DevCluster::start(&options).await?;
        let fixture = Self { cluster, http: Http::new(), receiver: Receiver::start().await? };

        for node in 0..3 {
            wait_for_voters(&fixture.http, &fixture.url(node), 3).await?;
        }
        fixture.http.register(&fixture.url(0), "target", &fixture.receiver).await?;
        Ok(fixture)
    }

    fn url(&self, node: usize) -> String {
        self.cluster.nodes()[node].url().unwrap().origin().ascii_serialization()
    }

    /// Kills the leader of `group` with SIGKILL. Returns its position, and that of its successor.
    async fn kill_leader(&mut self, group: &str) -> anyhow::Result<(usize, usize)> {
        let killed = self.leader(0, group).await?;
        self.cluster.kill(killed).await?;
        ensure!(self.cluster.nodes()[killed].pid().is_none(), "the leader still runs");

        let successor = until("another node leads", || async {
            let leader = self.leader((killed + 1) % 3, group).await?;
            ensure!(leader != killed, "the dead node counts as the leader");
            Ok(leader)
        });
        Ok((killed, successor.await?))
    }

    async fn leader(&self, asked: usize, group: &str) -> anyhow::Result<usize> {
        let id = leader(&self.http, &self.url(asked), group).await?;
        self.cluster.position(id).context("an unknown leader")
    }

    /// Sends a message, and repeats it until it is accepted. Returns its id.
    async fn send(&self, node: usize, key: usize) -> anyhow::Result<String> {
        let message = json!({"sender_service": "tester", "target_service": "target", "message_type": "t", "content": key});
        until("accepted", || async {
            let request = Request::post(format!("{}/api/v1/messages", self.url(node)))
                .header("content-type", "application/json")
                .header("idempotency-key", format!("key-{key}"))
                .body(Full::from(message.to_string()))?;
            let (status, _, body) = self.http.send_request(request).await?;
            let body: Value = serde_json::from_slice(&body)?;
            ensure!(status.is_success(), "{status}: {body}");
            Ok(body["id"].as_str().context("no id")?.to_owned())
        })
        .await
    }

    /// Repeats a call without a body until it succeeds.
    async fn call(&self, node: usize, method: Method, path: &str) -> anyhow::Result<()> {
        let url = format!("{}/api/v1/{path}", self.url(node));
        until(path, || async {
            let (status, body) = self.http.call(method.clone(), &url, None).await?;
            ensure!(status.is_success(), "{status}: {body}");
            Ok(())
        })
        .await
    }
}

#[tokio::test]
async fn accepted_messages_are_delivered_after_their_leader_is_killed() -> anyhow::Result<()> {
    let mut hub = Fixture::start().await?;
    for node in 0..3 {
        // Through every node, so that each has applied the pause before the first message.
        hub.call(node, Method::PUT, "services/target/pause").await?;
    }
    let mut accepted = BTreeSet::new();
    for key in 0..30 {
        accepted.insert(hub.send(key % 3, key).await?);
    }

    let (_, successor) = hub.kill_leader("messages").await?;
    assert!(hub.receiver.received().is_empty(), "all messages still wait");
    hub.call(successor, Method::PUT, "services/target/resume").await?;

    for id in &accepted {
        hub.http.wait_delivered(&hub.url(successor), id).await?;
    }
    let received = hub.receiver.received();
    let delivered: BTreeSet<_> =
        received.iter().map(|message| message["id"].as_str().unwrap().to_owned()).collect();
    assert_eq!(delivered.len(), 30);
    assert_eq!(delivered, accepted);
    Ok(hub.cluster.stop().await?)
}

#[tokio::test]
async fn a_repeated_send_gets_its_first_id_from_the_next_leader() -> anyhow::Result<()> {
    let mut hub = Fixture::start().await?;
    let id = hub.send(0, 1).await?;

    let (_, successor) = hub.kill_leader("messages").await?;

    assert_eq!(hub.send(successor, 1).await?, id);
    assert_ne!(hub.send(successor, 2).await?, id);
    Ok(hub.cluster.stop().await?)
}

#[tokio::test]
async fn a_killed_leader_restarts_and_learns_what_it_has_missed() -> anyhow::Result<()> {
    let mut hub = Fixture::start().await?;
    let (killed, successor) = hub.kill_leader("control").await?;
    hub.http.register(&hub.url(successor), "newcomer", &hub.receiver).await?;
    let id = hub.send(successor, 1).await?;

    hub.cluster.restart(killed)?;
    hub.cluster.wait_ready(DEADLINE).await?;

    hub.call(killed, Method::GET, "services/newcomer").await?;
    hub.http.wait_delivered(&hub.url(killed), &id).await?;
    Ok(hub.cluster.stop().await?)
}
