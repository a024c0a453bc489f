//! Leases through faults: all nodes die or freeze during a long job, and stay away for longer than its lease,
//! or the leader dies while consumers poll.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::Context;
use futures::future::try_join_all;
use hub_chaos_tests::cluster::{Cluster, READY_TIMEOUT};
use hub_chaos_tests::servers::{Backends, ServerSet};
use hub_chaos_tests::{scenario, wait};
use serde_json::json;

use super::api::{Api, message_path};

const LEASE: Duration = Duration::from_secs(5);

#[test]
fn a_lease_survives_all_nodes_and_the_repeat_of_its_caller_gets_the_reply() -> anyhow::Result<()> {
    scenario::run_concurrently("lease", async |dir| long_job(Cluster::start(dir, 3, &[]).await?).await)
}

async fn frozen_job(cluster: Cluster) -> anyhow::Result<()> {
    let api = Api::new(&cluster)?;
    let node = cluster.nodes.first().context("a node")?;
    api.register_pull("worker").await?;
    api.post("/messages", &json!({ "target_service": "worker", "message_type": "job", "content": 1 }))
        .await?;

    // Only an expiry shows that the grace period after the start is over.
    let receive = async || Ok(api.receive("worker", 1).await?.pop());
    wait::until("the job arrives", READY_TIMEOUT, receive).await?;
    let receive = async || Ok(api.receive("worker", LEASE.as_secs().try_into()?).await?.pop());
    wait::until("its first lease expires", READY_TIMEOUT, receive).await?;

    node.freeze().await?;
    tokio::time::sleep(LEASE + Duration::from_secs(1)).await;
    node.thaw()?;

    let other = api.post("/services/worker/receive", &json!({ "wait_seconds": 2 })).await?;
    anyhow::ensure!(other.body["messages"] == json!([]), "the job was handed out again");
    Ok(())
}

async fn long_job(mut cluster: Cluster) -> anyhow::Result<()> {
    let api = Api::new(&cluster)?;
    api.register_pull("worker").await?;
    let request =
        json!({ "target_service": "worker", "message_type": "job", "content": 1, "idempotency_key": "job" });
    let caller = cluster.client.with_timeout(READY_TIMEOUT);
    let url = format!("{}/api/v1/messages?wait=60", cluster.urls()?.remove(0));
    let work = async {
        let job = wait::until("the job arrives", READY_TIMEOUT, async || {
            Ok(api.receive("worker", 30).await?.pop())
        })
        .await?;
        let extension = json!({ "attempt": job["attempt"], "seconds": LEASE.as_secs() });
        api.post(&format!("{}/extend", message_path(&job)?), &extension).await?;
        cluster.kill_all().await?;
        anyhow::Ok(job)
    };
    let (cut_off, job) = tokio::join!(caller.post(&url, &request), work);
    anyhow::ensure!(cut_off.is_err(), "the caller did not wait until its node died: {cut_off:?}");
    let job = job?;
    let path = message_path(&job)?;

    tokio::time::sleep(LEASE).await;
    let consumers = async {
        let other = api.post("/services/worker/receive", &json!({})).await?;
        anyhow::ensure!(other.body["messages"] == json!([]), "the job was handed out again");
        // Only the holder of the lease can extend it.
        api.post(&format!("{path}/extend"), &json!({ "attempt": job["attempt"], "seconds": 600 })).await
    };
    tokio::try_join!(cluster.restart_all(), consumers)?;

    let ack = async { api.post(&format!("{path}/ack"), &json!({ "reply": "done" })).await };
    let (repeat, _) = tokio::try_join!(api.post("/messages?wait=60", &request), ack)?;
    anyhow::ensure!(repeat.body["id"] == job["id"] && repeat.body["reply"]["body"] == "done", "{repeat:?}");
    Ok(())
}

/// The leases outlast the test, so a message never arrives if one of them reaches no consumer.
async fn polls_during_failover(mut cluster: Cluster) -> anyhow::Result<()> {
    const MESSAGES: usize = 1_000;
    const CONSUMERS: usize = 16;

    let api = Api::new(&cluster)?;
    api.register_pull("worker").await?;
    let job = json!({ "target_service": "worker", "message_type": "job", "content": 1, "max_retries": 0 });
    for _ in 0..MESSAGES / 100 {
        api.post("/messages/batch", &json!({ "messages": vec![&job; 100] })).await?;
    }

    let leader = cluster.messages_leader().await?;
    let followers = [Api::at(&cluster, (leader + 1) % 3)?, Api::at(&cluster, (leader + 2) % 3)?];
    let received = RefCell::new(Vec::new());
    let consume = async |api: &Api| {
        while received.borrow().len() < MESSAGES {
            let poll = json!({ "lease_seconds": 300, "wait_seconds": 1 });
            let response = api.post("/services/worker/receive", &poll).await?;
            let messages = response.body["messages"].as_array().context("messages")?;
            received.borrow_mut().extend(messages.iter().map(|message| message["id"].to_string()));
        }
        anyhow::Ok(())
    };
    let kill = async {
        // A kill right at a response would come between two entries, with no take in the log.
        let is_under_way = async || Ok((received.borrow().len() >= MESSAGES / 10).then_some(()));
        wait::until("the consumers are at work", READY_TIMEOUT, is_under_way).await?;
        cluster.kill(leader).await?;
        anyhow::ensure!(received.borrow().len() < MESSAGES, "the consumers had finished before the kill");
        Ok(())
    };

    let consumers = try_join_all(followers.iter().cycle().take(CONSUMERS).map(consume));
    let finished = tokio::time::timeout(READY_TIMEOUT, async { tokio::try_join!(consumers, kill) }).await;
    finished
        .with_context(|| format!("{} of {MESSAGES} messages have arrived", received.borrow().len()))??;
    let distinct = received.borrow().iter().collect::<BTreeSet<_>>().len();
    anyhow::ensure!(distinct == MESSAGES, "only {distinct} different messages have arrived");
    Ok(())
}

mod extended {
    use super::*;

    #[test]
    fn consumers_at_the_followers_get_every_lease_when_the_leader_dies() -> anyhow::Result<()> {
        scenario::run_concurrently("lease-failover", async |dir| {
            polls_during_failover(Cluster::start(dir, 3, &[]).await?).await
        })
    }

    #[test]
    fn a_lease_survives_the_freeze_of_a_lone_node() -> anyhow::Result<()> {
        scenario::run_concurrently("lease-freeze", async |dir| {
            frozen_job(Cluster::start(dir, 1, &[]).await?).await
        })
    }

    #[test]
    fn a_lease_survives_the_freeze_of_a_lone_node_with_postgres() -> anyhow::Result<()> {
        scenario::run_concurrently("lease-freeze-postgres", async |dir| {
            let backends = Backends::find(ServerSet::Postgres).await?;
            frozen_job(Cluster::start_with(dir, 1, &[], &backends.environment()).await?).await
        })
    }

    #[test]
    fn a_lease_and_its_reply_survive_all_nodes_on_all_three_servers() -> anyhow::Result<()> {
        scenario::run_concurrently("lease-servers", async |dir| {
            let backends = Backends::find(ServerSet::Everything).await?;
            long_job(Cluster::start_with(dir, 3, &[], &backends.environment()).await?).await
        })
    }
}
