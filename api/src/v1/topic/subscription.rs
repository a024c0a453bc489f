//! Subscribing a service to a topic, and ending that.

use std::sync::Arc;

use axum::Json;
use axum::body::Body;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use hub_core::access::Scope;
use hub_core::control::{Command, Reply, TopicCommand};
use hub_core::id::ServiceName;
use hub_core::port::SubscriptionId;
use hub_core::registry::check_subscription;
use hub_core::time::Timestamp;
use hub_core::topic::Subscription;
use hub_types::topic::{SubscribeInput, SubscriptionInput, SubscriptionView};

use super::backfill::{self, RequestedBackfill};
use super::read::subscription_view;
use super::{propose, topic_name};
use crate::extract::{Params, read_optional_body, reject_preconditions, service_name};
use crate::hub::Hub;
use crate::json;
use crate::parameters::{IdempotencyKeyHeader, ReasonHeader};
use crate::problem::Problem;
use crate::v1::access::require_access;
use crate::v1::control::{ChangeRequest, ChangeResult, change_response};
use crate::v1::label;

/// Holds the largest filters: 1,110 texts of 100 characters, even if each is escaped as a surrogate pair.
const MAX_BODY_BYTES: usize = 1_536 << 10;

/// Most items in a list of a filter.
const MAX_ITEMS: usize = 100;

/// Subscribe a service to a topic
///
/// The service gets a copy of each later publication that passes the filters. Subscribing again replaces the
/// filters. The subscription stays when the service registers again, and ends when it is removed. A strict
/// service needs the scope `topics:manage`, too.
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
        ReasonHeader,
        IdempotencyKeyHeader,
    ),
    request_body = Option<SubscribeInput>,
    responses(
        (status = 201, description = "Subscribed.", body = SubscriptionView),
        (status = 200, description = "It was subscribed already, and has these filters now; or a dry run.", body = SubscriptionView),
    ),
)]
pub(super) async fn subscribe(
    State(hub): State<Arc<Hub>>,
    change: ChangeRequest,
    Path((topic, service)): Path<(String, String)>,
    params: Params,
    body: Body,
) -> Result<Response, Problem> {
    let service = authorized_subscriber(&change, &service)?;
    let topic = topic_name(&topic)?;
    params.finish()?;
    reject_preconditions(&change.headers)?;
    let body = read_optional_body(&hub, &change.headers, body, MAX_BODY_BYTES).await?;
    let (subscription, backfill) = parse(&body.bytes, &change, hub.clock.now())?;
    let subscription = Arc::new(subscription);

    require_access(&hub, |rules| rules.subscriber_denial(&service, &topic)).await?;
    label::authorize(&hub, &change.caller, subscription.label.as_deref(), Scope::ClusterAdmin).await?;
    authorize_strict(&hub, &change, &topic, &service, &subscription).await?;

    let mut view = subscription_view(&service, &subscription);
    let kept_label =
        || hub.view.current().subscription(&topic, &service)?.label.as_deref().map(str::to_owned);
    view.label = view.label.or_else(kept_label);

    if let Some(backfill) = backfill {
        let id = SubscriptionId { topic, subscriber: service };
        return subscribe_since(&hub, &change, id, subscription, backfill, view).await;
    }

    let resource = format!("{topic}/{service}");
    let command = Command::Topic(TopicCommand::Subscribe { topic, service, subscription });
    let changed = propose(&hub, &change, "topic.subscribe", resource, command).await?;
    Ok(subscribed(&hub, &changed, view))
}

async fn subscribe_since(
    hub: &Hub,
    change: &ChangeRequest,
    id: SubscriptionId,
    subscription: Arc<Subscription>,
    RequestedBackfill { request, is_dry_run }: RequestedBackfill,
    mut view: SubscriptionView,
) -> Result<Response, Problem> {
    change.caller.require_any(&[Scope::TopicsManage, Scope::ClusterAdmin])?;

    let state = hub.read_control(true, hub.deadline()).await?;
    view.history_since = backfill::missing_history(hub, &state, &id.topic, request.since);
    if is_dry_run {
        view.preview = Some(backfill::preview(hub, &state, &id, &subscription, &request).await?);
        return Ok(Json(view).into_response());
    }

    let SubscriptionId { topic, subscriber } = &id;
    let command = Command::Topic(TopicCommand::SubscribeSince {
        topic: topic.clone(),
        service: subscriber.clone(),
        subscription,
        request: Box::new(request),
    });
    let changed = propose(hub, change, "topic.backfill", format!("{topic}/{subscriber}"), command).await?;

    // The change is made, so a read that fails must not look like a refusal.
    let state = hub.read_control(true, hub.deadline()).await.unwrap_or_else(|_| hub.view.current());
    view.backfill = backfill::view(&state, topic, subscriber);
    Ok(subscribed(hub, &changed, view))
}

fn subscribed(hub: &Hub, changed: &ChangeResult, view: SubscriptionView) -> Response {
    let status = if changed.reply == Reply::Changed(1) { StatusCode::CREATED } else { StatusCode::OK };
    change_response(hub, changed.index, (status, Json(view)))
}

/// End a subscription
///
/// Copies that exist are still delivered.
#[utoipa::path(
    delete,
    path = "/api/v1/topics/{name}/subscriptions/{service}",
    operation_id = "unsubscribe",
    tag = "topics",
    params(
        ("name" = String, Path, description = "The topic's name."),
        ("service" = String, Path, description = "The subscriber."),
        ReasonHeader,
        IdempotencyKeyHeader,
    ),
    responses((status = 204, description = "Ended.")),
)]
pub(super) async fn unsubscribe(
    State(hub): State<Arc<Hub>>,
    change: ChangeRequest,
    Path((topic, service)): Path<(String, String)>,
    params: Params,
    body: Body,
) -> Result<Response, Problem> {
    let service = authorized_subscriber(&change, &service)?;
    let topic = topic_name(&topic)?;
    change.require_path_only(&hub, params, body).await?;
    let resource = format!("{topic}/{service}");
    let command = Command::Topic(TopicCommand::Unsubscribe { topic, service });
    let changed = propose(&hub, &change, "topic.unsubscribe", resource, command).await?;
    Ok(change_response(&hub, changed.index, StatusCode::NO_CONTENT))
}

fn authorized_subscriber(change: &ChangeRequest, name: &str) -> Result<ServiceName, Problem> {
    change.caller.require_any(&[Scope::TopicsSubscribe, Scope::ClusterAdmin])?;
    let service = service_name(name)?;
    change.caller.require_subscriber(&service)?;
    Ok(service)
}

/// Checks the right to subscribe a strict service. It may repeat its subscription, as it does at each start.
async fn authorize_strict(
    hub: &Hub,
    change: &ChangeRequest,
    topic: &ServiceName,
    service: &ServiceName,
    new: &Subscription,
) -> Result<(), Problem> {
    let Err(refusal) = change.caller.require_strict_subscriber(service) else { return Ok(()) };

    let state = hub.read_control(true, hub.deadline()).await?;
    let is_strict = state.services.get(service).is_some_and(|service| service.is_strict());
    let is_repeat = state.subscription(topic, service).is_some_and(|old| old.has_same_filters(new));
    if is_strict && !is_repeat { Err(refusal) } else { Ok(()) }
}

fn parse(
    body: &[u8],
    change: &ChangeRequest,
    now: Timestamp,
) -> Result<(Subscription, Option<RequestedBackfill>), Problem> {
    let input = json::read_valid(body, |reader| {
        let subscription = SubscriptionInput {
            message_types: reader.texts("message_types", MAX_ITEMS).unwrap_or_default(),
            metadata: reader.text_lists("metadata", MAX_ITEMS).unwrap_or_default(),
            label: reader.string("label"),
        };
        backfill::read(reader, subscription, now)
    })?;
    let backfill = RequestedBackfill::new(&input, change, now);

    let SubscriptionInput { message_types, metadata, label } = input.subscription;
    let shared = |texts: Vec<String>| texts.into_iter().map(Arc::from).collect();
    let subscription = Subscription {
        message_types: shared(message_types),
        metadata: metadata.into_iter().map(|(name, values)| (name.into(), shared(values))).collect(),
        label: label.map(Arc::from),
    };

    let errors = check_subscription(&subscription);
    if errors.is_empty() { Ok((subscription, backfill)) } else { Err(Problem::fields(errors)) }
}
