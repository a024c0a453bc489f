//! Operator actions on breakers: resetting them, and setting their mode.

use std::sync::Arc;

use axum::Json;
use axum::body::Body;
use axum::extract::{Path, State};
use axum::response::{IntoResponse, Response};
use hub_core::access::Scope;
use hub_core::audit;
use hub_core::breaker::{self, BreakerOverride, Mode, Record};
use hub_core::control::{BreakerChange, BreakerCommand, Command, Reply};
use hub_core::error::{FieldError, code};
use hub_core::id::ServiceName;
use hub_core::port::Consistency;
use hub_types::breaker::{BreakerDetail, ModeInput, ResetInput};
use serde::de::DeserializeOwned;

use super::live::ejected_instances;
use super::read::{detail, record};
use crate::extract::{Params, has_no_body, if_match, read_priority_body, reject_untyped_body, service_name};
use crate::hub::Hub;
use crate::json;
use crate::parameters::IdempotencyKeyHeader;
use crate::problem::Problem;
use crate::v1::control::{
    ChangeRequest, set_etag, set_revision_headers, submit, unexpected_reply, write_audit_records,
};
use crate::v1::ownership::require_breaker_change;

/// Longest reason in the audit log, in bytes.
const MAX_REASON_BYTES: usize = 200;

/// The service of a path, if the caller may operate breakers.
pub(super) fn authorized_service(change: &ChangeRequest, name: &str) -> Result<ServiceName, Problem> {
    let reach = change.caller.reach(&[Scope::BreakersAdmin])?;
    let service = service_name(name)?;
    reach.require(&service)?;
    Ok(service)
}

/// The operator, the reason, and the expected epoch.
pub(super) fn breaker_override(
    hub: &Hub,
    change: &ChangeRequest,
    service: &ServiceName,
    reason: Option<String>,
) -> Result<BreakerOverride, Problem> {
    let expected = if_match(&change.headers)?;
    let if_epoch =
        expected.and_then(|expected| expected.pick(Some(record(&hub.view.current(), service).epoch)));
    Ok(BreakerOverride {
        actor: change.decided_by(Scope::BreakersAdmin),
        reason: reason.map(Arc::from),
        if_epoch,
    })
}

/// Proposes the change and shows the breaker after it.
pub(super) async fn propose(
    hub: &Hub,
    change: &ChangeRequest,
    service: ServiceName,
    mut request: BreakerOverride,
    what: BreakerChange,
) -> Result<Response, Problem> {
    if !change.caller.0.has_scope(Scope::BreakersAdmin) {
        let current = record(&hub.read_control(true, hub.deadline()).await?, &service);
        require_breaker_change(&current, &what)?;
        // An operator may decide before this command applies, which begins a later epoch.
        request.if_epoch.get_or_insert(current.epoch);
    }

    change.set_resource(&service);
    let command = BreakerCommand::Override { service: service.clone(), request, change: what };
    let changed = change.propose(hub, Command::Breaker(command), hub.deadline()).await?;
    let record: Arc<Record> = match changed.reply {
        Reply::Breaker(record) => record,
        other => return Err(unexpected_reply(&other, "a breaker")),
    };
    // The leader also writes this audit record. Writing it here makes it visible at once.
    let moved = record
        .transitions
        .iter()
        .rev()
        .find_map(|moved| audit::Record::from_breaker_transition(&service, moved));
    write_audit_records(hub, moved.into_iter().collect()).await;
    let state = hub.view.current();
    let mut response = Json(detail(hub, &state, &service, &record).await).into_response();
    set_revision_headers(hub, response.headers_mut(), changed.index, Consistency::Linearizable);
    set_etag(response.headers_mut(), record.epoch);
    Ok(response)
}

/// When an operator resumes a service, instances that nodes have paused get deliveries again at once, too. A
/// breaker that is open, or held by an operator, stays as it is.
pub(crate) async fn end_cooldowns(
    hub: &Hub,
    change: &ChangeRequest,
    service: &ServiceName,
) -> Result<(), Problem> {
    let record = record(&hub.view.current(), service);
    let is_free = record.mode == Mode::Auto && record.state() == breaker::State::Closed;
    if !is_free || ejected_instances(hub, service).await.instances.is_empty() {
        return Ok(());
    }
    // An operator may have set a mode since this node looked, and the reset must not end it.
    let request = BreakerOverride {
        actor: change.actor(),
        reason: Some("resumed".into()),
        if_epoch: Some(record.epoch),
    };
    let command =
        BreakerCommand::Override { service: service.clone(), request, change: BreakerChange::Reset };
    submit(hub, hub.ids.request_id(), Command::Breaker(command), hub.deadline()).await??;
    Ok(())
}

/// Reset a circuit breaker
///
/// The breaker closes, returns to mode `auto`, and its counters are zeroed. Instances that asked for a pause
/// get deliveries again.
#[utoipa::path(
    post,
    path = "/api/v1/circuit-breakers/{service}/reset",
    operation_id = "resetBreaker",
    tag = "circuit breakers",
    params(
        ("service" = String, Path, description = "The service's name."),
        ("If-Match" = Option<String>, Header, description = "Only if the breaker is at this epoch."),
        IdempotencyKeyHeader,
    ),
    request_body(content = Option<ResetInput>),
    responses((status = 200, description = "The breaker as it is now.", body = BreakerDetail, headers(
        ("ETag" = String, description = "Its epoch."),
    ))),
)]
pub(super) async fn reset(
    State(hub): State<Arc<Hub>>,
    change: ChangeRequest,
    Path(service): Path<String>,
    params: Params,
    body: Body,
) -> Result<Response, Problem> {
    let service = authorized_service(&change, &service)?;
    params.finish()?;
    let ResetInput { reason } = read_input(&hub, &change, body).await?;
    if let Some(error) = check_reason(reason.as_deref()) {
        return Err(Problem::fields(vec![error]));
    }
    let request = breaker_override(&hub, &change, &service, reason)?;
    propose(&hub, &change, service, request, BreakerChange::Reset).await
}

/// Hold a circuit breaker open
///
/// No deliveries go out; messages wait, and use up no attempts. When the mode ends, a probe decides whether
/// the breaker closes.
#[utoipa::path(
    post,
    path = "/api/v1/circuit-breakers/{service}/force-open",
    operation_id = "forceBreakerOpen",
    tag = "circuit breakers",
    params(
        ("service" = String, Path, description = "The service's name."),
        ("If-Match" = Option<String>, Header, description = "Only if the breaker is at this epoch."),
        IdempotencyKeyHeader,
    ),
    request_body = ModeInput,
    responses((status = 200, description = "The breaker as it is now.", body = BreakerDetail, headers(
        ("ETag" = String, description = "Its epoch."),
    ))),
)]
pub(super) async fn force_open(
    State(hub): State<Arc<Hub>>,
    change: ChangeRequest,
    Path(service): Path<String>,
    params: Params,
    body: Body,
) -> Result<Response, Problem> {
    set_mode(&hub, &change, &service, params, body, Mode::ForcedOpen).await
}

/// Hold a circuit breaker closed
///
/// All deliveries go out, whatever nodes see.
#[utoipa::path(
    post,
    path = "/api/v1/circuit-breakers/{service}/force-close",
    operation_id = "forceBreakerClosed",
    tag = "circuit breakers",
    params(
        ("service" = String, Path, description = "The service's name."),
        ("If-Match" = Option<String>, Header, description = "Only if the breaker is at this epoch."),
        IdempotencyKeyHeader,
    ),
    request_body = ModeInput,
    responses((status = 200, description = "The breaker as it is now.", body = BreakerDetail, headers(
        ("ETag" = String, description = "Its epoch."),
    ))),
)]
pub(super) async fn force_close(
    State(hub): State<Arc<Hub>>,
    change: ChangeRequest,
    Path(service): Path<String>,
    params: Params,
    body: Body,
) -> Result<Response, Problem> {
    set_mode(&hub, &change, &service, params, body, Mode::ForcedClosed).await
}

/// Observe a circuit breaker without effect
///
/// All deliveries go out. The breaker only records in its events when it would have opened.
#[utoipa::path(
    post,
    path = "/api/v1/circuit-breakers/{service}/observe",
    operation_id = "observeBreaker",
    tag = "circuit breakers",
    params(
        ("service" = String, Path, description = "The service's name."),
        ("If-Match" = Option<String>, Header, description = "Only if the breaker is at this epoch."),
        IdempotencyKeyHeader,
    ),
    request_body = ModeInput,
    responses((status = 200, description = "The breaker as it is now.", body = BreakerDetail, headers(
        ("ETag" = String, description = "Its epoch."),
    ))),
)]
pub(super) async fn observe(
    State(hub): State<Arc<Hub>>,
    change: ChangeRequest,
    Path(service): Path<String>,
    params: Params,
    body: Body,
) -> Result<Response, Problem> {
    set_mode(&hub, &change, &service, params, body, Mode::Observe).await
}

/// Return a circuit breaker to automatic mode
///
/// The cluster decides again, from what its nodes see. A breaker that was held open is probed before it
/// closes.
#[utoipa::path(
    post,
    path = "/api/v1/circuit-breakers/{service}/auto",
    operation_id = "setBreakerAuto",
    tag = "circuit breakers",
    params(
        ("service" = String, Path, description = "The service's name."),
        ("If-Match" = Option<String>, Header, description = "Only if the breaker is at this epoch."),
        IdempotencyKeyHeader,
    ),
    request_body(content = Option<ResetInput>),
    responses((status = 200, description = "The breaker as it is now.", body = BreakerDetail, headers(
        ("ETag" = String, description = "Its epoch."),
    ))),
)]
pub(super) async fn auto(
    State(hub): State<Arc<Hub>>,
    change: ChangeRequest,
    Path(service): Path<String>,
    params: Params,
    body: Body,
) -> Result<Response, Problem> {
    set_mode(&hub, &change, &service, params, body, Mode::Auto).await
}

async fn set_mode(
    hub: &Arc<Hub>,
    change: &ChangeRequest,
    service: &str,
    params: Params,
    body: Body,
    mode: Mode,
) -> Result<Response, Problem> {
    let service = authorized_service(change, service)?;
    params.finish()?;
    let ModeInput { reason, until } = read_input(hub, change, body).await?;
    if let Some(error) = check_reason(reason.as_deref()) {
        return Err(Problem::fields(vec![error]));
    }
    if reason.is_none() && mode != Mode::Auto {
        let detail = "is required: explain why you override the breaker";
        let pointer = "/reason".to_owned();
        let error = FieldError { pointer, code: code::BREAKER_REASON, detail: detail.into() };
        return Err(Problem::fields(vec![error]));
    }
    let request = breaker_override(hub, change, &service, reason)?;
    if let Some(error) = request.check_mode(mode, until, hub.clock.now()) {
        return Err(Problem::fields(vec![error]));
    }
    propose(hub, change, service, request, BreakerChange::Mode { mode, until }).await
}

/// Reads a body that may be left out.
async fn read_input<T: DeserializeOwned + Default>(
    hub: &Arc<Hub>,
    change: &ChangeRequest,
    body: Body,
) -> Result<T, Problem> {
    if has_no_body(&change.headers) {
        reject_untyped_body(hub, &change.headers, body).await?;
        return Ok(T::default());
    }
    json::deserialize(read_priority_body(hub, &change.headers, body).await?.or_empty_object())
}

pub(super) fn check_reason(reason: Option<&str>) -> Option<FieldError> {
    let reason = reason?;
    let is_invalid =
        reason.trim().is_empty() || reason.len() > MAX_REASON_BYTES || reason.chars().any(char::is_control);
    is_invalid.then(|| {
        FieldError::invalid(
            "/reason",
            format!("must be 1 to {MAX_REASON_BYTES} bytes without control characters"),
        )
    })
}
