//! The timeline of a correlation id: its messages and their copies, and the sagas and transactions that they
//! belong to.

mod sagas;
mod transactions;
mod view;

use std::sync::Arc;

use axum::extract::State;
use axum::response::Response;
use hub_core::error::code;
use hub_core::message::Filter;
use hub_types::timeline::TimelineView;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use self::transactions::FoundTransactions;
use self::view::entries;
use super::message::{ListQuery, MAX_LIMIT, Narrowing, label, preview_response, search, visible_messages};
use super::transaction_lookup::SCOPES;
use crate::extract::{Caller, Params};
use crate::hub::Hub;
use crate::port_errors::read_problem;
use crate::problem::Problem;
use crate::v1::target_reason::load_failed_attempts;

pub(crate) fn routes() -> OpenApiRouter<Arc<Hub>> {
    OpenApiRouter::new().routes(routes!(get))
}

/// Show the timeline of a correlation id
///
/// Its newest 500 messages and copies, with their sagas and transactions, oldest first. It has what the
/// caller may read one by one: transactions need `transactions` or `cluster:admin`, and so do sagas, unless
/// the caller is a manager. Like a list, it may lag slightly behind writes.
///
/// A transaction belongs to it by one of these messages, or by its own `metadata.correlation_id`. One that
/// ended more than a minute ago is found if it is among the last 1,000, or began at most a minute before one
/// of the messages.
#[utoipa::path(
    get,
    path = "/api/v1/timeline",
    operation_id = "getTimeline",
    tag = "messages",
    params(("correlation_id" = String, Query, description = "The `metadata.correlation_id`, such as an order number.")),
    responses((status = 200, description = "The timeline, which is empty if nothing has this id.", body = TimelineView)),
)]
async fn get(State(hub): State<Arc<Hub>>, caller: Caller, mut params: Params) -> Result<Response, Problem> {
    let visible = visible_messages(&hub, &caller).await?;
    let correlation_id = label(&mut params, "correlation_id");
    params.finish()?;
    let correlation_id = correlation_id
        .ok_or_else(|| Problem::new(code::BAD_REQUEST, "in the query: `correlation_id` is missing"))?;

    let filter = Filter { correlation_id: Some(Arc::clone(&correlation_id)), ..visible };
    let query = ListQuery { filter, after: None, limit: MAX_LIMIT };
    let mut page = search(&hub, &query, Narrowing::None).await?.page;

    // A message that the caller may not see must not lead to its saga or its transaction.
    page.items.retain(|record| caller.can_see(&record.message));

    load_failed_attempts(&hub, &mut page.items).await.map_err(read_problem)?;

    let state = hub.view.current();
    let sagas = if caller.reach(&SCOPES).is_ok() {
        sagas::find(&hub, &caller, &state.sagas, &correlation_id, &page.items).await?
    } else {
        Vec::new()
    };
    let found = if caller.require_any(&SCOPES).is_ok() {
        transactions::find(&hub, &caller, &state, &correlation_id, &page.items).await?
    } else {
        FoundTransactions::default()
    };

    preview_response(&caller, &state, &page.items, |messages| TimelineView {
        items: entries(messages, &sagas, &found.transactions),
        more_messages: page.next.is_some(),
        more_transactions: found.is_cut_short,
    })
}
