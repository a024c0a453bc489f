//! `POST /messages`.

use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::Extension;
use axum::body::Body;
use axum::extract::State;
use axum::http::header::{CONTENT_TYPE, LOCATION};
use axum::http::{HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use hub_core::access::Scope;
use hub_core::error::code;
use hub_core::id::MessageId;
use hub_core::message::{MessageContext, MessageInput, NewMessage};
use hub_core::port::{AcceptMode, Consistency, StoreError};
use hub_types::message::{AcceptedView, MessageOutcomeView};
use serde::Serialize;

use super::original::OriginalMessage;
use super::read::{explain_wait, wait_for_end};
use super::view::outcome_view;
use crate::extract::{Caller, HalfClose, Params, idempotency_key, read_body};
use crate::hub::{Hub, record_message_attributes};
use crate::json;
use crate::load::ShedClass;
use crate::long_poll::{LongPoll, MAX_WAIT_SECONDS};
use crate::prefix::PREFIX;
use crate::problem::Problem;
use crate::trace::Trace;
use crate::v1::admission::{
    Admission, AdmissionResult, CommitScope, DryRun, LookupCache, accept, attach, check_rate_limits,
    mark_replayed,
};
use crate::v1::control::ChangeRequest;

/// Extra size of a body, besides content and metadata: for other fields and white space.
const BODY_SLACK: usize = 64 << 10;

/// How long it may take to find out why a wait has timed out. The caller's own timeout follows soon.
const PROGRESS_TIMEOUT: Duration = Duration::from_millis(500);

/// Send a message
///
/// The answer is sent once the message is on stable storage. With an `Idempotency-Key`, the request can be
/// repeated safely: for 24 hours by default, the same key and body get the id of the first message, with its
/// present `status`. Repeats count under the rate limits, like every valid and permitted message. Messages
/// refused by a limit do not count.
///
/// With a `transaction_id`, the message is `held`, and delivered only if that transaction commits.
///
/// With `wait`, the answer is 200 with the target's reply if the message ends, or becomes a dead letter, in
/// that time. Otherwise it is 202 with the reason, and the message goes on. A repeat with the same key waits
/// for the same message, and gets 404 if that has ended and is deleted.
#[utoipa::path(
    post,
    path = "/api/v1/messages",
    operation_id = "sendMessage",
    tag = "messages",
    params(
        ("allow_unregistered" = Option<bool>, Query, description = "Accept a message for an unregistered target; it waits until the target registers."),
        ("hold" = Option<bool>, Query, description = "Hold the message until its sender decides: `POST /messages/{id}/confirm` or `/discard`. `check` says where to ask the sender if it does not."),
        ("wait" = Option<u32>, Query, description = "Seconds to wait for the reply. Implies `keep_reply`; not for held messages and topics.", minimum = 0, maximum = 60),
        ("replaces" = Option<String>, Query, description = "A dead letter that this message corrects. It is discarded in the same write, and if it blocks its ordering key, this message takes its place. Implies `resends`.", format = "uuid"),
        ("resends" = Option<String>, Query, description = "The original of this message, with the same sender, target and ordering key. This message gets its `schedule`.", format = "uuid"),
        ("dry_run" = Option<bool>, Query, description = "Check the message, but store nothing. It counts under the rate limits."),
        ("Hub-Correlation-Id" = Option<String>, Header, description = "Percent-encoded. Becomes `metadata.correlation_id` of each message that has none."),
        ("Idempotency-Key" = Option<String>, Header, description = "Up to 255 characters, quoted or not."),
    ),
    request_body = MessageInput,
    responses((
        status = 200,
        description = "With `wait`: the message has ended, or is a dead letter.",
        body = MessageOutcomeView,
        headers(
            ("Location" = String, description = "Path of the message."),
            ("Idempotent-Replayed" = Option<String>, description = "`true` when an earlier request with the same key had sent it."),
            ("RateLimit-Policy" = Option<String>, description = "As with 202."),
            ("RateLimit" = Option<String>, description = "As with 202."),
        ),
        example = json!({"id": "019ab0c4-7d1e-7a3b-8f52-2b1f6f0c9f10", "status": "delivered", "created_at": "2026-11-23T08:55:00.123Z", "reply": {"status": 200, "body": {"level": 3}}}),
    ), (
        status = 202,
        description = "The message is on stable storage.",
        body = AcceptedView,
        headers(
            ("Location" = String, description = "Path of the message."),
            ("Idempotent-Replayed" = Option<String>, description = "`true` when an earlier request with the same key had sent it."),
            ("RateLimit-Policy" = Option<String>, description = "The limits on the caller and on the target, if there are any: messages (`q`) in seconds (`w`) for the whole cluster."),
            ("RateLimit" = Option<String>, description = "What is left of them on this node (`r`), and in how many seconds there is more (`t`)."),
        ),
        example = json!({"id": "019ab0c4-7d1e-7a3b-8f52-2b1f6f0c9f10", "status": "pending", "created_at": "2026-11-23T08:55:00.123Z"}),
    ), (status = 204, description = "With `dry_run`: the hub would accept the message.")),
)]
pub(super) async fn send(
    State(hub): State<Arc<Hub>>,
    change: ChangeRequest,
    Extension(trace): Extension<Trace>,
    half_close: HalfClose,
    mut params: Params,
    body: Body,
) -> Result<Response, Problem> {
    // Read the request.
    change.caller.require_any(&[Scope::MessagesSend, Scope::MessagesAdmin])?;
    let allow_unregistered = params.flag("allow_unregistered");
    let scope = if params.flag("hold") { CommitScope::Hold } else { CommitScope::Immediate };
    let wait = params.number("wait", 0, MAX_WAIT_SECONDS);
    let is_dry_run = params.flag("dry_run");
    let original = OriginalMessage::from_params(&mut params);
    params.finish()?;
    let context =
        MessageContext { idempotency_key: idempotency_key(&change.headers)?, ..MessageContext::default() };
    let options = hub.options.get();
    let limits = &options.limits;
    let max_body_bytes = limits.max_content_bytes + limits.max_metadata_bytes + BODY_SLACK;
    let body = read_body(&hub, &change.headers, body, max_body_bytes, false).await?;
    let text = json::text(&body.bytes)?;

    // Check the message, its sender and its target.
    let deadline = hub.deadline();
    let admission = Admission {
        hub: &hub,
        caller: &change.caller,
        trace: &trace,
        scope,
        allow_unregistered,
        waits: wait.is_some(),
        now: hub.clock.now(),
        deadline,
    };
    let attributed = |mut problem| {
        admission.attribute(&mut problem, text);
        problem
    };
    let message = admit(&admission, text, context, original)
        .await
        .map_err(attributed)
        .inspect_err(|_| hub.metrics.refused.inc())?;

    // Apply the limits: first the load of this node, then the rates of the caller and the target.
    hub.shed(ShedClass::of(message.priority))?;
    let long_poll =
        wait.map(|seconds| LongPoll::begin(&hub, &change.caller, half_close, seconds)).transpose()?;
    let rate_limits = check_rate_limits(&hub, &change.caller, std::iter::once(&message.target), true)
        .await
        .map_err(attributed)
        .inspect_err(|_| hub.metrics.refused.inc())?;

    if is_dry_run {
        let checked = DryRun::begin(&admission, &[&message]).await?.check(&message).await;
        let checked = checked.inspect_err(|_| hub.metrics.refused.inc());
        return rate_limits.add_headers(checked.map(|()| StatusCode::NO_CONTENT.into_response()));
    }

    // Store the message. The response shows what is left of the rates, whether that succeeds or not.
    let is_own = change.caller.0.is_service(&message.sender);
    let store = async {
        let accepted = store_message(&hub, message, &trace, deadline).await.map_err(attributed)?;
        original.map_or(Ok(()), |original| original.require_new(accepted.id))?;
        Ok(accepted)
    };
    let accepted = match original {
        // Boxed, so that the audit does not enlarge the future of every send.
        Some(original) => Box::pin(original.audited(&hub, &change, is_own, store)).await,
        None => store.await,
    };
    drop(body);

    let response = match (accepted, long_poll) {
        (Ok(accepted), Some(long_poll)) => reply_response(&hub, &change.caller, accepted, &long_poll)
            .await
            .map(|response| long_poll.finish(response)),
        (accepted, _) => accepted.map(|accepted| accepted_response(&accepted)),
    };
    rate_limits.add_headers(response)
}

async fn admit(
    admission: &Admission<'_>,
    text: &str,
    context: MessageContext,
    original: Option<OriginalMessage>,
) -> Result<NewMessage, Problem> {
    let record = match original {
        Some(original) => original.read(admission).await?,
        None => None,
    };
    let mut cache =
        LookupCache::with_original(admission.hub, record.as_ref().map(|record| record.message.clone()));

    let mut message = match admission.admit(text, context, &mut cache).await {
        AdmissionResult::New(message) => message,
        AdmissionResult::Rejected(problem) => return Err(problem),
        AdmissionResult::PossibleRepeat(candidate) => admission.require_repeat(candidate).await?,
    };

    if let Some(original) = original {
        original.apply(admission, record, &mut message).await?;
    }
    Ok(message)
}

/// Stores the message, and adds it to its transaction if it names one.
async fn store_message(
    hub: &Hub,
    message: NewMessage,
    trace: &Trace,
    deadline: Instant,
) -> Result<AcceptedView, Problem> {
    let id = message.id;
    let transaction = message.transaction();
    let traced = trace.span.as_ref().map(|span| (span, message.target.clone()));

    let mut outcomes = accept(hub, vec![message], AcceptMode::Each, deadline)
        .await
        .map_err(|error| store_problem(id, error))?;
    let Some(outcome) = outcomes.pop() else {
        return Err(store_problem(id, StoreError::Unknown("the store gave no result".into())));
    };
    let accepted = outcome.inspect_err(|_| hub.metrics.refused.inc())?;
    if let Some((span, target)) = traced {
        record_message_attributes(&**span, &target, accepted.id);
    }

    if let Some(transaction) = transaction {
        attach(hub, transaction, std::slice::from_ref(&accepted), None, deadline)
            .await
            .map_err(|problem| problem.message_id(accepted.id))?;
    }
    let counter = if accepted.replayed { &hub.metrics.replayed } else { &hub.metrics.accepted };
    counter.inc();
    Ok(accepted)
}

/// Names the message in a problem whose outcome is unknown.
fn store_problem(id: MessageId, error: StoreError) -> Problem {
    let unknown = matches!(error, StoreError::Unknown(_));
    let problem = Problem::from(error);
    if unknown { problem.message_id(id) } else { problem }
}

/// Waits for the end of an accepted message. Whatever happens meanwhile, the message is accepted, so this
/// fails only for a repeat whose key has outlived its message.
async fn reply_response(
    hub: &Hub,
    caller: &Caller,
    mut accepted: AcceptedView,
    long_poll: &LongPoll<'_>,
) -> Result<Response, Problem> {
    if accepted.deleted {
        let detail =
            "an earlier request with this key sent the message; it has ended, and is deleted with its reply";
        return Err(Problem::new(code::NO_MESSAGE, detail).message_id(accepted.id));
    }

    let has_ended = accepted.status.has_ended() || wait_for_end(hub, accepted.id, long_poll).await;
    if !has_ended && !caller.is_still_valid(hub) {
        return Ok(accepted_response(&accepted));
    }

    let deadline = if has_ended { hub.deadline() } else { hub.clock.instant() + PROGRESS_TIMEOUT };
    // If the message has ended, this node has seen that.
    let record = hub.store_call(deadline, hub.store.get(accepted.id, Consistency::Stale, deadline)).await;
    let record =
        record.inspect_err(|error| tracing::debug!(%error, "a message could not be read after a wait"));
    let Ok(Some(mut record)) = record else { return Ok(accepted_response(&accepted)) };

    if !record.status.is_open() {
        let view = outcome_view(caller, &hub.view.current(), &record, accepted.replayed);
        return Ok(response(StatusCode::OK, &accepted, &view));
    }

    accepted.status = record.status.into();
    accepted.error_message = record.error_message.as_deref().map(str::to_owned);
    accepted.target_reason = caller.target_reason(&record);
    if caller.can_read_content(&record)
        && let Some(Ok((_, waiting_for))) =
            hub.with_deadline(deadline, Box::pin(explain_wait(hub, &mut record))).await
    {
        accepted.waiting_for = waiting_for.map(Box::new);
    }
    Ok(accepted_response(&accepted))
}

fn accepted_response(accepted: &AcceptedView) -> Response {
    response(StatusCode::ACCEPTED, accepted, accepted)
}

fn response(status: StatusCode, accepted: &AcceptedView, view: &impl Serialize) -> Response {
    let Ok(bytes) = serde_json::to_vec(view) else { return Problem::internal().into_response() };
    let mut response = Response::new(Body::from(bytes));
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    if let Ok(location) = HeaderValue::from_str(&format!("{PREFIX}/messages/{}", accepted.id)) {
        headers.insert(LOCATION, location);
    }
    if accepted.replayed {
        mark_replayed(&mut response);
    }
    response
}
