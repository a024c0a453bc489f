//! Messages: sending them one by one or in batches, showing and cancelling them.

mod batch;
mod filter;
mod original;
mod read;
mod search;
mod send;
mod two_phase;
mod view;
mod waiting;

use std::sync::Arc;

pub(super) use filter::{ListQuery, MAX_LIMIT, NAME, READERS, label, list_query, visible_messages};
pub(super) use read::{authorize_change, conflict, explain_wait, find, no_message, require_visible, show};
pub(super) use search::{Narrowing, search};
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;
pub(super) use view::{preview_response, search_response};
pub(super) use waiting::{breaker_blocker, forced_open, service_blocker};

use crate::hub::Hub;

pub(crate) fn routes() -> OpenApiRouter<Arc<Hub>> {
    OpenApiRouter::new()
        .routes(routes!(send::send))
        .routes(routes!(read::list))
        .routes(routes!(batch::send_batch))
        .routes(routes!(read::get))
        .routes(routes!(two_phase::confirm))
        .routes(routes!(two_phase::discard))
        .routes(routes!(read::cancel))
}
