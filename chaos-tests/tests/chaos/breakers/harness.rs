//! Three nodes, a target that fails, another target that stays healthy, and a load on both.

use std::collections::HashMap;
use std::io::{self, Write};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use futures::future::try_join_all;
use hub_chaos_tests::client::ApiResponse;
use hub_chaos_tests::cluster::Cluster;
use hub_chaos_tests::ledger::{Expectation, Ledger, LedgerReport};
use hub_chaos_tests::load::Load;
use hub_chaos_tests::receiver::Receiver;
use hub_chaos_tests::servers::{Backends, ServerSet};
use hub_chaos_tests::support::DELIVERY_TIMEOUT;
use hub_chaos_tests::test_dir::TestDir;
use hub_chaos_tests::{sizes, wait};
use hyper::Method;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::view::{Breaker, Events, Message};

pub(super) const FAILING: &str = "sick";
/// The other target.
pub(super) const HEALTHY: &str = "well";
/// Time limit until a breaker is in the expected state.
pub(super) const TRANSITION_TIMEOUT: Duration = Duration::from_secs(90);

/// Senders, and how long each pauses before a message.
const LOAD: (usize, Duration) = (6, Duration::from_millis(200));

/// Where messages are stored. With PostgreSQL every node delivers, otherwise only one of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Store {
    Embedded,
    Postgres,
    /// PostgreSQL with RabbitMQ, from which nodes fetch messages in advance.
    PostgresAndRabbitMq,
}

/// The cluster, its targets and the load.
pub(super) struct Harness {
    pub(super) cluster: Cluster,
    /// `None` if the nodes store the messages.
    servers: Option<Backends>,
    pub(super) failing: Receiver,
    pub(super) healthy: Receiver,
    pub(super) ledger: Arc<Ledger>,
    load: Option<Load>,
}

impl Harness {
    /// Starts three nodes and two healthy targets, which all nodes know.
    pub(super) async fn start(dir: &TestDir, store: Store) -> anyhow::Result<Self> {
        Box::pin(Self::launch(dir, store, Receiver::start(Duration::ZERO).await?, &[])).await
    }

    /// The same, for a test in which no node fails.
    pub(super) async fn start_stable(dir: &TestDir, store: Store) -> anyhow::Result<Self> {
        let settings = [sizes::current().calm_profile];
        Box::pin(Self::launch(dir, store, Receiver::start(Duration::ZERO).await?, &settings)).await
    }

    /// Like [`Self::start`], with this receiver as the target that fails, and these settings.
    pub(super) async fn launch(
        dir: &TestDir,
        store: Store,
        failing: Receiver,
        settings: &[&str],
    ) -> anyhow::Result<Self> {
        let servers = match store {
            Store::Embedded => None,
            Store::Postgres => Some(Backends::find(ServerSet::Postgres).await?),
            Store::PostgresAndRabbitMq => Some(Backends::find(ServerSet::Everything).await?),
        };
        let environment = servers.as_ref().map(Backends::environment).unwrap_or_default();
        let cluster = Cluster::start_with(dir, 3, settings, &environment).await?;
        let healthy = Receiver::start(Duration::ZERO).await?;
        let ledger = Arc::new(Ledger::default());
        let harness = Self { cluster, servers, failing, healthy, ledger, load: None };
        harness.register(FAILING, &harness.failing.url()).await?;
        harness.register(HEALTHY, &harness.healthy.url()).await?;
        for node in harness.nodes() {
            wait::until("both are known", TRANSITION_TIMEOUT, async || {
                harness.breaker(node, FAILING).await?;
                harness.breaker(node, HEALTHY).await?;
                Ok(Some(()))
            })
            .await?;
        }
        Ok(harness)
    }

    /// Registers a service with a short timeout, and with a breaker that soon tries again.
    async fn register(&self, name: &str, url: &str) -> anyhow::Result<()> {
        let body = json!({
            "name": name,
            "instances": [{ "url": url }],
            "delivery": { "mode": "push", "timeout_ms": 1_000, "max_concurrency": 64 },
            "retry": { "base_ms": 200, "cap_ms": 1_000, "max_retries": 100 },
            "health_check": { "kind": "none" },
        });
        self.call(0, Method::POST, "services/register", Some(&body)).await?.success()?;
        let settings = json!({ "reset_timeout_s": 1, "max_open_s": 1 });
        let path = format!("circuit-breakers/{name}/config");
        self.call(0, Method::PUT, &path, Some(&settings)).await?.success().map(drop)
    }

    pub(super) fn nodes(&self) -> std::ops::Range<usize> {
        0..self.cluster.nodes.len()
    }

    /// Base URL of a node.
    pub(super) fn url(&self, node: usize) -> anyhow::Result<&str> {
        Ok(self.cluster.nodes.get(node).context("no such node")?.url()?.trim_end_matches('/'))
    }

    /// One call to a node.
    pub(super) async fn call(
        &self,
        node: usize,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> anyhow::Result<ApiResponse> {
        let url = format!("{}/api/v1/{path}", self.url(node)?);
        self.cluster.client.call(method, &url, None, body).await
    }

    async fn get<T: DeserializeOwned>(&self, node: usize, path: &str) -> anyhow::Result<T> {
        let response = self.call(node, Method::GET, path, None).await?.success()?;
        serde_json::from_value(response.body.clone()).with_context(|| format!("{path}: {response:?}"))
    }

    /// A breaker, as this node sees it.
    pub(super) async fn breaker(&self, node: usize, service: &str) -> anyhow::Result<Breaker> {
        self.get(node, &format!("circuit-breakers/{service}?consistency=stale")).await
    }

    /// The events of a breaker, as this node sees them.
    pub(super) async fn events(&self, node: usize, service: &str) -> anyhow::Result<Events> {
        self.get(node, &format!("circuit-breakers/{service}/events?consistency=stale")).await
    }

    /// A message, as this node shows it.
    pub(super) async fn message(&self, node: usize, id: &str) -> anyhow::Result<Message> {
        self.get(node, &format!("messages/{id}")).await
    }

    /// Waits until `holds` is true for the breaker of the failing target on each of these nodes. Returns
    /// their views.
    pub(super) async fn wait_for_breaker(
        &self,
        nodes: impl Iterator<Item = usize> + Clone,
        what: &str,
        holds: impl Fn(&Breaker) -> bool,
    ) -> anyhow::Result<Vec<Breaker>> {
        wait::until(what, TRANSITION_TIMEOUT, async || {
            let mut views = Vec::new();
            for node in nodes.clone() {
                let view = self.breaker(node, FAILING).await?;
                anyhow::ensure!(holds(&view), "node {node}: {view:?}");
                views.push(view);
            }
            Ok(Some(views))
        })
        .await
    }

    /// Waits until `holds` is true for the events of the failing target's breaker.
    pub(super) async fn wait_for_events(
        &self,
        node: usize,
        what: &str,
        holds: impl Fn(&Events) -> bool,
    ) -> anyhow::Result<Events> {
        wait::until(what, TRANSITION_TIMEOUT, async || {
            let events = self.events(node, FAILING).await?;
            anyhow::ensure!(holds(&events), "{:?}", events.items.iter().take(10).collect::<Vec<_>>());
            Ok(Some(events))
        })
        .await
    }

    /// Starts the load on both targets, through these nodes.
    pub(super) fn start_load(&mut self, nodes: impl Iterator<Item = usize>) -> anyhow::Result<()> {
        let urls = self.cluster.urls()?;
        let urls = nodes.filter_map(|node| urls.get(node).cloned()).collect();
        self.load = Some(Load::paced(&self.cluster.client, urls, &[FAILING, HEALTHY], LOAD, &self.ledger));
        Ok(())
    }

    /// Ends the load; every sender gets its last answer.
    pub(super) async fn stop_load(&mut self) {
        if let Some(load) = self.load.take() {
            load.finish().await;
        }
    }

    /// Sends one message through this node, and returns its id. Tries again if the node refuses it because
    /// its database is busy.
    pub(super) async fn post(&self, node: usize, target: &str) -> anyhow::Result<String> {
        let body = json!({ "target_service": target, "message_type": "chaos.breaker", "content": node });
        let response = wait::until("a message is accepted", TRANSITION_TIMEOUT, async || {
            match self.call(node, Method::POST, "messages", Some(&body)).await {
                Ok(response) if response.status == 503 => Err(anyhow::anyhow!("{response:?}")),
                other => Ok(Some(other)),
            }
        })
        .await??
        .success()?;
        let id = response.text("id")?.to_owned();
        self.ledger.set_expectation(&id, Expectation::Arrives);
        Ok(id)
    }

    /// Sends messages through these nodes, `each` of them at every node, all at once. Returns their ids.
    pub(super) async fn post_many(
        &self,
        nodes: impl Iterator<Item = usize>,
        target: &str,
        each: usize,
    ) -> anyhow::Result<Vec<String>> {
        let posts = nodes.flat_map(|node| (0..each).map(move |_| self.post(node, target)));
        try_join_all(posts).await
    }

    /// Waits until this many seconds have passed for the hub: until it delivers a message that was due then.
    pub(super) async fn wait_hub_seconds(&self, seconds: u64) -> anyhow::Result<()> {
        let body = json!({
            "target_service": HEALTHY, "message_type": "chaos.later", "content": 1, "delay_seconds": seconds,
        });
        let response = self.call(0, Method::POST, "messages", Some(&body)).await?.success()?;
        let id = response.text("id")?.to_owned();
        self.ledger.set_expectation(&id, Expectation::Arrives);
        let limit = TRANSITION_TIMEOUT + Duration::from_secs(seconds);
        wait::until("time passes", limit, async || Ok((self.healthy.accepted(&id) > 0).then_some(()))).await
    }

    /// Cancels a message, as soon as no attempt is under way.
    pub(super) async fn cancel(&self, id: &str) -> anyhow::Result<()> {
        wait::until("it is cancelled", TRANSITION_TIMEOUT, async || {
            self.call(0, Method::DELETE, &format!("messages/{id}"), None).await?.success().map(Some)
        })
        .await?;
        self.ledger.set_expectation(id, Expectation::Either);
        Ok(())
    }

    /// Waits until this receiver has accepted all of these messages.
    pub(super) async fn wait_for_accepted(&self, receiver: &Receiver, ids: &[String]) -> anyhow::Result<()> {
        wait::until("all of them are taken", TRANSITION_TIMEOUT, async || {
            let missing = ids.iter().filter(|id| receiver.accepted(id) == 0).count();
            anyhow::ensure!(missing == 0, "{missing} of {} are not", ids.len());
            Ok(Some(()))
        })
        .await
    }

    /// Checks that everything promised has arrived, that nothing cancelled has, and that no node has ended or
    /// panicked. Prints the balance.
    pub(super) async fn verify(&mut self) -> anyhow::Result<LedgerReport> {
        self.stop_load().await;
        self.ledger.check_no_unexpected()?;
        let balance = wait::until("everything due is taken", DELIVERY_TIMEOUT, async || {
            let balance = self.ledger.report(&[&self.failing, &self.healthy]);
            let missing = balance.missing.len();
            let example = balance.missing.first().cloned();
            anyhow::ensure!(missing == 0, "{missing} of {} are not, for example {example:?}", balance.due);
            Ok(Some(balance))
        })
        .await?;
        anyhow::ensure!(balance.violated.is_empty(), "arrived although cancelled: {:?}", balance.violated);
        for node in &mut self.cluster.nodes {
            anyhow::ensure!(node.is_running()?, "node {} has ended", node.number());
            anyhow::ensure!(!node.log()?.contains("panicked"), "node {} has panicked", node.number());
        }
        let twice =
            |receiver: &Receiver| receiver.all_accepted().values().filter(|times| **times > 1).count();
        let twice = twice(&self.failing) + twice(&self.healthy);
        print_line(format!("{} accepted, 0 lost, {twice} taken more than once", balance.accepted))?;
        Ok(balance)
    }

    /// A metric of this node, summed over its labels.
    pub(super) async fn metric(&self, node: usize, name: &str) -> anyhow::Result<f64> {
        let response = self.cluster.client.get(&format!("{}/metrics", self.url(node)?)).await?.success()?;
        let text = response.body.as_str().context("metrics are text")?;
        let lines = text.lines().filter(|line| line.starts_with(name));
        Ok(lines.filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok()).sum())
    }

    /// Runs a query in the store.
    pub(super) async fn sql(&self, sql: &str) -> anyhow::Result<String> {
        self.servers.as_ref().context("a test with PostgreSQL")?.sql(sql).await
    }

    /// How many markers the leaders have written to the database; none with the built-in store.
    pub(super) async fn markers(&self) -> anyhow::Result<u64> {
        let Some(servers) = &self.servers else { return Ok(0) };
        Ok(servers.sql("SELECT coalesce(sum(sequence), 0) FROM markers").await?.trim().parse()?)
    }

    /// The index of each node, by its id.
    pub(super) async fn node_indexes(&self) -> anyhow::Result<HashMap<u64, usize>> {
        let mut indexes = HashMap::new();
        for node in self.nodes() {
            indexes.insert(self.cluster.view(node).await?.node_id, node);
        }
        Ok(indexes)
    }
}

/// Prints a line to the test's output.
pub(super) fn print_line(line: impl AsRef<str>) -> anyhow::Result<()> {
    Ok(writeln!(io::stdout().lock(), "{}", line.as_ref())?)
}
