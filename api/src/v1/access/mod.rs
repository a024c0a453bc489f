//! Access rules: who may send to a service or a topic, and who may subscribe.

mod check;
mod manage;
mod read;

use std::sync::Arc;

use hub_core::error::code;
use hub_core::id::ServiceName;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

pub(super) use self::check::{check_enlisting, require_access};
use crate::hub::Hub;
use crate::problem::Problem;

pub(crate) fn routes() -> OpenApiRouter<Arc<Hub>> {
    OpenApiRouter::new()
        .routes(routes!(read::list))
        .routes(routes!(read::get, manage::put, manage::patch, manage::delete))
        .routes(routes!(
            read::get_for_topic,
            manage::put_for_topic,
            manage::patch_for_topic,
            manage::delete_for_topic
        ))
}

fn no_rule(name: &ServiceName) -> Problem {
    Problem::new(code::NO_ACCESS_RULE, format!("{name} has no access rule"))
}
