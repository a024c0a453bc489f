//! Setting, running and deleting schedules.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::Response;
use axum::{Extension, Json};
use hub_core::access::Scope;
use hub_core::control::{self, Command, Reply, ScheduleChange, ScheduleCommand, ScheduleUpdate};
use hub_core::id::{ScheduleName, ServiceName};
use hub_core::ownership::{Change, Conflict, Owner, Update};
use hub_core::schedule::{MAX_MESSAGE_BYTES, Refused, ScheduleField, ScheduleValues};
use hub_types::schedule::{ScheduleFiredView, ScheduleInput, SchedulePatch, ScheduleView};

use super::input::{admit, admit_patch, parse, parse_patch};
use super::schedule_name;
use super::view::views;
use crate::extract::{Caller, Params, read_body, reject_preconditions};
use crate::hub::Hub;
use crate::parameters::{IdempotencyKeyHeader, ManifestParams, PruneParam, ReasonHeader};
use crate::problem::Problem;
use crate::trace::Trace;
use crate::v1::access::require_access;
use crate::v1::admission::{Admission, check_rate_limits};
use crate::v1::control::{ChangeRequest, ChangeResult, change_response, unexpected_reply};
use crate::v1::label;
use crate::v1::owners::{self, Author};

const SENDERS: [Scope; 2] = [Scope::MessagesSend, Scope::MessagesAdmin];
/// The message, with room for the other fields and for white space.
const MAX_BODY_BYTES: usize = 2 * MAX_MESSAGE_BYTES;
/// How long `run` waits for its message to be stored.
const SEND_WAIT: Duration = Duration::from_secs(2);

/// Create or replace a schedule
///
/// The message is checked as a send is, with the caller's rights. A repeat changes nothing. The body replaces
/// the service's own values. Those of a manifest or an operator stand, and `warnings` says so.
#[utoipa::path(
    put,
    path = "/api/v1/schedules/{name}",
    operation_id = "putSchedule",
    tag = "schedules",
    params(
        ("name" = String, Path, description = "The schedule's name."),
        ("allow_unregistered" = Option<bool>, Query, description = "Accept a message for an unregistered target, or of a type that its target does not take yet."),
        ("dry_run" = Option<bool>, Query, description = "Check the schedule and show its next runs, but store nothing."),
        ManifestParams,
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
    let author = Author::read(&mut params, is_admin(caller));
    params.finish()?;
    reject_preconditions(&change.headers)?;
    let body = read_body(&hub, &change.headers, body, MAX_BODY_BYTES, false).await?;
    let input = parse(&body.bytes)?;
    let state = hub.read_control(true, hub.deadline()).await?;
    let old = state.schedule_to_change(&name, only_sender(caller)?)?;

    let trace = without_correlation(trace);
    let admission = Admission { allow_unregistered, ..Admission::immediate(&hub, caller, &trace) };
    let values = admit(&input, &admission, old.map(|old| &*old.definition)).await?;

    // The dry run of a manifest comes before the manifest's own rules.
    if let Some(message) = values.message.as_ref().filter(|_| allow_unregistered && !is_dry_run) {
        require_access(&hub, |rules| rules.template_denial(&message.template)).await?;
    }
    label::authorize(&hub, caller, input.label.as_deref(), Scope::MessagesAdmin).await?;

    let command = schedule_update(&hub, caller, name, author.replace(values, input.label))?;
    set(&hub, &change, &state, command, (!is_dry_run).then_some("schedule.set")).await
}

/// Change some fields of a schedule
///
/// The body is a merge patch (RFC 7396). With the scope `messages:admin`, the named fields become an
/// operator's: they override those of a manifest and of the service. `null` gives a field back. A patch with
/// a timing and a message creates the schedule if there is none.
#[utoipa::path(
    patch,
    path = "/api/v1/schedules/{name}",
    operation_id = "patchSchedule",
    tag = "schedules",
    params(
        ("name" = String, Path, description = "The schedule's name."),
        ("dry_run" = Option<bool>, Query, description = "Check the schedule and show its next runs, but store nothing."),
        ReasonHeader,
        IdempotencyKeyHeader,
    ),
    request_body = SchedulePatch,
    responses(
        (status = 201, description = "Created.", body = ScheduleView),
        (status = 200, description = "Changed. With `dry_run`: the schedule as it would be.", body = ScheduleView),
    ),
)]
pub(super) async fn patch(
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
    let is_dry_run = params.flag("dry_run");
    params.finish()?;
    reject_preconditions(&change.headers)?;
    let body = read_body(&hub, &change.headers, body, MAX_BODY_BYTES, false).await?;
    let (input, unset) = parse_patch(&body.bytes)?;
    let state = hub.read_control(true, hub.deadline()).await?;
    let old = state.schedule_to_change(&name, only_sender(caller)?)?;

    let trace = without_correlation(trace);
    let admission = Admission::immediate(&hub, caller, &trace);
    let values = admit_patch(input, &admission, old.map(|old| &*old.definition)).await?;

    let update = Update::new(owners::operator_or_own(is_admin(caller)), Change::Patch { set: values, unset });
    let command = schedule_update(&hub, caller, name, update)?;
    set(&hub, &change, &state, command, (!is_dry_run).then_some("schedule.set")).await
}

/// Delete a schedule
///
/// The messages of earlier runs are still delivered. A service cannot delete a schedule that a manifest or an
/// operator has made.
#[utoipa::path(
    delete,
    path = "/api/v1/schedules/{name}",
    operation_id = "deleteSchedule",
    tag = "schedules",
    params(("name" = String, Path, description = "The schedule's name."), PruneParam, ReasonHeader, IdempotencyKeyHeader),
    responses((status = 204, description = "Deleted.")),
)]
pub(super) async fn delete(
    State(hub): State<Arc<Hub>>,
    change: ChangeRequest,
    Path(name): Path<String>,
    mut params: Params,
    body: Body,
) -> Result<Response, Problem> {
    let update = owners::read_removal(&mut params, is_admin(&change.caller));
    let name = admit_call(&hub, &change, &name, params, body).await?;

    let state = hub.read_control(true, hub.deadline()).await?;
    let command = schedule_update(&hub, &change.caller, name.clone(), update)?.into_command(&state)?;
    let changed = propose(&hub, &change, "schedule.delete", &name, command).await?;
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
    switch(&hub, &change, name, true).await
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
    switch(&hub, &change, name, false).await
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
    let command = Command::Schedule(ScheduleCommand::Change {
        name: name.clone(),
        only_sender: only_sender(&change.caller)?.cloned(),
        date: hub.clock.moment().date,
        change: ScheduleChange::Run,
    });
    let ChangeResult { index, reply } = propose(&hub, &change, "schedule.run", &name, command).await?;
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

fn is_admin(caller: &Caller) -> bool {
    caller.0.has_scope(Scope::MessagesAdmin)
}

/// The sender whose schedules the caller may change; `None` for all.
fn only_sender(caller: &Caller) -> Result<Option<&ServiceName>, Refused> {
    if is_admin(caller) {
        return Ok(None);
    }
    caller.0.service.as_ref().map(Some).ok_or(Refused::Foreign)
}

/// A schedule outlives the work that has set it.
fn without_correlation(trace: Trace) -> Trace {
    Trace { correlation_id: None, ..trace }
}

fn schedule_update(
    hub: &Hub,
    caller: &Caller,
    name: ScheduleName,
    update: Update<ScheduleValues, ScheduleField>,
) -> Result<ScheduleUpdate, Refused> {
    Ok(ScheduleUpdate {
        name,
        only_sender: only_sender(caller)?.cloned(),
        date: hub.clock.moment().date,
        update,
    })
}

/// Enables or disables a schedule. If giving the field back enables it, the caller keeps no value, so that
/// the lower owners decide again.
async fn switch(
    hub: &Hub,
    change: &ChangeRequest,
    name: ScheduleName,
    enabled: bool,
) -> Result<Response, Problem> {
    let state = hub.read_control(true, hub.deadline()).await?;
    let owner = owners::operator_or_own(is_admin(&change.caller));
    let patch = |set, unset| {
        schedule_update(hub, &change.caller, name.clone(), Update::new(owner, Change::Patch { set, unset }))
    };
    let decide = || -> Result<ScheduleUpdate, Problem> {
        let given_back = patch(ScheduleValues::default(), vec![ScheduleField::Enabled])?;
        if enabled && state.resolve_schedule(&given_back)?.0.enabled {
            return Ok(given_back);
        }

        let command =
            patch(ScheduleValues { enabled: Some(enabled), ..ScheduleValues::default() }, Vec::new())?;
        let (schedule, owned) = state.resolve_schedule(&command)?;
        match owned.values.owner_of(&ScheduleField::Enabled).filter(|_| schedule.enabled != enabled) {
            None => Ok(command),
            Some(Owner::Operator) if enabled => Err(Refused::DisabledByOperator.into()),
            Some(owner) => Err(Conflict::HigherOwner { owner }.into()),
        }
    };

    let action = if enabled { "schedule.enable" } else { "schedule.disable" };
    match decide() {
        Ok(command) => set(hub, change, &state, command, Some(action)).await,
        Err(refusal) => change.audited(hub, action, &name, async { Err(refusal) }).await,
    }
}

/// Makes the update, and records it in the audit log as `action`. Without that, it only shows the result.
async fn set(
    hub: &Hub,
    change: &ChangeRequest,
    state: &control::State,
    command: ScheduleUpdate,
    action: Option<&'static str>,
) -> Result<Response, Problem> {
    let (preview, owned) = state.resolve_schedule(&command)?;
    let before = state.schedule_values(&command.name).values;
    // An operator's decision to enable or disable lasts in any case, or is refused.
    let is_switch = matches!(action, Some("schedule.enable" | "schedule.disable"));
    let warnings =
        if is_switch { Vec::new() } else { owners::warnings(state, &command.update, &before, &owned.values) };

    let ChangeResult { index, reply } = match action {
        Some(action) => propose(hub, change, action, &preview.name, command.into_command(state)?).await?,
        None => {
            let reply = Reply::Schedule { schedule: Arc::new(preview), created: false };
            ChangeResult { index: state.revision, reply }
        }
    };
    let Reply::Schedule { schedule, created } = &reply else {
        return Err(unexpected_reply(&reply, "a schedule"));
    };

    let mut view = views(hub, &change.caller, state, &[(&**schedule, owned.values)]).await?.pop();
    if let Some(view) = &mut view {
        view.warnings.extend(warnings);
    }
    let status = if *created { StatusCode::CREATED } else { StatusCode::OK };
    Ok(change_response(hub, index, (status, Json(view))))
}

async fn propose(
    hub: &Hub,
    request: &ChangeRequest,
    action: &'static str,
    name: &ScheduleName,
    command: Command,
) -> Result<ChangeResult, Problem> {
    request.audited(hub, action, name, request.propose(hub, command, hub.deadline())).await
}
