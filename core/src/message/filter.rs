//! The filter of a list of messages, and its pages.

use std::cmp::Ordering;
use std::sync::Arc;

use uuid::Uuid;

use super::{DeadReason, Record, Status};
use crate::id::{MessageId, ServiceName};
use crate::time::Timestamp;

/// Conditions that must all hold, and the order of the list.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Filter {
    pub status: Option<Status>,
    pub target: Option<ServiceName>,
    pub sender: Option<ServiceName>,
    /// Sender or target is this service: what a caller without the admin scope may see.
    pub visible_to: Option<ServiceName>,
    /// Sender or target is one of these, unless the message meets `visible_to`: what a manager may see.
    pub managed: Option<Vec<ServiceName>>,
    pub message_type: Option<Arc<str>>,
    pub tenant: Option<Arc<str>>,
    /// With this correlation id in its metadata.
    pub correlation_id: Option<Arc<str>>,
    /// Accepted at or after.
    pub created_after: Option<Timestamp>,
    pub created_before: Option<Timestamp>,
    /// Given up for this reason.
    pub dead_reason: Option<DeadReason>,
    /// With exactly this error when it ended; empty for messages that ended without one. Not for open
    /// messages.
    pub error: Option<Arc<str>>,
    /// Which messages come first.
    pub order: ListOrder,
}

impl Filter {
    /// The services of `visible_to` and `managed`; `None` if the caller sees all messages.
    pub fn visible_services(&self) -> Option<Vec<String>> {
        let services = self.visible_to.iter().chain(self.managed.iter().flatten());
        (self.visible_to.is_some() || self.managed.is_some())
            .then(|| services.map(ToString::to_string).collect())
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ListOrder {
    /// By descending id.
    #[default]
    NewestFirst,
    /// By ascending id.
    OldestFirst,
}

impl ListOrder {
    /// `Less` if `one` comes first.
    #[must_use]
    pub fn compare(self, one: MessageId, other: MessageId) -> Ordering {
        match self {
            Self::NewestFirst => other.cmp(&one),
            Self::OldestFirst => one.cmp(&other),
        }
    }
}

/// Where a page ended: the next one holds the ids that follow this one (keyset paging).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cursor(pub MessageId);

impl Cursor {
    /// Where a page of an ordering key ended: the next one holds the messages with a higher place. Clients
    /// see it as an id.
    #[must_use]
    pub fn at_place(place: i64) -> Self {
        Self(MessageId(Uuid::from_u64_pair(0, place.cast_unsigned())))
    }

    /// The place of a cursor from [`Self::at_place`].
    #[must_use]
    pub const fn place(self) -> i64 {
        self.0.0.as_u64_pair().1.cast_signed()
    }
}

/// Most bytes of content and metadata on one page; a page has at least one message, however large.
pub const MAX_PAGE_BYTES: usize = 8 << 20;

/// One page of a list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Page {
    /// At most as many as asked for, and fewer if they would be more than [`MAX_PAGE_BYTES`].
    pub items: Vec<Record>,
    /// Where the next page starts; `None` at the end.
    pub next: Option<Cursor>,
    /// The messages that belong on this page, but are left out because this node's copy is damaged.
    pub damaged: Vec<MessageId>,
}
