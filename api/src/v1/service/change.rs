//! Registering, updating and removing services and their instances.

use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::Json;
use axum::body::Body;
use axum::extract::{Path, State};
use axum::http::header::LOCATION;
use axum::http::{HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use hub_core::access::Scope;
use hub_core::control::{Command, Formats, Registration, Reply, ServiceChange};
use hub_core::error::code;
use hub_core::id::{InstanceId, ServiceName};
use hub_core::port::Consistency;
use hub_core::registry::{CheckKind, DeliveryMode, KeyOrdering, MAX_INSTANCES, MAX_SERVICES, Service};
use hub_types::service::RegistrationInput;

use super::command::{ServiceRequest, authorized_service};
use super::headers;
use super::heartbeat::count_as_heartbeat;
use super::parse::{self, Defaults, ParsedRegistration};
use super::view::{RegisteredView, ServiceView};
use super::warnings::warnings;
use crate::extract::{Caller, IfMatch, Params, if_match, if_none_match_any, read_body, reject_body};
use crate::hub::Hub;
use crate::parameters::{IdempotencyKeyHeader, ReasonHeader};
use crate::prefix::PREFIX;
use crate::problem::Problem;
use crate::v1::control::{
    ChangeRequest, ChangeResult, change_response, set_etag, set_revision_headers, submit,
};
use crate::v1::label;
use crate::v1::name_use;
use crate::v1::signing_secret::generate_secret;

/// Largest registration, in bytes: enough for a thousand instances with long URLs.
const MAX_BODY: usize = 1 << 20;

/// Register or update a service
///
/// Registering again is idempotent, and changes what differs; instances that are not named stay. A registration without any
/// settings leaves those of the service as they are; one with settings replaces them all. But `delivery.ordering` stays unless it
/// is named, and so does the mode `pull` unless instances are given. `If-Match` with a revision guards an update.
/// `secret` is shown only in the answer that made it.
#[utoipa::path(
    post,
    path = "/api/v1/services/register",
    operation_id = "registerService",
    tag = "services",
    params(
        ("If-Match" = Option<String>, Header, description = "Only if the service is at this revision, or at one of several; `*`: only if it exists."),
        ("If-None-Match" = Option<String>, Header, description = "`*`: only if it does not exist."),
        ("dry_run" = Option<bool>, Query, description = "Change nothing: the answer is 200 with the service as it would be."),
        IdempotencyKeyHeader,
    ),
    request_body = RegistrationInput,
    responses(
        (status = 201, description = "Registered.", body = RegisteredView, headers(
            ("Location" = String, description = "Path of the service."),
            ("ETag" = String, description = "Its revision."),
        )),
        (status = 200, description = "Updated, or unchanged.", body = RegisteredView, headers(
            ("ETag" = String, description = "Its revision."),
        )),
    ),
)]
pub(super) async fn register(
    State(hub): State<Arc<Hub>>,
    change: ChangeRequest,
    mut params: Params,
    body: Body,
) -> Result<Response, Problem> {
    change.caller.require_any(&[Scope::ServicesRegister, Scope::ClusterAdmin])?;
    let is_dry_run = params.flag("dry_run");
    params.finish()?;
    let expected = if_match(&change.headers)?;
    let only_new = if_none_match_any(&change.headers)?;
    let body = read_body(&hub, &change.headers, body, MAX_BODY, false).await?;
    let defaults = Defaults {
        breaker: hub.view.current().breaker_defaults,
        max_concurrency: hub.default_max_concurrency(),
    };
    let mut parsed = parse::registration(&body.bytes, generate_secret(&hub), defaults, &hub.urls)?;
    change.caller.require_owner(&parsed.registration.name)?;
    label::authorize(&hub, &change.caller, parsed.registration.label.as_deref(), Scope::ClusterAdmin).await?;
    merge_with_registered(&hub, &mut parsed, expected == Some(IfMatch::Any)).await?;
    keep_mode_and_ordering(&hub, &mut parsed).await?;
    authorize_strict(&hub, &change.caller, &parsed.registration).await?;
    if let Some((formats, field)) = parsed.registration.required_formats() {
        hub.require_formats(formats, field, hub.deadline()).await?;
    }
    add_preconditions(&hub, &mut parsed.registration, expected.as_ref(), only_new).await?;
    name_use::check_new_service(&hub, &parsed.registration.name).await?;
    if is_dry_run {
        return preview(&hub, &change, &parsed.registration).await;
    }
    let name = parsed.registration.name.clone();
    let instances: Vec<_> = parsed.registration.instances.iter().map(|(id, ..)| id.clone()).collect();
    let command = Command::Register(Box::new(parsed.registration));
    change.set_resource(&name);
    let work = async {
        let changed = change.propose(&hub, command.clone(), hub.deadline()).await;
        if !is_stale_replay(&changed, &instances) {
            return changed;
        }
        let again = submit(&hub, hub.ids.request_id(), command, hub.deadline()).await??;
        change.log_change();
        Ok(again)
    };
    let changed = if is_audited(&hub, &change, &name) {
        change.audited(&hub, "service.register", &name, work).await
    } else {
        work.await
    };
    let changed = changed.map_err(|problem| add_limit_detail(&hub, &name, problem))?;
    let index = changed.index;
    let (service, created, secret) = changed.service()?;
    if !created && service.health_check.kind == CheckKind::Ttl {
        count_as_heartbeat(&hub, &name, instances).await;
    }
    let shown = ServiceView::new(&service, &hub.view.current(), &change.caller.0);
    let view = RegisteredView {
        service: shown,
        revision: service.revision,
        secret,
        warnings: warnings(&hub, &service),
    };
    let mut response = Json(view).into_response();
    *response.status_mut() = if created { StatusCode::CREATED } else { StatusCode::OK };
    set_change_headers(&hub, &mut response, &service, index);
    if created && let Ok(location) = HeaderValue::from_str(&format!("{PREFIX}/services/{}", service.name)) {
        response.headers_mut().insert(LOCATION, location);
    }
    Ok(response)
}

/// The response to a dry run.
async fn preview(
    hub: &Hub,
    change: &ChangeRequest,
    registration: &Registration,
) -> Result<Response, Problem> {
    let state = hub.read_control(true, hub.deadline()).await?;
    let service = state.preview_registration(registration, hub.clock.now())?;
    let shown = ServiceView::new(&service, &state, &change.caller.0);
    let mut response = Json(RegisteredView {
        service: shown,
        revision: service.revision,
        secret: None,
        warnings: warnings(hub, &service),
    })
    .into_response();
    set_change_headers(hub, &mut response, &service, state.revision);
    Ok(response)
}

/// Whether the audit log records a registration. Services register whenever they start, so it records only calls with a reason,
/// which come from people, and the return of a service that an operator's decision waits for.
fn is_audited(hub: &Hub, change: &ChangeRequest, name: &ServiceName) -> bool {
    let state = hub.view.current();
    let returns = !state.services.contains_key(name) && state.has_operator_decision(name);
    returns || (change.reason.is_some() && !change.caller.0.is_service(name))
}

/// Whether this is the response to an earlier call with the same key, and the service or one of its instances was removed since.
fn is_stale_replay(changed: &Result<ChangeResult, Problem>, instances: &[InstanceId]) -> bool {
    match changed.as_ref().map(|changed| &changed.reply) {
        Ok(Reply::Service { service, .. }) => instances.iter().any(|id| !service.instances.contains_key(id)),
        Ok(_) => false,
        Err(problem) => problem.code() == code::NO_SERVICE,
    }
}

/// Names the limit that a full registry has reached. The refusal itself does not: nodes of earlier versions read it, too.
fn add_limit_detail(hub: &Hub, name: &ServiceName, problem: Problem) -> Problem {
    if problem.code() != code::REGISTRY_FULL {
        return problem;
    }
    let detail = if hub.view.current().services.contains_key(name) {
        format!(
            "{name} would have more than {MAX_INSTANCES} instances, the limit: remove those that are gone"
        )
    } else {
        format!("the registry has {MAX_SERVICES} services, the limit: remove those that are gone")
    };
    Problem::new(code::REGISTRY_FULL, detail)
}

/// Adds conditions on the registered service.
async fn add_preconditions(
    hub: &Hub,
    registration: &mut Registration,
    expected: Option<&IfMatch>,
    only_new: bool,
) -> Result<(), Problem> {
    let name = &registration.name;
    if let Some(expected) = expected {
        let current = hub.view.current().services.get(name).map(|service| service.revision);
        // No service is at revision 0, but the cluster would take it for the condition that the service is new.
        registration.if_revision =
            expected.pick(current).map(|revision| if revision == 0 { u64::MAX } else { revision });
    }
    if !only_new {
        return Ok(());
    }
    if expected.is_some() {
        let detail = "`If-Match` asks for a service that exists, `If-None-Match: *` for one that does not";
        return Err(Problem::new(code::BAD_REQUEST, detail));
    }
    if hub.writes_formats(Formats::V0_2, hub.deadline()).await? {
        registration.if_revision = Some(Registration::NEW);
    } else if hub.read_control(true, hub.deadline()).await?.services.contains_key(name) {
        // Until the upgrade is finished, two registrations at the same moment may both succeed.
        return Err(Problem::new(code::REVISION, format!("{name} is registered already")));
    }
    Ok(())
}

/// Completes the registration from the registered service: all settings if it has none, and the values that its author could not
/// see.
async fn merge_with_registered(
    hub: &Hub,
    parsed: &mut ParsedRegistration,
    must_exist: bool,
) -> Result<(), Problem> {
    let ParsedRegistration { registration, instances_only, .. } = parsed;
    let checked = registration.health_check.headers.as_deref().unwrap_or_default();
    if !*instances_only
        && !must_exist
        && !headers::has_hidden(&registration.delivery.headers)
        && !headers::has_hidden(checked)
    {
        return Ok(());
    }
    let state = hub.read_control(true, hub.deadline()).await?;
    // The state machine refuses a service with the name of a topic.
    let old = state.services.get(&registration.name).filter(|old| !old.is_topic());
    if must_exist && old.is_none() {
        let detail =
            format!("`If-Match: *` asks for a service {} that is registered already", registration.name);
        return Err(Problem::new(code::REVISION, detail));
    }
    if *instances_only {
        if let Some(old) = old {
            keep_settings(registration, old);
        }
        return Ok(());
    }
    let registered = old.map_or(&[][..], |old| &old.delivery.headers);
    let mut errors = Vec::new();
    headers::restore(&mut registration.delivery.headers, registered, "/delivery/headers", &mut errors);
    let registered = old.and_then(|old| old.health_check.headers.as_deref()).unwrap_or_default();
    let checked = registration.health_check.headers.as_deref_mut().unwrap_or_default();
    headers::restore(checked, registered, "/health_check/headers", &mut errors);
    if errors.is_empty() { Ok(()) } else { Err(Problem::fields(errors)) }
}

/// Keeps the mode `pull` and the ordering of a service, unless the registration names them.
async fn keep_mode_and_ordering(hub: &Hub, parsed: &mut ParsedRegistration) -> Result<(), Problem> {
    let ParsedRegistration { registration, instances_only: false, explicit, .. } = parsed else {
        return Ok(());
    };
    let keeps_mode = !explicit.mode && registration.instances.is_empty();

    let state = hub.read_control(keeps_mode || !explicit.ordering, hub.deadline()).await?;
    let Some(old) = state.services.get(&registration.name) else { return Ok(()) };
    if keeps_mode && old.delivery.mode == DeliveryMode::Pull {
        registration.delivery.mode = DeliveryMode::Pull;
    }
    if !explicit.ordering {
        registration.delivery.ordering = old.delivery.ordering;
    }
    Ok(())
}

/// Checks the right to make a subscriber strict.
async fn authorize_strict(hub: &Hub, caller: &Caller, registration: &Registration) -> Result<(), Problem> {
    if registration.delivery.ordering != KeyOrdering::Strict {
        return Ok(());
    }

    let name = &registration.name;
    let state = hub.read_control(true, hub.deadline()).await?;
    let was_strict = state.services.get(name).is_some_and(|old| old.is_strict());
    let is_subscribed = state.subscriptions.values().any(|subscribers| subscribers.contains_key(name));
    if is_subscribed && !was_strict { caller.require_strict_subscriber(name) } else { Ok(()) }
}

/// Makes the registration change only instances.
fn keep_settings(registration: &mut Registration, old: &Service) {
    *registration = Registration {
        name: registration.name.clone(),
        instances: std::mem::take(&mut registration.instances),
        label: registration.label.take(),
        fresh_secret: Arc::clone(&registration.fresh_secret),
        is_own_secret: registration.is_own_secret,
        publications_only: registration.publications_only,
        if_revision: registration.if_revision,
        version: old.version.clone(),
        delivery: old.delivery.clone(),
        retry: old.retry.clone(),
        health_check: old.health_check.clone(),
        breaker: old.breaker,
        transactions_path: old.transactions_path.clone(),
        message_types: old.message_types.clone(),
        metadata: old.metadata.clone(),
        tags: old.tags.clone(),
    };
}

/// Sets the headers for the service's revision and the log index of the change.
pub(super) fn set_change_headers(hub: &Hub, response: &mut Response, service: &Service, index: u64) {
    set_revision_headers(hub, response.headers_mut(), index, Consistency::Linearizable);
    set_etag(response.headers_mut(), service.revision);
}

/// Remove a service
///
/// Its messages wait until it registers again, or become dead letters. With `drain=true`, the hub first waits for its backlog
/// to empty, for at most a minute. A service that open transactions or sagas need is not removed, unless `force=true`. They
/// then wait until it registers again or they are resolved by hand.
///
/// If a service removes itself, an operator's pause, maintenance and breaker settings apply again when it registers. A removal
/// with the scope `cluster:admin` ends them.
#[utoipa::path(
    delete,
    path = "/api/v1/services/{name}",
    operation_id = "deregisterService",
    tag = "services",
    params(
        ("name" = String, Path, description = "The service's name."),
        ("drain" = Option<bool>, Query, description = "Wait for the backlog first."),
        ("force" = Option<bool>, Query, description = "Remove it even if open transactions or sagas need it."),
        ("If-Match" = Option<String>, Header, description = "Only if the service is at this revision."),
        ReasonHeader,
        IdempotencyKeyHeader,
    ),
    responses((status = 204, description = "Removed.")),
)]
pub(super) async fn deregister(
    State(hub): State<Arc<Hub>>,
    change: ChangeRequest,
    Path(name): Path<String>,
    mut params: Params,
    body: Body,
) -> Result<Response, Problem> {
    let service = authorized_service(&change, &name)?;
    let drain = params.flag("drain");
    let force = params.flag("force");
    params.finish()?;
    let expected = if_match(&change.headers)?;
    reject_body(&hub, body).await?;
    if drain {
        wait_until_drained(&hub, &service, hub.long_deadline()).await?;
    }
    let request = ServiceRequest { hub: &hub, change: &change, service: &service, expected };
    let changed = request.remove(force).await?;
    Ok(change_response(&hub, changed.index, StatusCode::NO_CONTENT))
}

/// Reads `If-Match`, and refuses a query and a body, for changes of a service that need only a path.
pub(super) async fn if_match_only(
    hub: &Hub,
    change: &ChangeRequest,
    params: Params,
    body: Body,
) -> Result<Option<IfMatch>, Problem> {
    params.finish()?;
    let expected = if_match(&change.headers)?;
    reject_body(hub, body).await?;
    Ok(expected)
}

/// Waits until the service has no open messages. If the service does not exist, there is no wait: an earlier attempt of the same
/// request may have removed it.
async fn wait_until_drained(hub: &Hub, service: &ServiceName, deadline: Instant) -> Result<(), Problem> {
    if !hub.read_control(true, deadline).await?.services.contains_key(service) {
        return Ok(());
    }

    let depth = name_use::drain(hub, service, deadline).await?;
    if depth == 0 {
        return Ok(());
    }
    let detail = format!("{depth} messages are still open for {service}; it stays registered");
    Err(Problem::new(code::BACKLOG_LEFT, detail).retry_after(Duration::from_secs(5)))
}

/// Remove an instance
///
/// If a service removes an instance that an operator put into maintenance, the instance is under maintenance again when it
/// registers.
#[utoipa::path(
    delete,
    path = "/api/v1/services/{name}/instances/{id}",
    operation_id = "deregisterInstance",
    tag = "services",
    params(
        ("name" = String, Path, description = "The service's name."),
        ("id" = String, Path, description = "The instance's id."),
        ("If-Match" = Option<String>, Header, description = "Only if the service is at this revision."),
        ReasonHeader,
        IdempotencyKeyHeader,
    ),
    responses((status = 204, description = "Removed.")),
)]
pub(super) async fn deregister_instance(
    State(hub): State<Arc<Hub>>,
    change: ChangeRequest,
    Path((name, id)): Path<(String, String)>,
    params: Params,
    body: Body,
) -> Result<Response, Problem> {
    let service = authorized_service(&change, &name)?;
    let expected = if_match_only(&hub, &change, params, body).await?;
    let removal = ServiceChange::DeregisterInstance { instance: instance_id(&id)? };
    let request = ServiceRequest { hub: &hub, change: &change, service: &service, expected };
    let changed = request.apply("service.remove_instance", removal).await?;
    Ok(change_response(&hub, changed.index, StatusCode::NO_CONTENT))
}

/// The id of an instance in a path. No instance has an invalid id.
pub(super) fn instance_id(text: &str) -> Result<InstanceId, Problem> {
    text.parse().map_err(|_| Problem::new(code::NO_INSTANCE, "no instance can have this id"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::v1::tests::with_stock;

    #[test]
    fn a_registration_is_undone_if_an_instance_is_missing() {
        let state = with_stock(CheckKind::Http, Vec::new());
        let service = Arc::clone(state.services.values().next().unwrap());
        let reply = Reply::Service { service, created: true, secret: None };
        let changed = Ok(ChangeResult { index: 1, reply });
        let named = |id: &str| [id.parse::<InstanceId>().unwrap()];
        assert!(!is_stale_replay(&changed, &named("a")));
        assert!(is_stale_replay(&changed, &named("removed")));
        assert!(is_stale_replay(&Err(Problem::new(code::NO_SERVICE, "removed")), &named("a")));
    }
}
