//! Registering a service, and patching its settings.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::{Path, State};
use axum::http::header::LOCATION;
use axum::http::{HeaderValue, StatusCode};
use axum::response::Response;
use hub_core::access::Scope;
use hub_core::control::{self, Command, Reply, ServiceUpdate, SettingsChange};
use hub_core::error::code;
use hub_core::id::{InstanceId, ServiceName};
use hub_core::registry::{CheckKind, MAX_INSTANCES, MAX_SERVICES, Service};
use hub_types::service::{RegisteredView, RegistrationInput, ServiceSettings};

use super::command::{authorized_service, service_change_response};
use super::heartbeat::count_as_heartbeat;
use super::input::{self, ReadRegistration, Unnamed};
use super::resolve::{check_urls, resolve};
use super::settings_input;
use super::view::service_view;
use super::warnings::{patch_warnings, warnings};
use crate::extract::{Params, read_body};
use crate::hub::Hub;
use crate::json;
use crate::parameters::{IdempotencyKeyHeader, ManifestParams, ReasonHeader};
use crate::prefix::PREFIX;
use crate::problem::Problem;
use crate::v1::control::{ChangeRequest, ChangeResult, no_service, submit};
use crate::v1::owners::{Author, operator_or_own};
use crate::v1::signing_secret::generate_secret;
use crate::v1::{label, name_use};

/// Largest registration, in bytes: enough for a thousand instances with long URLs.
const MAX_BODY: usize = 1 << 20;

/// Register or update a service
///
/// Registering again is idempotent, and changes what differs; instances that are not named stay. A
/// registration without any settings leaves those of the service as they are; one with settings replaces
/// those of earlier registrations. But `delivery.ordering` stays unless it is named, and so does the mode
/// `pull` unless instances are given. What an operator or a manifest has set stands, and `warnings` says so.
/// `If-Match` with a revision guards an update. `secret` is shown only in the answer that made it.
#[utoipa::path(
    post,
    path = "/api/v1/services/register",
    operation_id = "registerService",
    tag = "services",
    params(
        ("If-Match" = Option<String>, Header, description = "Only if the service is at this revision, or at one of several; `*`: only if it exists."),
        ("If-None-Match" = Option<String>, Header, description = "`*`: only if it does not exist."),
        ("dry_run" = Option<bool>, Query, description = "Change nothing: the answer is 200 with the service as it would be."),
        ManifestParams,
        ("merge" = Option<bool>, Query, description = "Change only the named settings, and reset those that are `null`."),
        ("operator" = Option<bool>, Query, description = "The settings and weights are a merge patch. With the scope `cluster:admin`, those that it names become an operator's."),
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
    let is_admin = change.caller.0.has_scope(Scope::ClusterAdmin);
    let author = Author::read(&mut params, is_admin);
    let is_merge = params.flag("merge");
    let is_operator = params.flag("operator");
    params.finish()?;
    let body = read_body(&hub, &change.headers, body, MAX_BODY, false).await?;

    let state = hub.read_control(true, hub.deadline()).await?;
    let (owner, unnamed) = match (is_operator, is_merge) {
        (true, _) => (operator_or_own(is_admin), Unnamed::Patched(&state)),
        (false, true) => (author.owner, Unnamed::Kept),
        (false, false) => (author.owner, Unnamed::Reset),
    };
    let (ReadRegistration { update, is_short }, mut errors) =
        json::read_fields(&body.bytes, |reader| input::read(reader, owner, unnamed, generate_secret(&hub)))?;
    let Some(mut update) = update else { return Err(Problem::fields(errors)) };
    let name = update.name.clone();
    change.caller.require_owner(&name)?;
    label::authorize(&hub, &change.caller, update.label.as_deref(), Scope::ClusterAdmin).await?;

    update.take_over = author.take_over;
    state.check_service_label(&update)?;
    errors.extend(check_urls(&hub, &update, is_short));
    let resolved = resolve(&hub, &change, &state, &mut update, is_short, errors)?;
    name_use::check_new_service(&hub, &name).await?;
    if is_dry_run {
        let service = state.preview_update(resolved, hub.clock.now())?;
        let view = registered_view(&hub, &change, &state, &update, &service);
        return Ok(service_change_response(&hub, state.revision, service.revision, view));
    }

    let command = update.clone().into_command(&state);
    let instances: Vec<_> = update.instances.iter().map(|(id, ..)| id.clone()).collect();
    let changed = propose(&hub, &change, &name, command, &instances).await?;
    let index = changed.index;
    let (service, created, secret) = changed.service()?;
    if !created && service.health_check.kind == CheckKind::Ttl {
        count_as_heartbeat(&hub, &name, instances).await;
    }

    let view = registered_view(&hub, &change, &hub.view.current(), &update, &service);
    let view = RegisteredView { secret: secret.as_deref().map(str::to_owned), ..view };
    let mut response = service_change_response(&hub, index, service.revision, view);
    if created {
        *response.status_mut() = StatusCode::CREATED;
        let location = HeaderValue::from_str(&format!("{PREFIX}/services/{name}"));
        response.headers_mut().extend(location.map(|location| (LOCATION, location)));
    }
    Ok(response)
}

/// Change some settings of a service
///
/// The body is a merge patch (RFC 7396). With the scope `cluster:admin`, the named settings become an
/// operator's: they override those of manifests and registrations. `null` gives a setting back, and the value
/// of a manifest or a registration applies again, or else the default. Without that scope, a service changes
/// what it has registered.
#[utoipa::path(
    patch,
    path = "/api/v1/services/{name}",
    operation_id = "patchService",
    tag = "services",
    params(
        ("name" = String, Path, description = "The service's name."),
        ("If-Match" = Option<String>, Header, description = "Only if the service is at this revision."),
        ReasonHeader,
        IdempotencyKeyHeader,
    ),
    request_body = ServiceSettings,
    responses((status = 200, description = "Changed, or unchanged.", body = RegisteredView, headers(
        ("ETag" = String, description = "Its revision."),
    ))),
)]
pub(super) async fn patch(
    State(hub): State<Arc<Hub>>,
    change: ChangeRequest,
    Path(name): Path<String>,
    params: Params,
    body: Body,
) -> Result<Response, Problem> {
    let name = authorized_service(&change, &name)?;
    params.finish()?;
    let body = read_body(&hub, &change.headers, body, MAX_BODY, false).await?;

    let state = hub.read_control(true, hub.deadline()).await?;
    let current = state.services.get(&name).ok_or_else(|| no_service(&name))?.effective_settings();

    let (patch, errors) =
        json::read_fields(&body.bytes, |reader| settings_input::read_patch(reader, &current))?;
    let is_operator = change.caller.0.has_scope(Scope::ClusterAdmin);
    let owner = operator_or_own(is_operator);
    let mut update = ServiceUpdate {
        change: SettingsChange::Patch(patch.clone()),
        must_exist: true,
        ..ServiceUpdate::new(name.clone(), owner, generate_secret(&hub))
    };
    resolve(&hub, &change, &state, &mut update, false, errors)?;

    change.set_resource(&name);
    let work = change.propose(&hub, Command::UpdateService(Box::new(update.clone())), hub.deadline());
    let changed = if change.is_routine(!is_operator) {
        work.await
    } else {
        change.audited(&hub, "service.patch", &name, work).await
    }?;
    let index = changed.index;
    let (service, ..) = changed.service()?;
    let mut view = registered_view(&hub, &change, &hub.view.current(), &update, &service);
    view.warnings.extend(patch_warnings(&state, &service, owner, &patch));
    Ok(service_change_response(&hub, index, service.revision, view))
}

/// Proposes a registration, and records it in the audit log if it belongs there.
async fn propose(
    hub: &Hub,
    change: &ChangeRequest,
    name: &ServiceName,
    command: Command,
    instances: &[InstanceId],
) -> Result<ChangeResult, Problem> {
    change.set_resource(name);
    let work = async {
        let changed = change.propose(hub, command.clone(), hub.deadline()).await;
        if !is_stale_replay(&changed, instances) {
            return changed;
        }
        let again = submit(hub, hub.ids.request_id(), command, hub.deadline()).await??;
        change.log_change();
        Ok(again)
    };

    let changed = if is_audited(hub, change, name) {
        change.audited(hub, "service.register", name, work).await
    } else {
        work.await
    };
    changed.map_err(|problem| add_limit_detail(hub, name, problem))
}

fn registered_view(
    hub: &Hub,
    change: &ChangeRequest,
    state: &control::State,
    update: &ServiceUpdate,
    service: &Service,
) -> RegisteredView {
    RegisteredView {
        service: service_view(service, state, &change.caller.0),
        revision: service.revision,
        secret: None,
        warnings: warnings(hub, service, update),
    }
}

/// Whether the audit log records a registration. Services register whenever they start, so it records only
/// the calls of people, known by their token or by a reason, and the return of a service that an
/// operator's decision waits for.
fn is_audited(hub: &Hub, change: &ChangeRequest, name: &ServiceName) -> bool {
    let state = hub.view.current();
    let returns = !state.services.contains_key(name) && state.has_operator_decision(name);
    returns || !change.is_routine(change.reason.is_none() || change.caller.0.is_service(name))
}

/// Whether this is the response to an earlier call with the same key, and the service or one of its instances
/// was removed since.
fn is_stale_replay(changed: &Result<ChangeResult, Problem>, instances: &[InstanceId]) -> bool {
    match changed.as_ref().map(|changed| &changed.reply) {
        Ok(Reply::Service { service, .. }) => instances.iter().any(|id| !service.instances.contains_key(id)),
        Ok(_) => false,
        Err(problem) => problem.code() == code::NO_SERVICE,
    }
}

/// Names the limit that a full registry has reached. The refusal itself does not: nodes of earlier versions
/// read it, too.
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
