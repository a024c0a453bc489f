//! Three nodes, a target that fails, another target that stays healthy, and a load on both.

use std::collections::HashMap;
use std::io::{self, Write};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use futures::future::try_join_all;
use hub_chaos_tests::client::Answer;
use hub_chaos_tests::cluster::Cluster;
use hub_chaos_tests::folder::Folder;
use hub_chaos_tests::ledger::{Balance, Ledger, Promise};
use hub_chaos_tests::load::Load;
use hub_chaos_tests::receiver::Receiver;
use hub_chaos_tests::servers::{Backends, Mix};
use hub_chaos_tests::{sizes, wait};
use hyper::Method;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::view::{Breaker, Events, Message};
use crate::support::DELIVERED;

/// The target that fails.
pub(super) const SICK: &str = "sick";
/// The other target.
pub(super) const WELL: &str = "well";
/// Time limit until a breaker is in the expected state.
pub(super) const MOVED: Duration = Duration::from_secs(90);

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
pub(super) struct Arena {
    pub(super) cluster: Cluster,
    /// `None` if the nodes store the messages.
    servers: Option<Backends>,
    pub(super) sick: Receiver,
    pub(super) well: Receiver,
    pub(super) ledger: Arc<Ledger>,
    load: Option<Load>,
}

impl Arena {
    /// Starts three nodes and two healthy targets, which all nodes know.
    pub(super) async fn start(folder: &Folder, store: Store) -> anyhow::Result<Self> {
        Box::pin(Self::launch(folder, store, Receiver::start(Duration::ZERO).await?, &[])).await
    }

    /// The same, for a test in which no node fails.
    pub(super) async fn calm(folder: &Folder, store: Store) -> anyhow::Result<Self> {
        let settings = [sizes::of_this_run().calm_profile];
        Box::pin(Self::launch(folder, store, Receiver::start(Duration::ZERO).await?, &settings)).await
    }

    /// Like [`Self::start`], with this receiver as the target that fails, and these settings.
    pub(super) async fn launch(
        folder: &Folder,
        store: Store,
        sick: Receiver,
        settings: &[&str],
    ) -> anyhow::Result<Self> {
        let servers = match store {
            Store::Embedded => None,
            Store::Postgres => Some(Backends::find(Mix::Postgres).await?),
            Store::PostgresAndRabbitMq => Some(Backends::find(Mix::Everything).await?),
        };
        let environment = servers.as_ref().map(Backends::environment).unwrap_or_default();
        let cluster = Cluster::start_with(folder, 3, settings, &environment).await?;
        let well = Receiver::start(Duration::ZERO).await?;
        let ledger = Arc::new(Ledger::default());
        let arena = Self { cluster, servers, sick, well, ledger, load: None };
        arena.register(SICK, &arena.sick.url()).await?;
        arena.register(WELL, &arena.well.url()).await?;
        for node in arena.nodes() {
            wait::until("both are known", MOVED, async || {
                arena.breaker(node, SICK).await?;
                arena.breaker(node, WELL).await?;
                Ok(Some(()))
            })
            .await?;
        }
        Ok(arena)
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
    ) -> anyhow::Result<Answer> {
        let url = format!("{}/api/v1/{path}", self.url(node)?);
        self.cluster.client.call(method, &url, None, body).await
    }

    async fn get<T: DeserializeOwned>(&self, node: usize, path: &str) -> anyhow::Result<T> {
        let answer = self.call(node, Method::GET, path, None).await?.success()?;
        serde_json::from_value(answer.body.clone()).with_context(|| format!("{path}: {answer:?}"))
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

    /// Waits until `holds` is true for the breaker of the sick target on each of these nodes. Returns their views.
    pub(super) async fn until(
        &self,
        nodes: impl Iterator<Item = usize> + Clone,
        what: &str,
        holds: impl Fn(&Breaker) -> bool,
    ) -> anyhow::Result<Vec<Breaker>> {
        wait::until(what, MOVED, async || {
            let mut views = Vec::new();
            for node in nodes.clone() {
                let view = self.breaker(node, SICK).await?;
                anyhow::ensure!(holds(&view), "node {node}: {view:?}");
                views.push(view);
            }
            Ok(Some(views))
        })
        .await
    }

    /// Waits until `holds` is true for the events of the sick target's breaker.
    pub(super) async fn happened(
        &self,
        node: usize,
        what: &str,
        holds: impl Fn(&Events) -> bool,
    ) -> anyhow::Result<Events> {
        wait::until(what, MOVED, async || {
            let events = self.events(node, SICK).await?;
            anyhow::ensure!(holds(&events), "{:?}", events.items.iter().take(10).collect::<Vec<_>>());
            Ok(Some(events))
        })
        .await
    }

    /// Starts the load on both targets, through these nodes.
    pub(super) fn send(&mut self, nodes: impl Iterator<Item = usize>) -> anyhow::Result<()> {
        let urls = self.cluster.urls()?;
        let urls = nodes.filter_map(|node| urls.get(node).cloned()).collect();
        self.load = Some(Load::paced(&self.cluster.client, urls, &[SICK, WELL], LOAD, &self.ledger));
        Ok(())
    }

    /// Ends the load; every sender gets its last answer.
    pub(super) async fn rest(&mut self) {
        if let Some(load) = self.load.take() {
            load.finish().await;
        }
    }

    /// Sends one message through this node, and returns its id. Tries again if the node refuses it because its database is busy.
    pub(super) async fn post(&self, node: usize, target: &str) -> anyhow::Result<String> {
        let body = json!({ "target_service": target, "message_type": "chaos.breaker", "content": node });
        let answer = wait::until("a message is accepted", MOVED, async || {
            match self.call(node, Method::POST, "messages", Some(&body)).await {
                Ok(answer) if answer.status == 503 => Err(anyhow::anyhow!("{answer:?}")),
                other => Ok(Some(other)),
            }
        })
        .await??
        .success()?;
        let id = answer.text("id")?.to_owned();
        self.ledger.promise(&id, Promise::Arrives);
        Ok(id)
    }

    /// Sends messages through these nodes, `each` of them at every node, all at once. Returns their ids.
    pub(super) async fn posts(
        &self,
        nodes: impl Iterator<Item = usize>,
        target: &str,
        each: usize,
    ) -> anyhow::Result<Vec<String>> {
        let posts = nodes.flat_map(|node| (0..each).map(move |_| self.post(node, target)));
        try_join_all(posts).await
    }

    /// Waits until this many seconds have passed for the hub: until it delivers a message that was due then.
    pub(super) async fn passes(&self, seconds: u64) -> anyhow::Result<()> {
        let body = json!({
            "target_service": WELL, "message_type": "chaos.later", "content": 1, "delay_seconds": seconds,
        });
        let answer = self.call(0, Method::POST, "messages", Some(&body)).await?.success()?;
        let id = answer.text("id")?.to_owned();
        self.ledger.promise(&id, Promise::Arrives);
        let limit = MOVED + Duration::from_secs(seconds);
        wait::until("time passes", limit, async || Ok((self.well.taken(&id) > 0).then_some(()))).await
    }

    /// Cancels a message, as soon as no attempt is under way.
    pub(super) async fn withdraw(&self, id: &str) -> anyhow::Result<()> {
        wait::until("it is cancelled", MOVED, async || {
            self.call(0, Method::DELETE, &format!("messages/{id}"), None).await?.success().map(Some)
        })
        .await?;
        self.ledger.promise(id, Promise::Either);
        Ok(())
    }

    /// Waits until this receiver has accepted all of these messages.
    pub(super) async fn taken(&self, receiver: &Receiver, ids: &[String]) -> anyhow::Result<()> {
        wait::until("all of them are taken", MOVED, async || {
            let missing = ids.iter().filter(|id| receiver.taken(id) == 0).count();
            anyhow::ensure!(missing == 0, "{missing} of {} are not", ids.len());
            Ok(Some(()))
        })
        .await
    }

    /// Checks that everything promised has arrived, that nothing cancelled has, and that no node has ended or panicked. Prints
    /// the balance.
    pub(super) async fn close_books(&mut self) -> anyhow::Result<Balance> {
        self.rest().await;
        self.ledger.as_expected()?;
        let balance = wait::until("everything due is taken", DELIVERED, async || {
            let balance = self.ledger.balance(&[&self.sick, &self.well]);
            let missing = balance.missing.len();
            let example = balance.missing.first().cloned();
            anyhow::ensure!(missing == 0, "{missing} of {} are not, for example {example:?}", balance.due);
            Ok(Some(balance))
        })
        .await?;
        anyhow::ensure!(balance.broken.is_empty(), "arrived although cancelled: {:?}", balance.broken);
        for node in &mut self.cluster.nodes {
            anyhow::ensure!(node.runs()?, "node {} has ended", node.number());
            anyhow::ensure!(!node.log()?.contains("panicked"), "node {} has panicked", node.number());
        }
        let twice = |receiver: &Receiver| receiver.all_taken().values().filter(|times| **times > 1).count();
        let twice = twice(&self.sick) + twice(&self.well);
        say(format!("{} accepted, 0 lost, {twice} taken more than once", balance.accepted))?;
        Ok(balance)
    }

    /// A metric of this node, summed over its labels.
    pub(super) async fn metric(&self, node: usize, name: &str) -> anyhow::Result<f64> {
        let answer = self.cluster.client.get(&format!("{}/metrics", self.url(node)?)).await?.success()?;
        let text = answer.body.as_str().context("metrics are text")?;
        let lines = text.lines().filter(|line| line.starts_with(name));
        Ok(lines.filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok()).sum())
    }

    /// Runs a query in the store.
    pub(super) async fn sql(&self, sql: &str) -> anyhow::Result<String> {
        self.servers.as_ref().context("a test with PostgreSQL")?.sql(sql).await
    }

    /// The index of each node, by its id.
    pub(super) async fn places(&self) -> anyhow::Result<HashMap<u64, usize>> {
        let mut places = HashMap::new();
        for node in self.nodes() {
            places.insert(self.cluster.view(node).await?.node_id, node);
        }
        Ok(places)
    }
}

/// Prints a line to the test's output.
pub(super) fn say(line: impl AsRef<str>) -> anyhow::Result<()> {
    Ok(writeln!(io::stdout().lock(), "{}", line.as_ref())?)
}
