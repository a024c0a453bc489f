//! A timeline as the API shows it, and the order of its entries.

use std::collections::HashMap;
use std::sync::Arc;

use hub_core::id::MessageId;
use hub_core::saga::Saga;
use hub_core::time::Timestamp;
use hub_core::transaction::{Transaction, TransactionId};
use serde::Serialize;
use serde_with::skip_serializing_none;
use utoipa::ToSchema;

use crate::v1::message::MessageView;
use crate::v1::saga::SagaItem;
use crate::v1::transaction::TransactionItem;

/// Everything with one correlation id.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct TimelineView<'a> {
    /// Oldest first. A saga or a transaction comes before its messages, and a publication before its copies.
    pub(super) items: Vec<TimelineEntry<'a>>,
    /// True if older messages may be left out. The list of messages has them all.
    pub(super) more_messages: bool,
    /// True if the search for transactions that have ended ran out of time.
    pub(super) more_transactions: bool,
}

/// A message, a saga or a transaction. The field that `kind` names has it, and a copy is in `message`.
#[skip_serializing_none]
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct TimelineEntry<'a> {
    /// When it began.
    at: Timestamp,
    /// What it is.
    kind: TimelineKind,
    /// The message or the copy, without its attempts.
    message: Option<MessageView<'a>>,
    /// The transaction that the message has joined, if that is in the timeline.
    #[schema(value_type = Option<String>, format = "uuid")]
    transaction_id: Option<TransactionId>,
    /// The saga.
    saga: Option<SagaItem<'a>>,
    /// The transaction.
    transaction: Option<TransactionItem>,
}

/// What an entry of a timeline is. `copy`: a subscriber's copy of a publication.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
enum TimelineKind {
    Transaction,
    Saga,
    Message,
    Copy,
}

impl TimelineEntry<'_> {
    const fn new(at: Timestamp, kind: TimelineKind) -> Self {
        Self { at, kind, message: None, transaction_id: None, saga: None, transaction: None }
    }

    /// A copy has the time of its publication, and follows it.
    fn place(&self) -> (Timestamp, Option<MessageId>, TimelineKind, Option<&str>) {
        let message = self.message.as_ref();
        let original = message.map(|message| message.publication_id.unwrap_or(message.id));
        (self.at, original, self.kind, message.map(|message| &*message.target_service))
    }
}

/// The entries, in their order.
pub(super) fn entries<'a>(
    messages: Vec<MessageView<'a>>,
    sagas: &'a [Arc<Saga>],
    transactions: &[Arc<Transaction>],
) -> Vec<TimelineEntry<'a>> {
    let mut entries = Vec::new();
    let mut joined = HashMap::new();

    // The first message of a saga or a transaction can be a moment older than the entry of the log that
    // starts it.
    for transaction in transactions {
        let at = transaction.messages.iter().map(|id| id.time()).fold(transaction.created_at, Ord::min);
        let item = TransactionItem::from(&**transaction);
        entries.push(TimelineEntry {
            transaction: Some(item),
            ..TimelineEntry::new(at, TimelineKind::Transaction)
        });
        joined.extend(transaction.messages.iter().map(|id| (*id, transaction.id)));
    }
    for saga in sagas {
        let at = saga.moves().map(|one| one.message.time()).fold(saga.created_at, Ord::min);
        let item = SagaItem::from(&**saga);
        entries.push(TimelineEntry { saga: Some(item), ..TimelineEntry::new(at, TimelineKind::Saga) });
    }

    for message in messages {
        let kind = if message.publication_id.is_some() { TimelineKind::Copy } else { TimelineKind::Message };
        let entry = TimelineEntry::new(message.created_at, kind);
        let transaction_id = joined.get(&message.id).copied();
        entries.push(TimelineEntry { message: Some(message), transaction_id, ..entry });
    }

    entries.sort_by(|one, other| one.place().cmp(&other.place()));
    entries
}
