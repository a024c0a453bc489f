//! `GET /services/{name}/check-backs`: the hub cannot call a consumer, so the consumer fetches its
//! check-backs.

use std::sync::Arc;

use axum::Json;
use axum::extract::{Path, State};
use hub_core::error::code;
use hub_core::message::HoldKind;
use hub_types::consumer::{CheckBackList, CheckBackView};

use super::admit_call;
use crate::extract::{Caller, Params, service_name};
use crate::hub::Hub;
use crate::port_errors::read_problem;
use crate::problem::Problem;

const PAGE_SIZE: usize = 1_000;

/// List check-backs
///
/// The held messages of this sender whose `check_after_seconds` have passed. Confirm or discard each, in this
/// order.
#[utoipa::path(
    get,
    path = "/api/v1/services/{name}/check-backs",
    operation_id = "listCheckBacks",
    tag = "consumers",
    params(("name" = String, Path, description = "The sender's name.")),
    responses((status = 200, description = "The check-backs that are due.", body = CheckBackList)),
)]
pub(super) async fn list(
    State(hub): State<Arc<Hub>>,
    caller: Caller,
    Path(name): Path<String>,
    params: Params,
) -> Result<Json<CheckBackList>, Problem> {
    admit_call(&caller, params)?;
    let sender = service_name(&name)?;
    if !caller.0.may_consume(&sender) {
        return Err(Problem::new(code::FOREIGN_SERVICE, format!("only {sender} can list its check-backs")));
    }

    let (now, deadline) = (hub.clock.now(), hub.deadline());
    let mut items = Vec::new();
    let mut after = None;
    loop {
        let page = hub
            .store_call(deadline, hub.transactions.held(now, after, PAGE_SIZE as u32))
            .await
            .map_err(read_problem)?;
        after = page.last().map(|held| held.id);
        items.extend(page.iter().filter_map(|held| match &held.hold {
            HoldKind::Sender { path, check_at } if held.sender == sender && *check_at <= now => {
                Some(CheckBackView { message_id: held.id, path: path.to_string() })
            }
            _ => None,
        }));

        if page.len() < PAGE_SIZE || items.len() >= PAGE_SIZE {
            items.truncate(PAGE_SIZE);
            return Ok(Json(CheckBackList { items }));
        }
    }
}
