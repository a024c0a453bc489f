//! A timeline as the API shows it.

use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;
use uuid::Uuid;

use crate::message::MessageView;
use crate::saga::SagaItem;
use crate::time::Timestamp;
use crate::transaction::TransactionItem;

/// Everything with one correlation id.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct TimelineView<'a> {
    /// Oldest first. A saga or a transaction comes before its messages, and a publication before its copies.
    pub items: Vec<TimelineEntry<'a>>,
    /// True if older messages may be left out. The list of messages has them all.
    pub more_messages: bool,
    /// True if the search for transactions that have ended ran out of time.
    pub more_transactions: bool,
}

/// A message, a saga or a transaction. The field that `kind` names has it, and a copy is in `message`.
#[skip_serializing_none]
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct TimelineEntry<'a> {
    /// When it began.
    pub at: Timestamp,
    /// What it is.
    #[cfg_attr(feature = "openapi", schema(value_type = crate::enums::TimelineKind))]
    pub kind: String,
    /// The message or the copy, without its attempts.
    pub message: Option<MessageView<'a>>,
    /// The transaction that the message has joined, if that is in the timeline.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<String>, format = "uuid"))]
    pub transaction_id: Option<Uuid>,
    /// The saga.
    pub saga: Option<SagaItem>,
    /// The transaction.
    pub transaction: Option<TransactionItem>,
}
