//! The calls of consumers: services that pull their messages, or have deferred a pushed one.

mod ack;
mod audit;
mod check_backs;
mod lease;
mod receive;
mod restored;
mod results;
mod returns;

use std::sync::Arc;
use std::time::Instant;

use hub_core::access::Scope;
use hub_core::id::MessageId;
use hub_core::message::Summary;
use hub_core::port::Consistency;
use hub_types::consumer::{AckBatchItem, LeaseView};
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

pub(super) use self::restored::shorten_leases;
use super::message::no_message;
use crate::extract::{Caller, Params};
use crate::hub::Hub;
use crate::port_errors::read_problem;
use crate::problem::Problem;

/// The largest body of a call, apart from a reply.
const MAX_BODY_BYTES: usize = 64 << 10;

/// What became of one message's ack, nack or release.
type Outcome = Result<LeaseView, Problem>;

pub(crate) fn routes() -> OpenApiRouter<Arc<Hub>> {
    OpenApiRouter::new()
        .routes(routes!(receive::receive))
        .routes(routes!(ack::ack))
        .routes(routes!(ack::ack_batch))
        .routes(routes!(lease::nack))
        .routes(routes!(lease::release))
        .routes(routes!(lease::extend))
        .routes(routes!(check_backs::list))
}

/// Checks what all these calls have in common: the scope, and an empty query.
fn admit_call(caller: &Caller, params: Params) -> Result<(), Problem> {
    caller.require_any(&[Scope::MessagesReceive, Scope::MessagesAdmin])?;
    params.finish()
}

fn is_stored(outcomes: &[Outcome], id: MessageId) -> bool {
    outcomes.iter().flatten().any(|view| view.id == id)
}

fn batch_item(outcome: &Outcome) -> AckBatchItem {
    match outcome {
        Ok(view) => AckBatchItem::Stored(view.clone()),
        Err(problem) => AckBatchItem::Refused(Box::new(problem.body(None, None))),
    }
}

async fn read_summaries(
    hub: &Hub,
    ids: &[MessageId],
    consistency: Consistency,
    deadline: Instant,
) -> Result<Vec<Option<Summary>>, Problem> {
    hub.store_call(deadline, hub.consumer_queue.statuses(ids, consistency, deadline))
        .await
        .map_err(read_problem)
}

/// The message, if the caller is its consumer. For all others it does not exist. Only the hub consumes
/// publications.
fn require_own(hub: &Hub, caller: &Caller, found: Option<Summary>) -> Result<Summary, Problem> {
    let is_topic = |summary: &Summary| hub.view.with(|state| state.topic(&summary.target).is_some());
    found.filter(|summary| caller.0.may_consume(&summary.target) && !is_topic(summary)).ok_or_else(no_message)
}
