//! The leader is killed while a job replays dead letters, and each of them is sent exactly once.

use std::time::Duration;

use anyhow::Context;
use futures::{StreamExt, TryStreamExt, stream};
use hub_chaos_tests::cluster::Cluster;
use hub_chaos_tests::receiver::Behavior;
use hub_chaos_tests::support::{TARGETS, receiver};
use hub_chaos_tests::{scenario, sizes, wait};
use serde_json::{Value, json};

const TIMEOUT: Duration = Duration::from_secs(300);

async fn url(cluster: &Cluster, node: usize) -> anyhow::Result<String> {
    cluster.urls()?.get(node).cloned().context("no such node")
}

/// Sends messages that the receiver refuses for good.
async fn make_dead_letters(cluster: &Cluster, url: &str, letters: usize) -> anyhow::Result<()> {
    let target = TARGETS.first().copied().unwrap_or_default();
    let batches = (0..letters / 500).map(|_| {
        let message = json!({ "target_service": target, "message_type": "chaos.job", "content": 1 });
        let body = json!({ "messages": vec![message; 500] });
        async move { cluster.client.post(&format!("{url}/api/v1/messages/batch"), &body).await?.success() }
    });
    stream::iter(batches).buffer_unordered(2).try_collect::<Vec<_>>().await.map(drop)
}

/// Reads a job through a node until it is as wanted.
async fn job(cluster: &Cluster, url: &str, wanted: impl Fn(&Value) -> bool) -> anyhow::Result<Value> {
    wait::until("the job is as wanted", TIMEOUT, async || {
        let job = cluster.client.get(&format!("{url}/api/v1/dead-letters/jobs/1")).await?.success()?.body;
        anyhow::ensure!(wanted(&job), "{job}");
        Ok(Some(job))
    })
    .await
}

mod extended {
    use super::*;

    #[test]
    fn a_job_sends_each_letter_once_although_its_leader_dies() -> anyhow::Result<()> {
        scenario::run_concurrently("job-killed", async |folder| {
            let (letters, rate, kills) = sizes::current().job;
            let mut cluster = Cluster::start(folder, 3, &[]).await?;
            let receiver = receiver(&cluster, Duration::ZERO).await?;
            // Every replayed message becomes a dead letter again at once, so a second replay would show as a
            // third arrival.
            receiver.set_behavior(Behavior::Rejects(422, None));
            let messages = cluster.messages_leader().await?;
            // The node that dies must not deliver: what it had under way would arrive again.
            cluster.move_control_leader((messages + 1) % 3).await?;
            let other = url(&cluster, (messages + 2) % 3).await?;
            make_dead_letters(&cluster, &other, letters).await?;
            let order = json!({ "action": "replay", "filter": {}, "rate_per_second": rate });
            let target = TARGETS.first().copied().unwrap_or_default();
            let backlog = format!("{other}/api/v1/services/{target}/backlog");
            let jobs = format!("{other}/api/v1/dead-letters/jobs");
            wait::until("all are dead letters", TIMEOUT, async || {
                let shown = cluster.client.get(&backlog).await?.success()?.body;
                anyhow::ensure!(shown["dead_letters"] == letters, "{} are", shown["dead_letters"]);
                Ok(Some(()))
            })
            .await?;
            cluster.client.post(&jobs, &order).await?.success()?;

            for kill in 1..=kills {
                let part = letters * kill / (kills + 1);
                let before = job(&cluster, &other, |job| job["done"].as_u64() >= Some(part as u64)).await?;
                anyhow::ensure!(before["status"] == "running", "{before}");
                let killed = cluster.kill_control_leader().await?;
                anyhow::ensure!(killed != messages, "the node that delivers was killed");
                if kill < kills {
                    cluster.restart(killed).await?;
                    cluster.ready().await?;
                    cluster.move_control_leader(killed).await?;
                }
            }
            let ended = job(&cluster, &other, |job| job["status"] == "finished").await?;
            let numbers = ["matched", "done", "skipped", "failed"].map(|name| ended[name].as_u64());
            anyhow::ensure!(numbers == [letters as u64, letters as u64, 0, 0].map(Some), "{ended}");

            wait::until("all have arrived again", TIMEOUT, async || {
                let arrivals = receiver.arrivals();
                let late = arrivals.values().filter(|attempts| attempts.len() < 2).count();
                anyhow::ensure!(
                    late == 0 && arrivals.len() == letters,
                    "{late} of {} have not",
                    arrivals.len()
                );
                Ok(Some(()))
            })
            .await?;
            let twice = receiver.arrivals().values().filter(|attempts| attempts.len() > 2).count();
            anyhow::ensure!(twice == 0, "{twice} letters were sent more than once");
            Ok(())
        })
    }
}
