//! A long key, many waiting callers and a wide fan-out leave other services' messages flowing, in bounded
//! memory.

use std::time::Duration;

use futures::future::try_join_all;
use hub_chaos_tests::cluster::{Cluster, READY_TIMEOUT};
use hub_chaos_tests::servers::{Backends, ServerSet};
use hub_chaos_tests::support::{DELIVERY_TIMEOUT, TARGETS, incompressible_text, receiver};
use hub_chaos_tests::test_dir::TestDir;
use hub_chaos_tests::{scenario, sizes, wait};
use serde_json::{Value, json};

use super::api::{Api, message_path};

const SETTINGS: [&str; 2] = ["messages.backlog_limit=2000000", "messages.max_content_bytes=3MiB"];
const MAX_MEMORY: u64 = 512 << 20;
const BATCH: usize = 1_000;
const SUBSCRIBERS: usize = 100;

async fn run(dir: &TestDir, environment: &[(&'static str, String)]) -> anyhow::Result<()> {
    let settings = [SETTINGS.as_slice(), &[sizes::current().calm_profile]].concat();
    let cluster = Cluster::start_with(dir, 3, &settings, environment).await?;
    let _receiver = receiver(&cluster, Duration::ZERO).await?;
    let api = Api::new(&cluster)?;
    beside_other_messages(&cluster, &api, "a wide fan-out", wide_fan_out(&api)).await?;
    beside_other_messages(&cluster, &api, "waiting callers", waiting_callers(&cluster, &api)).await?;
    beside_other_messages(&cluster, &api, "a long key", long_key(&api)).await
}

#[expect(clippy::print_stdout, clippy::disallowed_methods, reason = "it reports a measurement")]
async fn beside_other_messages(
    cluster: &Cluster,
    api: &Api,
    name: &str,
    load: impl Future<Output = anyhow::Result<()>>,
) -> anyhow::Result<()> {
    let mut slowest = Duration::ZERO;
    let others = async {
        loop {
            let began = std::time::Instant::now();
            deliver_other_message(api).await?;
            slowest = slowest.max(began.elapsed());
            tokio::time::sleep(sizes::current().pace).await;
        }
    };
    tokio::select! {
        result = load => result,
        result = others => result,
    }?;
    let peaks: Vec<u64> = cluster.nodes.iter().map(|node| node.peak_memory()).collect::<Result<_, _>>()?;
    println!("{name}: other messages took at most {slowest:?}; peak bytes of each node: {peaks:?}");
    anyhow::ensure!(peaks.iter().all(|peak| *peak < MAX_MEMORY), "{name} took too much memory");
    Ok(())
}

async fn deliver_other_message(api: &Api) -> anyhow::Result<()> {
    let body = json!({ "target_service": TARGETS[0], "message_type": "other", "content": 0 });
    let outcome = api.post("/messages?wait=60", &body).await?;
    anyhow::ensure!(outcome.text("status")? == "delivered", "{outcome:?}");
    Ok(())
}

async fn depth_reaches(api: &Api, service: &str, depth: usize) -> anyhow::Result<()> {
    wait::until(&format!("{service} has {depth} open messages"), DELIVERY_TIMEOUT, async || {
        let backlog = api.get(&format!("/services/{service}/backlog")).await?;
        anyhow::ensure!(backlog["depth"] == depth, "{backlog}");
        Ok(Some(()))
    })
    .await
}

async fn wide_fan_out(api: &Api) -> anyhow::Result<()> {
    let names: Vec<_> = (0..SUBSCRIBERS).map(|number| format!("subscriber-{number}")).collect();
    api.put("/topics/wide").await?;
    for name in &names {
        api.register_pull(name).await?;
        api.put(&format!("/topics/wide/subscriptions/{name}")).await?;
    }
    // The quotes count, too.
    let content = incompressible_text(sizes::current().publication_bytes - 2);
    api.post(
        "/messages",
        &json!({ "topic": "wide", "message_type": "large", "content": content, "idempotency_key": "wide" }),
    )
    .await?;
    for name in &names {
        depth_reaches(api, name, 1).await?;
    }
    depth_reaches(api, "wide", 0).await
}

async fn waiting_callers(cluster: &Cluster, api: &Api) -> anyhow::Result<()> {
    let waiters = sizes::current().waiters;
    api.register_pull("slow").await?;
    let client = cluster.client.with_timeout(READY_TIMEOUT);
    let url = format!("{}/api/v1/messages?wait=60", cluster.urls()?.remove(0));
    let call = async |number: usize| {
        let outcome = client
            .post(&url, &json!({ "target_service": "slow", "message_type": "echo", "content": number }))
            .await?;
        anyhow::ensure!(outcome.body["reply"]["body"] == number, "{outcome:?}");
        Ok(())
    };
    let reply = async |request: Value| {
        api.post(&format!("{}/ack", message_path(&request)?), &json!({ "reply": request["content"] })).await
    };
    let consumer = async {
        depth_reaches(api, "slow", waiters).await?;
        for _ in &cluster.nodes {
            deliver_other_message(api).await?;
        }
        loop {
            try_join_all(api.receive("slow", 10).await?.into_iter().map(&reply)).await?;
        }
    };
    tokio::select! {
        result = try_join_all((0..waiters).map(&call)) => result.map(drop),
        result = consumer => result,
    }
}

async fn long_key(api: &Api) -> anyhow::Result<()> {
    let count = sizes::current().backlog;
    api.register_pull("ordered").await?;
    let message = |number: usize| {
        json!({
            "target_service": "ordered", "message_type": "step", "ordering_key": "one", "content": number,
            "idempotency_key": number.to_string(),
        })
    };
    for first in (0..count).step_by(BATCH) {
        api.post("/messages/batch", &(first..first + BATCH).map(message).collect()).await?;
    }
    depth_reaches(api, "ordered", count).await?;
    deliver_other_message(api).await?;
    for number in 0..20 {
        let head =
            wait::until("the next head", READY_TIMEOUT, async || Ok(api.receive("ordered", 10).await?.pop()))
                .await?;
        anyhow::ensure!(head["content"] == number, "{head} instead of {number}");
        api.post(&format!("{}/ack", message_path(&head)?), &json!({})).await?;
    }
    Ok(())
}

mod extended {
    use super::*;

    #[test]
    fn a_long_key_waiting_callers_and_a_wide_fan_out_stop_no_other_service() -> anyhow::Result<()> {
        scenario::run_concurrently("limits", async |dir| run(dir, &[]).await)
    }

    #[test]
    fn a_long_key_waiting_callers_and_a_wide_fan_out_stop_no_other_service_on_postgres() -> anyhow::Result<()>
    {
        scenario::run_concurrently("limits-postgres", async |dir| {
            let backends = Backends::find(ServerSet::Postgres).await?;
            run(dir, &backends.environment()).await
        })
    }
}
