//! Reading one transaction, and asking for its outcome.

use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::extract::{Path, State};
use axum::response::Response;
use hub_core::port::{Consistency, WaitUntil};
use hub_core::transaction::Status;
use hub_types::transaction::{OutcomeView, TransactionView};

use super::decide::wait;
use super::view::{outcome_view, transaction_view};
use super::waiting::waiting_for;
use crate::extract::{Caller, HalfClose, Params, transaction_id};
use crate::hub::Hub;
use crate::middleware::SkipNotModified;
use crate::parameters::ConsistencyParam;
use crate::problem::Problem;
use crate::v1::control::set_etag;
use crate::v1::transaction_lookup::{SCOPES, find, require_visible};

/// Longest wait for an outcome, in seconds.
const MAX_WAIT: u32 = 60;

/// Show a transaction
///
/// Includes its participants, its messages and its history. A transaction is shown for at least 7 days after
/// its end. A service that takes part sees its own part of it only.
#[utoipa::path(
    get,
    path = "/api/v1/transactions/{id}",
    operation_id = "getTransaction",
    tag = "transactions",
    params(
        ("id" = String, Path, description = "The transaction's id.", format = "uuid"),
        ConsistencyParam,
    ),
    responses((status = 200, description = "The transaction.", body = TransactionView, headers(
        ("ETag" = String, description = "Its version."),
    ))),
)]
pub(super) async fn get(
    State(hub): State<Arc<Hub>>,
    caller: Caller,
    Path(id): Path<String>,
    mut params: Params,
) -> Result<Response, Problem> {
    caller.require_any(&SCOPES)?;
    let consistency = params.consistency();
    params.finish()?;
    let mut found = find(&hub, transaction_id(&id)?, consistency, hub.deadline()).await?;
    found.transaction = require_visible(&caller, &found.transaction)?;
    let mut view = transaction_view(&found.transaction);
    if found.transaction.decision().is_some() && !found.archived {
        let state = hub.view.current();
        for (branch, shown) in found.transaction.branches.iter().zip(&mut view.participants) {
            let retry_at = hub.breakers.retry_at(&branch.participant.service);
            shown.waiting_for =
                branch.is_open().then(|| waiting_for(found.transaction.id, branch, &state, retry_at));
        }
    }
    let mut response = found.respond(&hub, Json(view));
    set_etag(response.headers_mut(), found.transaction.version);
    // Its version counts what joins, neither renewals nor what follows.
    let transaction = &found.transaction;
    let end = transaction.created_at.plus(Duration::from_secs(transaction.timeout_s.into()));
    if transaction.status() != Status::Active || transaction.expires_at() != Some(end) {
        response.extensions_mut().insert(SkipNotModified);
    }
    Ok(response)
}

/// Ask for the outcome of a transaction
///
/// For a participant that voted yes and has heard nothing since. A decision is final, and any node that knows
/// it reports it, even without a quorum. That there is no decision yet is reported only with a quorum. 404:
/// this cluster never issued the id, so park the branch and raise an alarm. 410: the record of the
/// transaction was deleted.
#[utoipa::path(
    get,
    path = "/api/v1/transactions/{id}/outcome",
    operation_id = "getTransactionOutcome",
    tag = "transactions",
    params(
        ("id" = String, Path, description = "The transaction's id.", format = "uuid"),
        ("wait" = Option<u32>, Query, description = "Longest wait for a decision in seconds, 0 to 60; default 0.", minimum = 0, maximum = 60),
    ),
    responses((status = 200, description = "The outcome, or null if there is none yet.", body = OutcomeView)),
)]
pub(super) async fn outcome(
    State(hub): State<Arc<Hub>>,
    caller: Caller,
    Path(id): Path<String>,
    half_close: HalfClose,
    mut params: Params,
) -> Result<Response, Problem> {
    caller.require_any(&SCOPES)?;
    let wait_seconds = params.number("wait", 0, MAX_WAIT).unwrap_or(0);
    params.finish()?;
    let id = transaction_id(&id)?;
    let mut found = find(&hub, id, Consistency::Stale, hub.deadline()).await?;
    require_visible(&caller, &found.transaction)?;
    if found.transaction.decision().is_none() {
        found = find(&hub, id, Consistency::Linearizable, hub.deadline()).await?;
    }
    if found.transaction.decision().is_none() && wait_seconds > 0 {
        let _place = hub.acquire_watch_slot(&caller.0)?;
        let until = hub.clock.instant() + Duration::from_secs(wait_seconds.into());
        let shutdown = hub.shutdown().announced();
        tokio::select! {
            newest = wait(&hub, &found.transaction, WaitUntil::Decided, until) => found.transaction = newest,
            () = shutdown.cancelled() => {}
            () = caller.invalidated(&hub) => {}
            () = half_close.wait() => {}
        }
    }
    Ok(found.respond(&hub, Json(outcome_view(&found.transaction))))
}
