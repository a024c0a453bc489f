//! Setting, running and deleting schedules.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::Response;
use axum::{Extension, Json};
use hub_core::access::Scope;
use hub_core::control::{Command, Reply, ScheduleChange, ScheduleCommand};
use hub_core::id::{ScheduleName, ServiceName};
use hub_core::schedule::{MAX_MESSAGE_BYTES, Refused, Schedule};

use super::input::ScheduleInput;
use super::schedule_name;
use super::view::{ScheduleFiredView, ScheduleView, views};
use crate::extract::{Caller, Params, read_body, reject_preconditions};
use crate::hub::Hub;
use crate::parameters::{IdempotencyKeyHeader, ReasonHeader};
use crate::problem::Problem;
use crate::trace::Trace;
use crate::v1::access::require_access;
use crate::v1::admission::{Admission, check_rate_limits};
use crate::v1::control::{ChangeRequest, ChangeResult, change_response, unexpected_reply};
use crate::v1::label;

const SENDERS: [Scope; 2] = [Scope::MessagesSend, Scope::MessagesAdmin];
/// The message, with room for the other fields and for white space.
const MAX_BODY_BYTES: usize = 2 * MAX_MESSAGE_BYTES;
/// How long `run` waits for its message to be stored.
const SEND_WAIT: Duration = Duration::from_secs(2);

/// Create or replace a schedule
///
/// The message is checked as a send is, with the caller's rights. A repeat changes nothing.
#[utoipa::path(
    put,
    path = "/api/v1/schedules/{name}",
    operation_id = "putSchedule",
    tag = "schedules",
    params(
        ("name" = String, Path, description = "The schedule's name."),
        ("allow_unregistered" = Option<bool>, Query, description = "Accept a message for an unregistered target, or of a type that its target does not take yet."),
        ("dry_run" = Option<bool>, Query, description = "Check the schedule and show its next runs, but store nothing."),
        ReasonHeader,
        IdempotencyKeyHeader,
    ),
    request_body = ScheduleInput,
    responses(
        (status = 201, description = "Created.", body = ScheduleView),
        (status = 200, description = "Replaced. With `dry_run`: the schedule as it would be.", body = ScheduleView),
    ),
)]
pub(super) async fn put(
    State(hub): State<Arc<Hub>>,
    change: ChangeRequest,
    Extension(trace): Extension<Trace>,
    Path(name): Path<String>,
    mut params: Params,
    body: Body,
) -> Result<Response, Problem> {
    let caller = &change.caller;
    caller.require_any(&SENDERS)?;
    let name = schedule_name(&name)?;
    let allow_unregistered = params.flag("allow_unregistered");
    let is_dry_run = params.flag("dry_run");
    params.finish()?;
    reject_preconditions(&change.headers)?;
    let body = read_body(&hub, &change.headers, body, MAX_BODY_BYTES, false).await?;
    let input = ScheduleInput::parse(&body.bytes)?;
    let state = hub.read_control(true, hub.deadline()).await?;
    let old = state.schedule_to_change(&name, only_sender(caller)?)?;

    // A schedule outlives the work that has set it.
    let trace = Trace { correlation_id: None, ..trace };
    let admission = Admission { allow_unregistered, ..Admission::immediate(&hub, caller, &trace) };
    // An operator who changes a schedule does not take it from its service.
    let definition = input.admit(&admission, old.map(|old| &old.definition.message.sender)).await?;

    // The dry run of a manifest comes before the manifest's own rules.
    if allow_unregistered && !is_dry_run {
        require_access(&hub, |rules| rules.template_denial(&definition.message)).await?;
    }
    label::authorize(&hub, caller, definition.label.as_deref(), Scope::MessagesAdmin).await?;

    let changed = if is_dry_run {
        let is_locked =
            only_sender(caller)?.is_some_and(|sender| state.is_disabled_by_operator(&name, sender));
        let enabled = if is_locked { Some(false) } else { input.enabled };
        let schedule = Schedule::put(old, name, definition, enabled, hub.clock.moment().date, state.revision);
        ChangeResult {
            index: state.revision,
            reply: Reply::Schedule { schedule: Arc::new(schedule), created: false },
        }
    } else {
        propose(
            &hub,
            &change,
            name,
            ScheduleChange::Put { definition: Arc::new(definition), enabled: input.enabled },
        )
        .await?
    };
    respond(&hub, caller, changed).await
}

/// Delete a schedule
///
/// The messages of earlier runs are still delivered.
#[utoipa::path(
    delete,
    path = "/api/v1/schedules/{name}",
    operation_id = "deleteSchedule",
    tag = "schedules",
    params(("name" = String, Path, description = "The schedule's name."), ReasonHeader, IdempotencyKeyHeader),
    responses((status = 204, description = "Deleted.")),
)]
pub(super) async fn delete(
    State(hub): State<Arc<Hub>>,
    change: ChangeRequest,
    Path(name): Path<String>,
    params: Params,
    body: Body,
) -> Result<Response, Problem> {
    let name = admit_call(&hub, &change, &name, params, body).await?;
    let changed = propose(&hub, &change, name, ScheduleChange::Delete).await?;
    Ok(change_response(&hub, changed.index, StatusCode::NO_CONTENT))
}

/// Enable a schedule
///
/// It does not catch up on the time in which it was disabled.
#[utoipa::path(
    post,
    path = "/api/v1/schedules/{name}/enable",
    operation_id = "enableSchedule",
    tag = "schedules",
    params(("name" = String, Path, description = "The schedule's name."), ReasonHeader, IdempotencyKeyHeader),
    responses((status = 200, description = "The schedule as it is now.", body = ScheduleView)),
)]
pub(super) async fn enable(
    State(hub): State<Arc<Hub>>,
    change: ChangeRequest,
    Path(name): Path<String>,
    params: Params,
    body: Body,
) -> Result<Response, Problem> {
    let name = admit_call(&hub, &change, &name, params, body).await?;
    let changed = propose(&hub, &change, name, ScheduleChange::SetEnabled { enabled: true }).await?;
    respond(&hub, &change.caller, changed).await
}

/// Disable a schedule
#[utoipa::path(
    post,
    path = "/api/v1/schedules/{name}/disable",
    operation_id = "disableSchedule",
    tag = "schedules",
    params(("name" = String, Path, description = "The schedule's name."), ReasonHeader, IdempotencyKeyHeader),
    responses((status = 200, description = "The schedule as it is now.", body = ScheduleView)),
)]
pub(super) async fn disable(
    State(hub): State<Arc<Hub>>,
    change: ChangeRequest,
    Path(name): Path<String>,
    params: Params,
    body: Body,
) -> Result<Response, Problem> {
    let name = admit_call(&hub, &change, &name, params, body).await?;
    let changed = propose(&hub, &change, name, ScheduleChange::SetEnabled { enabled: false }).await?;
    respond(&hub, &change.caller, changed).await
}

/// Run a schedule now
///
/// Also while its last message is open, or it is disabled. If an operator has disabled it, this needs
/// `messages:admin`. The next runs stay as they are. It counts under the rate limits.
#[utoipa::path(
    post,
    path = "/api/v1/schedules/{name}/run",
    operation_id = "runSchedule",
    tag = "schedules",
    params(("name" = String, Path, description = "The schedule's name."), ReasonHeader, IdempotencyKeyHeader),
    responses((status = 202, description = "The run is on stable storage. If the message store is down, its message follows later.", body = ScheduleFiredView)),
)]
pub(super) async fn run(
    State(hub): State<Arc<Hub>>,
    change: ChangeRequest,
    Path(name): Path<String>,
    params: Params,
    body: Body,
) -> Result<Response, Problem> {
    let name = admit_call(&hub, &change, &name, params, body).await?;
    let state = hub.read_control(true, hub.deadline()).await?;
    let schedule = state.schedule_to_change(&name, only_sender(&change.caller)?)?.ok_or(Refused::Missing)?;
    require_access(&hub, |rules| rules.template_denial(&schedule.definition.message)).await?;
    let rate_limits =
        check_rate_limits(&hub, &change.caller, std::iter::once(&schedule.definition.message.target), true)
            .await?;
    let ChangeResult { index, reply } = propose(&hub, &change, name, ScheduleChange::Run).await?;
    let Reply::Fired(message_id) = reply else { return Err(unexpected_reply(&reply, "a schedule")) };

    // The caller will probably read the message next. The run is durable, however this wait ends.
    let mut states = hub.view.subscribe();
    let sent = states.wait_for(|state| state.revision >= index && !state.firings.contains_key(&message_id));
    let _ = tokio::time::timeout(SEND_WAIT, sent).await;
    rate_limits.add_headers(Ok(change_response(
        &hub,
        index,
        (StatusCode::ACCEPTED, Json(ScheduleFiredView { message_id })),
    )))
}

/// The checks of a change that needs only a path.
async fn admit_call(
    hub: &Hub,
    change: &ChangeRequest,
    name: &str,
    params: Params,
    body: Body,
) -> Result<ScheduleName, Problem> {
    change.caller.require_any(&SENDERS)?;
    change.require_path_only(hub, params, body).await?;
    schedule_name(name)
}

/// The sender whose schedules the caller may change; `None` for all.
fn only_sender(caller: &Caller) -> Result<Option<&ServiceName>, Refused> {
    if caller.0.has_scope(Scope::MessagesAdmin) {
        return Ok(None);
    }
    caller.0.service.as_ref().map(Some).ok_or(Refused::Foreign)
}

async fn propose(
    hub: &Hub,
    request: &ChangeRequest,
    name: ScheduleName,
    change: ScheduleChange,
) -> Result<ChangeResult, Problem> {
    let action = match change {
        ScheduleChange::Put { .. } => "schedule.set",
        ScheduleChange::SetEnabled { enabled: true } => "schedule.enable",
        ScheduleChange::SetEnabled { enabled: false } => "schedule.disable",
        ScheduleChange::Run => "schedule.run",
        ScheduleChange::Delete => "schedule.delete",
    };
    let only_sender = only_sender(&request.caller)?.cloned();
    let command =
        ScheduleCommand::Change { name: name.clone(), only_sender, date: hub.clock.moment().date, change };
    request.audited(hub, action, name, request.propose(hub, Command::Schedule(command), hub.deadline())).await
}

async fn respond(hub: &Hub, caller: &Caller, changed: ChangeResult) -> Result<Response, Problem> {
    let Reply::Schedule { schedule, created } = &changed.reply else {
        return Err(unexpected_reply(&changed.reply, "a schedule"));
    };
    let status = if *created { StatusCode::CREATED } else { StatusCode::OK };
    let view = views(hub, caller, &[schedule]).await?.pop();
    Ok(change_response(hub, changed.index, (status, Json(view))))
}
