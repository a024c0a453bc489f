//! Showing jobs.

use std::sync::Arc;

use axum::Json;
use axum::extract::{Path, State};
use axum::response::Response;
use hub_core::control::Refusal;
use hub_types::job::{JobPage, JobView};

use super::view::job_view;
use super::{JobKind, job_id};
use crate::extract::{Caller, Params};
use crate::hub::Hub;
use crate::parameters::ConsistencyParam;
use crate::problem::Problem;
use crate::v1::control::read;

/// List the jobs on dead letters
///
/// Those that run, and the last ones that ended, newest first. The hub remembers the last 100 jobs.
#[utoipa::path(
    get,
    path = "/api/v1/dead-letters/jobs",
    operation_id = "listDeadLetterJobs",
    tag = "dead letters",
    params(ConsistencyParam),
    responses((status = 200, description = "The jobs.", body = JobPage)),
)]
pub(super) async fn list_of_letters(
    State(hub): State<Arc<Hub>>,
    caller: Caller,
    params: Params,
) -> Result<Response, Problem> {
    list(&hub, &caller, params, JobKind::DeadLetters).await
}

/// List the jobs on messages
///
/// Those that run, and the last ones that ended, newest first. The hub remembers the last 100 jobs.
#[utoipa::path(
    get,
    path = "/api/v1/messages/jobs",
    operation_id = "listMessageJobs",
    tag = "messages",
    params(ConsistencyParam),
    responses((status = 200, description = "The jobs.", body = JobPage)),
)]
pub(super) async fn list_of_messages(
    State(hub): State<Arc<Hub>>,
    caller: Caller,
    params: Params,
) -> Result<Response, Problem> {
    list(&hub, &caller, params, JobKind::Messages).await
}

async fn list(hub: &Hub, caller: &Caller, mut params: Params, kind: JobKind) -> Result<Response, Problem> {
    kind.require_access(caller)?;
    let consistency = params.consistency();
    params.finish()?;
    let control_read = read(hub, consistency).await?;
    let jobs = control_read
        .state
        .jobs
        .all()
        .values()
        .rev()
        .filter(|job| kind.includes(job) && caller.can_see_job(job));
    let items = jobs.map(|job| job_view(job)).collect();
    Ok(control_read.respond(hub, Json(JobPage { items })))
}

/// Show a job on dead letters
#[utoipa::path(
    get,
    path = "/api/v1/dead-letters/jobs/{id}",
    operation_id = "getDeadLetterJob",
    tag = "dead letters",
    params(
        ("id" = u64, Path, description = "The job's number."),
        ConsistencyParam,
    ),
    responses((status = 200, description = "The job.", body = JobView)),
)]
pub(super) async fn get_of_letters(
    State(hub): State<Arc<Hub>>,
    caller: Caller,
    Path(id): Path<String>,
    params: Params,
) -> Result<Response, Problem> {
    get(&hub, &caller, &id, params, JobKind::DeadLetters).await
}

/// Show a job on messages
#[utoipa::path(
    get,
    path = "/api/v1/messages/jobs/{id}",
    operation_id = "getMessageJob",
    tag = "messages",
    params(
        ("id" = u64, Path, description = "The job's number."),
        ConsistencyParam,
    ),
    responses((status = 200, description = "The job.", body = JobView)),
)]
pub(super) async fn get_of_messages(
    State(hub): State<Arc<Hub>>,
    caller: Caller,
    Path(id): Path<String>,
    params: Params,
) -> Result<Response, Problem> {
    get(&hub, &caller, &id, params, JobKind::Messages).await
}

async fn get(
    hub: &Hub,
    caller: &Caller,
    id: &str,
    mut params: Params,
    kind: JobKind,
) -> Result<Response, Problem> {
    kind.require_access(caller)?;
    let consistency = params.consistency();
    params.finish()?;
    let id = job_id(id)?;
    let control_read = read(hub, consistency).await?;
    let job = control_read
        .state
        .jobs
        .get(id)
        .filter(|job| kind.includes(job) && caller.can_see_job(job))
        .ok_or(Refusal::NoJob)?;
    Ok(control_read.respond(hub, Json(job_view(job))))
}
