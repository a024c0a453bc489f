//! `POST /services/{name}/receive`.

use std::borrow::Cow;
use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::body::Body;
use axum::extract::{Path, State};
use axum::response::{IntoResponse, Response};
use hub_core::control::Command;
use hub_core::error::code;
use hub_core::id::{RequestId, ServiceName};
use hub_core::message::{Message, SagaExtras};
use hub_core::port::{Claimed, Receive, RetryScope, StoreError};
use hub_core::registry::DeliveryMode;
use hub_core::trace::TraceContext;
use hub_types::consumer::{ReceiveInput, ReceivedBatch, ReceivedMessage};
use uuid::Uuid;

use super::audit::ConsumerAudit;
use super::results::{read_results, store_results};
use super::{admit_call, batch_item};
use crate::extract::{HalfClose, Params, read_optional_body, service_name};
use crate::hub::Hub;
use crate::json;
use crate::long_poll::{LongPoll, MAX_WAIT_SECONDS};
use crate::problem::{ItemProblems, Problem};
use crate::v1::control::{ChangeRequest, submit};

const MAX_BODY_BYTES: usize = 4 << 20;
const MAX_MESSAGES: u32 = 1_000;
const DEFAULT_LEASE_SECONDS: u32 = 30;
/// If a response is lost, its messages wait for this long.
const MAX_LEASE_SECONDS: u32 = 300;
const CONSUMER_STARTED: &str = "hub-consumer-started";
/// A consumer also gets its messages while the control group has no leader, so it waits only this long for
/// that group.
const EXPEDITE_TIMEOUT: Duration = Duration::from_secs(2);

/// Receive messages
///
/// Leases due messages of a service with the mode `pull`. End each with `ack` or `nack`, or `extend` its
/// lease. A lease that expires counts as a retry, and the message is due again. A paused service gets no
/// messages. If the response is lost, call again: the messages return after their lease.
///
/// The same call can report the `results` of earlier messages. Each is stored or refused on its own, and a
/// repeat changes none of them: a repeated nack or release gets 409 among the results.
#[utoipa::path(
    post,
    path = "/api/v1/services/{name}/receive",
    operation_id = "receiveMessages",
    tag = "consumers",
    params(
        ("name" = String, Path, description = "The service's name."),
        ("Hub-Consumer-Started" = Option<String>, Header, description = "`true` in the first call of a process. It may have a fix, so messages that wait after a nack without a delay become due."),
    ),
    request_body = Option<ReceiveInput>,
    responses((status = 200, description = "The leased messages; none if the wait is over.", body = ReceivedBatch)),
)]
pub(super) async fn receive(
    State(hub): State<Arc<Hub>>,
    change: ChangeRequest,
    Path(name): Path<String>,
    half_close: HalfClose,
    params: Params,
    body: Body,
) -> Result<Response, Problem> {
    admit_call(&change.caller, params)?;
    let target = service_name(&name)?;
    change.caller.require_consumer(&target)?;
    let body = read_optional_body(&hub, &change.headers, body, MAX_BODY_BYTES).await?;
    let (count, ahead, lease_seconds, wait_seconds, results) = json::read_valid(&body.bytes, |reader| {
        (
            reader.number("max", 0, MAX_MESSAGES).unwrap_or(1),
            reader.number("ahead", 0, MAX_MESSAGES).unwrap_or(0),
            reader.number("lease_seconds", 1, MAX_LEASE_SECONDS).unwrap_or(DEFAULT_LEASE_SECONDS),
            reader.number("wait_seconds", 0, MAX_WAIT_SECONDS).unwrap_or(0),
            read_results(reader),
        )
    })?;
    drop(body);

    // A consumer must be able to finish its messages, even if its service no longer pulls.
    if results.is_empty() {
        require_pull(&hub, &target).await?;
    }
    if change
        .headers
        .get(CONSUMER_STARTED)
        .is_some_and(|value| value.as_bytes().eq_ignore_ascii_case(b"true"))
    {
        expedite_nacked(&hub, &target).await;
    }

    let is_long_poll = wait_seconds > 0 && count > 0 && results.is_empty();
    let outcomes = store_results(&hub, &change, results).await?;

    let long_poll =
        LongPoll::begin(&hub, &change.caller, half_close, if is_long_poll { wait_seconds } else { 0 })?;
    let lease = Duration::from_secs(lease_seconds.into());
    let timeout = hub.options.get().deadline;
    let wait = Box::pin(long_poll.over());
    let receive = Receive { target, count, ahead, lease, timeout, is_long_poll, wait };
    let leased = hub.consumers.receive(receive).await.map_err(receive_problem)?;

    let received = leased.iter().map(|one| (one.message.id, &one.message.target));
    let audit = ConsumerAudit::new(&hub, &change, "message.receive", received);
    audit.ended(|_| true).await;

    let messages = leased.iter().map(received_message).collect::<Result<_, _>>().map_err(|error| {
        tracing::error!(%error, "a stored message is not JSON");
        Problem::internal()
    })?;
    let results = outcomes.iter().map(batch_item).collect();
    let mut response = Json(ReceivedBatch { messages, results }).into_response();
    response.extensions_mut().insert(ItemProblems(outcomes.into_iter().filter_map(Result::err).collect()));
    Ok(long_poll.finish(response))
}

/// Brings retries forward for a consumer that has just started.
async fn expedite_nacked(hub: &Hub, service: &ServiceName) {
    // A repeat does no harm, so the command needs no request id.
    let command = Command::ExpediteRetries { service: service.clone(), retries: RetryScope::Nacked };
    let deadline = hub.clock.instant() + EXPEDITE_TIMEOUT;
    if let Err(problem) = submit(hub, RequestId(Uuid::nil()), command, deadline).await {
        tracing::warn!(%service, reason = problem.reason(), "a consumer has started, but retries may keep their times");
    }
}

/// Fails unless the service pulls. Asks the cluster before it refuses, because the service may just have
/// registered.
async fn require_pull(hub: &Hub, name: &ServiceName) -> Result<(), Problem> {
    let mode =
        |state: hub_core::control::State| state.services.get(name).map(|service| service.delivery.mode);
    if mode(hub.view.current()) == Some(DeliveryMode::Pull) {
        return Ok(());
    }
    let detail = match mode(hub.read_control(true, hub.deadline()).await?) {
        Some(DeliveryMode::Pull) => return Ok(()),
        Some(DeliveryMode::Push) => {
            format!("the hub pushes to {name}: to receive its messages, register it with the mode `pull`")
        }
        Some(DeliveryMode::Topic) => {
            format!("{name} is a topic: subscribe a service with the mode `pull`, and receive for that")
        }
        None => return Err(Problem::new(code::NO_SERVICE, format!("no service {name} is registered"))),
    };
    Err(Problem::new(code::WRONG_MODE, detail))
}

fn receive_problem(error: StoreError) -> Problem {
    match error {
        StoreError::Unknown(reason) => {
            let detail =
                "messages may have been leased: call again, and they return by the end of their lease";
            Problem::new(code::UNKNOWN_OUTCOME, detail).with_cause(reason).outcome_unknown()
        }
        error => error.into(),
    }
}

fn received_message(leased: &Claimed) -> Result<ReceivedMessage<'_>, serde_json::Error> {
    // No `..` here: decide for each new field whether the consumer gets it, as for a push.
    let Message {
        id,
        sender,
        target,
        message_type,
        content,
        metadata,
        created_at,
        ordering_key,
        traceparent,
        extras: _,
        priority: _,
        expires_at: _,
        max_retries: _,
    } = &leased.message;
    let publication = leased.message.publication();
    let trace = traceparent.as_deref().and_then(TraceContext::parse);
    Ok(ReceivedMessage {
        id: *id,
        idempotency_key: leased.message.delivery_key(),
        sender_service: sender.as_str().into(),
        target_service: target.as_str().into(),
        message_type: Cow::Borrowed(message_type),
        content: Cow::Borrowed(serde_json::from_str(content)?),
        metadata: Cow::Borrowed(serde_json::from_str(metadata.as_deref().unwrap_or("{}"))?),
        created_at: *created_at,
        attempt: leased.claim.attempt,
        snoozes: NonZeroU32::new(leased.snoozes),
        ordering_key: ordering_key.as_deref().map(Cow::Borrowed),
        tenant: leased.message.tenant().map(Cow::Borrowed),
        topic: publication.map(|(topic, _)| topic.as_str().into()),
        publication_id: publication.map(|(_, id)| id),
        saga: leased.message.saga().map(SagaExtras::to_context).transpose()?,
        schedule: leased.message.schedule().cloned(),
        traceparent: trace.map(|trace| trace.parent.into()),
        tracestate: trace.and_then(|trace| trace.state).map(Cow::Borrowed),
        lease_until: leased.claim.lease_end,
    })
}
