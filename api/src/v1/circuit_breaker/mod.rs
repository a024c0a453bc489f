//! Circuit breakers: their state, its causes, and operator actions.

mod config;
mod event;
mod live;
mod operate;
mod read;
mod view;
mod watch;
mod window;

use std::sync::Arc;

use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

pub(super) use config::{read_settings, with_api_field_name};
pub(super) use live::ejected_instances;
pub(super) use operate::end_cooldowns;
pub(super) use view::effective_state;

use crate::hub::Hub;

pub(crate) fn routes() -> OpenApiRouter<Arc<Hub>> {
    OpenApiRouter::new()
        .routes(routes!(read::list))
        .routes(routes!(watch::watch))
        .routes(routes!(read::get))
        .routes(routes!(read::events))
        .routes(routes!(operate::reset))
        .routes(routes!(operate::force_open))
        .routes(routes!(operate::force_close))
        .routes(routes!(operate::observe))
        .routes(routes!(operate::auto))
        .routes(routes!(config::configure))
}
