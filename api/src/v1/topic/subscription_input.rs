//! Reads the bodies that set or patch a subscription.

use std::sync::Arc;

use hub_core::error::FieldError;
use hub_core::ownership::{Change, Fields as _, Owned, Owner, Update};
use hub_core::topic::{Subscription, SubscriptionField, SubscriptionValues, check_subscription};

use crate::json::Reader;
use crate::v1::owners::Author;

/// Most items in a list of a filter.
const MAX_ITEMS: usize = 100;

/// One owner's change of a subscription.
pub(super) type FilterUpdate = Update<SubscriptionValues, SubscriptionField>;

/// Reads filters that replace all others of their author. An empty one is left to the other owners.
pub(super) fn read_whole(reader: &mut Reader<'_, '_, '_>, author: Author) -> FilterUpdate {
    let values = SubscriptionValues {
        subscribed: true,
        message_types: reader.texts("message_types", MAX_ITEMS).filter(|types| !types.is_empty()),
        metadata: reader.text_lists("metadata", MAX_ITEMS).unwrap_or_default(),
    };
    author.replace(values, reader.string("label").map(Arc::from))
}

/// Reads a merge patch of `current`.
pub(super) fn read_patch(
    reader: &mut Reader<'_, '_, '_>,
    owner: Owner,
    current: &Owned<SubscriptionValues>,
) -> FilterUpdate {
    let mut unset = Vec::new();
    for name in reader.nulls() {
        match name.split_once('.').unwrap_or((&name, "")) {
            ("subscribed", "") => unset.push(SubscriptionField::Subscribed),
            ("message_types", "") => unset.push(SubscriptionField::MessageTypes),
            ("metadata", "") => {
                unset.extend(
                    current.applied().metadata.named().map(|name| SubscriptionField::Metadata { name }),
                );
            }
            ("metadata", name) => unset.push(SubscriptionField::Metadata { name: name.to_owned() }),
            _ => {}
        }
    }

    let subscribed = reader.typed("subscribed", "true or null");
    if subscribed == Some(false) {
        reader.invalid("subscribed", "must be true or null: `DELETE` ends a subscription");
    }
    let mut set = SubscriptionValues {
        subscribed: subscribed == Some(true),
        message_types: reader.texts("message_types", MAX_ITEMS),
        metadata: reader.text_lists("metadata", MAX_ITEMS).unwrap_or_default(),
    };
    set.metadata.retain(|name, _| !unset.contains(&SubscriptionField::Metadata { name: name.clone() }));
    Update::new(owner, Change::Patch { set, unset })
}

/// The mistakes in the given filters, even in those that another owner overrides.
pub(super) fn check(update: &FilterUpdate) -> Vec<FieldError> {
    match &update.change {
        Change::Replace(values) | Change::Patch { set: values, .. } => {
            check_subscription(&Subscription::new(values.clone(), update.label.clone()))
        }
        Change::Remove => Vec::new(),
    }
}
