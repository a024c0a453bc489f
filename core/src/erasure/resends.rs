//! Finds the messages that have got their content from another by a resend. Only the later one names the other.

use std::collections::HashSet;

use hub_types::resend::RESENT_FROM;

use crate::id::MessageId;
use crate::message::{Filter, ListOrder, Message};
use crate::port::{MessageStore, StoreError};
use crate::time::Timestamp;
use crate::topic::MetadataValues;

const PAGE_SIZE: u32 = 500;
/// The search must end within a request.
const MAX_PAGES: usize = 20;

/// Adds to `family`, which holds the original and its copies, their resends and the copies of those. Returns where the search has
/// stopped, unless it has reached the present.
pub(super) async fn add_resends(
    store: &dyn MessageStore,
    original: &Message,
    family: &mut Vec<MessageId>,
) -> Result<Option<Timestamp>, StoreError> {
    let filter = Filter {
        sender: Some(original.sender.clone()),
        message_type: Some(original.message_type.clone()),
        correlation_id: MetadataValues::parse(original.metadata.as_deref())
            .get("correlation_id")
            .map(Into::into),
        created_after: Some(original.created_at),
        order: ListOrder::OldestFirst,
        ..Filter::default()
    };
    let mut known: HashSet<_> = family.iter().copied().collect();

    let mut after = None;
    for _ in 0..MAX_PAGES {
        let page = store.list(&filter, after, PAGE_SIZE).await?;
        for message in page.items.iter().map(|record| &record.message) {
            if resent_from(message).is_some_and(|source| known.contains(&source)) && known.insert(message.id)
            {
                family.push(message.id);
            }
        }

        after = page.next;
        if after.is_none() {
            break;
        }
    }
    Ok(after.map(|cursor| cursor.0.time()))
}

/// A copy has the metadata of its publication, so this finds the copies of a resend, too.
fn resent_from(message: &Message) -> Option<MessageId> {
    MetadataValues::parse(message.metadata.as_deref()).get(RESENT_FROM)?.parse().ok()
}
