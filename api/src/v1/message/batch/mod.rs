//! `POST /messages/batch`.

mod body;
mod independent;
mod response;
mod store;

use std::sync::Arc;

use axum::Extension;
use axum::body::Body;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use hub_core::access::Scope;
use hub_core::error::{FieldError, code};
use hub_core::message::{Draft, NewMessage};
use hub_types::message::{BatchInput, BatchView};

use self::body::{split_json, split_lines};
use self::independent::send_independent;
use self::response::{
    attribute_all, batch_item, batch_response, count_outcomes, incomplete_batch, rejected_batch,
};
use self::store::{accept_all, accept_each};
use crate::extract::{Caller, MediaType, Params, idempotency_key, read_body};
use crate::hub::Hub;
use crate::json;
use crate::load::ShedClass;
use crate::problem::Problem;
use crate::trace::Trace;
use crate::v1::admission::{Admission, CommitScope, DryRun, RateLimitDecision, check_rate_limits};

/// The error for an atomic batch with messages of different transactions.
const MIXED_TRANSACTIONS: &str = "must belong to the same transaction, all or none of them, to be atomic";

/// Send several messages
///
/// Each message is accepted or refused on its own. If any is refused, the answer is 422 with `HUB-1215`,
/// whose `results` say which are accepted. A caller that reads each result can ask for 200 instead, with
/// `atomic=false` or with `contexts`. With `atomic=true`, all are accepted or none.
///
/// Each message counts under the rate limits. If the caller exceeds its limit, the whole batch is refused
/// (429); if a target's limit is exceeded, only the messages for that target. With an `Idempotency-Key`,
/// message `i` has the key `{key}#{i}`, unless it brings its own.
///
/// A batch in which any message has an `ordering_key` is always atomic, and the order of its list counts.
///
/// None of this holds with `independent=true`, which treats each message as if it came alone.
#[utoipa::path(
    post,
    path = "/api/v1/messages/batch",
    operation_id = "sendMessages",
    tag = "messages",
    params(
        ("atomic" = Option<bool>, Query, description = "`true`: all or none; the whole request has at most 4 MiB. `false`: the answer is 200 even if messages are refused."),
        ("independent" = Option<bool>, Query, description = "The messages have nothing in common but the request, as when an SDK merges sends. Each is shed, rate-limited and refused by itself, their order does not count, and only `contexts` gives them a key, a trace or a correlation id. The answer is 200 even if messages are refused. Not with `atomic` or `dry_run`."),
        ("allow_unregistered" = Option<bool>, Query, description = "Accept messages for unregistered targets; they wait until the target registers."),
        ("hold" = Option<bool>, Query, description = "Hold each message until its sender confirms or discards it. Each needs `check`."),
        ("dry_run" = Option<bool>, Query, description = "Check the messages, but store nothing. If the hub would refuse any, the answer is 422 with `results`. They count under the rate limits."),
        ("Hub-Correlation-Id" = Option<String>, Header, description = "Percent-encoded. Becomes `metadata.correlation_id` of each message that has none."),
        ("Idempotency-Key" = Option<String>, Header, description = "Up to 255 characters, quoted or not."),
    ),
    request_body(
        content(
            (BatchInput = "application/json"),
            (String = "application/x-ndjson", example = json!("{\"target_service\":\"demo\",\"message_type\":\"greeting\",\"content\":1}\n")),
        ),
    ),
    responses((
        status = 200,
        description = "The result for each message, in the order of the request. Only with `atomic=false`, `independent` or `contexts` can one be a problem.",
        body = BatchView,
        headers(
            ("Idempotent-Replayed" = Option<String>, description = "`true` when an earlier request with the same key had sent them all."),
            ("RateLimit-Policy" = Option<String>, description = "The limits on the caller and on the target with the least left, if there are any: messages (`q`) in seconds (`w`) for the whole cluster."),
            ("RateLimit" = Option<String>, description = "What is left of them on this node (`r`), and in how many seconds there is more (`t`)."),
        ),
        example = json!({"results": [
            {"id": "019ab0c4-7d1e-7a3b-8f52-2b1f6f0c9f10", "status": "pending", "created_at": "2026-11-23T08:55:00.123Z"},
            {"type": "urn:message-hub:problem:HUB-1202", "title": "Target is not registered", "status": 404, "detail": "no service nobody is registered", "code": "HUB-1202"},
        ]}),
    ), (status = 204, description = "With `dry_run`: the hub would accept all messages.")),
)]
pub(super) async fn send_batch(
    State(hub): State<Arc<Hub>>,
    caller: Caller,
    Extension(trace): Extension<Trace>,
    mut params: Params,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, Problem> {
    // Read the request, and split it into messages.
    caller.require_any(&[Scope::MessagesSend, Scope::MessagesAdmin])?;
    let atomic_param = params.optional_flag("atomic");
    let mut atomic = atomic_param == Some(true);
    let waits = params.text("wait").is_some();
    let allow_unregistered = params.flag("allow_unregistered");
    let scope = if params.flag("hold") { CommitScope::Hold } else { CommitScope::Immediate };
    let is_dry_run = params.flag("dry_run");
    let is_independent = params.flag("independent");
    if is_independent && (atomic || is_dry_run) {
        params.invalid("independent cannot be combined with atomic or dry_run");
    }
    params.finish()?;
    if waits {
        let detail =
            "cannot be combined with `?wait`: set keep_reply, and wait with `GET /messages/{id}?wait=`";
        return Err(Problem::fields(vec![FieldError::invalid("/messages", detail)]));
    }
    let key = idempotency_key(&headers)?;
    if !is_independent {
        hub.shed(ShedClass::Batch)?;
    }
    let options = hub.options.get();
    let max_body_bytes = if atomic { options.max_atomic_bytes } else { options.max_batch_bytes };
    let body = read_body(&hub, &headers, body, max_body_bytes, true).await?;
    let text = json::text(&body.bytes)?;
    let (items, contexts) = match body.media {
        MediaType::Json => split_json(text, options.max_batch_messages)?,
        MediaType::Ndjson => (split_lines(text, options.max_batch_messages)?, Vec::new()),
    };

    let deadline = hub.deadline();
    let admission = Admission {
        hub: &hub,
        caller: &caller,
        trace: &trace,
        scope,
        allow_unregistered,
        waits: false,
        now: hub.clock.now(),
        deadline,
    };
    if is_independent {
        return send_independent(admission, &items, contexts).await;
    }
    let contexts: Vec<_> =
        contexts.into_iter().collect::<Result<_, _>>().map_err(|error| Problem::fields(vec![error]))?;

    if !atomic && items.iter().any(|item| has_ordering_key(item)) {
        // Otherwise, the batch could be written in parallel parts, and a message could overtake one that was
        // refused.
        atomic = true;
        if body.bytes.len() > options.max_atomic_bytes {
            let detail = format!(
                "a batch with an ordering key is atomic, so it may have at most {} bytes",
                options.max_atomic_bytes
            );
            return Err(Problem::new(code::TOO_LARGE, detail));
        }
    }

    // Check each message. An atomic batch must be valid as a whole.
    let mut admitted = admission.admit_all(&items, &contexts, key.as_deref()).await;
    if atomic {
        if admitted.iter().any(Result::is_err) {
            attribute_all(&admission, &items, &mut admitted);
            return Err(rejected_batch(&hub, &admitted));
        }
        let mut transactions = admitted.iter().flatten().map(NewMessage::transaction);
        let first = transactions.next();
        if transactions.any(|transaction| Some(transaction) != first) {
            return Err(Problem::fields(vec![FieldError::invalid("/messages", MIXED_TRANSACTIONS)]));
        }
    }

    // Apply the rate limits, and store the messages that are left.
    let rate_limits = check_batch_rate_limits(&hub, &caller, &mut admitted, atomic).await?;
    if is_dry_run {
        return rate_limits.add_headers(dry_run(&admission, &admitted).await);
    }
    let outcomes = if atomic {
        accept_all(&hub, admitted, deadline).await
    } else {
        accept_each(&hub, admitted, deadline).await
    };

    rate_limits.add_headers(outcomes.and_then(|mut outcomes| {
        attribute_all(&admission, &items, &mut outcomes);
        if atomic && outcomes.iter().any(Result::is_err) {
            return Err(rejected_batch(&hub, &outcomes));
        }
        count_outcomes(&hub, &outcomes);
        let reads_each_result = atomic_param.is_some() || !contexts.is_empty();
        if !reads_each_result && outcomes.iter().any(Result::is_err) {
            return Err(incomplete_batch(&outcomes));
        }
        Ok(batch_response(outcomes, batch_item))
    }))
}

/// Whether a message has an ordering key, valid or not. Parses only those that may have one, by its name or
/// behind an escape.
fn has_ordering_key(text: &str) -> bool {
    (text.contains("ordering_key") || text.contains("\\u00"))
        && Draft::parse(text).is_ok_and(|draft| {
            draft.input.ordering_key.is_some()
                || draft.errors.iter().any(|error| error.pointer == "/ordering_key")
        })
}

/// Takes a permit for each valid message. Messages for a target over its limit are refused, too.
async fn check_batch_rate_limits(
    hub: &Hub,
    caller: &Caller,
    admitted: &mut [Result<NewMessage, Problem>],
    atomic: bool,
) -> Result<RateLimitDecision, Problem> {
    let targets = admitted.iter().filter_map(|item| item.as_ref().ok()).map(|message| &message.target);
    let rate_limits = check_rate_limits(hub, caller, targets, atomic).await;
    let rate_limits = rate_limits.inspect_err(|_| hub.metrics.refused.inc_by(admitted.len() as u64))?;
    for item in admitted {
        if let Some(problem) = item.as_ref().ok().and_then(|message| rate_limits.problem_for(&message.target))
        {
            *item = Err(problem);
        }
    }
    Ok(rate_limits)
}

/// Responds with 204 if all messages would be accepted, and otherwise as to an atomic batch.
async fn dry_run(
    admission: &Admission<'_>,
    admitted: &[Result<NewMessage, Problem>],
) -> Result<Response, Problem> {
    let mut run = DryRun::begin(admission, &admitted.iter().flatten().collect::<Vec<_>>()).await?;
    let mut outcomes = Vec::with_capacity(admitted.len());
    for item in admitted {
        outcomes.push(match item {
            Ok(message) => run.check(message).await,
            Err(problem) => Err(problem.clone()),
        });
    }
    if outcomes.iter().any(Result::is_err) {
        return Err(rejected_batch(admission.hub, &outcomes));
    }
    Ok(StatusCode::NO_CONTENT.into_response())
}
