//! Beginning and stopping jobs.

use std::sync::Arc;

use axum::Json;
use axum::body::Body;
use axum::extract::{Path, State};
use axum::http::header::LOCATION;
use axum::http::{HeaderName, StatusCode};
use axum::response::{IntoResponse, Response};
use hub_core::access::Scope;
use hub_core::control::{Command, Formats, JobCommand, Refusal, Reply};
use hub_core::error::FieldError;
use hub_core::job::{Action, Job, Order};

use super::parse::{Giver, order};
use super::preview::preview;
use super::{About, JobView, job_id};
use super::{JobInput, JobPreview};
use crate::extract::{Params, no_condition, read_body};
use crate::hub::Hub;
use crate::parameters::{HubReason, RepeatKey};
use crate::problem::Problem;
use crate::v1::PREFIX;
use crate::v1::control::{Change, Changed, unexpected};

/// Largest body: a thousand ids, and white space.
const MAX_BODY: usize = 128 << 10;

/// Replay or discard many dead letters
///
/// The job takes the dead letters that match and died before it began, newest first, and each only once. It survives the end
/// of any node. It fills at most half of the space that scheduled messages leave in a target's backlog, and waits for room
/// with the rest. With `dry_run`, the answer is 200 with the number of matches and the newest of them, and nothing changes.
#[utoipa::path(
    post,
    path = "/api/v1/dead-letters/jobs",
    operation_id = "startDeadLetterJob",
    tag = "dead letters",
    params(
        ("Hub-Reason" = Option<String>, Header, description = "The reason, for the audit log, if the body has none."),
        RepeatKey,
    ),
    request_body = JobInput,
    responses(
        (status = 200, description = "Dry run: what the job would take.", body = JobPreview),
        (status = 202, description = "The job has begun.", body = JobView, headers(("Location" = String, description = "Path of the job."))),
    ),
)]
pub(super) async fn begin_with_letters(
    State(hub): State<Arc<Hub>>,
    change: Change,
    params: Params,
    body: Body,
) -> Result<Response, Problem> {
    begin(&hub, change, params, body, About::Letters).await
}

/// Cancel or resend many messages
///
/// `cancel` takes messages that wait, `resend` sends messages that have ended again as new ones; `resent_from` in their
/// metadata is the old id. Otherwise as for dead letters.
#[utoipa::path(
    post,
    path = "/api/v1/messages/jobs",
    operation_id = "startMessageJob",
    tag = "messages",
    params(
        ("Hub-Reason" = Option<String>, Header, description = "The reason, for the audit log, if the body has none."),
        RepeatKey,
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
    change: Change,
    params: Params,
    body: Body,
) -> Result<Response, Problem> {
    begin(&hub, change, params, body, About::Messages).await
}

async fn begin(
    hub: &Arc<Hub>,
    mut change: Change,
    params: Params,
    body: Body,
    about: About,
) -> Result<Response, Problem> {
    change.caller.require(Scope::MessagesAdmin)?;
    params.finish()?;
    no_condition(&change.headers)?;
    let body = read_body(hub, &change.headers, body, MAX_BODY, false).await?;
    let given_at = hub.clock.now();
    let giver = Giver { by: change.actor(), reason: change.comment(), given_at };
    let (order, is_dry) = order(&body.bytes, about, giver)?;
    if is_dry {
        return preview(hub, &change.caller, &order).await;
    }
    if !hub.writes(Formats::V0_2, hub.deadline()).await? {
        return Err(Problem::fields(vec![FieldError::invalid("/action", Formats::V0_2.needed())]));
    }
    change.reason.clone_from(&order.reason);
    let action = audited_as(order.action);
    let target = target(&order);
    let command = Command::Job(JobCommand::Begin(Box::new(order)));
    let work = async { change.propose(hub, command, hub.deadline()).await };
    let job = job(change.audited(hub, action, target, work).await?)?;
    let location = format!("{PREFIX}/{}/{}", about.folder(), job.id);
    let headers: [(HeaderName, String); 1] = [(LOCATION, location)];
    Ok((StatusCode::ACCEPTED, headers, Json(JobView::from(&*job))).into_response())
}

/// The name of the action in the audit log.
const fn audited_as(action: Action) -> &'static str {
    match action {
        Action::Replay => "dead_letters.replay",
        Action::Discard => "dead_letters.discard",
        Action::Cancel => "messages.cancel",
        Action::Resend => "messages.resend",
    }
}

/// The target of the action in the audit log.
fn target(order: &Order) -> String {
    order.choice.target.as_ref().map_or_else(|| "all services".to_owned(), ToString::to_string)
}

fn job(changed: Changed) -> Result<Arc<Job>, Problem> {
    match changed.reply {
        Reply::Job(job) => Ok(job),
        other => Err(unexpected(&other, "a job")),
    }
}

/// Stop a job on dead letters
///
/// It finishes what it has begun, about a second's worth; the rest stays as it is. A job that has ended is shown as it ended.
#[utoipa::path(
    delete,
    path = "/api/v1/dead-letters/jobs/{id}",
    operation_id = "stopDeadLetterJob",
    tag = "dead letters",
    params(
        ("id" = u64, Path, description = "The job's number."),
        HubReason,
    ),
    responses((status = 200, description = "The job as it is now.", body = JobView)),
)]
pub(super) async fn stop_with_letters(
    State(hub): State<Arc<Hub>>,
    change: Change,
    Path(id): Path<String>,
    params: Params,
    body: Body,
) -> Result<Json<JobView>, Problem> {
    stop(&hub, &change, &id, params, body, About::Letters).await
}

/// Stop a job on messages
///
/// It finishes what it has begun, about a second's worth; the rest stays as it is. A job that has ended is shown as it ended.
#[utoipa::path(
    delete,
    path = "/api/v1/messages/jobs/{id}",
    operation_id = "stopMessageJob",
    tag = "messages",
    params(
        ("id" = u64, Path, description = "The job's number."),
        HubReason,
    ),
    responses((status = 200, description = "The job as it is now.", body = JobView)),
)]
pub(super) async fn stop_with_messages(
    State(hub): State<Arc<Hub>>,
    change: Change,
    Path(id): Path<String>,
    params: Params,
    body: Body,
) -> Result<Json<JobView>, Problem> {
    stop(&hub, &change, &id, params, body, About::Messages).await
}

async fn stop(
    hub: &Hub,
    change: &Change,
    id: &str,
    params: Params,
    body: Body,
    about: About,
) -> Result<Json<JobView>, Problem> {
    change.caller.require(Scope::MessagesAdmin)?;
    change.bare(hub, params, body).await?;
    let id = job_id(id)?;
    let state = hub.read_control(true, hub.deadline()).await?;
    state.jobs.get(id).filter(|job| about.has(job)).ok_or(Refusal::NoJob)?;
    let by = change.actor();
    let at = hub.clock.now();
    let command = Command::Job(JobCommand::Stop { job: id, by, at });
    let work = async { change.propose(hub, command, hub.deadline()).await };
    let job = job(change.audited(hub, "job.stop", id, work).await?)?;
    Ok(Json(JobView::from(&*job)))
}
