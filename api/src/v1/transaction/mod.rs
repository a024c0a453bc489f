//! Distributed transactions: beginning, joining, deciding and showing them.

mod begin;
mod decide;
mod join;
mod list;
mod operate;
mod parse;
mod read;
mod view;
mod vote;
mod waiting;

use std::sync::Arc;

use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

pub(super) use self::view::transaction_item;
use crate::hub::Hub;

pub(crate) fn routes() -> OpenApiRouter<Arc<Hub>> {
    OpenApiRouter::new()
        .routes(routes!(begin::begin))
        .routes(routes!(read::get))
        .routes(routes!(read::outcome))
        .routes(routes!(join::enlist))
        .routes(routes!(join::attach))
        .routes(routes!(join::renew))
        .routes(routes!(decide::prepare))
        .routes(routes!(decide::commit))
        .routes(routes!(decide::roll_back))
        .routes(routes!(list::list))
        .routes(routes!(operate::pause))
        .routes(routes!(operate::resume))
        .routes(routes!(operate::resolve))
}
