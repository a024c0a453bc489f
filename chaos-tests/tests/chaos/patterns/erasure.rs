//! After an erasure and `raft.log_age`, a customer's text is in no response, no new backup, no file and no
//! row.

use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, ensure};
use hub_chaos_tests::cluster::{Cluster, READY_TIMEOUT};
use hub_chaos_tests::{program, scenario, wait};
use hub_test_servers::{Kind, Server};
use hyper::Method;
use memchr::memmem;
use serde_json::{Value, json};

use super::api::{Api, message_path};

const SETTINGS: &[&str] = &["raft.log_age=10s"];
const MARKER: &str = "Ada-Lovelace-1815";
const OTHER: &str = "Charles-Babbage-1791";
const FILES_TIMEOUT: Duration = Duration::from_secs(120);

fn message(customer: &str, text: &str) -> Value {
    // Long enough to be compressed.
    let content = text.repeat(40);
    json!({ "message_type": "t", "content": content, "metadata": { "correlation_id": customer, "name": text } })
}

async fn send(api: &Api, mut body: Value, (field, target): (&str, &str)) -> anyhow::Result<Value> {
    body[field] = target.into();
    Ok(api.post("/messages", &body).await?.body)
}

/// Acks this many messages, each with its content as the reply.
async fn consume(api: &Api, service: &str, count: usize) -> anyhow::Result<()> {
    let mut acked = 0;
    wait::until("all messages", READY_TIMEOUT, async || {
        for message in api.receive(service, 60).await? {
            api.post(&format!("{}/ack", message_path(&message)?), &json!({ "reply": message["content"] }))
                .await?;
            acked += 1;
        }
        Ok((acked >= count).then_some(()))
    })
    .await
}

/// Ends a message, a publication with two copies, and a saga with two steps. Returns the paths of the message
/// and the saga.
async fn order(api: &Api, customer: &str, text: &str) -> anyhow::Result<[String; 2]> {
    let mut direct = message(customer, text);
    direct["keep_reply"] = true.into();
    let direct = send(api, direct, ("target_service", "mail")).await?;
    send(api, message(customer, text), ("topic", "orders")).await?;

    // The second step has no correlation id, but gets the reply of the first.
    let steps = json!([
        { "name": "pay", "target_service": "billing", "action": message(customer, text) },
        { "name": "ship", "target_service": "billing", "action": { "message_type": "t", "content": text } },
    ]);
    let saga = api.post("/sagas", &json!({ "steps": steps })).await?;
    let saga = format!("/sagas/{}", saga.text("id")?);

    consume(api, "mail", 2).await?;
    consume(api, "billing", 3).await?;
    let ended = api.get(&format!("{saga}?wait=30")).await?;
    ensure!(ended["status"] == "completed", "{ended}");
    Ok([message_path(&direct)?, saga])
}

async fn run_job(api: &Api, customer: &str) -> anyhow::Result<Value> {
    let request =
        json!({ "action": "erase", "filter": { "correlation_id": customer }, "rate_per_second": 2 });
    let path = format!("/messages/jobs/{}", api.post("/messages/jobs", &request).await?.body["id"]);
    wait::until("the end of the job", READY_TIMEOUT, async || {
        Ok(Some(api.get(&path).await?).filter(|job| job["status"] == "finished"))
    })
    .await
}

/// Stores two customers' orders, and erases those of one.
async fn erase_a_customer(cluster: &Cluster) -> anyhow::Result<()> {
    let api = Api::new(cluster)?;
    api.put("/topics/orders").await?;
    for service in ["mail", "billing"] {
        api.register_pull(service).await?;
        api.put(&format!("/topics/orders/subscriptions/{service}")).await?;
    }
    let [direct, saga] = order(&api, "customer-1", MARKER).await?;
    let others = order(&api, "customer-2", OTHER).await?;
    let open = send(&api, message("customer-1", MARKER), ("target_service", "mail")).await?;

    let paths = [direct, saga, "/messages?limit=500".to_owned()];
    for path in &paths {
        ensure!(api.get(path).await?.to_string().contains(MARKER), "{path} never had the text");
    }
    ensure!(
        !files_with(&cluster.nodes.first().context("a node")?.data(), MARKER)?.is_empty(),
        "no file had it"
    );

    // The message, the publication, two copies, the first step, and the saga.
    let job = run_job(&api, "customer-1").await?;
    ensure!((&job["done"], &job["skipped"], &job["failed"]) == (&json!(6), &json!(1), &json!(0)), "{job}");
    let open = message_path(&open)?;
    api.call(Method::DELETE, &open, None).await?.success()?;
    api.call(Method::DELETE, &format!("{open}/content"), None).await?.success()?;

    for node in 0..cluster.nodes.len() {
        let api = Api::at(cluster, node)?;
        for path in [&open].into_iter().chain(&paths) {
            let shown = api.get(path).await?.to_string();
            ensure!(!shown.contains(MARKER) && shown.contains("erased_at"), "node {node} shows {shown}");
        }
        for path in &others {
            ensure!(api.get(path).await?.to_string().contains(OTHER), "{path} of another customer is erased");
        }
    }
    Ok(())
}

/// Whether any zstd frame among the bytes holds the text.
fn has_compressed(bytes: &[u8], text: &str) -> bool {
    memmem::find_iter(bytes, b"\x28\xb5\x2f\xfd").any(|start| {
        // The end of a deleted frame may be overwritten, and its start still be readable.
        let frame = zstd::Decoder::with_buffer(&bytes[start..]).map(zstd::Decoder::single_frame);
        let mut content = Vec::new();
        drop(frame.and_then(|mut frame| frame.read_to_end(&mut content)));
        memmem::find(&content, text.as_bytes()).is_some()
    })
}

fn files_with(path: &Path, text: &str) -> anyhow::Result<Vec<PathBuf>> {
    if !path.is_dir() {
        let bytes = std::fs::read(path)?;
        let has_text = memmem::find(&bytes, text.as_bytes()).is_some() || has_compressed(&bytes, text);
        return Ok(Vec::from_iter(has_text.then(|| path.to_owned())));
    }

    let mut found = Vec::new();
    for entry in std::fs::read_dir(path)? {
        found.extend(files_with(&entry?.path(), text)?);
    }
    Ok(found)
}

async fn wait_until_no_file_has_it(cluster: &Cluster) -> anyhow::Result<()> {
    for node in &cluster.nodes {
        wait::until("no file has the text", FILES_TIMEOUT, async || {
            // Reading the padding of the logs takes a while.
            tokio::time::sleep(Duration::from_secs(1)).await;
            let files = files_with(&node.data(), MARKER)?;
            ensure!(files.is_empty(), "it is in {files:?}");
            Ok(Some(()))
        })
        .await?;
        ensure!(!node.log()?.contains(MARKER), "it is in the node's own log");
    }
    Ok(())
}

mod extended {
    use super::*;

    #[test]
    fn erased_content_leaves_the_files_and_backups_of_the_built_in_store_despite_a_kill() -> anyhow::Result<()>
    {
        scenario::run_concurrently("erasure", async |dir| {
            let mut cluster = Cluster::start(dir, 3, SETTINGS).await?;
            erase_a_customer(&cluster).await?;

            let backup = dir.path().join("hub.backup");
            let saved = tokio::process::Command::new(program::message_hub()?)
                .args(["backup", "save"])
                .arg(&backup)
                .env("MESSAGE_HUB_URL", cluster.urls()?.remove(0))
                .env("MESSAGE_HUB_TOKEN", cluster.client.token())
                .output()
                .await?;
            ensure!(saved.status.success(), "{saved:?}");
            ensure!(files_with(&backup, MARKER)?.is_empty(), "it is in a new backup");
            ensure!(!files_with(&backup, OTHER)?.is_empty(), "a search finds no text in a backup");
            ensure!(has_compressed(&std::fs::read(&backup)?, OTHER), "a search finds no compressed text");

            let leader = cluster.messages_leader().await?;
            cluster.kill(leader).await?;
            cluster.restart(leader).await?;
            wait_until_no_file_has_it(&cluster).await?;

            cluster.kill_all().await?;
            cluster.restart_all().await?;
            let api = Api::new(&cluster)?;
            let kept = api.get("/messages?correlation_id=customer-2").await?;
            ensure!(kept["items"].as_array().map(Vec::len) == Some(5), "{kept}");
            order(&api, "customer-3", OTHER).await.map(drop)
        })
    }

    #[test]
    fn erased_content_is_in_no_row_of_postgres_no_cached_response_and_no_file() -> anyhow::Result<()> {
        scenario::run_concurrently("erasure-postgres", async |dir| {
            let (postgres, redis) =
                tokio::try_join!(Server::launch(Kind::Postgres), Server::launch(Kind::Redis))?;
            let environment = [("DATABASE_URL", postgres.url()), ("REDIS_URL", redis.url())];
            let cluster = Cluster::start_with(dir, 1, SETTINGS, &environment).await?;
            erase_a_customer(&cluster).await?;

            let tables = postgres.sql("SELECT tablename FROM pg_tables WHERE schemaname = 'public'").await?;
            let rows_with = async |text: &str| {
                // A `bytea` is shown in hex.
                let count = |table| {
                    format!(
                        "(SELECT count(*) FROM {table} t WHERE t::text ~ ('{text}|' || encode('{text}', 'hex')))"
                    )
                };
                let counts: Vec<_> = tables.split_whitespace().map(count).collect();
                anyhow::Ok(
                    postgres.sql(&format!("SELECT {}", counts.join(" + "))).await?.trim().parse::<u32>()?,
                )
            };
            ensure!(rows_with(OTHER).await? > 0, "the search finds no text");
            ensure!(rows_with(MARKER).await? == 0, "a row has the text");
            wait_until_no_file_has_it(&cluster).await
        })
    }
}
