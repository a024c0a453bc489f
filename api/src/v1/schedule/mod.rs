//! Schedules. A schedule belongs to the sender of its message, and the rights of that message apply to it.

mod input;
mod manage;
mod read;
mod view;

use std::sync::Arc;

use hub_core::id::ScheduleName;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use crate::extract::bad_path;
use crate::hub::Hub;
use crate::problem::Problem;

pub(crate) fn routes() -> OpenApiRouter<Arc<Hub>> {
    OpenApiRouter::new()
        .routes(routes!(read::list))
        .routes(routes!(read::get, manage::put, manage::patch, manage::delete))
        .routes(routes!(manage::run))
        .routes(routes!(manage::enable))
        .routes(routes!(manage::disable))
}

fn schedule_name(text: &str) -> Result<ScheduleName, Problem> {
    text.parse().map_err(|error| bad_path(format!("in the path: the name of a schedule {error}")))
}
