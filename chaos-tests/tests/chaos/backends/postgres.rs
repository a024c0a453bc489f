//! PostgreSQL stops, dies, freezes, refuses writes, and runs out of disk space.

use std::time::Duration;

use futures::future::try_join_all;
use hub_chaos_tests::{sizes, wait};
use hub_test_servers::Server;
use serde_json::Value;

use super::harness::{Harness, RECOVERY_TIMEOUT};
use super::startup_errors::logged_problems;

/// The most lines that a hub may log about one fault, however many requests it refuses meanwhile.
const MAX_LOG_LINES: usize = 40;

/// Every hub answers within this time, whatever its store does.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(90);

/// Stops it cleanly, and starts it again.
pub(crate) async fn restarted(harness: &mut Harness) -> anyhow::Result<()> {
    harness.wait_for_accepted(sizes::current().between).await?;
    let before = harness.servers.postgres_started().await?;
    harness.servers.postgres.stop().await?;
    nothing_is_accepted(harness).await?;
    harness.servers.postgres.start().await?;
    assert_restarted(harness, "stopped", &before).await
}

/// Kills it, and starts it again: it recovers from its log.
pub(crate) async fn killed(harness: &mut Harness) -> anyhow::Result<()> {
    harness.wait_for_accepted(sizes::current().between).await?;
    let before = harness.servers.postgres_started().await?;
    harness.servers.postgres.kill().await?;
    nothing_is_accepted(harness).await?;
    harness.servers.postgres.start().await?;
    assert_restarted(harness, "killed", &before).await
}

async fn assert_restarted(harness: &mut Harness, how: &str, before: &str) -> anyhow::Result<()> {
    let after = harness.servers.postgres_started().await?;
    anyhow::ensure!(after != before, "PostgreSQL has been running since {before}: it was not {how}");
    harness.works().await?;
    harness.record_fault(format!("PostgreSQL was {how}: it started at {before}, and again at {after}"));
    Ok(())
}

/// Freezes it: connections stay open, but nothing answers. Messages that are sent meanwhile are refused, or
/// their outcome is unknown.
pub(crate) async fn paused(harness: &mut Harness) -> anyhow::Result<()> {
    harness.wait_for_accepted(sizes::current().between).await?;
    let logged_before = count_logged_problems(harness)?;
    let freeze_duration = sizes::current().freeze_duration;
    harness.servers.postgres.pause().await?;
    let probes = async {
        nothing_is_accepted(harness).await?;
        // By now, everything that was committed before the pause has been answered.
        Ok(harness.ledger.accepted())
    };
    let (before, ()) = tokio::join!(probes, tokio::time::sleep(freeze_duration));
    let before: anyhow::Result<usize> = before;
    let after = harness.ledger.accepted();
    let answered = harness.servers.postgres.is_ready().await;
    harness.servers.postgres.unpause().await?;
    let before = before?;
    anyhow::ensure!(!answered, "PostgreSQL accepted connections: it was not paused");
    anyhow::ensure!(before == after, "{} were accepted while PostgreSQL was frozen", after - before);
    harness.works().await?;
    let lines = count_logged_problems(harness)? - logged_before;
    anyhow::ensure!(lines <= MAX_LOG_LINES * harness.cluster.nodes.len(), "{lines} warnings about one pause");
    harness.record_fault(format!(
        "PostgreSQL was frozen for {freeze_duration:?}: each hub refused, none accepted"
    ));
    Ok(())
}

/// Checks that every hub reports that it is not ready, and answers a message with 503 or 504, never with
/// success.
async fn nothing_is_accepted(harness: &Harness) -> anyhow::Result<()> {
    let hubs = 0..harness.cluster.nodes.len();
    let responses = try_join_all(hubs.map(|hub| harness.post(hub, RESPONSE_TIMEOUT))).await?;
    for (status, body) in responses {
        let code = body.get("code").and_then(Value::as_str).unwrap_or_default();
        let fits = match status {
            503 => code.starts_with("HUB-"),
            504 => {
                body.get("outcome").and_then(Value::as_str) == Some("unknown")
                    && body.get("message_id").is_some()
            }
            _ => false,
        };
        anyhow::ensure!(fits, "without PostgreSQL: {status} {body}");
    }
    none_is_ready(harness).await
}

/// Waits until every hub says that it is not ready.
async fn none_is_ready(harness: &Harness) -> anyhow::Result<()> {
    for hub in 0..harness.cluster.nodes.len() {
        wait::until("the hub says that it is not ready", RECOVERY_TIMEOUT, async || {
            let response = harness.cluster.client.get(&format!("{}/readyz", harness.url(hub)?)).await?;
            let says = response.status == 503 && response.body.to_string().contains("Postgre");
            anyhow::ensure!(says, "{response:?}");
            Ok(Some(()))
        })
        .await?;
    }
    Ok(())
}

/// How many warnings and errors all hubs have logged. Audit records do not count: the log must have each that
/// the store refuses.
fn count_logged_problems(harness: &Harness) -> anyhow::Result<usize> {
    let count =
        |log: &str| logged_problems(log).iter().filter(|line| !line.contains("hub_api::audit")).count();
    harness.cluster.nodes.iter().map(|node| Ok(count(&node.log()?))).sum()
}

/// Makes it read-only for a while, like a server that became a standby.
pub(crate) async fn read_only(harness: &mut Harness) -> anyhow::Result<()> {
    harness.wait_for_accepted(sizes::current().between).await?;
    set_writable(harness, false).await?;
    // The server's sessions apply the setting one after another.
    none_is_ready(harness).await?;
    nothing_is_accepted(harness).await?;
    let shown = harness.servers.postgres.sql("SHOW transaction_read_only").await?;
    anyhow::ensure!(shown == "on", "PostgreSQL accepted writes: transaction_read_only is {shown}");
    set_writable(harness, true).await?;
    harness.works().await?;
    harness.record_fault("PostgreSQL was read-only for a while: each hub refused, none accepted");
    Ok(())
}

async fn set_writable(harness: &Harness, allowed: bool) -> anyhow::Result<()> {
    let set =
        format!("ALTER SYSTEM SET default_transaction_read_only = {}", if allowed { "off" } else { "on" });
    harness.servers.postgres.sql(&set).await?;
    harness.servers.postgres.sql("SELECT pg_reload_conf()").await.map(drop)
}

/// A small disk for all tables that are created from now on.
const DISK: &str = "/dev/shm/disk";

/// A file that fills the rest of this disk.
const FILLER: &str = "/dev/shm/filler";

/// Puts the database on a disk that can be filled. Call this before it has tables.
pub(crate) async fn on_small_disk(server: &Server) -> anyhow::Result<()> {
    server.exec(&["mkdir", "-m", "700", DISK]).await?;
    server.sql(&format!("CREATE TABLESPACE small LOCATION '{DISK}'")).await?;
    server.sql("ALTER DATABASE message_hub SET default_tablespace = small").await.map(drop)
}

/// Fills its disk for a while. Messages are refused as soon as one needs space.
pub(crate) async fn full(harness: &mut Harness) -> anyhow::Result<()> {
    harness.wait_for_accepted(sizes::current().between).await?;
    let fill = format!("dd if=/dev/zero of={FILLER} bs=4k 2>&1 || true");
    let output = harness.servers.postgres.exec(&["sh", "-c", &fill]).await?;
    anyhow::ensure!(output.contains("No space left on device"), "the disk is not full: {output}");
    let hubs = harness.cluster.nodes.len();
    for hub in 0..hubs {
        wait::until("a message is refused for lack of space", RECOVERY_TIMEOUT, async || {
            let (status, body) = harness.post(hub, RESPONSE_TIMEOUT).await?;
            let refused = status == 503 && body.to_string().contains("(53100)");
            if !refused && status != 202 {
                return Ok(Some(Err(anyhow::anyhow!("on a full disk: {status} {body}"))));
            }
            Ok(refused.then_some(Ok(())))
        })
        .await??;
    }
    harness.servers.postgres.exec(&["rm", FILLER]).await?;
    harness.works().await?;
    harness.record_fault("PostgreSQL had no disk space for a while: each hub refused");
    Ok(())
}
