//! Finds the messages that have got their content from another by a resend. Only the later one names the
//! other.

use std::collections::HashSet;

use hub_types::message::RESENT_FROM;

use crate::id::MessageId;
use crate::message::{Filter, ListOrder, Message, MetadataValues, Status};
use crate::port::{MessageStore, StoreError};
use crate::time::Timestamp;

const PAGE_SIZE: u32 = 500;
/// The search must end within a request.
const MAX_PAGES: usize = 20;

/// The resends of a message, and their copies.
#[derive(Default)]
pub(super) struct Resends {
    pub(super) to_erase: Vec<MessageId>,
    /// Those that lead to a resend which has not ended. Without their metadata, a repeated erasure would not
    /// find that.
    pub(super) to_keep: Vec<(MessageId, Status)>,
    /// Where the search has stopped, or has first met a damaged message, which may be a resend.
    pub(super) searched_to: Option<Timestamp>,
}

/// `family` holds the original and its copies.
pub(super) async fn find_resends(
    store: &dyn MessageStore,
    original: &Message,
    family: &[MessageId],
) -> Result<Resends, StoreError> {
    let filter = Filter {
        sender: Some(original.sender.clone()),
        message_type: Some(original.message_type.clone()),
        correlation_id: original.correlation_id().as_deref().map(Into::into),
        created_after: Some(original.created_at),
        order: ListOrder::OldestFirst,
        ..Filter::default()
    };
    let mut known: HashSet<_> = family.iter().copied().collect();

    let mut found = Vec::new();
    let mut damaged = Vec::new();
    let mut after = None;
    for _ in 0..MAX_PAGES {
        let page = store.list(&filter, after, PAGE_SIZE).await?;
        for record in &page.items {
            if let Some(source) = resent_from(&record.message)
                && known.contains(&source)
                && known.insert(record.message.id)
            {
                found.push((record.message.id, record.status, source));
            }
        }

        damaged.extend(page.damaged);
        after = page.next;
        if after.is_none() {
            break;
        }
    }

    let mut needed = HashSet::new();
    for (id, status, source) in found.iter().rev() {
        if !status.is_final() || needed.contains(id) {
            needed.insert(*source);
        }
    }

    let unread = damaged.into_iter().chain(after.map(|cursor| cursor.0)).min();
    let mut resends = Resends { searched_to: unread.map(MessageId::time), ..Resends::default() };
    for (id, status, _) in found {
        if needed.contains(&id) {
            resends.to_keep.push((id, status));
        } else {
            resends.to_erase.push(id);
        }
    }
    Ok(resends)
}

/// A copy has the metadata of its publication, so this finds the copies of a resend, too.
fn resent_from(message: &Message) -> Option<MessageId> {
    MetadataValues::parse(message.metadata.as_deref()).get(RESENT_FROM)?.parse().ok()
}
