//! Topics and their subscriptions: views of the registry, in which a topic is a service with the mode
//! `topic`.

mod backfill;
mod manage;
mod read;
mod subscription;
mod subscription_input;

use std::sync::Arc;

use hub_core::control::{Command, Refusal};
use hub_core::id::ServiceName;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::control::{ChangeRequest, ChangeResult};
use crate::hub::Hub;
use crate::problem::Problem;

pub(crate) fn routes() -> OpenApiRouter<Arc<Hub>> {
    OpenApiRouter::new()
        .routes(routes!(read::list))
        .routes(routes!(read::get, manage::create, manage::delete))
        .routes(routes!(subscription::subscribe, subscription::patch, subscription::unsubscribe))
}

/// The name of a topic in a path. No topic has an invalid name.
fn topic_name(text: &str) -> Result<ServiceName, Problem> {
    text.parse().map_err(|_| Refusal::NoTopic.into())
}

/// Proposes a change of `resource`, and records it in the audit log as `action`.
async fn propose(
    hub: &Hub,
    change: &ChangeRequest,
    action: &'static str,
    resource: String,
    command: Command,
) -> Result<ChangeResult, Problem> {
    let work = change.propose(hub, command, hub.deadline());
    change.audited(hub, action, resource, work).await
}
