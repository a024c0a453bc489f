//! A subscription, and which publications its filters let through.

use std::collections::BTreeMap;
use std::sync::Arc;

use hub_types::pattern::matches_pattern;
use serde::{Deserialize, Serialize};

use crate::id::ServiceName;
use crate::message::MetadataValues;
use crate::registry::Service;

/// Most subscribers of a topic.
pub const MAX_SUBSCRIBERS: usize = 100;

/// A subscription, as the store knows it from its copies.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SubscriptionId {
    pub topic: ServiceName,
    pub subscriber: ServiceName,
}

/// Which publications of a topic a service gets.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Subscription {
    /// Patterns of message types, in which `*` stands for any characters; all types if empty.
    pub message_types: Vec<Arc<str>>,
    /// Each of these entries of the metadata must have one of the listed values.
    pub metadata: BTreeMap<Arc<str>, Vec<Arc<str>>>,
    /// Names the manifest that manages it. Subscribing again without a label keeps it.
    pub label: Option<Arc<str>>,
}

impl Subscription {
    /// Whether it differs from another at most in its label.
    #[must_use]
    pub fn has_same_filters(&self, other: &Self) -> bool {
        self.message_types == other.message_types && self.metadata == other.metadata
    }

    /// Whether the subscriber gets a copy of a publication. The types of its registration narrow a pattern,
    /// but exclude no type that the subscription names: an older release may have registered them again.
    #[must_use]
    pub fn selects(&self, subscriber: &Service, message_type: &str, metadata: &MetadataValues) -> bool {
        let is_named = || self.message_types.iter().any(|named| **named == *message_type);
        self.matches(message_type, metadata) && (subscriber.accepts(message_type) || is_named())
    }

    /// Whether a publication passes both filters.
    #[must_use]
    pub fn matches(&self, message_type: &str, metadata: &MetadataValues) -> bool {
        let has_type = self.message_types.is_empty()
            || self.message_types.iter().any(|pattern| matches_pattern(pattern, message_type));
        has_type
            && self.metadata.iter().all(|(name, allowed)| {
                metadata.get(name).is_some_and(|value| allowed.iter().any(|allowed| **allowed == *value))
            })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_star_stands_for_any_characters() {
        for (pattern, text, expected) in [
            ("order.*", "order.paid", true),
            ("order.*", "order.", true),
            ("order.*", "order.item.added", true),
            ("order.*", "order", false),
            ("order.*", "reorder.paid", false),
            ("*.paid", "order.paid", true),
            ("*", "ünï", true),
            ("a*b*c", "abbc", true),
            ("a*b*c", "acb", false),
            ("a**a", "aa", true),
            ("a*a", "a", false),
            ("order", "order", true),
            ("order", "orders", false),
            ("order.?", "order.x", false),
        ] {
            assert_eq!(matches_pattern(pattern, text), expected, "{pattern} against {text}");
        }
    }

    #[test]
    fn every_named_entry_of_the_metadata_needs_one_of_its_values() {
        let subscription: Subscription = serde_json::from_str(
            r#"{"message_types": [], "metadata": {"region": ["eu", "null"], "tier": ["1"]}}"#,
        )
        .unwrap();
        for (metadata, expected) in [
            (Some(r#"{"region": "eu", "tier": "1", "other": {}}"#), true),
            (Some(r#"{"regi\u006fn": "\u0065u", "tier": 1}"#), true),
            (Some(r#"{"region": "us", "tier": 1}"#), false),
            (Some(r#"{"region": ["eu"], "tier": 1}"#), false),
            (Some(r#"{"region": null, "tier": 1}"#), false),
            (Some(r#"{"region": "eu"}"#), false),
            (None, false),
        ] {
            assert_eq!(subscription.matches("t", &MetadataValues::parse(metadata)), expected, "{metadata:?}");
        }
        assert!(Subscription::default().matches("t", &MetadataValues::parse(None)));
    }
}
