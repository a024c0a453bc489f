//! Makes the entries of a timeline, and orders them.

use std::collections::HashMap;
use std::sync::Arc;

use hub_core::id::MessageId;
use hub_core::saga::Saga;
use hub_core::time::Timestamp;
use hub_core::transaction::Transaction;
use hub_types::enums::TimelineKind;
use hub_types::message::MessageView;
use hub_types::timeline::TimelineEntry;

use crate::v1::saga::saga_item;
use crate::v1::transaction::transaction_item;

fn empty_entry<'a>(at: Timestamp, kind: TimelineKind) -> TimelineEntry<'a> {
    let kind = kind.into_str().to_owned();
    TimelineEntry { at, kind, message: None, transaction_id: None, saga: None, transaction: None }
}

/// A copy has the time of its publication, and follows it.
fn place<'a>(entry: &'a TimelineEntry<'_>) -> (Timestamp, Option<(MessageId, bool, &'a str)>) {
    let among_messages = entry.message.as_ref().map(|message| {
        let original = message.publication_id.unwrap_or(message.id);
        (original, message.publication_id.is_some(), &*message.target_service)
    });
    (entry.at, among_messages)
}

/// The entries, in their order.
pub(super) fn entries<'a>(
    messages: Vec<MessageView<'a>>,
    sagas: &[Arc<Saga>],
    transactions: &[Arc<Transaction>],
) -> Vec<TimelineEntry<'a>> {
    let mut entries = Vec::new();
    let mut joined = HashMap::new();

    // The first message of a saga or a transaction can be a moment older than the entry of the log that
    // starts it.
    for transaction in transactions {
        let at = transaction.messages.iter().map(|id| id.time()).fold(transaction.created_at, Ord::min);
        let item = transaction_item(transaction);
        entries.push(TimelineEntry { transaction: Some(item), ..empty_entry(at, TimelineKind::Transaction) });
        joined.extend(transaction.messages.iter().map(|id| (*id, transaction.id.0)));
    }
    for saga in sagas {
        let at = saga.moves().map(|one| one.message.time()).fold(saga.created_at, Ord::min);
        let item = saga_item(saga);
        entries.push(TimelineEntry { saga: Some(item), ..empty_entry(at, TimelineKind::Saga) });
    }

    for message in messages {
        let kind = if message.publication_id.is_some() { TimelineKind::Copy } else { TimelineKind::Message };
        let entry = empty_entry(message.created_at, kind);
        let transaction_id = joined.get(&message.id).copied();
        entries.push(TimelineEntry { message: Some(message), transaction_id, ..entry });
    }

    // The sort is stable, so a transaction stays before a saga of the same moment.
    entries.sort_by(|one, other| place(one).cmp(&place(other)));
    entries
}
