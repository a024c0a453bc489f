//! Days pass: the clocks of the hubs and the database are set ahead together, and midnight passes under load.

use std::time::Duration;

use anyhow::Context;
use hub_chaos_tests::client::ApiResponse;
use hub_chaos_tests::servers::ServerSet;
use hub_chaos_tests::shim::CLOCK_AHEAD;
use hub_chaos_tests::support::{TARGETS, delivered};
use hub_chaos_tests::{scenario, wait};
use hyper::Method;
use serde_json::json;

use super::harness::{Harness, RECOVERY_TIMEOUT};

const SECOND: i64 = 1_000;
const HOUR: i64 = 3_600 * SECOND;
const DAY: i64 = 24 * HOUR;

/// How long before midnight the hubs start. If one of these turns out to be too short, the next is tried.
const BEFORE_MIDNIGHT: [i64; 4] = [20 * SECOND, 45 * SECOND, 90 * SECOND, 180 * SECOND];

/// Time limit for work that depends on the date. Some of it runs only once a minute.
const MAINTENANCE_TIMEOUT: Duration = Duration::from_secs(240);

/// Sends the same message with the same key. Returns its id.
async fn send_with_key(harness: &Harness) -> anyhow::Result<String> {
    let body = json!({
        "target_service": TARGETS.first().context("a target")?,
        "message_type": "chaos.day",
        "content": "once",
    });
    let url = format!("{}/api/v1/messages", harness.url(0)?);
    let response = harness.cluster.client.call(Method::POST, &url, Some("over-midnight"), Some(&body)).await;
    Ok(response.and_then(ApiResponse::success)?.text("id")?.to_owned())
}

async fn query_number(harness: &Harness, sql: &str) -> anyhow::Result<i64> {
    Ok(harness.servers.postgres.sql(sql).await?.parse()?)
}

/// The database's time, in milliseconds.
async fn now(harness: &Harness) -> anyhow::Result<i64> {
    query_number(harness, "SELECT hub_millis(hub_now())").await
}

/// The name of the partition for messages of the day on which this time falls.
async fn partition(harness: &Harness, time: i64) -> anyhow::Result<String> {
    let name = format!("SELECT 'messages_' || to_char(hub_time({time}) AT TIME ZONE 'UTC', 'YYYYMMDD')");
    harness.servers.postgres.sql(&name).await
}

/// Waits until the partition of this day exists, or no longer exists.
async fn wait_for_partition(harness: &Harness, time: i64, wanted: bool) -> anyhow::Result<()> {
    let name = partition(harness, time).await?;
    let there = format!("SELECT count(to_regclass('{name}'))");
    wait::until(&format!("{name} exists: {wanted}"), MAINTENANCE_TIMEOUT, async || {
        Ok((query_number(harness, &there).await? == i64::from(wanted)).then_some(()))
    })
    .await
}

/// Kills the hubs, and starts them at a later time. The database's clock is set to the same time.
async fn jump_to(harness: &mut Harness, time: i64) -> anyhow::Result<()> {
    let ahead = time - query_number(harness, "SELECT hub_millis(statement_timestamp())").await?;
    let replace = format!(
        "CREATE OR REPLACE FUNCTION hub_now() RETURNS timestamptz LANGUAGE sql STABLE PARALLEL SAFE AS \
         $$ SELECT date_trunc('milliseconds', statement_timestamp() + interval '{ahead} milliseconds') $$"
    );
    harness.cluster.kill_all().await?;
    harness.servers.postgres.sql(&replace).await?;
    for node in &mut harness.cluster.nodes {
        node.set_env(CLOCK_AHEAD, &ahead.to_string());
    }
    harness.cluster.restart_all().await
}

/// Jumps to shortly before midnight, early enough that the hubs work before it comes. Returns that midnight.
async fn shortly_before_midnight(harness: &mut Harness) -> anyhow::Result<i64> {
    for before in BEFORE_MIDNIGHT {
        let midnight = ((now(harness).await? + before).div_euclid(DAY) + 1) * DAY;
        jump_to(harness, midnight - before).await?;
        harness.works_at(0).await?;
        if now(harness).await? < midnight - 5 * SECOND {
            return Ok(midnight);
        }
    }
    anyhow::bail!("the hubs do not start within {BEFORE_MIDNIGHT:?}")
}

mod extended {
    use super::*;

    #[test]
    fn days_pass() -> anyhow::Result<()> {
        scenario::run_concurrently("days", async |folder| {
            let mut harness = Harness::start(folder, ServerSet::Postgres).await?;
            let midnight = shortly_before_midnight(&mut harness).await?;
            let first = send_with_key(&harness).await?;
            let nobodys = harness.batch("nobody", 1, "?allow_unregistered=true").await?;
            harness.start_load()?;
            wait::until("midnight", RECOVERY_TIMEOUT, async || {
                Ok((now(&harness).await? > midnight).then_some(()))
            })
            .await?;
            harness.wait_for_accepted(200).await?;
            harness.stop_load().await;
            anyhow::ensure!(send_with_key(&harness).await? == first, "the key was forgotten at midnight");
            let balance = delivered(&harness.ledger, &harness.receiver).await?;
            anyhow::ensure!(
                balance.violated.is_empty(),
                "arrived although cancelled: {:?}",
                balance.violated
            );
            for day in [midnight - DAY, midnight] {
                let count = query_number(
                    &harness,
                    &format!("SELECT count(*) FROM {}", partition(&harness, day).await?),
                )
                .await?;
                anyhow::ensure!(count > 0, "nothing was accepted on the day of {day}");
            }

            jump_to(&mut harness, midnight + 26 * HOUR).await?;
            harness.works().await?;
            anyhow::ensure!(send_with_key(&harness).await? != first, "the key is still known after 26 hours");
            wait_for_partition(&harness, midnight + 8 * DAY, true).await?;

            jump_to(&mut harness, midnight + 9 * DAY).await?;
            harness.works().await?;
            wait_for_partition(&harness, midnight, false).await?;
            // A dead letter is kept for 30 days, and so is the partition of its day.
            let nobodys = nobodys.first().context("one message")?;
            let status = format!("SELECT status FROM messages WHERE id = '{nobodys}'");
            let status = harness.servers.postgres.sql(&status).await?;
            anyhow::ensure!(status == "dead_letter", "the message that nobody took is {status:?}");
            let left = format!("SELECT count(*) FROM {}", partition(&harness, midnight - DAY).await?);
            anyhow::ensure!(
                query_number(&harness, &left).await? == 1,
                "the dead letter is not all that is left of its day"
            );
            let old = "SELECT count(*) FROM idempotency WHERE stored_at < hub_now() - interval '25 hours'";
            anyhow::ensure!(query_number(&harness, old).await? == 0, "old keys are left");
            harness.works().await?;
            harness.assert_hubs_healthy()
        })
    }
}
