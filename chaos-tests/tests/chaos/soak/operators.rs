//! What operators do during the faults: they pause a service, replay dead letters, run bulk jobs, save
//! backups, deploy a service, watch a tenant's outage, and keep a schedule.

use std::process::Output;
use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::Context;
use hub_chaos_tests::cluster::READY_TIMEOUT;
use hub_chaos_tests::history::{Event, MaintenanceTask, TENANT_LIMIT, Work};
use hub_chaos_tests::support::unix_second;
use hub_chaos_tests::{program, wait};
use hyper::Method;
use serde_json::{Value, json};
use tokio::process::Command;

use super::clients::Job;
use super::world::{DEFERRING, FAILING_TENANT, LIMITED, PULLED, PUSHED, STRICT, TOPIC, World, change};

/// Each is paused in its turn.
pub(super) const PAUSED: [&str; 5] = [TOPIC, PUSHED, PULLED, STRICT, DEFERRING];
const PAUSE: Duration = Duration::from_secs(2);
/// How long the failing tenant's endpoint is down each time.
const OUTAGE: Duration = Duration::from_secs(8);
const BACKUP: &str = "hub.backup";

/// Returns once each operation has been done after the last fault.
pub(super) async fn run(world: &World) {
    tokio::join!(
        world.repeat("pause", Duration::from_secs(7), 1, async |number| pause(world, number).await),
        world.repeat("replay", Duration::from_secs(2), 1, async |_| replay(world).await),
        world.repeat("backup", Duration::from_secs(29), 1, async |_| back_up(world).await),
        world.repeat("bulk job", Duration::from_secs(5), 1, async |number| {
            Job::new(world, Work::Unwanted, number).run().await
        }),
        world.repeat("registration", Duration::from_secs(5), 1, async |_| register_again(world).await),
        world.repeat("outage", Duration::from_secs(13), 1, async |_| fail_tenant(world).await),
    );
}

async fn pause(world: &World, number: usize) -> anyhow::Result<()> {
    let service = PAUSED[number % PAUSED.len()];
    world.api.put(&format!("/services/{service}/pause")).await?;
    world.linger(PAUSE).await;
    world.api.put(&format!("/services/{service}/resume")).await?;

    world.record(Event::Did(MaintenanceTask::Pause));
    Ok(())
}

/// Replays the dead letters, except those of sagas, which the hub discards itself.
pub(super) async fn replay(world: &World) -> anyhow::Result<()> {
    let page = world.api.get("/dead-letters").await?;
    let letters = page["items"].as_array().context("a page")?;

    for letter in letters.iter().filter(|letter| letter["saga"].is_null()) {
        let id = letter["id"].as_str().context("an id")?;
        if change(&world.api, &format!("/dead-letters/{id}/replay?out_of_order=send"), None).await? {
            world.record(Event::Did(MaintenanceTask::Replay));
        }
    }
    Ok(())
}

/// The limited service starts again, and asks for a higher limit than the operator's, which must stay.
async fn register_again(world: &World) -> anyhow::Result<()> {
    let delivery = json!({ "mode": "pull", "tenant_concurrency": 10 * TENANT_LIMIT });
    let registration = json!({ "name": LIMITED, "delivery": delivery, "retry": { "max_retries": 100 } });
    world.consumers[LIMITED].post("/services/register", &registration).await?;

    let service = world.api.get(&format!("/services/{LIMITED}")).await?;
    anyhow::ensure!(service["delivery"]["tenant_concurrency"] == TENANT_LIMIT, "{service}");
    world.record(Event::Did(MaintenanceTask::Registration));
    Ok(())
}

/// Lets all messages of one tenant fail for a while. During a fault, the hub may not get to pause it.
async fn fail_tenant(world: &World) -> anyhow::Result<()> {
    world.is_tenant_down.store(true, Ordering::SeqCst);
    let watched = tokio::time::timeout(OUTAGE, watch_tenant(world)).await;
    world.is_tenant_down.store(false, Ordering::SeqCst);
    watched.unwrap_or(Ok(()))
}

/// Records each time that the failing tenant is shown as paused, until the last fault is over.
async fn watch_tenant(world: &World) -> anyhow::Result<()> {
    while !world.is_healed() {
        let flows = world.api.get(&format!("/services/{PUSHED}/flows")).await?;
        let is_paused = |flow: &Value| {
            flow["tenant"] == FAILING_TENANT && flow["waiting_for"]["reason"] == "tenant_paused"
        };
        if flows["items"].as_array().context("a page")?.iter().any(is_paused) {
            world.record(Event::Did(MaintenanceTask::TenantPause));
        }
        world.linger(Duration::from_secs(1)).await;
    }
    Ok(())
}

/// During faults, saving may fail. But a backup that was saved must be whole.
async fn back_up(world: &World) -> anyhow::Result<()> {
    let must_succeed = world.is_healed();
    let saved = backup_command(world, "save").await?;
    if !saved.status.success() {
        anyhow::ensure!(!must_succeed, "{saved:?}");
        return Ok(());
    }

    let verified = backup_command(world, "verify").await?;
    anyhow::ensure!(verified.status.success(), "{verified:?}");
    std::fs::remove_file(world.folder.join(BACKUP))?;

    world.record(Event::Did(MaintenanceTask::Backup));
    Ok(())
}

async fn backup_command(world: &World, verb: &str) -> anyhow::Result<Output> {
    let mut command = Command::new(program::message_hub()?);
    command.args(["backup", verb, BACKUP]).current_dir(&world.folder).kill_on_drop(true);
    command.env_clear().env("MESSAGE_HUB_URL", world.api.next_url()?).env("MESSAGE_HUB_TOKEN", &world.token);
    Ok(command.output().await?)
}

/// Sets a schedule that fires every second. Returns the second of its next run.
pub(super) async fn start_schedule(world: &World) -> anyhow::Result<i64> {
    let message = json!({ "target_service": PUSHED, "message_type": "tick", "content": 1 });
    let schedule = json!({ "every_seconds": 1, "message": message });
    let response = world.api.call(Method::PUT, "/schedules/tick", Some(&schedule)).await?.success()?;
    unix_second(&response.body["next_runs"][0])
}

/// Disables it, once it has caught up with the present.
pub(super) async fn stop_schedule(world: &World, first: i64) -> anyhow::Result<()> {
    let last = unix_second(&world.api.get("/schedules/tick").await?["next_runs"][0])?;
    wait::until("the schedule still fires", READY_TIMEOUT, async || {
        let schedule = world.api.get("/schedules/tick").await?;
        Ok((unix_second(&schedule["last_run"]["scheduled_at"])? > last).then_some(()))
    })
    .await?;
    world.api.call(Method::POST, "/schedules/tick/disable", None).await?.success()?;

    world.record(Event::Scheduled { first, last });
    Ok(())
}
