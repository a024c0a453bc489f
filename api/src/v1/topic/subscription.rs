//! Subscribing a service to a topic, changing its filters, and ending that.

use std::sync::Arc;

use axum::Json;
use axum::body::Body;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use hub_core::access::Scope;
use hub_core::control::{self, Reply, SubscriptionUpdate};
use hub_core::topic::{Subscription, SubscriptionId};
use hub_types::topic::{SubscriptionInput, SubscriptionPatch, SubscriptionView};

use super::read::subscription_view;
use super::subscription_input::{self as input, FilterUpdate};
use super::{backfill, propose, topic_name};
use crate::extract::{Params, read_optional_body, reject_preconditions, service_name};
use crate::hub::Hub;
use crate::json::{self, Reader};
use crate::parameters::{IdempotencyKeyHeader, ManifestParams, PruneParam, ReasonHeader};
use crate::problem::Problem;
use crate::v1::access::require_access;
use crate::v1::control::{ChangeRequest, change_response};
use crate::v1::label;
use crate::v1::owners::{self, Author};

/// Holds the largest filters: 1,110 texts of 100 characters, even if each is escaped as a surrogate pair.
const MAX_BODY_BYTES: usize = 1_536 << 10;

/// Subscribe a service to a topic
///
/// The service gets a copy of each later publication that passes the filters. Subscribing again replaces the
/// service's own filters. Those of a manifest or an operator stand, and `warnings` says if they override any.
/// A strict service needs the scope `topics:manage`, too.
///
/// With `since`, a job also copies the stored publications that the service has not had. For a new
/// subscription, each ordering key arrives in order, the past before the present. A repeat starts no second
/// job, unless it has an earlier `since` or other filters.
#[utoipa::path(
    put,
    path = "/api/v1/topics/{name}/subscriptions/{service}",
    operation_id = "subscribe",
    tag = "topics",
    params(
        ("name" = String, Path, description = "The topic's name."),
        ("service" = String, Path, description = "The subscriber: a registered service."),
        ManifestParams,
        ReasonHeader,
        IdempotencyKeyHeader,
    ),
    request_body = Option<SubscriptionInput>,
    responses(
        (status = 201, description = "Subscribed.", body = SubscriptionView),
        (status = 200, description = "It was subscribed already; or a dry run.", body = SubscriptionView),
    ),
)]
pub(super) async fn subscribe(
    State(hub): State<Arc<Hub>>,
    change: ChangeRequest,
    Path((topic, service)): Path<(String, String)>,
    mut params: Params,
    body: Body,
) -> Result<Response, Problem> {
    let id = authorized_subscription(&change, &topic, &service)?;
    let author = Author::read(&mut params, is_admin(&change));
    params.finish()?;
    set(&hub, &change, id, body, |reader, _, _| input::read_whole(reader, author)).await
}

/// Change some filters of a subscription
///
/// The body is a merge patch (RFC 7396). With the scope `cluster:admin`, the named filters become an
/// operator's: they override those of a manifest and of the service. `null` gives a filter back. A patch
/// without `null` subscribes the service if it is not subscribed.
#[utoipa::path(
    patch,
    path = "/api/v1/topics/{name}/subscriptions/{service}",
    operation_id = "patchSubscription",
    tag = "topics",
    params(
        ("name" = String, Path, description = "The topic's name."),
        ("service" = String, Path, description = "The subscriber: a registered service."),
        ReasonHeader,
        IdempotencyKeyHeader,
    ),
    request_body = Option<SubscriptionPatch>,
    responses(
        (status = 201, description = "Subscribed.", body = SubscriptionView),
        (status = 200, description = "It was subscribed already; or a dry run.", body = SubscriptionView),
    ),
)]
pub(super) async fn patch(
    State(hub): State<Arc<Hub>>,
    change: ChangeRequest,
    Path((topic, service)): Path<(String, String)>,
    params: Params,
    body: Body,
) -> Result<Response, Problem> {
    let id = authorized_subscription(&change, &topic, &service)?;
    params.finish()?;
    let owner = owners::operator_or_own(is_admin(&change));
    set(&hub, &change, id, body, |reader, state, id| {
        input::read_patch(reader, owner, &state.subscription_values(&id.topic, &id.subscriber).values)
    })
    .await
}

/// Makes the update that `read` finds in the body, with its backfill or as a dry run.
async fn set(
    hub: &Arc<Hub>,
    change: &ChangeRequest,
    id: SubscriptionId,
    body: Body,
    read: impl FnOnce(&mut Reader<'_, '_, '_>, &control::State, &SubscriptionId) -> FilterUpdate,
) -> Result<Response, Problem> {
    reject_preconditions(&change.headers)?;
    let body = read_optional_body(hub, &change.headers, body, MAX_BODY_BYTES).await?;
    let state = hub.read_control(true, hub.deadline()).await?;
    let (update, backfill, is_dry_run) = json::read_valid(&body.bytes, |reader| {
        let update = read(reader, &state, &id);
        (update, backfill::read(reader, change, hub.clock.now()), reader.typed("dry_run", "true or false"))
    })?;
    let is_dry_run = is_dry_run == Some(true);
    let errors = input::check(&update);
    if !errors.is_empty() {
        return Err(Problem::fields(errors));
    }

    let SubscriptionId { topic, subscriber: service } = &id;
    // The dry run of a manifest comes before the manifest's own rules.
    if backfill.is_some() || !is_dry_run {
        require_access(hub, |rules| rules.subscriber_denial(service, topic)).await?;
    }
    label::authorize(hub, &change.caller, update.label.as_deref(), Scope::ClusterAdmin).await?;

    let command = SubscriptionUpdate { topic: topic.clone(), service: service.clone(), update, backfill };
    let (subscription, owned) = state.resolve_subscription(&command)?;
    authorize_strict(&state, change, &id, &subscription)?;
    let mut view = subscription_view(&state, service, &subscription, &owned.values);
    let before = state.subscription_values(topic, service).values;
    view.warnings = owners::warnings(&state, &command.update, &before, &owned.values);

    if let Some(request) = &command.backfill {
        change.caller.require_any(&[Scope::TopicsManage, Scope::ClusterAdmin])?;
        view.history_since = backfill::missing_history(hub, &state, topic, request.since);
        if is_dry_run {
            view.preview = Some(backfill::preview(hub, &state, &id, &subscription, request).await?);
        }
    }
    if is_dry_run {
        return Ok(Json(view).into_response());
    }

    let has_backfill = command.backfill.is_some();
    let action = if has_backfill { "topic.backfill" } else { "topic.subscribe" };
    let changed =
        propose(hub, change, action, format!("{topic}/{service}"), command.into_command(&state)?).await?;
    if has_backfill {
        // The change is made, so a read that fails must not look like a refusal.
        let state = hub.read_control(true, hub.deadline()).await.unwrap_or_else(|_| hub.view.current());
        view.backfill = backfill::view(&state, topic, service);
    }

    let status = if changed.reply == Reply::Changed(1) { StatusCode::CREATED } else { StatusCode::OK };
    Ok(change_response(hub, changed.index, (status, Json(view))))
}

/// End a subscription
///
/// Copies that exist are still delivered. A service cannot end a subscription that a manifest or an operator
/// has made.
#[utoipa::path(
    delete,
    path = "/api/v1/topics/{name}/subscriptions/{service}",
    operation_id = "unsubscribe",
    tag = "topics",
    params(
        ("name" = String, Path, description = "The topic's name."),
        ("service" = String, Path, description = "The subscriber."),
        PruneParam,
        ReasonHeader,
        IdempotencyKeyHeader,
    ),
    responses((status = 204, description = "Ended.")),
)]
pub(super) async fn unsubscribe(
    State(hub): State<Arc<Hub>>,
    change: ChangeRequest,
    Path((topic, service)): Path<(String, String)>,
    mut params: Params,
    body: Body,
) -> Result<Response, Problem> {
    let SubscriptionId { topic, subscriber: service } = authorized_subscription(&change, &topic, &service)?;
    let update = owners::read_removal(&mut params, is_admin(&change));
    change.require_path_only(&hub, params, body).await?;

    let state = hub.read_control(true, hub.deadline()).await?;
    let resource = format!("{topic}/{service}");
    let command = SubscriptionUpdate { topic, service, update, backfill: None }.into_command(&state)?;
    let changed = propose(&hub, &change, "topic.unsubscribe", resource, command).await?;
    Ok(change_response(&hub, changed.index, StatusCode::NO_CONTENT))
}

fn is_admin(change: &ChangeRequest) -> bool {
    change.caller.0.has_scope(Scope::ClusterAdmin)
}

fn authorized_subscription(
    change: &ChangeRequest,
    topic: &str,
    service: &str,
) -> Result<SubscriptionId, Problem> {
    change.caller.require_any(&[Scope::TopicsSubscribe, Scope::ClusterAdmin])?;
    let subscriber = service_name(service)?;
    change.caller.require_subscriber(&subscriber)?;
    Ok(SubscriptionId { topic: topic_name(topic)?, subscriber })
}

/// Checks the right to subscribe a strict service. It may repeat its subscription, as it does at each start.
fn authorize_strict(
    state: &control::State,
    change: &ChangeRequest,
    SubscriptionId { topic, subscriber }: &SubscriptionId,
    new: &Subscription,
) -> Result<(), Problem> {
    let is_strict = state.services.get(subscriber).is_some_and(|service| service.is_strict());
    let is_repeat = state.subscription(topic, subscriber).is_some_and(|old| old.has_same_filters(new));
    if is_strict && !is_repeat { change.caller.require_strict_subscriber(subscriber) } else { Ok(()) }
}
