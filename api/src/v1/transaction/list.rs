//! Listing transactions that are open, or ended recently.

use std::ops::Bound;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::extract::State;
use axum::response::Response;
use hub_core::control;
use hub_core::id::ServiceName;
use hub_core::time::Timestamp;
use hub_core::transaction::{Status, Transaction, TransactionId};
use hub_types::transaction::TransactionPage;

use super::view::{pause_view, transaction_item};
use crate::extract::{Caller, Params, one_of};
use crate::hub::Hub;
use crate::parameters::ConsistencyParam;
use crate::problem::Problem;
use crate::v1::control::read;
use crate::v1::transaction_lookup::{SCOPES, visible};

const DEFAULT_LIMIT: u32 = 50;
const MAX_LIMIT: u32 = 500;

#[derive(Clone, Copy)]
enum StatusFilter {
    Exact(Status),
    /// Any status before the end.
    Pending,
}

impl FromStr for StatusFilter {
    type Err = <Status as FromStr>::Err;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if text == "pending" { Ok(Self::Pending) } else { text.parse().map(Self::Exact) }
    }
}

impl StatusFilter {
    fn matches(self, status: Status) -> bool {
        match self {
            Self::Exact(wanted) => status == wanted,
            Self::Pending => !status.is_final(),
        }
    }
}

/// A filter; all conditions must match.
struct ListQuery {
    status: Option<StatusFilter>,
    older_than: Option<Duration>,
    participant: Option<ServiceName>,
    stuck: bool,
    after: Option<TransactionId>,
    limit: usize,
}

impl ListQuery {
    fn from_params(params: &mut Params) -> Self {
        Self {
            status: params.parsed("status", &format!("{}, pending", one_of(Status::ALL.map(<&str>::from)))),
            older_than: params.number("older_than", 0, u32::MAX).map(|age| Duration::from_secs(age.into())),
            participant: params.parsed("participant", "a service's name"),
            stuck: params.flag("stuck"),
            after: params.parsed("cursor", "the `next_cursor` of the previous page"),
            limit: params.number("limit", 1, MAX_LIMIT).unwrap_or(DEFAULT_LIMIT) as usize,
        }
    }

    fn matches(&self, transaction: &Transaction, now: Timestamp) -> bool {
        self.status.is_none_or(|filter| filter.matches(transaction.status()))
            && self.older_than.is_none_or(|age| transaction.created_at.plus(age) <= now)
            && self.participant.as_ref().is_none_or(|service| transaction.involves(service))
    }

    /// `term` is the current one.
    fn page(&self, state: &control::State, term: u64, caller: &Caller, now: Timestamp) -> TransactionPage {
        let start = self.after.map_or(Bound::Unbounded, Bound::Excluded);
        let all =
            state.transactions.all().range((start, Bound::Unbounded)).map(|(_, transaction)| transaction);
        let mut fitting = all
            .filter_map(|transaction| visible(caller, transaction))
            .filter(|transaction| self.matches(transaction, now))
            .filter(|transaction| !self.stuck || needs_operator(transaction, state, term));
        let items: Vec<_> =
            fitting.by_ref().take(self.limit).map(|transaction| transaction_item(&transaction)).collect();
        let last = items.last().map(|item| item.id.to_string());
        let next_cursor = last.filter(|_| fitting.next().is_some());
        TransactionPage { items, next_cursor, pause: state.transactions.pause.as_ref().map(pause_view) }
    }
}

/// Whether a branch did not follow the decision, or a participant has yet to say whether it committed before
/// a recovery.
fn needs_operator(transaction: &Transaction, state: &control::State, term: u64) -> bool {
    let is_searched = !state.transactions_paused() && state.may_be_decided(transaction, term);
    transaction.needs_operator() || is_searched
}

/// List transactions
///
/// Those that have not ended, did within about a minute, or need a person; oldest first. Others are still
/// shown by their id. Without `cluster:admin`: those that the caller began, and its own part of those that it
/// takes part in.
#[utoipa::path(
    get,
    path = "/api/v1/transactions",
    operation_id = "listTransactions",
    tag = "transactions",
    params(
        ("status" = Option<crate::enums::TransactionStatusFilter>, Query, description = "In this state: `active`, `preparing`, `prepared`, `committing`, `committed`, `aborting` or `aborted`. `pending`: all that have not ended."),
        ("older_than" = Option<u32>, Query, description = "Begun at least this many seconds ago."),
        ("participant" = Option<String>, Query, description = "This service takes part."),
        ("stuck" = Option<bool>, Query, description = "Only those that need a person: a branch did not follow the decision."),
        ("limit" = Option<u32>, Query, description = "1 to 500; default 50.", minimum = 1, maximum = 500),
        ("cursor" = Option<String>, Query, description = "The `next_cursor` of the previous page."),
        ConsistencyParam,
    ),
    responses((status = 200, description = "A page.", body = TransactionPage)),
)]
pub(super) async fn list(
    State(hub): State<Arc<Hub>>,
    caller: Caller,
    mut params: Params,
) -> Result<Response, Problem> {
    caller.require_any(&SCOPES)?;
    let consistency = params.consistency();
    let selection = ListQuery::from_params(&mut params);
    params.finish()?;
    let control_read = read(&hub, consistency).await?;
    let page = selection.page(&control_read.state, hub.control.leadership().term, &caller, hub.clock.now());
    Ok(control_read.respond(&hub, Json(page)))
}
