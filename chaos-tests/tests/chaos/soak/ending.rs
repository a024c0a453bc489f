//! After the faults: lets the hub finish its work, and records the state in which it and the banks end up.
//!
//! What does not come about in time is no error here. The history then shows that, and the checker says which
//! promise is broken.

use anyhow::Context;
use hub_chaos_tests::client::Client;
use hub_chaos_tests::cluster::READY_TIMEOUT;
use hub_chaos_tests::history::{Event, MaintenanceTask};
use hub_chaos_tests::support::DELIVERY_TIMEOUT;
use hub_chaos_tests::wait;
use hyper::Method;
use serde_json::{Value, json};

use super::operators::{self, PAUSED};
use super::world::{ARCHIVE, LIMITED, SENDER, World};

/// Waits until no message, dead letter, saga or transaction is open.
pub(super) async fn drain(world: &World) {
    let mut open = vec!["nothing could be read".to_owned()];
    let _ = wait::until("nothing is open", DELIVERY_TIMEOUT, async || {
        operators::replay(world).await?;
        open = open_work(world).await?;
        Ok(open.is_empty().then_some(()))
    })
    .await;

    world.record(Event::Drained { open });
}

async fn open_work(world: &World) -> anyhow::Result<Vec<String>> {
    let mut open = Vec::new();

    // In the order in which one kind of work makes another.
    let transactions = ["active", "preparing", "prepared", "committing", "aborting"];
    let lists = transactions.map(|status| format!("/transactions?status={status}"));
    for list in lists.iter().map(String::as_str).chain(["/sagas", "/messages?status=held"]) {
        let page = world.api.get(list).await?;
        open.extend(page["items"].as_array().context("a page")?.iter().map(Value::to_string));
    }
    for service in PAUSED.into_iter().chain([ARCHIVE, LIMITED, SENDER]) {
        let backlog = world.api.get(&format!("/services/{service}/backlog")).await?;
        if backlog["depth"] != 0 || backlog["dead_letters"] != 0 {
            open.push(backlog.to_string());
        }
    }
    Ok(open)
}

/// Waits until this message, which has finished long ago, is deleted.
pub(super) async fn await_retention(world: &World, id: &str) {
    let deleted = wait::until("retention deletes", READY_TIMEOUT, async || {
        Ok((world.api.call(Method::GET, &format!("/messages/{id}"), None).await?.status == 404).then_some(()))
    });
    if deleted.await.is_ok() {
        world.record(Event::Did(MaintenanceTask::Retention));
    }
}

pub(super) async fn record_branches(world: &World, client: &Client) -> anyhow::Result<()> {
    for bank in &world.banks {
        for (id, _, state) in bank.state(client).await?.branches {
            let state = serde_json::from_value(json!(state))?;
            world.record(Event::Branch { id, participant: bank.name.clone(), state });
        }
    }
    Ok(())
}
