//! Reading sagas.

use std::sync::Arc;

use axum::Json;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::Response;
use hub_core::id::SagaId;
use hub_core::saga::Status;

use super::lookup::{FoundSaga, is_visible};
use super::view::{SagaItem, SagaPage, SagaView};
use crate::extract::{Caller, HalfClose, Params, one_of};
use crate::hub::Hub;
use crate::long_poll::{LongPoll, MAX_WAIT_SECONDS};
use crate::parameters::ConsistencyParam;
use crate::problem::Problem;
use crate::v1::control::read;
use crate::v1::page::Pager;
use crate::v1::transaction_lookup::SCOPES;

/// Show a saga
///
/// For the caller that started it, and with `cluster:admin`. A saga can be read for at least 7 days after its end.
#[utoipa::path(
    get,
    path = "/api/v1/sagas/{id}",
    operation_id = "getSaga",
    tag = "sagas",
    params(
        ("id" = String, Path, description = "The saga's id.", format = "uuid"),
        ("wait" = Option<u32>, Query, description = "Seconds to wait until the saga has ended, or is stuck.", minimum = 0, maximum = 60),
        ConsistencyParam,
    ),
    responses((status = 200, description = "The saga, with the messages and the reply of each step.", body = SagaView)),
)]
pub(super) async fn get(
    State(hub): State<Arc<Hub>>,
    caller: Caller,
    Path(id): Path<String>,
    half_close: HalfClose,
    mut params: Params,
) -> Result<Response, Problem> {
    caller.require_any(&SCOPES)?;
    let consistency = params.consistency();
    let wait = params.number("wait", 0, MAX_WAIT_SECONDS).unwrap_or(0);
    params.finish()?;
    let mut found = FoundSaga::by_id(&hub, &caller, &id, consistency).await?;
    let long_poll = LongPoll::begin(&hub, &caller, half_close, wait)?;
    found.wait(&hub, &long_poll).await;
    Ok(long_poll.finish(found.respond(&hub, &caller, StatusCode::OK)?))
}

/// List open sagas
///
/// Oldest first. Without `cluster:admin`: those that the caller started. A saga that has ended is shown only by its id.
#[utoipa::path(
    get,
    path = "/api/v1/sagas",
    operation_id = "listSagas",
    tag = "sagas",
    params(
        ("status" = Option<String>, Query, description = "In this state: `running`, `compensating` or `stuck`."),
        ("limit" = Option<u32>, Query, description = "1 to 1,000; default 100.", minimum = 1, maximum = 1000),
        ("cursor" = Option<String>, Query, description = "The `next_cursor` of the previous page."),
        ConsistencyParam,
    ),
    responses((status = 200, description = "A page.", body = SagaPage)),
)]
pub(super) async fn list(
    State(hub): State<Arc<Hub>>,
    caller: Caller,
    mut params: Params,
) -> Result<Response, Problem> {
    caller.require_any(&SCOPES)?;
    let consistency = params.consistency();
    let pager = Pager::<SagaId>::from_params(&mut params);
    let status = params.text("status");
    let open = Status::OPEN.map(Status::as_str);
    if status.as_deref().is_some_and(|status| !open.contains(&status)) {
        params.invalid(format!("`status` must be {}: the list has only open sagas", one_of(open)));
    }
    params.finish()?;
    let control_read = read(&hub, consistency).await?;
    let sagas = control_read.state.sagas.open().range(pager.range()).filter(|(_, saga)| {
        is_visible(&caller, saga) && status.as_ref().is_none_or(|status| status == saga.status().as_str())
    });
    let (items, next_cursor) = pager.take(sagas.map(|(id, saga)| (id, SagaItem::from(&**saga))));
    Ok(control_read.respond(&hub, Json(SagaPage { items, next_cursor })))
}
