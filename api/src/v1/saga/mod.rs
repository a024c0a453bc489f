//! Sagas: starting, reading, signalling and aborting them, and moving on those that are stuck.

mod abort;
mod input;
mod key;
mod list;
mod lookup;
mod operate;
mod read;
mod rights;
mod signal;
mod start;
mod view;

use std::sync::Arc;

use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

pub(super) use self::lookup::{find_saga, saga_id};
pub(super) use self::rights::is_visible;
pub(super) use self::view::{explain_interruption, explain_stuck, saga_item};
use crate::hub::Hub;

pub(crate) fn routes() -> OpenApiRouter<Arc<Hub>> {
    OpenApiRouter::new()
        .routes(routes!(start::start, list::list))
        .routes(routes!(read::get))
        .routes(routes!(signal::signal))
        .routes(routes!(signal::signal_by_key))
        .routes(routes!(abort::abort))
        .routes(routes!(abort::abort_by_key))
        .routes(routes!(operate::expire))
        .routes(routes!(operate::retry))
        .routes(routes!(operate::resolve))
}
