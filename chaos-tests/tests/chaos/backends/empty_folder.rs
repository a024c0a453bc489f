//! A node starts with an empty folder on a database that is in use, as a container without a volume does.

use std::time::Duration;

use anyhow::{Context, ensure};
use hub_chaos_tests::client::Client;
use hub_chaos_tests::cluster::{Cluster, READY_TIMEOUT};
use hub_chaos_tests::node::Node;
use hub_chaos_tests::receiver::Receiver;
use hub_chaos_tests::{scenario, shim, wait};
use hub_test_servers::{Kind, Namespace};
use hyper::Method;
use serde_json::{Value, json};

const COPIED_REVISION: &str = "SELECT revision FROM control_copy";

/// A cluster with a service, an access rule and a revocation, and with a message that waits for the service.
struct Shop {
    cluster: Cluster,
    receiver: Receiver,
    waiting: String,
    /// Its token is older than the revocation.
    leaked: Client,
}

fn refund() -> Value {
    json!({ "target_service": "billing", "message_type": "refund", "content": 1 })
}

impl Shop {
    async fn open(cluster: Cluster) -> anyhow::Result<Self> {
        let mut receiver = Receiver::start(Duration::ZERO).await?;
        cluster.register("billing", &receiver.url()).await?;
        receiver.close().await;

        let leaked = Client::new("leaked")?;
        let api = format!("{}/api/v1", cluster.urls()?.remove(0));
        let rule = json!({ "senders": [{ "service": "shop" }, { "service": "leaked" }] });
        cluster
            .client
            .call(Method::PUT, &format!("{api}/services/billing/access"), None, Some(&rule))
            .await?
            .success()?;
        cluster
            .client
            .post(&format!("{api}/revocations"), &json!({ "subject": "leaked" }))
            .await?
            .success()?;
        let sent = Client::new("shop")?.post(&format!("{api}/messages"), &refund()).await?.success()?;

        Ok(Self { cluster, receiver, waiting: sent.text("id")?.to_owned(), leaked })
    }

    /// Kills all nodes once the copy has their state. `copied` reads its revision.
    async fn kill(&mut self, copied: impl AsyncFn() -> anyhow::Result<String>) -> anyhow::Result<()> {
        wait::until("the state is copied", READY_TIMEOUT, async || {
            let applied = self.cluster.view(0).await?.groups.control.applied_index;
            Ok((copied().await?.parse::<u64>()? >= applied).then_some(()))
        })
        .await?;
        self.cluster.kill_all().await
    }

    fn first_node(&mut self) -> anyhow::Result<&mut Node> {
        self.cluster.nodes.first_mut().context("a node")
    }

    /// Starts the only node again, with an empty folder.
    async fn replace(&mut self) -> anyhow::Result<()> {
        let node = self.first_node()?;
        node.erase()?;
        ensure!(std::fs::read_dir(node.data())?.next().is_none(), "the folder is not empty");
        node.start(&[]).await
    }

    async fn verify(&mut self) -> anyhow::Result<()> {
        let url = format!("{}/api/v1/messages", self.cluster.urls()?.remove(0));
        let (rogue, shop) = (Client::new("rogue")?, Client::new("shop")?);
        for (caller, client, expected) in
            [("leaked", &self.leaked, 401), ("rogue", &rogue, 403), ("shop", &shop, 202)]
        {
            let response = wait::until("the node decides", READY_TIMEOUT, async || {
                Ok(Some(client.post(&url, &refund()).await?).filter(|response| response.status != 503))
            })
            .await?;
            ensure!(response.status == expected, "{caller} must get {expected}: {response:?}");
        }

        ensure!(self.receiver.arrived(&self.waiting) == 0, "the message did not wait");
        self.receiver.reopen().await?;
        wait::until("the waiting message arrives", READY_TIMEOUT, async || {
            Ok((self.receiver.arrived(&self.waiting) > 0).then_some(()))
        })
        .await
    }
}

#[test]
fn a_single_node_is_replaced_with_its_services_rules_revocations_and_messages() -> anyhow::Result<()> {
    scenario::run_concurrently("replaced", async |dir| {
        let database = Namespace::on_shared(Kind::Postgres).await?;
        let environment = [("DATABASE_URL", database.url().to_owned())];
        let mut shop = Shop::open(Cluster::start_with(dir, 1, &[], &environment).await?).await?;
        shop.kill(async || database.sql(COPIED_REVISION).await).await?;
        database.sql("UPDATE control_copy SET written_at = written_at - interval '10 s'").await?;

        shop.replace().await?;

        shop.verify().await
    })
}

mod extended {
    use hub_chaos_tests::servers::{ServerSet, Servers};
    use hub_chaos_tests::test_dir::TestDir;
    use hub_test_servers::Server;

    use super::*;

    /// Returns the log of a node with an empty folder, which must stop.
    async fn start_stray(dir: &TestDir, postgres: &Server) -> anyhow::Result<String> {
        let mut stray = Node::new(4, &shim::compile(dir.path())?, dir.path(), &[])?;
        stray.set_env("DATABASE_URL", &postgres.url());
        stray.launch(&[])?;

        let status = stray.wait_exit(READY_TIMEOUT).await?;
        let log = stray.log()?;
        let has_cures = ["HUB-2043", "--join", "--from-database"].iter().all(|word| log.contains(word));
        ensure!(status.code() == Some(3) && has_cures && !log.contains("node is up"), "{status}: {log}");
        Ok(log)
    }

    /// Without the lines in which `pg_dump` puts a random key.
    async fn dump(postgres: &Server) -> anyhow::Result<Vec<String>> {
        let dump = postgres.exec(&["pg_dump", "--username=message_hub"]).await?;
        Ok(dump.lines().filter(|line| !line.contains("restrict ")).map(str::to_owned).collect())
    }

    #[test]
    fn a_container_with_all_servers_is_replaced_twice_and_its_first_folder_is_refused() -> anyhow::Result<()>
    {
        scenario::run_concurrently("replaced-twice", async |dir| {
            let servers = Servers::launch(ServerSet::Everything).await?;
            let mut shop =
                Shop::open(Cluster::start_with(dir, 1, &[], &servers.environment()).await?).await?;
            let mut old = Node::new(2, &shim::compile(dir.path())?, dir.path(), &[])?;
            old.set_env("DATABASE_URL", &servers.postgres.url());

            shop.kill(async || servers.postgres.sql(COPIED_REVISION).await).await?;
            let data = shop.first_node()?.data();
            std::fs::rename(&data, old.data())?;
            std::fs::create_dir(&data)?;
            shop.replace().await?;

            // A restart of the server is no failover.
            shop.kill(async || servers.postgres.sql(COPIED_REVISION).await).await?;
            servers.postgres.stop().await?;
            tokio::try_join!(shop.replace(), servers.postgres.start())?;

            old.launch(&[])?;
            let has_stopped = !old.wait_exit(READY_TIMEOUT).await?.success();
            ensure!(has_stopped && old.log()?.contains("HUB-2039"), "{}", old.log()?);
            shop.verify().await
        })
    }

    #[test]
    fn a_stray_node_beside_a_restarting_cluster_stops_and_changes_nothing() -> anyhow::Result<()> {
        scenario::run_concurrently("stray", async |dir| {
            let postgres = Server::launch(Kind::Postgres).await?;
            let cluster = Cluster::start_with(dir, 3, &[], &[("DATABASE_URL", postgres.url())]).await?;
            let mut shop = Shop::open(cluster).await?;
            shop.kill(async || postgres.sql(COPIED_REVISION).await).await?;
            // A node that prepared the database would create this partition again.
            let day = postgres.sql("SELECT to_char(now() AT TIME ZONE 'UTC' + '5 days', 'YYYYMMDD')").await?;
            postgres.sql(&format!("DROP TABLE messages_{day}, attempts_{day}")).await?;
            let before = dump(&postgres).await?;

            let log = start_stray(dir, &postgres).await?;

            ensure!(log.contains("has 3 nodes"), "{log}");
            ensure!(dump(&postgres).await? == before, "the database has changed");
            shop.cluster.restart_all().await?;
            shop.verify().await
        })
    }

    #[test]
    fn a_single_node_is_not_replaced_after_a_failover() -> anyhow::Result<()> {
        scenario::run_concurrently("replaced-failover", async |dir| {
            let postgres =
                Server::launch_with(Kind::PostgresHa, &["-c", "synchronous_standby_names=standby"]).await?;
            let cluster = Cluster::start_with(dir, 1, &[], &[("DATABASE_URL", postgres.url())]).await?;
            Shop::open(cluster).await?.kill(async || postgres.sql(COPIED_REVISION).await).await?;
            postgres.exec(&["ha", "fail-over"]).await?;

            let log = start_stray(dir, &postgres).await?;

            ensure!(log.contains("so it may lack writes"), "{log}");
            Ok(())
        })
    }
}
