//! What only the nodes keep, and so must pass on to each other: the registry, and the state of a breaker.

use std::net::Ipv4Addr;
use std::time::Duration;

use anyhow::{Context, ensure};
use hub_chaos_tests::cluster::{Cluster, READY_TIMEOUT};
use hub_chaos_tests::ledger::{Expectation, Ledger};
use hub_chaos_tests::receiver::{Behavior, Receiver};
use hub_chaos_tests::support::delivered;
use hub_chaos_tests::wait;
use hyper::Method;
use serde_json::{Value, json};

use super::ContainerCluster;

const FAILING: &str = "failing";
const BREAKER: &str = "circuit-breakers/failing";

pub(super) struct ControlState {
    /// The names of the services whose registration was acknowledged.
    services: Vec<String>,
    failing: Receiver,
    /// The messages that wait for the open breaker.
    waiting: Ledger,
    breaker_epoch: u64,
}

impl ControlState {
    /// Lets deliveries to a service fail until its breaker opens, for longer than the test takes.
    pub(super) async fn with_open_breaker(
        cluster: &ContainerCluster,
        host: Ipv4Addr,
    ) -> anyhow::Result<Self> {
        let failing = Receiver::start_at(host, Duration::ZERO).await?;
        failing.set_behavior(Behavior::Rejects(502, None));
        cluster.register(FAILING, &failing.url()).await?;
        let config = json!({ "reset_timeout_s": 3_600, "max_open_s": 3_600 });
        call(cluster, 0, Method::PUT, &format!("{BREAKER}/config"), Some(&config)).await?;

        let waiting = Ledger::default();
        for number in 0..30 {
            let message =
                json!({ "target_service": FAILING, "message_type": "chaos.some", "content": number });
            let accepted = call(cluster, 0, Method::POST, "messages", Some(&message)).await?;
            waiting.set_expectation(accepted["id"].as_str().context("an id")?, Expectation::Arrives);
        }

        let breaker_epoch =
            wait::until("the breaker opens", READY_TIMEOUT, async || open_epoch(cluster, 0).await).await?;
        Ok(Self { services: vec![FAILING.to_owned()], failing, waiting, breaker_epoch })
    }

    pub(super) async fn register_another(
        &mut self,
        cluster: &ContainerCluster,
        node: usize,
    ) -> anyhow::Result<()> {
        let name = format!("service-{}", self.services.len());
        let registration = Cluster::registration(&name, &self.failing.url());

        wait::until("the registration is acknowledged", READY_TIMEOUT, async || {
            call(cluster, node, Method::POST, "services/register", Some(&registration)).await.map(Some)
        })
        .await?;
        self.services.push(name);
        Ok(())
    }

    /// Checks that each node's own replica has all services, and that the breaker has not changed since it
    /// opened.
    pub(super) async fn check_replicas(&self, cluster: &ContainerCluster) -> anyhow::Result<()> {
        wait::until("each replica is complete", READY_TIMEOUT, async || {
            for node in 0..cluster.nodes.len() {
                for name in &self.services {
                    let service = read_replica(cluster, node, &format!("services/{name}")).await?;
                    ensure!(
                        service["instances"][0]["url"] == self.failing.url(),
                        "node {node} has {service}"
                    );
                }

                let epoch = open_epoch(cluster, node).await?;
                ensure!(
                    epoch == Some(self.breaker_epoch),
                    "the breaker has changed on node {node}: {epoch:?}"
                );
            }
            Ok(Some(()))
        })
        .await
    }

    /// Repairs the service, and checks that it gets the messages that have waited through all faults.
    pub(super) async fn close_breaker(self, cluster: &ContainerCluster) -> anyhow::Result<()> {
        self.failing.set_behavior(Behavior::Healthy);
        call(cluster, 0, Method::POST, &format!("{BREAKER}/reset"), None).await?;

        delivered(&self.waiting, &self.failing).await.map(drop)
    }
}

/// The breaker's epoch on this node; `None` unless it is open.
async fn open_epoch(cluster: &ContainerCluster, node: usize) -> anyhow::Result<Option<u64>> {
    let breaker = read_replica(cluster, node, BREAKER).await?;
    Ok(breaker["epoch"].as_u64().filter(|_| breaker["state"] == "open"))
}

async fn read_replica(cluster: &ContainerCluster, node: usize, path: &str) -> anyhow::Result<Value> {
    call(cluster, node, Method::GET, &format!("{path}?consistency=stale"), None).await
}

async fn call(
    cluster: &ContainerCluster,
    node: usize,
    method: Method,
    path: &str,
    body: Option<&Value>,
) -> anyhow::Result<Value> {
    let url = format!("{}/api/v1/{path}", cluster.nodes.get(node).context("no such node")?.url());
    Ok(cluster.client.call(method, &url, None, body).await?.success()?.body)
}
