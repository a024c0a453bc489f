//! PostgreSQL fails over to a standby that is behind, while PgBouncer keeps the hub's connections open.

use anyhow::Context;
use hub_chaos_tests::client::ApiResponse;
use hub_chaos_tests::cluster::Cluster;
use hub_chaos_tests::node::Node;
use hub_chaos_tests::support::DELIVERY_TIMEOUT;
use hub_chaos_tests::{scenario, wait};
use hub_test_servers::{Kind, Server};
use hyper::Method;
use serde_json::{Value, json};

use super::api::{Api, message_path};

/// What happened after the standby had stopped.
struct LostWork {
    /// The charge of a saga that is compensated. The standby has it as pending.
    charge: String,
    open_saga: String,
    committed: String,
    uncommitted: String,
    /// A message that was delivered. The standby has it as pending.
    delivered: String,
    /// Two others. The standby has them as held.
    released: [String; 2],
}

mod extended {
    use super::*;

    #[test]
    fn an_asynchronous_failover_is_reported_and_does_no_harm_to_sagas_and_transactions() -> anyhow::Result<()>
    {
        scenario::run_concurrently("failover-async", async |dir| {
            let postgres = Server::launch(Kind::PostgresHa).await?;
            let mut cluster = Cluster::start_with(dir, 3, &[], &[("DATABASE_URL", postgres.url())]).await?;
            let api = Api::new(&cluster)?;
            let lost = work_without_standby(&api, &postgres).await?;

            // One node is left, so nobody can record the loss.
            cluster.kill(1).await?;
            cluster.kill(2).await?;
            postgres.exec(&["ha", "fail-over"]).await?;
            the_database_is_refused(&Api::at(&cluster, 0)?, &postgres).await?;

            restart_and_lose_the_first_leader(&mut cluster).await?;
            verify_finding(&api, &lost).await?;
            verify_transactions(&api, &lost).await?;
            no_delivery_is_denied(&api, &postgres, &lost).await?;
            verify_sagas(&api, &lost).await?;

            api.call(Method::POST, "/cluster/resume", None).await?.success()?;
            wait::until("the finding is acknowledged", DELIVERY_TIMEOUT, async || {
                Ok(finding(&api).await?.is_none().then_some(()))
            })
            .await?;

            an_attempt_lost_after_the_last_marker_is_compensated(&api, &postgres).await?;

            // No marker shows this loss.
            let unnoticed = begin(&api).await?;
            postgres.sql("WITH gone AS (DELETE FROM held RETURNING id) DELETE FROM messages WHERE id IN (SELECT id FROM gone)").await?;
            expect_gone(&commit(&api, &unnoticed).await?)
        })
    }
}

async fn work_without_standby(api: &Api, postgres: &Server) -> anyhow::Result<LostWork> {
    for service in ["archive", "audit", "billing", "courier", "mail"] {
        api.register_pull(service).await?;
    }
    let saga = start_saga(api, &["billing", "mail"]).await?;
    wait::until("the charge is stored", DELIVERY_TIMEOUT, async || {
        Ok((postgres.sql("SELECT count(*) FROM deliveries").await? == "1").then_some(()))
    })
    .await?;

    let plain = json!({ "target_service": "audit", "message_type": "plain", "content": 1 });
    api.post("/messages", &plain).await?;
    let held = json!({ "target_service": "archive", "message_type": "held", "content": 1, "check": { "path": "/check" } });
    let hold = async || message_path(&api.post("/messages?hold=true", &held).await?.body);
    let released = [hold().await?, hold().await?];
    postgres.exec(&["ha", "stop-standby"]).await?;

    let charge = consume(api, "billing", "do").await?;
    api.call(Method::POST, &format!("{saga}/abort"), None).await?.success()?;
    consume(api, "billing", "undo").await?;
    reaches(api, &saga, "compensated").await?;

    for message in &released {
        api.call(Method::POST, &format!("{message}/confirm"), None).await?.success()?;
        consume(api, "archive", "held").await?;
    }

    let committed = begin(api).await?;
    commit(api, &committed).await?.success()?;
    Ok(LostWork {
        delivered: consume(api, "audit", "plain").await?,
        released,
        charge,
        committed,
        uncommitted: begin(api).await?,
        open_saga: start_saga(api, &["courier"]).await?,
    })
}

async fn the_database_is_refused(api: &Api, postgres: &Server) -> anyhow::Result<()> {
    let closed = "SELECT count(*) FROM messages WHERE status = 'delivered'";
    anyhow::ensure!(postgres.sql(closed).await? == "0", "the database did not go back in time");

    let plain =
        json!({ "target_service": "mail", "message_type": "plain", "content": 1, "delay_seconds": 3_600 });
    wait::until("messages are refused", DELIVERY_TIMEOUT, async || {
        Ok((api.call_once(Method::POST, "/messages", None, Some(&plain)).await?.status == 503).then_some(()))
    })
    .await
}

/// The first leader dies after it has found the loss, and before it has recorded it.
async fn restart_and_lose_the_first_leader(cluster: &mut Cluster) -> anyhow::Result<()> {
    cluster.kill(0).await?;
    for node in cluster.nodes.iter_mut().take(2) {
        node.set_env("HUB_DIE_AT", "rewind_found=1");
        node.launch(&[])?;
    }
    wait::until("the leader dies", DELIVERY_TIMEOUT, async || {
        let running =
            cluster.nodes.iter_mut().take(2).map(Node::is_running).collect::<anyhow::Result<Vec<_>>>()?;
        Ok(running.contains(&false).then_some(()))
    })
    .await?;

    for node in cluster.nodes.iter_mut().take(2) {
        if node.is_running()? {
            node.kill().await?
        } else {
            node.wait_killed().await?
        }
        node.set_env("HUB_DIE_AT", "");
    }
    cluster.restart_all().await?;
    cluster.ready().await
}

async fn verify_finding(api: &Api, lost: &LostWork) -> anyhow::Result<()> {
    reaches(api, &lost.open_saga, "stuck").await?;
    let finding = wait::until("the loss is a finding", DELIVERY_TIMEOUT, async || finding(api).await).await?;
    anyhow::ensure!(finding["transactions"] == json!([lost.committed]), "{finding}");
    Ok(())
}

async fn verify_transactions(api: &Api, lost: &LostWork) -> anyhow::Result<()> {
    expect_gone(&commit(api, &lost.uncommitted).await?)?;

    let repeat = commit(api, &lost.committed).await?.success()?;
    anyhow::ensure!(repeat.body["message_lost"] == true, "{repeat:?}");
    Ok(())
}

async fn no_delivery_is_denied(api: &Api, postgres: &Server, lost: &LostWork) -> anyhow::Result<()> {
    let cancelled = api.call(Method::DELETE, &lost.delivered, None).await?.success()?;
    anyhow::ensure!(cancelled.body["may_have_arrived"] == true, "{cancelled:?}");

    let [discarded, expiring] = &lost.released;
    let discarded = api.call(Method::POST, &format!("{discarded}/discard"), None).await?.success()?;
    anyhow::ensure!(discarded.body["may_have_arrived"] == true, "{discarded:?}");

    postgres.sql("UPDATE held SET expires_at = now() - interval '1 minute' WHERE target = 'archive'").await?;
    reaches(api, expiring, "expired").await?;
    let expired = api.get(expiring).await?;
    anyhow::ensure!(expired["error_message"] == "release_unknown", "{expired}");
    Ok(())
}

async fn verify_sagas(api: &Api, lost: &LostWork) -> anyhow::Result<()> {
    let mut received = Vec::new();
    wait::until("the stale charge is cancelled", DELIVERY_TIMEOUT, async || {
        received.extend(api.receive("billing", 30).await?);
        Ok((!received.is_empty() || api.get(&lost.charge).await?["status"] == "cancelled").then_some(()))
    })
    .await?;
    anyhow::ensure!(received.is_empty(), "a compensated saga has sent {received:?}");

    let confirmation = json!({ "nothing_undone": true });
    api.call(Method::POST, &format!("{}/retry", lost.open_saga), Some(&confirmation)).await?.success()?;
    consume(api, "courier", "do").await?;
    reaches(api, &lost.open_saga, "completed").await
}

/// No test can time a failover between a claim and the next marker, so this leaves the rows as such a
/// failover would.
async fn an_attempt_lost_after_the_last_marker_is_compensated(
    api: &Api,
    postgres: &Server,
) -> anyhow::Result<()> {
    anyhow::ensure!(
        postgres.sql("SELECT count(*) FROM servers").await? == "2",
        "the real failover was not noticed"
    );

    let never_sent = start_saga(api, &["billing"]).await?;
    api.call(Method::POST, &format!("{never_sent}/abort"), None).await?.success()?;
    reaches(api, &never_sent, "compensated").await?;

    let saga = start_saga(api, &["billing"]).await?;
    postgres.sql("UPDATE servers SET started_at = started_at - interval '1 day'").await?;
    api.call(Method::POST, &format!("{saga}/abort"), None).await?.success()?;
    wait::until("the action has given way to its compensation", DELIVERY_TIMEOUT, async || {
        let open = api.get("/messages?target_service=billing&message_type=undo&status=pending").await?;
        Ok(open.pointer("/items/0").map(drop))
    })
    .await
}

fn expect_gone(response: &ApiResponse) -> anyhow::Result<()> {
    anyhow::ensure!(response.status == 409 && response.text("detail")?.contains("is gone"), "{response:?}");
    Ok(())
}

/// Returns the path of the saga.
async fn start_saga(api: &Api, services: &[&str]) -> anyhow::Result<String> {
    let step = |service| {
        json!({
            "name": service,
            "target_service": service,
            "action": { "message_type": "do", "content": 1 },
            "compensation": { "message_type": "undo", "content": 1 },
        })
    };
    let saga = json!({ "timeout_seconds": 3_600, "steps": services.iter().map(step).collect::<Vec<_>>() });
    Ok(format!("/sagas/{}", api.post("/sagas", &saga).await?.text("id")?))
}

/// Begins a transaction with one message, and returns its id.
async fn begin(api: &Api) -> anyhow::Result<String> {
    let id = api.post("/transactions", &json!({ "timeout_seconds": 3_600 })).await?.text("id")?.to_owned();
    api.post(
        "/messages",
        &json!({ "target_service": "mail", "message_type": "receipt", "content": 1, "transaction_id": id }),
    )
    .await?;
    Ok(id)
}

async fn commit(api: &Api, id: &str) -> anyhow::Result<ApiResponse> {
    api.call(Method::POST, &format!("/transactions/{id}/commit"), None).await
}

/// Acks the one message that the service gets next, and returns its path.
async fn consume(api: &Api, service: &str, message_type: &str) -> anyhow::Result<String> {
    let messages = wait::until("a message arrives", DELIVERY_TIMEOUT, async || {
        Ok(Some(api.receive(service, 30).await?).filter(|messages| !messages.is_empty()))
    })
    .await?;
    let [message] = messages.as_slice() else { anyhow::bail!("{service} got {messages:?}") };
    anyhow::ensure!(message["message_type"] == message_type, "{service} got {message}");

    let path = message_path(message)?;
    api.post(&format!("{path}/ack"), &json!({})).await?;
    Ok(path)
}

async fn reaches(api: &Api, path: &str, status: &str) -> anyhow::Result<()> {
    wait::until(&format!("{path} is {status}"), DELIVERY_TIMEOUT, async || {
        Ok((api.get(path).await?["status"] == status).then_some(()))
    })
    .await
}

pub(super) async fn finding(api: &Api) -> anyhow::Result<Option<Value>> {
    let overview = api.get("/overview").await?;
    Ok(overview["findings"]
        .as_array()
        .context("findings")?
        .iter()
        .find(|finding| finding["kind"] == "data_loss")
        .cloned())
}
