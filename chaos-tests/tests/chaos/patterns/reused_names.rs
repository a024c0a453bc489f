//! A service and a topic swap their kinds while one node is away. Alone with PostgreSQL, that node still
//! accepts messages for them.

use hub_chaos_tests::cluster::Cluster;
use hub_chaos_tests::support::DELIVERY_TIMEOUT;
use hub_chaos_tests::{scenario, wait};
use hub_test_servers::{Kind, Server};
use hyper::Method;
use serde_json::{Value, json};

use super::api::{Api, message_path};

mod extended {
    use super::*;

    #[test]
    fn what_a_cut_off_node_accepts_does_not_reach_the_next_owner_of_the_name() -> anyhow::Result<()> {
        scenario::run_concurrently("reused-names", async |dir| {
            let postgres = Server::launch(Kind::Postgres).await?;
            let mut cluster = Cluster::start_with(dir, 3, &[], &[("DATABASE_URL", postgres.url())]).await?;
            let (stale, current) = (Api::at(&cluster, 0)?, Api::at(&cluster, 1)?);
            stale.register_pull("billing").await?;
            stale.put("/topics/orders").await?;
            stale.get("/topics/orders").await?;

            cluster.nodes[0].stop().await?;
            swap_kinds(&current).await?;
            cluster.kill(1).await?;
            cluster.kill(2).await?;

            cluster.restart(0).await?;
            let charge = send(&stale, "billing").await?;
            let publication = send(&stale, "orders").await?;
            cluster.kill(0).await?;
            cluster.restart_all().await?;

            // A fresh read makes sure that this node has caught up.
            current.get("/topics/billing").await?;
            let event = send(&current, "billing").await?;
            let order = send(&current, "orders").await?;

            let (published, pulled) =
                (receive_all(&current, "audit").await?, receive_all(&current, "orders").await?);
            anyhow::ensure!(published.len() == 1 && pulled.len() == 1, "diverted: {published:?}, {pulled:?}");
            anyhow::ensure!(
                message_path(&pulled[0])? == order && current.get(&event).await?["status"] == "delivered"
            );

            expect_dead_letter(&current, &charge, "a topic has that name now").await?;
            expect_dead_letter(&current, &publication, "a service has that name now").await
        })
    }
}

async fn swap_kinds(api: &Api) -> anyhow::Result<()> {
    for path in ["/services/billing", "/topics/orders"] {
        api.call(Method::DELETE, path, None).await?.success()?;
    }

    api.register_pull("orders").await?;
    api.register_pull("audit").await?;
    api.put("/topics/billing").await?;
    api.put("/topics/billing/subscriptions/audit").await
}

/// Returns the path of the message.
async fn send(api: &Api, target: &str) -> anyhow::Result<String> {
    let message = json!({ "target_service": target, "message_type": "t", "content": 1 });
    message_path(&api.post("/messages", &message).await?.body)
}

/// Waits for a first message, and receives until no more come.
async fn receive_all(api: &Api, service: &str) -> anyhow::Result<Vec<Value>> {
    let mut received = Vec::new();
    wait::until("a message arrives", DELIVERY_TIMEOUT, async || {
        let more = api.receive(service, 300).await?;
        let is_complete = more.is_empty() && !received.is_empty();
        received.extend(more);
        Ok(is_complete.then_some(()))
    })
    .await?;
    Ok(received)
}

async fn expect_dead_letter(api: &Api, path: &str, error: &str) -> anyhow::Result<()> {
    let message = wait::until("the message is a dead letter", DELIVERY_TIMEOUT, async || {
        Ok(Some(api.get(path).await?).filter(|message| message["status"] == "dead_letter"))
    })
    .await?;

    let advice = message["waiting_for"]["explanation"].as_str().unwrap_or_default();
    anyhow::ensure!(
        advice.contains(error) && advice.contains("a replay would end the same way"),
        "{message}"
    );
    Ok(())
}
