//! Reading topics.

use std::sync::Arc;

use axum::Json;
use axum::extract::{Path, State};
use axum::response::Response;
use hub_core::access::Scope;
use hub_core::control::{self, Refusal};
use hub_core::id::ServiceName;
use hub_core::ownership::Owned;
use hub_core::registry::Service;
use hub_core::topic::{Subscription, SubscriptionValues};
use hub_types::topic::{SubscriptionView, TopicPage, TopicView};

use super::{backfill, topic_name};
use crate::extract::{Caller, Params};
use crate::hub::Hub;
use crate::parameters::ConsistencyParam;
use crate::problem::Problem;
use crate::v1::control::read;
use crate::v1::owners;
use crate::v1::page::ServicePager;

const READERS: [Scope; 4] =
    [Scope::ServicesRead, Scope::TopicsManage, Scope::TopicsSubscribe, Scope::ClusterAdmin];

/// List topics
#[utoipa::path(
    get,
    path = "/api/v1/topics",
    operation_id = "listTopics",
    tag = "topics",
    params(
        ("limit" = Option<u32>, Query, description = "1 to 1,000; default 100.", minimum = 1, maximum = 1000),
        ("cursor" = Option<String>, Query, description = "The `next_cursor` of the previous page."),
        ConsistencyParam,
    ),
    responses((status = 200, description = "A page, sorted by name.", body = TopicPage)),
)]
pub(super) async fn list(
    State(hub): State<Arc<Hub>>,
    caller: Caller,
    mut params: Params,
) -> Result<Response, Problem> {
    let reach = caller.reach(&READERS)?;
    let consistency = params.consistency();
    let pager = ServicePager::from_params(&mut params);
    params.finish()?;
    let control_read = read(&hub, consistency).await?;
    let state = &control_read.state;
    let (items, next_cursor) = pager.page(state, |service| {
        (service.is_topic() && reach.includes(&service.name)).then(|| topic_view(service, state))
    });
    Ok(control_read.respond(&hub, Json(TopicPage { items, next_cursor })))
}

/// Show a topic
#[utoipa::path(
    get,
    path = "/api/v1/topics/{name}",
    operation_id = "getTopic",
    tag = "topics",
    params(("name" = String, Path, description = "The topic's name."), ConsistencyParam),
    responses((status = 200, description = "The topic with its subscriptions.", body = TopicView)),
)]
pub(super) async fn get(
    State(hub): State<Arc<Hub>>,
    caller: Caller,
    Path(name): Path<String>,
    mut params: Params,
) -> Result<Response, Problem> {
    let reach = caller.reach(&READERS)?;
    let name = topic_name(&name)?;
    reach.require(&name)?;
    let consistency = params.consistency();
    params.finish()?;
    let control_read = read(&hub, consistency).await?;
    let topic = control_read.state.topic(&name).ok_or(Refusal::NoTopic)?;
    Ok(control_read.respond(&hub, Json(topic_view(topic, &control_read.state))))
}

pub(super) fn topic_view(topic: &Service, state: &control::State) -> TopicView {
    let subscriptions = state.subscriptions.get(&topic.name).into_iter().flatten();
    let view = |(service, filters): (&ServiceName, &Arc<Subscription>)| SubscriptionView {
        denied: state.access.withholds_copies(service, &topic.name),
        backfill: backfill::view(state, &topic.name, service),
        ..subscription_view(state, service, filters, &state.subscription_values(&topic.name, service).values)
    };

    TopicView {
        name: topic.name.to_string(),
        label: topic.label.as_deref().map(str::to_owned),
        paused: topic.paused,
        subscriptions: subscriptions.map(view).collect(),
        created_at: topic.created_at,
    }
}

pub(super) fn subscription_view(
    state: &control::State,
    service: &ServiceName,
    subscription: &Subscription,
    values: &Owned<SubscriptionValues>,
) -> SubscriptionView {
    let strings = |texts: &[Arc<str>]| texts.iter().map(ToString::to_string).collect();
    SubscriptionView {
        service: service.to_string(),
        label: subscription.label.as_deref().map(str::to_owned),
        message_types: strings(&subscription.message_types),
        metadata: subscription
            .metadata
            .iter()
            .map(|(name, values)| (name.to_string(), strings(values)))
            .collect(),
        owners: owners::owner_names(state, values),
        overridden: owners::overridden(values),
        warnings: Vec::new(),
        denied: false,
        backfill: None,
        preview: None,
        history_since: None,
    }
}
