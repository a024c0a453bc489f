//! Finding a transaction, in the state or in the archive, and checking the caller's rights.

use std::sync::Arc;
use std::time::Instant;

use axum::response::{IntoResponse, Response};
use hub_core::access::Scope;
use hub_core::control::Reply;
use hub_core::error::code;
use hub_core::port::Consistency;
use hub_core::transaction::{Refused, Status, Transaction, TransactionId};

use crate::extract::Caller;
use crate::hub::Hub;
use crate::port_errors::read_problem;
use crate::problem::Problem;
use crate::v1::control::{ChangeResult, set_revision_headers, unexpected_reply};

/// Scopes for transactions: every call needs one of them.
pub(super) const SCOPES: [Scope; 2] = [Scope::Transactions, Scope::ClusterAdmin];

/// A transaction, and where it was read from.
pub(crate) struct FoundTransaction {
    /// As it is, or as it ended.
    pub(crate) transaction: Arc<Transaction>,
    /// Whether it has ended and is only in the archive, where no command can reach it.
    pub(super) archived: bool,
    /// Log index of the state that was read, or of the change that was made.
    pub(super) revision: u64,
    /// How fresh it is.
    pub(super) consistency: Consistency,
}

impl FoundTransaction {
    /// The transaction that a change was answered with.
    pub(super) fn from_change(changed: ChangeResult) -> Result<Self, Problem> {
        match changed.reply {
            Reply::Transaction(transaction) => Ok(Self {
                transaction,
                archived: false,
                revision: changed.index,
                consistency: Consistency::Linearizable,
            }),
            other => Err(unexpected_reply(&other, "a transaction")),
        }
    }

    /// A response with headers for the state that it was read from.
    pub(super) fn respond(&self, hub: &Hub, response: impl IntoResponse) -> Response {
        let mut response = response.into_response();
        set_revision_headers(hub, response.headers_mut(), self.revision, self.consistency);
        response
    }
}

/// Looks in this node's state, then in a fresh one, then in the archive. Distinguishes an id that this
/// cluster never issued from one whose record was deleted; without a quorum it does not guess.
pub(super) async fn find(
    hub: &Hub,
    id: TransactionId,
    consistency: Consistency,
    deadline: Instant,
) -> Result<FoundTransaction, Problem> {
    let mut effective_consistency = consistency;
    let mut state = hub.read_control(consistency == Consistency::Linearizable, deadline).await?;
    if state.transactions.get(id).is_none() {
        // What its id says is true on every node that knows its cluster's own.
        if state.cluster.is_some() && !state.has_issued(id) {
            return Err(never_issued());
        }
        if consistency == Consistency::Stale {
            state = hub.read_control(true, deadline).await?;
            effective_consistency = Consistency::Linearizable;
        }
    }
    let found = |transaction, archived| FoundTransaction {
        transaction,
        archived,
        revision: state.revision,
        consistency: effective_consistency,
    };
    if let Some(transaction) = state.transactions.get(id) {
        return Ok(found(Arc::clone(transaction), false));
    }
    if !state.has_issued(id) {
        return Err(never_issued());
    }
    let archived = hub.store_call(deadline, hub.transactions.archived(id, deadline)).await;
    let transaction = archived.map_err(read_problem)?.ok_or(Refused::Missing)?;
    Ok(found(Arc::new(transaction), true))
}

fn never_issued() -> Problem {
    Problem::new(code::NO_TRANSACTION, "this cluster never issued this id")
}

/// Whether the caller began the transaction.
pub(super) fn owns(caller: &Caller, transaction: &Transaction) -> bool {
    *transaction.owner == *caller.0.subject
}

/// Whether the caller began the transaction, or operates the cluster.
pub(super) fn require_owner(caller: &Caller, transaction: &Transaction) -> Result<(), Problem> {
    if owns(caller, transaction) || caller.0.has_scope(Scope::ClusterAdmin) {
        return Ok(());
    }
    Err(foreign_transaction(caller))
}

fn foreign_transaction(caller: &Caller) -> Problem {
    let detail = format!("the transaction was begun by another caller than {:?}", caller.0.subject);
    Problem::new(code::FOREIGN_TRANSACTION, detail)
}

/// The part that the caller may see: everything if it began the transaction or operates the cluster, its own
/// part if it takes part, otherwise nothing.
pub(super) fn visible(caller: &Caller, transaction: &Arc<Transaction>) -> Option<Arc<Transaction>> {
    if require_owner(caller, transaction).is_ok() {
        return Some(Arc::clone(transaction));
    }
    let service = caller.0.service.as_ref().filter(|service| transaction.involves(service))?;
    let mut own = (**transaction).clone();
    own.branches.retain(|branch| branch.participant.service == *service);
    own.metadata = None;
    own.messages.clear();
    Some(Arc::new(own))
}

/// The same, or a problem.
pub(super) fn require_visible(
    caller: &Caller,
    transaction: &Arc<Transaction>,
) -> Result<Arc<Transaction>, Problem> {
    visible(caller, transaction).map_or_else(|| Err(foreign_transaction(caller)), Ok)
}

/// Fails unless the caller may send messages in it. Whether it accepts more is decided when they join: a
/// repeated request is told that its messages have joined, whatever has happened since.
pub(super) async fn may_send_in(
    hub: &Hub,
    caller: &Caller,
    id: TransactionId,
    deadline: Instant,
) -> Result<(), Problem> {
    caller.require_any(&SCOPES)?;
    let found = find(hub, id, Consistency::Stale, deadline).await?;
    require_owner(caller, &found.transaction)
}

/// The problem when nothing more can join.
pub(super) fn not_active(status: Status) -> Problem {
    Refused::NotActive { status }.into()
}

/// The problem when a transaction gets no more time.
pub(super) fn not_renewable(status: Status) -> Problem {
    let detail = format!("the transaction is {status} and cannot be renewed: only an active one can");
    Problem::new(code::TRANSACTION_NOT_ACTIVE, detail).transaction_status(status)
}
