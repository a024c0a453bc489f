//! History gives way to new messages, and nothing is sent twice because of that.

use std::time::Duration;

use anyhow::{Context, ensure};
use futures::{StreamExt, TryStreamExt, stream};
use hub_chaos_tests::cluster::Cluster;
use hub_chaos_tests::ledger::{Expectation, Ledger};
use hub_chaos_tests::support::{
    DELIVERY_TIMEOUT, TARGETS, delivered, incompressible_text, receiver, send_megabyte,
};
use hub_chaos_tests::{scenario, sizes, volume, wait};
use hyper::Method;
use serde_json::{Value, json};
use tokio::sync::Mutex;
use tokio::time::MissedTickBehavior;

use super::api::{Api, message_path};

const MESSAGE_BYTES: usize = 16 << 10;

fn message(target: &str, content: &str) -> Value {
    json!({ "target_service": target, "message_type": "chaos.history", "content": content })
}

fn saga(target: &str, content: &str) -> Value {
    let action = json!({ "message_type": "chaos.history", "content": content });
    json!({ "steps": [{ "name": "only", "target_service": target, "pivot": true, "action": action }] })
}

async fn send(api: &Api, path: &str, key: &str, body: &Value) -> anyhow::Result<String> {
    Ok(api.call_with_key(Method::POST, path, Some(key), Some(body)).await?.success()?.text("id")?.to_owned())
}

async fn wait_until_deleted(api: &Api, id: &str) -> anyhow::Result<()> {
    wait::until("the limit takes a message", DELIVERY_TIMEOUT, async || {
        Ok((api.call(Method::GET, &format!("/messages/{id}"), None).await?.status == 404).then_some(()))
    })
    .await
}

async fn wait_until_sagas_end(api: &Api) -> anyhow::Result<()> {
    wait::until("all sagas end", DELIVERY_TIMEOUT, async || {
        Ok((api.get("/sagas").await?["items"] == json!([])).then_some(()))
    })
    .await
}

mod extended {
    use super::*;

    #[test]
    fn the_limit_spares_the_publications_of_a_running_backfill() -> anyhow::Result<()> {
        const COUNT: usize = 10;

        scenario::run_concurrently("history-backfill", async |dir| {
            let cluster =
                Cluster::start(dir, 1, &["messages.retention_bytes=16MiB", "messages.backlog_limit=10"])
                    .await?;
            let api = Api::new(&cluster)?;
            api.put("/topics/events").await?;
            api.register_pull("late").await?;
            let publication = json!({ "topic": "events", "message_type": "chaos.history", "content": 1 });
            let publish = async |key: &str| {
                let id = send(&api, "/messages", key, &publication).await?;
                api.get(&format!("/messages/{id}?wait=30")).await?;
                anyhow::Ok(id)
            };
            let first = publish("first").await?;
            for number in 1..COUNT {
                publish(&number.to_string()).await?;
            }

            // The job fills half of the backlog, and then waits.
            let subscribe = async |service: &str| {
                let since = json!({ "since": "2020-01-01T00:00:00Z" });
                api.call(Method::PUT, &format!("/topics/events/subscriptions/{service}"), Some(&since))
                    .await?
                    .success()
            };
            ensure!(subscribe("late").await?.text("history_since").is_err(), "nothing is deleted yet");

            // Open messages keep the store above its limit, which takes newer history instead.
            for number in 0..20 {
                let idle = format!("idle-{}", number % 2);
                api.register_pull(&idle).await?;
                send_megabyte(&cluster, 0, &idle, &format!("large-{number}")).await?;
            }
            api.put("/topics/other").await?;
            wait_until_deleted(&api, &send(&api, "/messages", "newer", &message("other", "")).await?).await?;

            let mut received = 0;
            wait::until("the subscriber has all publications", DELIVERY_TIMEOUT, async || {
                for copy in api.receive("late", 60).await? {
                    api.post(&format!("{}/ack", message_path(&copy)?), &json!({})).await?;
                    received += 1;
                }
                Ok((received == COUNT).then_some(()))
            })
            .await?;

            wait_until_deleted(&api, &first).await?;
            subscribe("idle-0").await?.text("history_since").context("the gap is not named")?;
            Ok(())
        })
    }

    #[test]
    fn default_volumes_refuse_nothing_while_history_passes_through_and_nodes_restart() -> anyhow::Result<()> {
        scenario::run_concurrently("history-volumes", async |dir| {
            let (megabytes, total, rate) = sizes::current().history;
            let count = (total << 20) / MESSAGE_BYTES;
            let (_volumes, mut cluster) = volume::start_cluster(dir, 3, megabytes, &[]).await?;
            let receiver = receiver(&cluster, Duration::ZERO).await?;
            let api = Api::new(&cluster)?;
            api.put("/topics/events").await?;
            api.put(&format!("/topics/events/subscriptions/{}", TARGETS[1])).await?;

            let content = incompressible_text(MESSAGE_BYTES);
            let [plain, saga] = [message, saga].map(|body| body(TARGETS[0], &content));
            let publication =
                json!({ "topic": "events", "message_type": "chaos.history", "content": content });
            let first = send(&api, "/messages", "0", &plain).await?;

            let ledger = Ledger::default();
            let mut pace = tokio::time::interval(Duration::from_secs(1) / u32::try_from(rate)?);
            pace.set_missed_tick_behavior(MissedTickBehavior::Skip);
            let pace = Mutex::new(pace);
            let load = stream::iter(0..count).map(Ok).try_for_each_concurrent(32, async |number| {
                pace.lock().await.tick().await;
                let key = number.to_string();
                match number % 50 {
                    1 => drop(send(&api, "/sagas", &key, &saga).await?),
                    2..5 => drop(send(&api, "/messages", &key, &publication).await?),
                    _ => ledger
                        .set_expectation(&send(&api, "/messages", &key, &plain).await?, Expectation::Arrives),
                }
                anyhow::Ok(())
            });
            let restarts = async {
                for turn in 1..=6 {
                    wait::until("the next restart is due", sizes::current().limit, async || {
                        Ok((receiver.distinct() > count * turn / 7).then_some(()))
                    })
                    .await?;
                    cluster.kill(turn % 3).await?;
                    cluster.restart(turn % 3).await?;
                    cluster.ready().await?;
                }
                Ok(())
            };
            tokio::try_join!(load, restarts)?;

            delivered(&ledger, &receiver).await?;
            wait_until_sagas_end(&api).await?;
            wait_until_deleted(&api, &first).await?;
            wait::until("one message has arrived for each request", DELIVERY_TIMEOUT, async || {
                ensure!(receiver.distinct() == count, "{} of {count}", receiver.distinct());
                Ok(Some(()))
            })
            .await?;
            for node in &cluster.nodes {
                ensure!(
                    !node.log()?.contains("free disk space is"),
                    "node {} refused messages",
                    node.number()
                );
            }
            Ok(())
        })
    }

    #[test]
    fn a_pause_and_a_frozen_leader_that_outlast_the_history_repeat_no_step_of_a_saga() -> anyhow::Result<()> {
        scenario::run_concurrently("history-sagas", async |dir| {
            let mut cluster = Cluster::start(dir, 3, &["messages.retention_bytes=16MiB"]).await?;
            let receiver = receiver(&cluster, Duration::ZERO).await?;
            let api = Api::at(&cluster, 0)?;

            // Open messages keep the store above its limit.
            api.register_pull("puller").await?;
            api.register_pull("idle").await?;
            for number in 0..20 {
                send_megabyte(&cluster, 0, "idle", &number.to_string()).await?;
            }

            // One leader freezes just before it sends a step, and the next one finishes the saga.
            cluster.nodes[2].set_env("HUB_FREEZE_AT", "saga_moved");
            cluster.kill(2).await?;
            cluster.restart(2).await?;
            cluster.ready().await?;
            cluster.move_control_leader(2).await?;
            send(&api, "/sagas", "frozen", &saga(TARGETS[0], "")).await?;
            cluster.nodes[2].wait_frozen().await?;
            wait_until_sagas_end(&api).await?;
            let (step, attempts) = receiver.arrivals().into_iter().next().context("the step")?;

            // The step of another saga finishes while sagas are paused.
            send(&api, "/sagas", "paused", &saga("puller", "")).await?;
            let paused_step = wait::until("the step is sent", DELIVERY_TIMEOUT, async || {
                Ok(api.receive("puller", 60).await?.pop())
            })
            .await?;
            let paused_step = message_path(&paused_step)?;
            api.post("/transactions/pause", &json!({})).await?;
            api.post(&format!("{paused_step}/ack"), &json!({})).await?;

            let plain = message(TARGETS[0], "");
            let later = send(&api, "/messages", "later", &plain).await?;
            wait_until_deleted(&api, &later).await?;
            wait_until_deleted(&api, &step).await?;
            ensure!(api.get(&paused_step).await?["status"] == "delivered");
            ensure!(
                send(&api, "/messages", "later", &plain).await? == later,
                "the key went with its message"
            );

            cluster.nodes[2].thaw()?;
            cluster.ready().await?;
            cluster.move_control_leader(0).await?;
            api.post("/transactions/resume", &json!({})).await?;
            wait_until_sagas_end(&api).await?;
            wait_until_deleted(&api, &step).await?;
            ensure!(receiver.arrived(&step) == attempts.len(), "the step was sent again");
            Ok(())
        })
    }
}
