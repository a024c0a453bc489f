//! Redis loses its data, and dies.

use anyhow::Context;
use hub_chaos_tests::{sizes, wait};

use super::harness::{Harness, RECOVERY_TIMEOUT};

/// A rate limit that nobody reaches. It makes the hubs count every message.
pub(crate) const RATE_LIMIT_SETTING: &str = "limits.caller_per_second=100000";

/// Messages that are accepted while it is down or empty.
const MESSAGES_DURING_FAULT: usize = 100;

/// Deletes all its keys.
pub(crate) async fn flushed(harness: &mut Harness) -> anyhow::Result<()> {
    harness.wait_for_accepted(sizes::current().between).await?;
    wait_for_shared_limits(harness, true).await?;
    let ended = cache_one_message(harness).await?;
    let redis = harness.servers.redis()?;
    let before = redis.redis(&["KEYS", "*:ended:*"]).await?;
    anyhow::ensure!(before.contains(&ended), "the hubs keep nothing in Redis: {before:?}");
    redis.redis(&["FLUSHALL"]).await?;
    let after = redis.redis(&["KEYS", "*:ended:*"]).await?;
    anyhow::ensure!(!after.contains(&ended), "Redis was not flushed: {after:?}");
    anyhow::ensure!(is_delivered(harness, &ended).await?, "{ended} is no longer shown as delivered");
    harness.wait_for_accepted(MESSAGES_DURING_FAULT).await?;
    harness.works().await?;
    wait_for_shared_limits(harness, true).await?;
    harness.record_fault(format!("Redis was flushed of {} messages of the hubs", before.lines().count()));
    Ok(())
}

/// Kills it. Messages are accepted and delivered without it. Then starts it again.
pub(crate) async fn killed(harness: &mut Harness) -> anyhow::Result<()> {
    harness.wait_for_accepted(sizes::current().between).await?;
    wait_for_shared_limits(harness, true).await?;
    let before = harness.servers.redis_run_id().await?;
    harness.servers.redis()?.kill().await?;
    wait_for_shared_limits(harness, false).await?;
    harness.wait_for_accepted(MESSAGES_DURING_FAULT).await?;
    for hub in 0..harness.cluster.nodes.len() {
        harness.works_at(hub).await?;
    }
    harness.servers.redis()?.start().await?;
    let after = harness.servers.redis_run_id().await?;
    anyhow::ensure!(before != after, "Redis is still in run {before}: it was not killed");
    wait_for_shared_limits(harness, true).await?;
    harness.works().await?;
    harness.record_fault(format!(
        "Redis was killed in run {before}, and each hub noticed; now it is in run {after}"
    ));
    Ok(())
}

/// Waits until all hubs count together in Redis, or until each counts by itself.
async fn wait_for_shared_limits(harness: &Harness, wanted: bool) -> anyhow::Result<()> {
    let says = format!("hub_cache_up {}", u8::from(wanted));
    for hub in 0..harness.cluster.nodes.len() {
        let url = format!("{}/metrics", harness.url(hub)?);
        wait::until(&format!("hub {hub} says {says}"), RECOVERY_TIMEOUT, async || {
            let metrics = harness.cluster.client.get(&url).await?.success()?;
            let metrics = metrics.body.as_str().context("text")?;
            Ok(metrics.lines().any(|line| line == says).then_some(()))
        })
        .await?;
    }
    Ok(())
}

async fn is_delivered(harness: &Harness, id: &str) -> anyhow::Result<bool> {
    let url = format!("{}/api/v1/messages/{id}", harness.url(0)?);
    Ok(harness.cluster.client.get(&url).await?.success()?.text("status")? == "delivered")
}

/// Reads a message that has ended, so that a hub keeps it in Redis. Returns its id.
async fn cache_one_message(harness: &Harness) -> anyhow::Result<String> {
    let id = harness.works_at(0).await?;
    wait::until("the message has ended", RECOVERY_TIMEOUT, async || {
        Ok(is_delivered(harness, &id).await?.then_some(()))
    })
    .await?;
    // Read it again now that it has ended. The hub keeps it only after it has answered.
    let redis = harness.servers.redis()?;
    wait::until("the message is kept in Redis", RECOVERY_TIMEOUT, async || {
        is_delivered(harness, &id).await?;
        Ok(redis.redis(&["KEYS", "*:ended:*"]).await?.contains(&id).then_some(()))
    })
    .await?;
    Ok(id)
}
