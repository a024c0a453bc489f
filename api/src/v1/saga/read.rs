//! Shows one saga.

use std::sync::Arc;

use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::Response;
use hub_types::saga::SagaView;

use super::lookup::FoundSaga;
use crate::extract::{Caller, HalfClose, Params};
use crate::hub::Hub;
use crate::long_poll::{LongPoll, MAX_WAIT_SECONDS};
use crate::parameters::ConsistencyParam;
use crate::problem::Problem;
use crate::v1::transaction_lookup::SCOPES;

/// Show a saga
///
/// For the caller that started it, for the managers of its sender and its participants, and with
/// `cluster:admin`. A saga with a `key` is shown to any token of its sender. A saga can be read for at least
/// 7 days after its end.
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
    caller.reach(&SCOPES)?;
    let consistency = params.consistency();
    let wait = params.number("wait", 0, MAX_WAIT_SECONDS).unwrap_or(0);
    params.finish()?;
    let mut found = FoundSaga::by_id(&hub, &caller, &id, consistency).await?;
    let long_poll = LongPoll::begin(&hub, &caller, half_close, wait)?;
    found.wait(&hub, &long_poll).await;
    Ok(long_poll.finish(found.respond(&hub, &caller, StatusCode::OK).await?))
}
