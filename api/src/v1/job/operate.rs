//! Beginning and stopping jobs.

use std::sync::Arc;

use axum::Json;
use axum::body::Body;
use axum::extract::{Path, State};
use axum::http::header::LOCATION;
use axum::http::{HeaderName, StatusCode};
use axum::response::{IntoResponse, Response};
use hub_core::access::Scope;
use hub_core::control::{Command, JobCommand, Refusal, Reply};
use hub_core::error::code;
use hub_core::job::{Action, Job, JobSpec};
use hub_core::port::Consistency;
use hub_types::job::{JobInput, JobPreview, JobView};

use super::parse::{JobRequest, Requester, job_request};
use super::preview::preview;
use super::view::job_view;
use super::{JobKind, job_id};
use crate::extract::{Caller, Params, read_body, reject_preconditions};
use crate::hub::Hub;
use crate::parameters::{IdempotencyKeyHeader, ReasonHeader};
use crate::prefix::PREFIX;
use crate::problem::Problem;
use crate::v1::control::{ChangeRequest, ChangeResult, unexpected_reply};
use crate::v1::dead_letter::order;
use crate::v1::message::find;

/// Largest body: a thousand ids, and white space.
const MAX_BODY: usize = 128 << 10;

/// Replay or discard many dead letters
///
/// The job takes the dead letters that match and died before it began, newest first, and each only once. It
/// survives the end of any node. It fills at most half of the space that scheduled messages leave in a
/// target's backlog, and waits for room with the rest. With `dry_run`, the answer is 200 with the number of
/// matches and the newest of them, and nothing changes. A replay needs `out_of_order` if one of the dead
/// letters has an ordering key and is not strict.
#[utoipa::path(
    post,
    path = "/api/v1/dead-letters/jobs",
    operation_id = "startDeadLetterJob",
    tag = "dead letters",
    params(
        ("Hub-Reason" = Option<String>, Header, description = "The reason, for the audit log, if the body has none."),
        IdempotencyKeyHeader,
    ),
    request_body = JobInput,
    responses(
        (status = 200, description = "Dry run: what the job would take.", body = JobPreview),
        (status = 202, description = "The job has begun.", body = JobView, headers(("Location" = String, description = "Path of the job."))),
    ),
)]
pub(super) async fn begin_with_letters(
    State(hub): State<Arc<Hub>>,
    change: ChangeRequest,
    params: Params,
    body: Body,
) -> Result<Response, Problem> {
    begin(&hub, change, params, body, JobKind::DeadLetters).await
}

/// Cancel, resend or erase many messages
///
/// `cancel` takes messages that wait, and those whose running attempt fails. `resend` sends messages that
/// have ended again as new ones; `resent_from` in their metadata is the old id. `erase` removes the content
/// of messages that have ended, and of each ended saga with a step that matches. A dry run shows what the job
/// leaves alone. Otherwise as for dead letters.
#[utoipa::path(
    post,
    path = "/api/v1/messages/jobs",
    operation_id = "startMessageJob",
    tag = "messages",
    params(
        ("Hub-Reason" = Option<String>, Header, description = "The reason, for the audit log, if the body has none."),
        IdempotencyKeyHeader,
    ),
    request_body(
        content = JobInput,
        example = json!({"action": "cancel", "filter": {"service": "orders"}, "reason": "ordered twice"}),
    ),
    responses(
        (status = 200, description = "Dry run: what the job would take.", body = JobPreview),
        (status = 202, description = "The job has begun.", body = JobView, headers(("Location" = String, description = "Path of the job."))),
    ),
)]
pub(super) async fn begin_with_messages(
    State(hub): State<Arc<Hub>>,
    change: ChangeRequest,
    params: Params,
    body: Body,
) -> Result<Response, Problem> {
    begin(&hub, change, params, body, JobKind::Messages).await
}

async fn begin(
    hub: &Arc<Hub>,
    mut change: ChangeRequest,
    params: Params,
    body: Body,
    kind: JobKind,
) -> Result<Response, Problem> {
    kind.require_access(&change.caller)?;
    params.finish()?;
    reject_preconditions(&change.headers)?;
    let body = read_body(hub, &change.headers, body, MAX_BODY, false).await?;
    let requested_at = hub.clock.now();
    let requester =
        Requester { by: change.decided_by(Scope::MessagesAdmin), reason: change.comment(), requested_at };
    let JobRequest { mut spec, out_of_order, is_dry } = job_request(&body.bytes, kind, requester)?;
    if !change.caller.0.has_scope(Scope::MessagesAdmin) {
        authorize_repair(hub, &change.caller, &spec).await?;
    }

    if let Some(target) = spec.selector.target.as_ref().filter(|_| spec.action == Action::Erase) {
        let state = hub.read_control(true, hub.deadline()).await?;
        spec.selector.with_copies =
            state.topic(target).is_some() || state.deleted_topics.contains_key(target);
    }

    if is_dry {
        return preview(hub, &change.caller, &spec).await;
    }
    if spec.action == Action::Replay {
        order::apply_to_job(hub, &mut spec, out_of_order).await?;
    }

    change.reason.clone_from(&spec.reason);
    let action = audit_action(spec.action);
    let target = audit_target(&spec);
    let command = Command::Job(JobCommand::Begin(Box::new(spec)));
    let work = async { change.propose(hub, command, hub.deadline()).await };
    let job = job_from_reply(change.audited(hub, action, target, work).await?)?;
    let location = format!("{PREFIX}/{}/{}", kind.path(), job.id);
    let headers: [(HeaderName, String); 1] = [(LOCATION, location)];
    Ok((StatusCode::ACCEPTED, headers, Json(job_view(&job))).into_response())
}

/// Requires the job of a caller who is no operator to take only messages that the caller may repair.
async fn authorize_repair(hub: &Hub, caller: &Caller, spec: &JobSpec) -> Result<(), Problem> {
    let refusal = || {
        let detail = "without the scope messages:admin, a job must name a service or ids of the token's own, and can only replay, \
                      discard, or cancel what is neither held nor the step of a saga";
        Problem::new(code::SCOPE, detail).required_scope(Scope::MessagesAdmin)
    };
    if spec.selector.ids.is_empty() && !caller.may_run(spec) {
        return Err(match &spec.selector.target {
            Some(target) if caller.depends_on_other_team(target) => {
                let detail =
                    format!("the token does not manage {target}, so only that service's manager can do this");
                Problem::new(code::SCOPE, detail).required_scope(Scope::MessagesAdmin)
            }
            _ => refusal(),
        });
    }

    let deadline = hub.long_deadline();
    for (index, id) in spec.selector.ids.iter().enumerate() {
        // After one fresh read, this node has all of them.
        let consistency = if index == 0 { Consistency::Linearizable } else { Consistency::Stale };
        if !caller.may_repair(spec.action, &find(hub, caller, *id, consistency, deadline).await?) {
            return Err(refusal());
        }
    }
    caller.require_room_for_job(&hub.view.current())
}

/// The name of the action in the audit log.
const fn audit_action(action: Action) -> &'static str {
    match action {
        Action::Replay => "dead_letters.replay",
        Action::Discard => "dead_letters.discard",
        Action::Cancel => "messages.cancel",
        Action::Resend => "messages.resend",
        Action::Erase => "messages.erase",
        Action::Backfill => "topic.backfill",
    }
}

/// The target of the action in the audit log.
fn audit_target(spec: &JobSpec) -> String {
    match &spec.selector.target {
        Some(target) => target.to_string(),
        None if spec.selector.ids.is_empty() => "all services".to_owned(),
        None => "messages by id".to_owned(),
    }
}

fn job_from_reply(changed: ChangeResult) -> Result<Arc<Job>, Problem> {
    match changed.reply {
        Reply::Job(job) => Ok(job),
        other => Err(unexpected_reply(&other, "a job")),
    }
}

/// Stop a job on dead letters
///
/// It finishes what it has begun, about a second's worth; the rest stays as it is. A job that has ended is
/// shown as it ended.
#[utoipa::path(
    delete,
    path = "/api/v1/dead-letters/jobs/{id}",
    operation_id = "stopDeadLetterJob",
    tag = "dead letters",
    params(
        ("id" = u64, Path, description = "The job's number."),
        ReasonHeader,
    ),
    responses((status = 200, description = "The job as it is now.", body = JobView)),
)]
pub(super) async fn stop_with_letters(
    State(hub): State<Arc<Hub>>,
    change: ChangeRequest,
    Path(id): Path<String>,
    params: Params,
    body: Body,
) -> Result<Json<JobView>, Problem> {
    stop(&hub, &change, &id, params, body, JobKind::DeadLetters).await
}

/// Stop a job on messages
///
/// It finishes what it has begun, about a second's worth; the rest stays as it is. A job that has ended is
/// shown as it ended.
#[utoipa::path(
    delete,
    path = "/api/v1/messages/jobs/{id}",
    operation_id = "stopMessageJob",
    tag = "messages",
    params(
        ("id" = u64, Path, description = "The job's number."),
        ReasonHeader,
    ),
    responses((status = 200, description = "The job as it is now.", body = JobView)),
)]
pub(super) async fn stop_with_messages(
    State(hub): State<Arc<Hub>>,
    change: ChangeRequest,
    Path(id): Path<String>,
    params: Params,
    body: Body,
) -> Result<Json<JobView>, Problem> {
    stop(&hub, &change, &id, params, body, JobKind::Messages).await
}

async fn stop(
    hub: &Hub,
    change: &ChangeRequest,
    id: &str,
    params: Params,
    body: Body,
    kind: JobKind,
) -> Result<Json<JobView>, Problem> {
    kind.require_access(&change.caller)?;
    change.require_path_only(hub, params, body).await?;
    let id = job_id(id)?;
    let state = hub.read_control(true, hub.deadline()).await?;
    let job = state
        .jobs
        .get(id)
        .filter(|job| kind.includes(job) && change.caller.can_see_job(job))
        .ok_or(Refusal::NoJob)?;
    change.caller.require_job_stop(job)?;

    let by = change.actor();
    let at = hub.clock.now();
    let command = Command::Job(JobCommand::Stop { job: id, by, at });
    let work = async { change.propose(hub, command, hub.deadline()).await };
    let job = job_from_reply(change.audited(hub, "job.stop", id, work).await?)?;
    Ok(Json(job_view(&job)))
}
