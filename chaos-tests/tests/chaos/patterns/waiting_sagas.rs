//! A checkout waits for a payment and an approval, while leaders die, all nodes die, a backup is restored, or
//! PostgreSQL restarts or loses writes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::Context;
use http_body_util::BodyExt;
use hub_chaos_tests::cluster::Cluster;
use hub_chaos_tests::support::DELIVERY_TIMEOUT;
use hub_chaos_tests::{program, scenario, wait};
use hub_test_servers::{Kind, Server};
use hyper::body::Incoming;
use hyper::{Method, Request, Response};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::process::Command;

use super::api::Api;
use super::data_loss::finding;
use super::server::serve;

/// In seconds. No test outlasts it.
const LONG_WAIT: u32 = 3_600;

#[test]
fn a_signal_that_was_acknowledged_survives_the_death_of_all_nodes() -> anyhow::Result<()> {
    scenario::run_concurrently("waits-kill-all", async |dir| {
        run(Cluster::start(dir, 3, &[]).await?, async |cluster, shop| {
            let saga = shop.start("order", LONG_WAIT).await?;
            shop.await_wait(&saga, "pay").await?;
            shop.signal("order", "pay").await?;

            cluster.kill_all().await?;
            cluster.restart_all().await?;

            let waiting = shop.await_wait(&saga, "approve").await?;
            anyhow::ensure!(waiting["steps"][0]["signal"]["value"] == "pay order", "{waiting}");
            shop.signal("order", "approve").await?;
            shop.verify_shipped(&saga, "order").await
        })
        .await
    })
}

mod extended {
    use super::*;

    #[test]
    fn a_wait_times_out_once_if_the_leader_dies_when_it_is_due() -> anyhow::Result<()> {
        scenario::run_concurrently("waits-due", async |dir| {
            run(Cluster::start(dir, 3, &[]).await?, async |cluster, shop| {
                repeat_until_death_at(cluster, "saga_wait_due", async |key| {
                    let saga = shop.start(key, 1).await?;
                    shop.signal(key, "pay").await?;

                    let ended = shop.verify_refunded(&saga, "timeout").await?;
                    anyhow::ensure!(ended["steps"][1]["wait"]["timed_out"] == true, "{ended}");
                    Ok(())
                })
                .await
            })
            .await
        })
    }

    #[test]
    fn an_abort_holds_if_the_leader_dies_after_it_has_withdrawn_the_pivot() -> anyhow::Result<()> {
        scenario::run_concurrently("waits-withdrawn", async |dir| {
            run(Cluster::start(dir, 3, &[]).await?, async |cluster, shop| {
                shop.api.put("/services/shipping/pause").await?;
                repeat_until_death_at(cluster, "saga_withdrawn", async |key| {
                    let saga = shop.start_signalled(key).await?;
                    shop.await_state(&saga, "is at its pivot", |saga| saga["step"] == "ship").await?;
                    shop.api.post("/sagas/abort", &json!({ "key": key })).await?;

                    let ended = shop.verify_refunded(&saga, "aborted").await?;
                    let pivot = ended["steps"][2]["messages"][0]["id"].as_str().context("the pivot's id")?;
                    let pivot = shop.api.get(&format!("/messages/{pivot}")).await?;
                    anyhow::ensure!(pivot["status"] == "cancelled", "{pivot}");
                    Ok(())
                })
                .await?;

                // A pivot that was left behind would be due before this one.
                shop.api.put("/services/shipping/resume").await?;
                shop.verify_shipped(&shop.start_signalled("last").await?, "last").await?;
                let shipments = shop.received(|message| message["message_type"] == "ship");
                anyhow::ensure!(shipments.len() == 1, "{shipments:?}");
                Ok(())
            })
            .await
        })
    }

    #[test]
    fn a_restored_saga_keeps_its_signals_and_its_wait_until_an_operator_retries_it() -> anyhow::Result<()> {
        /// In seconds. The hub archives a saga within 62 seconds of its end.
        const UNTIL_ARCHIVED: u32 = 66;
        /// In seconds. Long enough to save a backup on a busy machine.
        const WAIT: u32 = 15;

        scenario::run_concurrently("waits-restore", async |dir| {
            run(Cluster::start(dir, 1, &[]).await?, async |cluster, shop| {
                let archived = shop.start_signalled("old").await?;
                shop.verify_shipped(&archived, "old").await?;
                shop.let_a_wait_time_out("before", UNTIL_ARCHIVED).await?;

                let saga = shop.start("order", WAIT).await?;
                shop.signal("order", "pay").await?;
                shop.await_wait(&saga, "approve").await?;

                let backup = dir.path().join("hub.backup").display().to_string();
                command(cluster, &["backup", "save", &backup]).await?;
                let lost = shop.start("lost", LONG_WAIT).await?;
                restore(cluster, &backup).await?;
                let missing = shop.api.call(Method::GET, &format!("/sagas/{lost}"), None).await?;
                anyhow::ensure!(missing.status == 404, "the cluster did not go back in time: {missing:?}");

                // This wait is as long as the restored one, and begins later.
                shop.let_a_wait_time_out("after", WAIT).await?;
                let stuck = shop.api.get(&format!("/sagas/{saga}")).await?;
                anyhow::ensure!(stuck["status"] == "stuck" && stuck["stuck_reason"] == "restored", "{stuck}");
                anyhow::ensure!(stuck["steps"][0]["signal"]["value"] == "pay order", "{stuck}");
                anyhow::ensure!(stuck["steps"][1]["wait"]["timed_out"].is_null(), "{stuck}");

                let signalled = shop.signal("order", "approve").await?;
                anyhow::ensure!(signalled["status"] == "stuck", "{signalled}");
                command(cluster, &["sagas", "retry", "--waiting", "--nothing-undone"]).await?;
                shop.verify_shipped(&saga, "order").await?;

                let found = shop.api.get("/sagas?key=old").await?;
                anyhow::ensure!(found["items"][0]["id"] == archived, "{found}");
                let again = shop.api.call(Method::POST, "/sagas", Some(&checkout("old", WAIT))).await?;
                anyhow::ensure!(again.code() == "HUB-1704" && again.body["saga_id"] == archived, "{again:?}");
                Ok(())
            })
            .await
        })
    }

    #[test]
    fn a_saga_completes_if_its_abort_is_refused_because_postgres_has_restarted() -> anyhow::Result<()> {
        scenario::run_concurrently("waits-abort-restart", async |dir| {
            let postgres = Server::launch(Kind::Postgres).await?;
            let cluster = Cluster::start_with(dir, 1, &[], &[("DATABASE_URL", postgres.url())]).await?;
            run(cluster, async |_, shop| {
                shop.api.put("/services/shipping/pause").await?;
                let saga = shop.start_signalled("order").await?;
                wait::until("the pivot is stored", DELIVERY_TIMEOUT, async || {
                    let backlog = shop.api.get("/services/shipping/backlog").await?;
                    Ok((backlog["depth"] == 1).then_some(()))
                })
                .await?;

                postgres.restart().await?;
                wait::until("the abort is refused", DELIVERY_TIMEOUT, async || {
                    let abort = shop.api.call(Method::POST, &format!("/sagas/{saga}/abort"), None).await?;
                    anyhow::ensure!(abort.code() == "HUB-1702", "{abort:?}");
                    Ok(Some(()))
                })
                .await?;
                let refused = shop.api.get(&format!("/sagas/{saga}")).await?;
                anyhow::ensure!(refused["status"] == "running", "{refused}");

                shop.api.put("/services/shipping/resume").await?;
                shop.verify_shipped(&saga, "order").await
            })
            .await
        })
    }

    #[test]
    fn a_wait_that_ends_during_an_outage_of_postgres_takes_its_signal_afterwards() -> anyhow::Result<()> {
        /// In seconds. Long enough to stop the server on a busy machine.
        const WAIT: u32 = 15;
        /// Both waits are then overdue by more than five seconds.
        const OUTAGE_DURATION: Duration = Duration::from_secs(WAIT as u64 + 6);

        scenario::run_concurrently("waits-outage", async |dir| {
            let postgres = Server::launch(Kind::Postgres).await?;
            let cluster = Cluster::start_with(dir, 1, &[], &[("DATABASE_URL", postgres.url())]).await?;
            run(cluster, async |_, shop| {
                let approved = shop.start("order", WAIT).await?;
                let forgotten = shop.start("forgotten", WAIT).await?;
                for (saga, key) in [(&approved, "order"), (&forgotten, "forgotten")] {
                    shop.signal(key, "pay").await?;
                    shop.await_wait(saga, "approve").await?;
                }

                postgres.stop().await?;
                let signal = json!({ "key": "order", "step": "approve", "value": "approve order" });
                // A call gets 504 until the node has noticed that its connections are closed.
                let refused = wait::until("the signal has a known outcome", DELIVERY_TIMEOUT, async || {
                    let response =
                        shop.api.call_once(Method::POST, "/sagas/signal", Some("1"), Some(&signal)).await?;
                    Ok((response.status != 504).then_some(response))
                })
                .await?;
                anyhow::ensure!(refused.status == 503, "{refused:?}");
                tokio::time::sleep(OUTAGE_DURATION).await;
                postgres.start().await?;

                // The sender repeats its signal only after the hub has resumed its work.
                shop.verify_shipped(&shop.start_signalled("later").await?, "later").await?;
                shop.signal("order", "approve").await?;
                shop.verify_shipped(&approved, "order").await?;
                shop.verify_refunded(&forgotten, "timeout").await.map(drop)
            })
            .await
        })
    }

    #[test]
    fn a_waiting_saga_goes_on_after_postgres_has_lost_writes() -> anyhow::Result<()> {
        scenario::run_concurrently("waits-failover", async |dir| {
            let postgres = Server::launch(Kind::PostgresHa).await?;
            let cluster = Cluster::start_with(dir, 3, &[], &[("DATABASE_URL", postgres.url())]).await?;
            run(cluster, async |_, shop| {
                shop.api.put("/services/shipping/pause").await?;
                postgres.exec(&["ha", "stop-standby"]).await?;

                let saga = shop.start("order", LONG_WAIT).await?;
                shop.signal("order", "pay").await?;
                shop.await_wait(&saga, "approve").await?;
                let shipping = shop.start_signalled("shipping").await?;
                shop.await_state(&shipping, "is at its pivot", |saga| saga["step"] == "ship").await?;

                postgres.exec(&["ha", "fail-over"]).await?;
                let delivered =
                    postgres.sql("SELECT count(*) FROM messages WHERE status = 'delivered'").await?;
                anyhow::ensure!(delivered == "0", "the database did not go back in time");
                wait::until("the loss is a finding", DELIVERY_TIMEOUT, async || finding(&shop.api).await)
                    .await?;

                // The loss stops all sagas that depend on a message in one command.
                shop.await_state(&shipping, "is stuck", |saga| saga["stuck_reason"] == "restored").await?;
                let waiting = shop.api.get(&format!("/sagas/{saga}")).await?;
                anyhow::ensure!(waiting["status"] == "running" && waits_at(&waiting, "approve"), "{waiting}");

                shop.api.put("/services/shipping/resume").await?;
                shop.signal("order", "approve").await?;
                shop.verify_shipped(&saga, "order").await
            })
            .await
        })
    }
}

/// Runs a test while the services accept every message.
async fn run(
    mut cluster: Cluster,
    test: impl AsyncFnOnce(&mut Cluster, &Shop) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    for name in ["sender", "payments", "shipping"] {
        cluster.register(name, &format!("http://{}", listener.local_addr()?)).await?;
    }

    let shop = Shop { api: Api::new(&cluster)?, messages: Arc::default() };
    let messages = Arc::clone(&shop.messages);
    tokio::select! {
        result = Box::pin(test(&mut cluster, &shop)) => result,
        result = serve(listener, move |request| respond(request, Arc::clone(&messages))) => result,
    }
}

async fn respond(
    request: Request<Incoming>,
    messages: Arc<Mutex<BTreeMap<String, Value>>>,
) -> anyhow::Result<Response<String>> {
    let message: Value = serde_json::from_slice(&request.into_body().collect().await?.to_bytes())?;
    messages.lock().insert(message["id"].to_string(), message);
    Ok(Response::default())
}

/// Does one checkout after the other, each with a new key, until the leader has died at the failpoint. The
/// checkout that it died in is among them, and another node has to finish that.
async fn repeat_until_death_at(
    cluster: &mut Cluster,
    point: &str,
    checkout: impl AsyncFn(&str) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let has_died = AtomicBool::new(false);
    let fault = async {
        cluster.kill_control_leader_at(point, 1).await?;
        has_died.store(true, Ordering::Relaxed);
        anyhow::Ok(())
    };
    let load = async {
        for number in (0..).take_while(|_| !has_died.load(Ordering::Relaxed)) {
            checkout(&format!("order-{number}")).await?;
        }
        Ok(())
    };
    tokio::try_join!(fault, load).map(drop)
}

/// Replaces the only node's data by the backup, and resumes the cluster.
async fn restore(cluster: &mut Cluster, backup: &str) -> anyhow::Result<()> {
    cluster.kill_all().await?;
    let node = cluster.nodes.first().context("a node")?;
    node.erase()?;
    command(cluster, &["backup", "restore", backup, "--data", &node.data().display().to_string()]).await?;

    cluster.restart_all().await?;
    command(cluster, &["cluster", "resume"]).await
}

async fn command(cluster: &Cluster, arguments: &[&str]) -> anyhow::Result<()> {
    let mut command = Command::new(program::message_hub()?);
    command.args(arguments).kill_on_drop(true).env_clear();
    command
        .env("MESSAGE_HUB_URL", cluster.urls()?.remove(0))
        .env("MESSAGE_HUB_TOKEN", cluster.client.token());

    let output = command.output().await?;
    anyhow::ensure!(output.status.success(), "{arguments:?}: {output:?}");
    Ok(())
}

fn checkout(key: &str, approval_seconds: u32) -> Value {
    let message = |message_type| json!({ "message_type": message_type, "content": key });
    json!({
        "key": key,
        "on_end": { "message_type": "ended" },
        "steps": [
            {
                "name": "pay",
                "target_service": "payments",
                "action": message("pay"),
                "compensation": message("refund"),
                "wait": { "timeout_seconds": LONG_WAIT },
            },
            { "name": "approve", "wait": { "timeout_seconds": approval_seconds } },
            { "name": "ship", "target_service": "shipping", "action": message("ship"), "pivot": true },
        ],
    })
}

fn waits_at(saga: &Value, step: &str) -> bool {
    saga["step"] == step && saga["waiting_for"]["reason"] == "signal"
}

struct Shop {
    api: Api,
    /// What its services have got, by id.
    messages: Arc<Mutex<BTreeMap<String, Value>>>,
}

impl Shop {
    /// Returns the id of the saga.
    async fn start(&self, key: &str, approval_seconds: u32) -> anyhow::Result<String> {
        let body = checkout(key, approval_seconds);
        let response = self.api.call_with_key(Method::POST, "/sagas", Some(key), Some(&body)).await?;
        Ok(response.success()?.text("id")?.to_owned())
    }

    async fn start_signalled(&self, key: &str) -> anyhow::Result<String> {
        let saga = self.start(key, LONG_WAIT).await?;
        self.signal(key, "pay").await?;
        self.signal(key, "approve").await?;
        Ok(saga)
    }

    /// Returns the saga.
    async fn signal(&self, key: &str, step: &str) -> anyhow::Result<Value> {
        let signal = json!({ "key": key, "step": step, "value": format!("{step} {key}") });
        Ok(self.api.post("/sagas/signal", &signal).await?.body)
    }

    /// Shows that so much time has passed in the hub, and that it times waits out.
    async fn let_a_wait_time_out(&self, key: &str, seconds: u32) -> anyhow::Result<()> {
        let saga = self.start(key, seconds).await?;
        self.signal(key, "pay").await?;
        self.verify_refunded(&saga, "timeout").await.map(drop)
    }

    async fn await_state(
        &self,
        id: &str,
        what: &str,
        is_met: impl Fn(&Value) -> bool,
    ) -> anyhow::Result<Value> {
        wait::until(&format!("the saga {what}"), DELIVERY_TIMEOUT, async || {
            let saga = self.api.get(&format!("/sagas/{id}")).await?;
            anyhow::ensure!(is_met(&saga), "{saga}");
            Ok(Some(saga))
        })
        .await
    }

    async fn await_wait(&self, id: &str, step: &str) -> anyhow::Result<Value> {
        self.await_state(id, &format!("waits at {step}"), |saga| waits_at(saga, step)).await
    }

    /// Waits until the saga has ended with this status, and has announced that under one id.
    async fn await_end(&self, id: &str, status: &str) -> anyhow::Result<Value> {
        let saga = self.await_state(id, "ends", |saga| saga["ended_at"].is_string()).await?;
        anyhow::ensure!(saga["status"] == status, "{saga}");

        let ends = wait::until("the end message arrives", DELIVERY_TIMEOUT, async || {
            Ok(Some(self.received(|message| message["content"]["saga_id"] == id))
                .filter(|ends| !ends.is_empty()))
        })
        .await?;
        anyhow::ensure!(matches!(&*ends, [end] if end["content"]["status"] == status), "{ends:?}");
        Ok(saga)
    }

    /// The saga completes, with one shipment that has the values of both signals.
    async fn verify_shipped(&self, id: &str, key: &str) -> anyhow::Result<()> {
        self.await_end(id, "completed").await?;

        let signals = json!({ "pay": format!("pay {key}"), "approve": format!("approve {key}") });
        let shipments = self.received_of(id, "ship");
        anyhow::ensure!(matches!(&*shipments, [one] if one["saga"]["signals"] == signals), "{shipments:?}");
        Ok(())
    }

    /// The saga compensates for this cause, with one refund and no shipment. Returns the saga.
    async fn verify_refunded(&self, id: &str, cause: &str) -> anyhow::Result<Value> {
        let saga = self.await_end(id, "compensated").await?;
        anyhow::ensure!(saga["cause"] == cause, "{saga}");

        let (refunds, shipments) = (self.received_of(id, "refund"), self.received_of(id, "ship"));
        anyhow::ensure!(refunds.len() == 1 && shipments.is_empty(), "{refunds:?} and {shipments:?}");
        Ok(saga)
    }

    fn received(&self, is_wanted: impl Fn(&Value) -> bool) -> Vec<Value> {
        self.messages.lock().values().filter(|message| is_wanted(message)).cloned().collect()
    }

    fn received_of(&self, saga: &str, message_type: &str) -> Vec<Value> {
        self.received(|message| message["saga"]["id"] == saga && message["message_type"] == message_type)
    }
}
