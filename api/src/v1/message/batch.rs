//! `POST /messages/batch`.

use std::sync::Arc;
use std::time::Instant;

use axum::Extension;
use axum::body::Body;
use axum::extract::State;
use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderMap, HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use futures::future::join_all;
use hub_core::access::Scope;
use hub_core::error::{FieldError, code};
use hub_core::id::MessageId;
use hub_core::message::{Draft, NewMessage};
use hub_core::port::{AcceptMode, StoreError};
use hub_types::message::{BatchInput, BatchItem, BatchView};
use serde::Serialize;
use serde_json::value::RawValue;

use super::batch_body::{Contexts, split_json, split_lines};
use crate::extract::{Caller, MediaType, Params, idempotency_key, read_body};
use crate::hub::Hub;
use crate::json;
use crate::load::ShedClass;
use crate::problem::{ItemProblems, Problem};
use crate::trace::Trace;
use crate::v1::admission::{
    AcceptOutcome, Admission, CommitScope, DryRun, RateLimitDecision, accept, attach_accepted,
    check_rate_limits, mark_replayed,
};

const PATH: &str = "/api/v1/messages/batch";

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

/// Applies to each message what [`send`](super::send::send) does to its one, and stores them in one write.
async fn send_independent(
    admission: Admission<'_>,
    items: &[&str],
    contexts: Contexts,
) -> Result<Response, Problem> {
    let Admission { hub, caller, deadline, .. } = admission;
    let trace = Trace { parent: None, correlation_id: None, ..admission.trace.clone() };
    let admission = Admission { trace: &trace, ..admission };

    let valid: Vec<_> = contexts.iter().map(|context| context.clone().unwrap_or_default()).collect();
    let mut admitted = admission.admit_all(items, &valid, None).await;
    for (item, context) in admitted.iter_mut().zip(contexts) {
        if let Err(error) = context {
            *item = Err(Problem::fields(vec![error]));
        }
    }

    let limited = admitted.into_iter().map(|item| async move {
        let message = item?;
        hub.shed(ShedClass::of(message.priority))?;
        check_rate_limits(hub, caller, std::iter::once(&message.target), true).await?;
        Ok(message)
    });
    let mut outcomes = accept_each(hub, join_all(limited).await, deadline).await?;

    attribute_all(&admission, items, &mut outcomes);
    count_outcomes(hub, &outcomes);
    Ok(batch_response(outcomes, |outcome| match outcome {
        // Each problem goes to another caller, who needs its cure.
        Err(problem) => BatchItem::Refused(Box::new(problem.body(Some(&trace.id), Some(PATH)))),
        accepted => batch_item(accepted),
    }))
}

fn attribute_all<T>(admission: &Admission<'_>, items: &[&str], outcomes: &mut [Result<T, Problem>]) {
    for (text, outcome) in items.iter().zip(outcomes) {
        if let Err(problem) = outcome {
            admission.attribute(problem, text);
        }
    }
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

/// Stores the valid messages in one call, and puts the results back in their places.
async fn accept_each(
    hub: &Hub,
    admitted: Vec<Result<NewMessage, Problem>>,
    deadline: Instant,
) -> Result<Vec<AcceptOutcome>, Problem> {
    let ids = admitted.iter().map(|item| item.as_ref().ok().map(|message| message.id)).collect();
    let mut slots = Vec::with_capacity(admitted.len());
    let mut messages = Vec::with_capacity(admitted.len());
    for item in admitted {
        slots.push(item.map(|message| messages.push(message)));
    }
    if messages.is_empty() {
        return Ok(slots.into_iter().map(|slot| slot.and_then(|()| Err(Problem::internal()))).collect());
    }
    let mut results = store_messages(hub, messages, AcceptMode::Each, deadline, ids).await?.into_iter();
    let mut next = || results.next().unwrap_or_else(|| Err(Problem::internal()));
    Ok(slots.into_iter().map(|slot| slot.and_then(|()| next())).collect())
}

/// Stores all messages atomically.
async fn accept_all(
    hub: &Hub,
    admitted: Vec<Result<NewMessage, Problem>>,
    deadline: Instant,
) -> Result<Vec<AcceptOutcome>, Problem> {
    let messages: Vec<NewMessage> = admitted.into_iter().flatten().collect();
    if messages.is_empty() {
        return Ok(Vec::new());
    }
    let ids = messages.iter().map(|message| Some(message.id)).collect();
    let outcomes = store_messages(hub, messages, AcceptMode::Atomic, deadline, ids).await?;
    let mut problems = outcomes.iter().filter_map(|outcome| outcome.as_ref().err());
    // Whether they were stored is unknown, so the batch cannot be called refused.
    if let Some(unknown) = problems.find(|problem| !problem.had_no_effect()) {
        return Err(unknown.clone());
    }
    Ok(outcomes)
}

/// Stores the messages, and adds them to their transactions. If the outcome is unknown, the problem lists
/// `ids`.
async fn store_messages(
    hub: &Hub,
    messages: Vec<NewMessage>,
    mode: AcceptMode,
    deadline: Instant,
    ids: Vec<Option<MessageId>>,
) -> Result<Vec<AcceptOutcome>, Problem> {
    let count = messages.len();
    let transactions: Vec<_> = messages.iter().map(NewMessage::transaction).collect();
    let written = accept(hub, messages, mode, deadline).await;
    let written = written.and_then(|results| {
        let fits = results.len() == count;
        if fits { Ok(results) } else { Err(StoreError::Unknown("the store gave too few results".into())) }
    });
    match written {
        Ok(mut outcomes) => {
            attach_accepted(hub, &transactions, &mut outcomes, deadline).await;
            Ok(outcomes)
        }
        Err(error @ StoreError::Unknown(_)) => {
            Err(Problem::from(error).message_ids(ids.iter().map(|id| id.map(|id| id.to_string())).collect()))
        }
        Err(error) => Err(error.into()),
    }
}

fn batch_aborted() -> Problem {
    Problem::new(code::BATCH_REFUSED, "another message of the batch was refused; nothing was stored")
}

/// The problem of an atomic batch, with the problem of each message.
fn rejected_batch<T>(hub: &Hub, outcomes: &[Result<T, Problem>]) -> Problem {
    hub.metrics.refused.inc_by(outcomes.len() as u64);
    let bodies: Vec<_> = outcomes
        .iter()
        .map(|outcome| match outcome {
            Ok(_) => batch_aborted(),
            Err(problem) => problem.clone(),
        })
        .collect();
    let results: Vec<_> = bodies.iter().map(|problem| problem.body(None, None)).collect();

    let causes: Vec<_> = bodies.iter().filter(|problem| problem.code() != code::BATCH_REFUSED).collect();
    let problem = match causes.first() {
        Some(first)
            if causes
                .iter()
                .all(|problem| [code::BACKLOG_FULL, code::DEAD_LETTERS_FULL].contains(&problem.code())) =>
        {
            (*first).clone().with_code(code::BATCH_REFUSED)
        }
        _ => {
            Problem::new(code::BATCH_REFUSED, "nothing was stored; `results` has the problem of each message")
        }
    };
    with_results(problem.with_item_problems(causes.into_iter().cloned().collect()), &results)
}

/// The problem of a batch of which some messages, or none, are accepted.
fn incomplete_batch(outcomes: &[AcceptOutcome]) -> Problem {
    let causes: Vec<_> = outcomes.iter().filter_map(|outcome| outcome.as_ref().err().cloned()).collect();
    let (accepted, count) = (outcomes.len() - causes.len(), outcomes.len());
    let detail =
        format!("accepted {accepted} of {count} messages; `results` has the id or the problem of each");

    let results: Vec<_> = outcomes.iter().map(batch_item).collect();
    with_results(Problem::new(code::BATCH_INCOMPLETE, detail).with_item_problems(causes), &results)
}

fn with_results(problem: Problem, results: &[impl Serialize]) -> Problem {
    match serde_json::to_string(results).and_then(RawValue::from_string) {
        Ok(results) => problem.results(results),
        Err(_) => problem,
    }
}

fn is_repeat(outcome: &AcceptOutcome) -> bool {
    outcome.as_ref().is_ok_and(|accepted| accepted.replayed)
}

fn count_outcomes(hub: &Hub, outcomes: &[AcceptOutcome]) {
    let replayed = outcomes.iter().filter(|outcome| is_repeat(outcome)).count();
    let accepted = outcomes.iter().filter(|outcome| outcome.is_ok()).count();
    hub.metrics.accepted.inc_by((accepted - replayed) as u64);
    hub.metrics.replayed.inc_by(replayed as u64);
    hub.metrics.refused.inc_by((outcomes.len() - accepted) as u64);
}

fn batch_response(outcomes: Vec<AcceptOutcome>, item: impl Fn(&AcceptOutcome) -> BatchItem) -> Response {
    let results = outcomes.iter().map(item).collect();
    let Ok(bytes) = serde_json::to_vec(&BatchView { results }) else {
        return Problem::internal().into_response();
    };
    let mut response = Response::new(Body::from(bytes));
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    if !outcomes.is_empty() && outcomes.iter().all(is_repeat) {
        mark_replayed(&mut response);
    }
    response.extensions_mut().insert(ItemProblems(outcomes.into_iter().filter_map(Result::err).collect()));
    response
}

fn batch_item(outcome: &AcceptOutcome) -> BatchItem {
    match outcome {
        Ok(accepted) => BatchItem::Accepted(accepted.clone()),
        Err(problem) => BatchItem::Refused(Box::new(problem.body(None, None))),
    }
}
