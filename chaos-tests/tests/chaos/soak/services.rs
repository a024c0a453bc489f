//! The services that the hub calls: with messages, and with check-backs.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime};

use anyhow::Context;
use futures::StreamExt;
use futures::channel::mpsc::{self, UnboundedSender};
use http_body_util::BodyExt;
use hub_chaos_tests::history::{Answer, Event, MaintenanceTask, Recorder, Withdrawal};
use hub_chaos_tests::support::unix_second;
use hyper::body::Incoming;
use hyper::{Request, Response};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::sync::Semaphore;

use super::consumers::{self, LEASE_SECONDS, SNOOZE_SECONDS};
use super::content::{Delivery, Trouble};
use super::world::{DEFERRING, FAILING_TENANT, SLOW, World};
use crate::patterns::server::serve;

/// Long enough that faults meet attempts, and that a message which comes too soon is seen to.
pub(super) const WORK: Duration = Duration::from_millis(50);
const SLOW_WORK: Duration = Duration::from_millis(400);
const SLOW_WORKERS: usize = 2;

/// A sender's decision and the message's key follow, so that a check-back carries its own answer.
pub(super) const CHECK_BACK_PATH: &str = "/check/";
pub(super) const SAGA_END_TYPE: &str = "soak.ended";

/// Runs until it is dropped.
pub(super) async fn serve_pushes(world: &World) -> anyhow::Result<()> {
    let listener = TcpListener::from_std(world.listener.try_clone()?)?;
    let history = Arc::clone(&world.history);
    let (queue, deferred) = mpsc::unbounded();

    let slow_workers = Arc::new(Semaphore::new(SLOW_WORKERS));
    let is_tenant_down = Arc::clone(&world.is_tenant_down);
    let server = serve(listener, move |request| {
        respond(
            request,
            Arc::clone(&history),
            queue.clone(),
            Arc::clone(&slow_workers),
            Arc::clone(&is_tenant_down),
        )
    });
    let worker = deferred.for_each_concurrent(None, async |delivery: Delivery| {
        world.report(&delivery.id, consumers::finish(world, &delivery).await);
    });
    tokio::select! {
        failed = server => failed,
        () = worker => Ok(()),
    }
}

async fn respond(
    request: Request<Incoming>,
    history: Arc<Recorder>,
    deferred: UnboundedSender<Delivery>,
    slow_workers: Arc<Semaphore>,
    is_tenant_down: Arc<AtomicBool>,
) -> anyhow::Result<Response<String>> {
    let check_back = request.uri().path().strip_prefix(CHECK_BACK_PATH).and_then(|rest| rest.split_once('/'));
    if let Some((state, key)) = check_back {
        history.record(Event::Did(MaintenanceTask::CheckBack));
        history.record(decision(key, state == "committed"));
        return Ok(Response::new(json!({ "state": state }).to_string()));
    }

    let body: Value = serde_json::from_slice(&request.into_body().collect().await?.to_bytes())?;
    if let Some(due) = body.pointer("/schedule/scheduled_at") {
        let (second, id) = (unix_second(due)?, body["id"].as_str().context("an id")?.to_owned());
        history.record(Event::Ran { second, id, late: unix_now()? - second });
        return Ok(Response::default());
    }

    if body["message_type"] == SAGA_END_TYPE {
        let key = String::deserialize(&body["content"]["context"])?;
        if let Some(signals) = Option::deserialize(&body["content"]["signals"])? {
            history.record(Event::Carried { key: key.clone(), signals });
        }
        history.record(Event::SagaAnnounced {
            key,
            id: String::deserialize(&body["id"])?,
            completed: body["content"]["status"] == "completed",
        });
        return Ok(Response::default());
    }

    let delivery = Delivery::deserialize(body)?;
    history.record(delivery.arrival());
    if let Some(carried) = delivery.carried() {
        history.record(carried);
    }
    if delivery.target_service == DEFERRING {
        deferred.unbounded_send(delivery)?;
        return Ok(Response::builder().status(202).header("hub-defer", LEASE_SECONDS).body(String::new())?);
    }

    if delivery.target_service == SLOW {
        let _worker = slow_workers.acquire().await?;
        tokio::time::sleep(SLOW_WORK).await;
    } else {
        tokio::time::sleep(WORK).await;
    }

    let is_down = delivery.tenant.as_deref() == Some(FAILING_TENANT) && is_tenant_down.load(Ordering::SeqCst);
    let (attempt, answer) = (delivery.attempt(), if is_down { Answer::Failed } else { delivery.answer() });
    let response = Response::builder();
    let response = match answer {
        Answer::Done => response.status(200),
        // Without the header, this status would reject the message.
        Answer::Failed if delivery.trouble() == Some(Trouble::NoHandler) => {
            response.status(422).header("hub-unreadable", "type")
        }
        Answer::Failed => response.status(500),
        Answer::Snoozed => response.status(423).header("hub-snooze", SNOOZE_SECONDS),
        Answer::Rejected => response.status(422),
    };
    let reply = attempt.key.clone();
    history.record(Event::Answered { attempt, answer });
    Ok(response.body(reply)?)
}

/// What a sender has decided about a held message.
pub(super) fn decision(key: &str, commits: bool) -> Event {
    let key = key.to_owned();
    if commits { Event::Released { key } } else { Event::Withdrawn { key, outcome: Withdrawal::Certain } }
}

fn unix_now() -> anyhow::Result<i64> {
    Ok(SystemTime::UNIX_EPOCH.elapsed()?.as_secs().try_into()?)
}
