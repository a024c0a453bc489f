//! The consumers, which compete for leases, and how a lease ends.

use std::time::Duration;

use futures::{StreamExt, stream};
use hub_chaos_tests::client::ApiResponse;
use hub_chaos_tests::history::{Answer, Attempt, Event};
use hyper::Method;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::content::{Delivery, Trouble};
use super::services::WORK;
use super::world::{ARCHIVE, LIMITED, PULLED, World, change};

pub(super) const LEASE_SECONDS: u64 = 3;
/// Longer than any backoff of the services, so that a snooze is told from a retry.
pub(super) const SNOOZE_SECONDS: u64 = 4;
const EXTENDED_SECONDS: u64 = 8;
/// How many messages all consumers together work on at a time.
const CONCURRENCY: usize = 100;
/// The pause after a poll that has failed, or was not due.
const IDLE: Duration = Duration::from_millis(200);

/// Runs until it is dropped.
pub(super) async fn consume(world: &World) -> anyhow::Result<()> {
    let polls = |service| {
        stream::repeat(service).then(|service| poll(world, service)).flat_map(stream::iter).boxed_local()
    };
    let deliveries = stream::select_all([PULLED, PULLED, LIMITED, LIMITED, ARCHIVE].map(polls));
    deliveries
        .for_each_concurrent(CONCURRENCY, async |delivery| {
            let (worked, recorded) = tokio::join!(work(world, &delivery), record_expiries(world, &delivery));
            world.report(&delivery.id, worked.and(recorded));
        })
        .await;
    Ok(())
}

async fn poll(world: &World, service: &str) -> Vec<Delivery> {
    if service != ARCHIVE || world.is_healed() {
        match receive(world, service).await {
            Ok(Some(deliveries)) => return deliveries,
            failed => world.report(service, failed.map(drop)),
        }
    }
    sleep(IDLE).await;
    Vec::new()
}

/// `None` if the node cannot serve it now. The request is never repeated, so that the start of each lease is
/// known closely.
async fn receive(world: &World, service: &str) -> anyhow::Result<Option<Vec<Delivery>>> {
    let body = json!({ "max": 20, "lease_seconds": LEASE_SECONDS, "wait_seconds": 1 });
    let asked_at = world.history.now();
    let response = world.consumers[service]
        .call_once(Method::POST, &format!("/services/{service}/receive"), None, Some(&body))
        .await;
    if may_have_lost_leases(&response) {
        world.record(Event::ReceiveLost { target: service.to_owned(), asked_at });
    }
    let Some(response) = response.ok().filter(|response| !matches!(response.status, 503 | 504)) else {
        return Ok(None);
    };

    let deliveries = Vec::<Delivery>::deserialize(&response.success()?.body["messages"])?;
    for delivery in &deliveries {
        world.record(delivery.arrival());
        world.record(Event::Leased {
            attempt: delivery.attempt(),
            asked_at,
            seconds: LEASE_SECONDS,
            extended: false,
        });
    }
    Ok(Some(deliveries))
}

/// A 503 has changed nothing, and neither has a request without a connection.
fn may_have_lost_leases(response: &anyhow::Result<ApiResponse>) -> bool {
    match response {
        Ok(response) => response.status == 504,
        Err(error) => !error.downcast_ref().is_some_and(hyper_util::client::legacy::Error::is_connect),
    }
}

/// Records which of the message's earlier leases have expired.
async fn record_expiries(world: &World, delivery: &Delivery) -> anyhow::Result<()> {
    let current = delivery.attempt();
    if current.number == 1 {
        return Ok(());
    }
    let response = world.api.call(Method::GET, &format!("/messages/{}", delivery.id), None).await?;
    // Retention may have deleted it.
    if response.status == 404 {
        return Ok(());
    }

    for attempt in response.success()?.body["attempts"].as_array().into_iter().flatten() {
        if attempt["error_class"] == "lease_expired" {
            let number = u32::deserialize(&attempt["number"])?;
            world.record(Event::LeaseExpired { attempt: Attempt { number, ..current.clone() } });
        }
    }
    Ok(())
}

async fn work(world: &World, delivery: &Delivery) -> anyhow::Result<()> {
    if delivery.trouble() == Some(Trouble::Slow) {
        let attempt = delivery.attempt();
        let body = json!({ "attempt": attempt.number, "seconds": EXTENDED_SECONDS });
        let asked_at = world.history.now();
        if !act(world, delivery, "extend", &body).await? {
            return Ok(());
        }
        world.record(Event::Leased { attempt, asked_at, seconds: EXTENDED_SECONDS, extended: true });
        sleep(Duration::from_secs(LEASE_SECONDS + 2)).await;
    }
    finish(world, delivery).await
}

/// Does the work of a pulled or deferred message, and acks or nacks it.
pub(super) async fn finish(world: &World, delivery: &Delivery) -> anyhow::Result<()> {
    if delivery.trouble() == Some(Trouble::Abandoned) {
        return Ok(());
    }
    sleep(WORK).await;

    let (attempt, answer) = (delivery.attempt(), delivery.answer());
    let (verb, body) = match answer {
        Answer::Done => ("ack", json!({ "attempt": attempt.number })),
        Answer::Snoozed => {
            ("nack", json!({ "attempt": attempt.number, "snooze": true, "delay_seconds": SNOOZE_SECONDS }))
        }
        _ => ("nack", json!({ "attempt": attempt.number, "reject": answer == Answer::Rejected })),
    };
    world.record(Event::Answered { attempt: attempt.clone(), answer });

    let asked_at = world.history.now();
    if act(world, delivery, verb, &body).await? {
        match answer {
            Answer::Done => world.record(Event::Acked { attempt }),
            Answer::Snoozed => world.record(Event::Snoozed { attempt, asked_at, seconds: SNOOZE_SECONDS }),
            Answer::Failed | Answer::Rejected => {}
        }
    }
    Ok(())
}

async fn act(world: &World, delivery: &Delivery, verb: &str, body: &Value) -> anyhow::Result<bool> {
    let api = &world.consumers[delivery.target_service.as_str()];
    change(api, &format!("/messages/{}/{verb}", delivery.id), Some(body)).await
}
