//! The cluster: its status, quorum checks and operator actions.

mod backup;
mod operate;
mod read;
mod view;

use std::sync::Arc;

use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use crate::hub::Hub;

pub(crate) fn routes() -> OpenApiRouter<Arc<Hub>> {
    OpenApiRouter::new()
        .routes(routes!(read::status))
        .routes(routes!(read::quorum))
        .routes(routes!(operate::drain))
        .routes(routes!(operate::undrain))
        .routes(routes!(operate::transfer))
        .routes(routes!(operate::remove))
        .routes(routes!(backup::save))
        .routes(routes!(operate::resume))
        .routes(routes!(operate::finish))
}
