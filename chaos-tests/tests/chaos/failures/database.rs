//! PostgreSQL is out of reach for some nodes, restarts, or has two primaries.

use std::time::Duration;

use anyhow::Context;
use hub_chaos_tests::cluster::{Cluster, READY_TIMEOUT};
use hub_chaos_tests::proxy::FaultProxy;
use hub_chaos_tests::support::TARGETS;
use hub_chaos_tests::{doctor, scenario, wait};
use hub_test_servers::{Kind, Server};
use hyper::Method;
use serde_json::json;

use super::{Harness, message, saga};

/// Longer than a leader without its database waits before it hands over.
const HANDOVER_TIME: Duration = Duration::from_secs(8);

#[test]
fn an_outage_of_postgres_refuses_writes_causes_no_election_and_leaves_the_same_doubt_everywhere()
-> anyhow::Result<()> {
    scenario::run_concurrently("postgres-outage", async |dir| {
        let postgres = Server::launch(Kind::Postgres).await?;
        let hub = Harness::start(dir, 3, &[("DATABASE_URL", postgres.url())]).await?;
        let api = hub.api(0)?;
        api.register_pull("idle").await?;
        hub.completes_a_saga(0).await?;
        let waiting_saga = format!("/sagas/{}", api.post("/sagas", &saga("idle")).await?.text("id")?);
        let pivot = wait::until("the pivot is stored", READY_TIMEOUT, async || {
            Ok(Some(postgres.sql("SELECT id FROM deliveries WHERE target = 'idle'").await?)
                .filter(|id| !id.is_empty()))
        })
        .await?;
        let transaction =
            api.post("/transactions", &json!({ "timeout_seconds": 3_600 })).await?.text("id")?.to_owned();
        let mut held = message();
        held["transaction_id"] = json!(transaction);
        api.post("/messages", &held).await?;
        let term = hub.cluster.view(0).await?.groups.control.term;

        postgres.stop().await?;
        hub.readiness_says(0, 503, "PostgreSQL does not answer").await?;
        hub.refuses(0, "/messages", &message()).await?;
        hub.refuses(0, "/sagas", &saga("idle")).await?;
        hub.refuses(0, "/transactions", &json!({})).await?;
        hub.refuses(0, &format!("/transactions/{transaction}/commit"), &json!({})).await?;
        tokio::time::sleep(HANDOVER_TIME).await;

        postgres.start().await?;
        hub.completes_a_saga(0).await?;
        anyhow::ensure!(hub.cluster.view(0).await?.groups.control.term == term, "there was an election");

        let cancelled = api.call(Method::DELETE, &format!("/messages/{pivot}"), None).await?.success()?;
        anyhow::ensure!(cancelled.body["may_have_arrived"] == true, "{cancelled:?}");
        let stuck = hub.reaches(0, &waiting_saga, "stuck").await?;
        anyhow::ensure!(stuck.to_string().contains("PostgreSQL has restarted"), "{stuck}");
        Ok(())
    })
}

mod extended {
    use super::*;

    #[test]
    fn a_leader_that_alone_loses_postgres_is_replaced_unready_and_named() -> anyhow::Result<()> {
        scenario::run_concurrently("postgres-cut", async |dir| {
            let postgres = Server::launch(Kind::Postgres).await?;
            let (proxy, url) = FaultProxy::to_server(postgres.port(), &postgres.url());
            let hub = Harness::start(dir, 3, &[("DATABASE_URL", url)]).await?;
            let sick = hub.cluster.control_leader().await?;
            let well = (sick + 1) % 3;
            let sick_id = hub.cluster.view(sick).await?.node_id;

            proxy.set_blocked(&[u8::try_from(sick)? + 1]);
            hub.readiness_says(sick, 503, "PostgreSQL").await?;

            hub.completes_a_saga(well).await?;
            hub.finding(well, &format!("node {sick_id}: store: PostgreSQL does not answer")).await?;

            proxy.set_blocked(&[]);
            hub.delivers(sick).await.map(drop)
        })
    }

    #[test]
    fn without_a_majority_postgres_carries_messages_while_publications_wait() -> anyhow::Result<()> {
        scenario::run_concurrently("postgres-minority", async |dir| {
            let postgres = Server::launch(Kind::Postgres).await?;
            let mut hub = Harness::start(dir, 3, &[("DATABASE_URL", postgres.url())]).await?;
            let api = hub.api(0)?;
            api.put("/topics/events").await?;
            api.put(&format!("/topics/events/subscriptions/{}", TARGETS[1])).await?;

            hub.cluster.kill(1).await?;
            hub.cluster.kill(2).await?;
            hub.readiness_says(0, 200, "majority").await?;

            let event = json!({ "target_service": "events", "message_type": "work", "content": 1 });
            let publication = format!("/messages/{}", api.post("/messages", &event).await?.text("id")?);
            hub.delivers(0).await?;
            hub.refuses(0, "/services/register", &Cluster::registration("new", &hub.receiver.url())).await?;
            hub.refuses(0, "/sagas", &saga(TARGETS[0])).await?;
            hub.refuses(0, "/transactions", &json!({})).await?;
            anyhow::ensure!(api.get(&publication).await?["status"] != "delivered");

            hub.cluster.restart(1).await?;
            hub.reaches(0, &publication, "delivered").await.map(drop)
        })
    }

    #[test]
    fn a_node_that_starts_alone_with_a_fast_clock_waits_until_it_agrees_with_postgres() -> anyhow::Result<()>
    {
        scenario::run_concurrently("postgres-clock", async |dir| {
            let postgres = Server::launch(Kind::Postgres).await?;
            let mut hub = Harness::start(dir, 3, &[("DATABASE_URL", postgres.url())]).await?;
            hub.delivers(0).await?;
            hub.cluster.kill(1).await?;
            hub.cluster.kill(2).await?;
            let mut delayed = message();
            delayed["delay_seconds"] = json!(5);
            let accepted = hub.api(0)?.post("/messages", &delayed).await?;
            let waiting = accepted.text("id")?;
            hub.cluster.kill(0).await?;

            hub.cluster.nodes[0].disk().step_clock(600)?;
            hub.cluster.restart(0).await?;
            hub.readiness_says(0, 503, "s from PostgreSQL's").await?;
            hub.refuses(0, "/messages", &message()).await?;
            // The message is due by the end of this time.
            tokio::time::sleep(Duration::from_secs(5)).await;
            anyhow::ensure!(hub.receiver.arrived(waiting) == 0, "the node has delivered with a wrong date");

            hub.cluster.nodes[0].disk().step_clock(0)?;
            hub.readiness_says(0, 200, "majority").await?;
            hub.reaches(0, &format!("/messages/{waiting}"), "delivered").await?;
            hub.delivers(0).await.map(drop)
        })
    }

    #[test]
    fn an_old_primary_that_starts_again_gets_no_message_until_an_operator_accepts_it() -> anyhow::Result<()> {
        scenario::run_concurrently("old-primary", async |dir| {
            let postgres =
                Server::launch_with(Kind::PostgresHa, &["-c", "synchronous_standby_names=standby"]).await?;
            let on_old_primary = async |sql| {
                let output = postgres.exec(&["psql", "-U", "message_hub", "-p", "5433", "-Atc", sql]).await?;
                output.lines().next().map(str::to_owned).context("a row")
            };
            let environment = [("DATABASE_URL", postgres.direct_url().await?)];
            let mut hub = Harness::start(dir, 3, &environment).await?;
            hub.completes_a_saga(0).await?;

            // This node misses the failover, so both servers have the newest marker that it knows.
            let leader = hub.cluster.control_leader().await?;
            let absent = (leader + 1) % 3;
            hub.cluster.kill(absent).await?;
            postgres.exec(&["ha", "fail-over"]).await?;
            hub.completes_a_saga(leader).await?;
            postgres.exec(&["ha", "start-old-primary"]).await?;
            anyhow::ensure!(on_old_primary("SELECT pg_is_in_recovery()").await? == "f");
            let stored = on_old_primary("SELECT count(*) FROM messages").await?;

            hub.cluster.restart(absent).await?;
            hub.reaches(leader, &hub.delivers(absent).await?, "delivered").await?;

            // Not even while it is the only server that answers, and no process remembers the other.
            postgres.exec(&["pg_ctl", "stop", "-D", "/var/lib/postgresql/data/standby"]).await?;
            hub.cluster.kill_all().await?;
            hub.cluster.nodes.iter_mut().try_for_each(|node| node.launch(&[]))?;
            hub.cluster.control_leader().await?;
            for node in 0..3 {
                hub.readiness_says(node, 503, "former primary").await?;
                hub.refuses(node, "/messages", &message()).await?;
            }
            anyhow::ensure!(on_old_primary("SELECT count(*) FROM messages").await? == stored);
            let found = doctor::run_doctor(&hub.cluster.nodes[0].data(), &environment).await?;
            anyhow::ensure!(
                found.iter().any(|finding| finding.found.contains("former primary")),
                "{found:#?}"
            );

            let id = on_old_primary("SELECT id FROM database_id").await?;
            hub.cluster.kill_all().await?;
            for node in &mut hub.cluster.nodes {
                node.set_env("MESSAGE_HUB_POSTGRES__ACCEPT_DATABASE", &id);
            }
            hub.cluster.restart_all().await?;
            hub.finding(0, "data_loss").await?;
            hub.delivers(0).await.map(drop)
        })
    }
}
