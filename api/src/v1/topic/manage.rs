//! Creating and deleting topics.

use std::sync::Arc;

use axum::Json;
use axum::body::Body;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::Response;
use hub_core::access::Scope;
use hub_core::control::{Command, Refusal, TopicCommand};
use hub_core::error::code;
use hub_core::id::ServiceName;
use hub_core::registry::{DeliveryMode, Registration};
use hub_types::topic::{TopicInput, TopicView};

use super::read::topic_view;
use super::{propose, topic_name};
use crate::extract::{Caller, Params, read_optional_body, reject_preconditions};
use crate::hub::Hub;
use crate::json;
use crate::parameters::{IdempotencyKeyHeader, ReasonHeader};
use crate::problem::Problem;
use crate::v1::control::{ChangeRequest, change_response};
use crate::v1::name_use;
use crate::v1::signing_secret::generate_secret;

const MAX_BODY_BYTES: usize = 16 << 10;

const MANAGERS: [Scope; 2] = [Scope::TopicsManage, Scope::ClusterAdmin];

/// Create a topic
///
/// A repeat changes nothing. Topics and services share one set of names, so it is refused while messages,
/// sagas or schedules wait for a service of this name. For `force`, and to change the label of a topic, the
/// token must also manage the name, or have the scope `cluster:admin`.
#[utoipa::path(
    put,
    path = "/api/v1/topics/{name}",
    operation_id = "createTopic",
    tag = "topics",
    params(
        ("name" = String, Path, description = "The topic's name."),
        ("force" = Option<bool>, Query, description = "Create it even if work waits for a service of this name. Those messages are then published, except those of sagas."),
        ReasonHeader,
        IdempotencyKeyHeader,
    ),
    request_body = Option<TopicInput>,
    responses(
        (status = 201, description = "Created.", body = TopicView),
        (status = 200, description = "It exists already.", body = TopicView),
    ),
)]
pub(super) async fn create(
    State(hub): State<Arc<Hub>>,
    change: ChangeRequest,
    Path(name): Path<String>,
    mut params: Params,
    body: Body,
) -> Result<Response, Problem> {
    change.caller.require_any(&MANAGERS)?;
    let topic = name.parse().map_err(|error| {
        Problem::new(code::BAD_REQUEST, format!("in the path: the name of a topic {error}"))
    })?;
    let force = params.flag("force");
    params.finish()?;
    reject_preconditions(&change.headers)?;
    let body = read_optional_body(&hub, &change.headers, body, MAX_BODY_BYTES).await?;
    let TopicInput { label } = json::deserialize(&body.bytes)?;
    if let Err(refusal) = authorize_create(&hub, &change.caller, &topic, label.as_deref(), force).await {
        return change.audited(&hub, "topic.create", name, async { Err(refusal) }).await;
    }
    if !force {
        name_use::check_new_topic(&hub, &topic).await?;
    }

    // The check cannot see the messages that are still on their way to the store.
    let publications_only = !force;
    let registration = Registration::new(topic, DeliveryMode::Topic, generate_secret(&hub));
    let registration = Registration { label: label.map(Arc::from), publications_only, ..registration };
    let changed =
        propose(&hub, &change, "topic.create", name, Command::Register(Box::new(registration))).await?;
    let index = changed.index;
    let (topic, created, _) = changed.service()?;
    let status = if created { StatusCode::CREATED } else { StatusCode::OK };
    Ok(change_response(&hub, index, (status, Json(topic_view(&topic, &hub.view.current())))))
}

/// Anyone may create a topic, or repeat that. Only its owner takes over waiting work, or changes its label.
async fn authorize_create(
    hub: &Hub,
    caller: &Caller,
    topic: &ServiceName,
    label: Option<&str>,
    force: bool,
) -> Result<(), Problem> {
    if force {
        return caller.require_topic_owner(topic, "create it with `force`");
    }
    let (Some(label), Err(refusal)) = (label, caller.require_topic_owner(topic, "change its label")) else {
        return Ok(());
    };

    let state = hub.read_control(true, hub.deadline()).await?;
    let is_changed = state.topic(topic).is_some_and(|old| old.label.as_deref() != Some(label));
    if is_changed { Err(refusal) } else { Ok(()) }
}

/// Delete a topic
///
/// Its subscriptions end. Copies that exist are still delivered. It is refused while its subscribers wait for
/// publications, unless `force=true`. These then wait until the topic is created again and has a subscriber,
/// or become dead letters. The token must also manage the topic, or have the scope `cluster:admin`.
#[utoipa::path(
    delete,
    path = "/api/v1/topics/{name}",
    operation_id = "deleteTopic",
    tag = "topics",
    params(
        ("name" = String, Path, description = "The topic's name."),
        ("force" = Option<bool>, Query, description = "Delete it even if its subscribers have not got all publications."),
        ReasonHeader,
        IdempotencyKeyHeader,
    ),
    responses((status = 204, description = "Deleted.")),
)]
pub(super) async fn delete(
    State(hub): State<Arc<Hub>>,
    change: ChangeRequest,
    Path(name): Path<String>,
    mut params: Params,
    body: Body,
) -> Result<Response, Problem> {
    change.caller.require_any(&MANAGERS)?;
    let topic = topic_name(&name)?;
    let force = params.flag("force");
    change.require_path_only(&hub, params, body).await?;

    let state = hub.read_control(true, hub.deadline()).await?;
    if state.operator_pause(&topic).is_some() && !change.caller.0.has_scope(Scope::ClusterAdmin) {
        return change
            .audited(&hub, "topic.delete", name, async { Err(Refusal::OperatorDecision.into()) })
            .await;
    }
    if let Err(refusal) = change.caller.require_topic_owner(&topic, "delete it") {
        return change.audited(&hub, "topic.delete", name, async { Err(refusal) }).await;
    }
    if !force && state.topic(&topic).is_some() {
        name_use::check_removal(&hub, &state, &topic).await?;
    }

    let command = Command::Topic(TopicCommand::Delete { topic });
    let changed = propose(&hub, &change, "topic.delete", name, command).await?;
    Ok(change_response(&hub, changed.index, StatusCode::NO_CONTENT))
}
