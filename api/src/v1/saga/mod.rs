//! Sagas: starting them, reading them, and moving on those that are stuck.

mod input;
mod list;
mod lookup;
mod operate;
mod read;
mod start;
mod view;

use std::sync::Arc;

use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

pub(super) use self::lookup::{find_saga, is_visible, saga_id};
pub(super) use self::view::{SagaItem, explain_stuck};
use crate::hub::Hub;

pub(crate) fn routes() -> OpenApiRouter<Arc<Hub>> {
    OpenApiRouter::new()
        .routes(routes!(start::start, list::list))
        .routes(routes!(read::get))
        .routes(routes!(operate::abort))
        .routes(routes!(operate::retry))
        .routes(routes!(operate::resolve))
}
