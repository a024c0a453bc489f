//! Transactions in lists, and the pause of all transactions.

use std::sync::Arc;

use hub_core::id::{BranchId, ServiceName};
use hub_core::time::Timestamp;
use hub_core::transaction::{Outcome, Pause, Status, Transaction, TransactionId};
use serde::Serialize;
use utoipa::ToSchema;

/// A transaction in a list.
#[derive(Debug, Serialize, ToSchema)]
pub struct TransactionItem {
    /// Its id.
    #[schema(value_type = String, format = "uuid")]
    pub id: TransactionId,
    /// The caller that began it: a token's subject.
    #[schema(value_type = String)]
    pub owner: Arc<str>,
    /// Its current state.
    #[schema(value_type = String, example = "committing")]
    pub status: Status,
    /// `committed` or `aborted`, which is final; null while there is no decision.
    #[schema(value_type = Option<String>, required = true, example = "committed")]
    pub outcome: Option<Outcome>,
    /// When it began.
    #[schema(value_type = String, format = DateTime)]
    pub created_at: Timestamp,
    /// When it times out and is rolled back; null once it is decided.
    #[schema(value_type = Option<String>, format = DateTime, required = true)]
    pub expires_at: Option<Timestamp>,
    /// The services that take part, in the order in which they joined.
    #[schema(value_type = Vec<String>)]
    pub participants: Vec<ServiceName>,
    /// The branches that did not follow the decision: settle each by hand, then resolve it.
    #[schema(value_type = Vec<String>)]
    pub stuck: Vec<BranchId>,
    /// How many messages belong to it.
    pub messages: usize,
}

impl From<&Transaction> for TransactionItem {
    fn from(transaction: &Transaction) -> Self {
        let stuck = transaction.branches.iter().filter(|branch| branch.needs_operator());
        Self {
            id: transaction.id,
            owner: Arc::clone(&transaction.owner),
            status: transaction.status(),
            outcome: transaction.decision().map(|decision| decision.outcome),
            created_at: transaction.created_at,
            expires_at: transaction.expires_at(),
            participants: transaction.branches.iter().map(|one| one.participant.service.clone()).collect(),
            stuck: stuck.map(|branch| branch.participant.id.clone()).collect(),
            messages: transaction.messages.len(),
        }
    }
}

/// A page of transactions, oldest first.
#[derive(Debug, Serialize, ToSchema)]
pub struct TransactionPage {
    /// The transactions.
    pub items: Vec<TransactionItem>,
    /// Where the next page starts; null at the end.
    #[schema(required = true)]
    pub next_cursor: Option<String>,
    /// Present while all transactions are paused.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pause: Option<PauseView>,
}

/// Who paused all transactions, and since when.
#[derive(Debug, Serialize, ToSchema)]
pub struct PauseView {
    /// The operator, or the command that recovered the cluster.
    #[schema(value_type = String)]
    pub by: Arc<str>,
    /// Since when.
    #[schema(value_type = String, format = DateTime)]
    pub since: Timestamp,
}

impl From<&Pause> for PauseView {
    fn from(pause: &Pause) -> Self {
        Self { by: Arc::clone(&pause.by), since: pause.since }
    }
}

/// Whether transactions are paused.
#[derive(Debug, Serialize, ToSchema)]
pub struct PausedView {
    /// While true, participants are not called, and no transaction times out.
    pub paused: bool,
}
