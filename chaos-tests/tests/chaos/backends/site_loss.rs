//! A site is lost under a shop's load, with all nodes and the primary. The hub is restored from the standby.

use std::collections::{BTreeMap, BTreeSet};
use std::process::Output;

use anyhow::{Context, ensure};
use futures::future::{try_join, try_join_all};
use hub_chaos_tests::client::{ApiResponse, Client, SECRET_KEY};
use hub_chaos_tests::cluster::{Cluster, READY_TIMEOUT, RestEndpoint as _};
use hub_chaos_tests::node::Node;
use hub_chaos_tests::test_dir::TestDir;
use hub_chaos_tests::{program, scenario, shim, sizes, wait};
use hub_test_servers::{Kind, Server};
use hyper::Method;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::process::Command;

const CUSTOMERS: usize = 6;
/// The site is lost once so many orders are shipped.
const SHIPPED_BEFORE: usize = 30;

/// The API of one node.
#[derive(Clone)]
struct Api {
    client: Client,
    url: String,
}

impl Api {
    fn new(client: &Client, node: &Node) -> anyhow::Result<Self> {
        Ok(Self { client: client.clone(), url: format!("{}/api/v1", node.rest_url()?) })
    }

    async fn call(&self, method: Method, path: &str, body: Option<Value>) -> anyhow::Result<ApiResponse> {
        self.client.call(method, &format!("{}{path}", self.url), None, body.as_ref()).await
    }

    async fn get(&self, path: &str) -> anyhow::Result<Value> {
        Ok(self.call(Method::GET, path, None).await?.success()?.body)
    }

    async fn post(&self, path: &str, body: Value) -> anyhow::Result<Value> {
        Ok(self.call(Method::POST, path, Some(body)).await?.success()?.body)
    }

    /// Repeats a call until it succeeds, as the SDKs do.
    async fn insist(&self, path: &str, key: Option<&str>, body: Value) -> anyhow::Result<Value> {
        wait::until(path, READY_TIMEOUT, async || {
            let response =
                self.client.call(Method::POST, &format!("{}{path}", self.url), key, Some(&body)).await?;
            Ok(Some(response.success()?.body))
        })
        .await
    }
}

/// What the shop's services have done, and what its customers were told.
#[derive(Default)]
struct Books {
    /// How many orders were begun.
    orders: u64,
    /// The messages that have charged each order. A participant recognises a repeat by its id.
    charges: BTreeMap<u64, BTreeSet<String>>,
    shipped: BTreeSet<u64>,
    /// The sagas whose approval was acknowledged.
    approved: BTreeSet<String>,
}

async fn start_checkout(api: &Api, order: u64) -> anyhow::Result<String> {
    let action = |kind: &str| json!({ "message_type": kind, "content": order });
    let saga = json!({
        "sender_service": "shop",
        "steps": [
            { "name": "pay", "target_service": "work", "action": action("charge"), "compensation": action("refund") },
            { "name": "approve", "wait": { "timeout_seconds": 3_600 } },
            { "name": "ship", "target_service": "work", "action": action("ship"), "pivot": true },
        ],
    });
    let saga = api.insist("/sagas", Some(&format!("order-{order}")), saga).await?;
    Ok(saga["id"].as_str().context("a saga has an id")?.to_owned())
}

async fn approve(api: &Api, saga: String, books: &Mutex<Books>) -> anyhow::Result<()> {
    api.insist(&format!("/sagas/{saga}/signal"), None, json!({ "step": "approve" })).await?;
    books.lock().approved.insert(saga);
    Ok(())
}

/// Every fifth order goes on waiting for its approval.
async fn place_orders(api: &Api, books: &Mutex<Books>) -> anyhow::Result<()> {
    loop {
        let order = {
            let mut books = books.lock();
            books.orders += 1;
            books.orders
        };
        let saga = start_checkout(api, order).await?;
        if order % 5 != 0 {
            approve(api, saga, books).await?;
        }
    }
}

async fn work(api: &Api, books: &Mutex<Books>) -> anyhow::Result<()> {
    loop {
        let receive = json!({ "max": 20, "lease_seconds": 5, "wait_seconds": 1 });
        let received = api.insist("/services/work/receive", None, receive).await?;
        let messages = received["messages"].as_array().context("messages")?;

        for message in messages {
            let order = message["content"].as_u64().context("an order")?;
            let id = message["id"].as_str().context("an id")?.to_owned();
            match message["message_type"].as_str() {
                Some("charge") => books.lock().charges.entry(order).or_default().insert(id),
                Some("ship") => books.lock().shipped.insert(order),
                other => anyhow::bail!("order {order} got {other:?}"),
            };
        }
        if !messages.is_empty() {
            let ids: Vec<_> = messages.iter().map(|message| &message["id"]).collect();
            api.insist("/messages/ack", None, json!({ "ids": ids })).await?;
        }
    }
}

async fn configure(api: &Api) -> anyhow::Result<()> {
    for name in ["work", "mail"] {
        api.post("/services/register", json!({ "name": name, "delivery": { "mode": "pull" } })).await?;
    }
    for path in ["/topics/orders", "/topics/orders/subscriptions/mail"] {
        api.call(Method::PUT, path, None).await?.success()?;
    }

    let message =
        json!({ "sender_service": "shop", "target_service": "mail", "message_type": "digest", "content": 1 });
    let schedule = json!({ "every_seconds": 3_600, "message": message });
    api.call(Method::PUT, "/schedules/digest", Some(schedule)).await?.success().map(drop)
}

async fn restore_from_database(postgres: &Server, node: &Node) -> anyhow::Result<Output> {
    let mut command = Command::new(program::message_hub()?);
    command.args(["backup", "restore", "--from-database", "--no-lost-writes", "--data"]).arg(node.data());
    Ok(command.env_clear().env("DATABASE_URL", postgres.url()).env("SECRET_KEY", SECRET_KEY).output().await?)
}

async fn expect_refusal(postgres: &Server, node: &Node, cause: &str) -> anyhow::Result<()> {
    let output = restore_from_database(postgres, node).await?;
    let text = String::from_utf8_lossy(&output.stderr);
    ensure!(!output.status.success() && text.contains("HUB-2040") && text.contains(cause), "{text}");
    Ok(())
}

/// Kills all nodes while customers and workers are at work.
async fn lose_nodes_under_load(cluster: &mut Cluster, books: &Mutex<Books>) -> anyhow::Result<()> {
    let apis: Vec<_> =
        cluster.nodes.iter().map(|node| Api::new(&cluster.client, node)).collect::<Result<_, _>>()?;
    let customers = try_join_all(apis.iter().cycle().take(CUSTOMERS).map(|api| place_orders(api, books)));
    let workers = try_join_all(apis.iter().map(|api| work(api, books)));

    let loss = async {
        let is_busy = async || Ok((books.lock().shipped.len() >= SHIPPED_BEFORE).then_some(()));
        wait::until("orders are shipped", READY_TIMEOUT, is_busy).await?;
        cluster.kill_all().await
    };
    tokio::select! {
        failed = try_join(customers, workers) => failed.map(drop),
        lost = loss => lost,
    }
}

/// Repeats every order, as customers without a response do.
async fn finish_orders(api: &Api, books: &Mutex<Books>) -> anyhow::Result<()> {
    let orders = books.lock().orders;
    ensure!((books.lock().shipped.len() as u64) < orders, "no order was open when the site was lost");

    for order in 1..=orders {
        let id = start_checkout(api, order).await?;

        // An approval that was acknowledged is not given again.
        if !books.lock().approved.contains(&id) {
            approve(api, id, books).await?;
        }
    }

    let is_done = async || Ok((books.lock().shipped.len() as u64 == orders).then_some(()));
    tokio::select! {
        failed = work(api, books) => failed,
        done = wait::until("all orders are shipped", READY_TIMEOUT, is_done) => done,
    }
}

async fn lose_site(dir: &TestDir) -> anyhow::Result<()> {
    let postgres =
        Server::launch_with(Kind::PostgresHa, &["-c", "synchronous_standby_names=standby"]).await?;
    let settings = [sizes::current().calm_profile];
    let mut old = Cluster::start_with(dir, 3, &settings, &[("DATABASE_URL", postgres.url())]).await?;
    configure(&Api::new(&old.client, &old.nodes[0])?).await?;

    let mut node = Node::new(4, &shim::compile(dir.path())?, dir.path(), &settings)?;
    node.set_env("DATABASE_URL", &postgres.url());
    let books = Mutex::default();
    lose_nodes_under_load(&mut old, &books).await?;

    postgres.exec(&["ha", "use-standby"]).await?;
    wait::until("the pooler leads to the standby", READY_TIMEOUT, async || {
        expect_refusal(&postgres, &node, "standby").await.map(Some)
    })
    .await?;
    postgres.exec(&["ha", "fail-over"]).await?;

    // Somebody starts a node before the restore.
    node.launch(&[])?;
    ensure!(
        !node.wait_exit(READY_TIMEOUT).await?.success() && node.log()?.contains("HUB-2043"),
        "{}",
        node.log()?
    );

    wait::until("the restore succeeds", READY_TIMEOUT, async || {
        let output = restore_from_database(&postgres, &node).await?;
        ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        Ok(Some(()))
    })
    .await?;

    node.start(&[]).await?;
    let api = Api::new(&old.client, &node)?;
    wait::until("the cluster is resumed", READY_TIMEOUT, async || {
        api.call(Method::POST, "/cluster/resume", None).await?.success().map(Some)
    })
    .await?;
    ensure!(api.get("/topics/orders").await?["subscriptions"][0]["service"] == "mail");
    api.get("/schedules/digest").await?;

    // The old nodes come back with a quorum, and with sagas that they think are running.
    for returned in &mut old.nodes {
        returned.launch(&[])?;
    }
    for returned in &mut old.nodes {
        ensure!(!returned.wait_exit(READY_TIMEOUT).await?.success());
        ensure!(returned.log()?.contains("HUB-2039"), "{}", returned.log()?);
    }

    finish_orders(&api, &books).await?;
    let books = books.into_inner();
    ensure!(books.charges.len() as u64 == books.orders, "an order was shipped without a charge");
    let twice: Vec<_> = books.charges.iter().filter(|(_, messages)| messages.len() > 1).collect();
    ensure!(twice.is_empty(), "charged twice: {twice:?}");
    let overview = api.get("/overview").await?.to_string();
    ensure!(!overview.contains("data_loss") && !overview.contains("control_copy"), "{overview}");

    old.nodes[0].launch(&["--rejoin", "--join", node.raft_addr()?])?;
    wait::until("an old node has joined", READY_TIMEOUT, async || {
        Ok((api.get("/cluster").await?["nodes"].as_array().map(Vec::len) == Some(2)).then_some(()))
    })
    .await
}

mod extended {
    use super::*;

    #[test]
    fn after_the_loss_of_a_site_its_standby_brings_the_hub_back_and_nobody_is_charged_twice()
    -> anyhow::Result<()> {
        scenario::run_concurrently("site-loss", async |dir| Box::pin(lose_site(dir)).await)
    }
}
