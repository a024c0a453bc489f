//! Services: registering, reading, operating.

mod blocked_keys;
mod command;
mod flows;
mod headers;
mod health_view;
mod heartbeat;
mod input;
mod last_checks;
mod list;
mod operate;
mod register;
mod remove;
mod resolve;
mod secret;
mod settings_input;
mod test_delivery;
mod view;
mod warnings;
mod watch;

use std::sync::Arc;

pub(super) use self::blocked_keys::readable_target;
pub(super) use health_view::service_status;
pub(super) use list::Filter as ServiceFilter;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use crate::hub::Hub;

pub(crate) fn routes() -> OpenApiRouter<Arc<Hub>> {
    OpenApiRouter::new()
        .routes(routes!(register::register))
        .routes(routes!(list::list))
        .routes(routes!(watch::watch))
        .routes(routes!(list::get))
        .routes(routes!(register::patch))
        .routes(routes!(list::routes))
        .routes(routes!(heartbeat::heartbeat))
        .routes(routes!(list::health_of_all))
        .routes(routes!(remove::deregister))
        .routes(routes!(list::health))
        .routes(routes!(list::backlog))
        .routes(routes!(blocked_keys::list))
        .routes(routes!(flows::list))
        .routes(routes!(operate::pause))
        .routes(routes!(operate::resume))
        .routes(routes!(operate::retry))
        .routes(routes!(secret::rotate_secret))
        .routes(routes!(test_delivery::test))
        .routes(routes!(remove::deregister_instance))
        .routes(routes!(operate::maintenance))
}
