//! The fields of a subscription that have [owners](crate::ownership).

use std::sync::Arc;

use hub_types::topic::SubscriptionValues;
use serde::{Deserialize, Serialize};
use strum::Display;

use super::Subscription;
use crate::ownership::{Fields, Labelled, Owned, Resource};

/// A field of [`SubscriptionValues`].
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Display)]
#[strum(serialize_all = "snake_case")]
pub enum SubscriptionField {
    /// That the subscription exists.
    Subscribed,
    /// The filter by type.
    MessageTypes,
    /// The filter by one entry of the metadata. So one owner's filter cannot lift another's.
    #[strum(to_string = "metadata.{name}")]
    Metadata {
        /// The name of the entry.
        name: String,
    },
}

impl Fields for SubscriptionValues {
    type Field = SubscriptionField;

    fn named(&self) -> impl Iterator<Item = SubscriptionField> {
        let subscribed = self.subscribed.then_some(SubscriptionField::Subscribed);
        let types = self.message_types.is_some().then_some(SubscriptionField::MessageTypes);
        let metadata = self.metadata.named().map(|name| SubscriptionField::Metadata { name });
        subscribed.into_iter().chain(types).chain(metadata)
    }

    fn copy(&mut self, field: &SubscriptionField, source: &Self) {
        match field {
            SubscriptionField::Subscribed => self.subscribed = source.subscribed,
            SubscriptionField::MessageTypes => self.message_types.clone_from(&source.message_types),
            SubscriptionField::Metadata { name } => self.metadata.copy(name, &source.metadata),
        }
    }
}

impl Resource for SubscriptionValues {
    fn is_complete(&self) -> bool {
        self.subscribed
    }
}

impl Subscription {
    /// The subscription with these filters.
    #[must_use]
    pub fn new(values: SubscriptionValues, label: Option<Arc<str>>) -> Self {
        let shared = |texts: Vec<String>| texts.into_iter().map(Arc::from).collect();
        Self {
            message_types: values.message_types.map(shared).unwrap_or_default(),
            metadata: values
                .metadata
                .into_iter()
                .map(|(name, values)| (name.into(), shared(values)))
                .collect(),
            label,
        }
    }

    /// Its values, if nobody owns them yet.
    #[must_use]
    pub fn unowned(&self) -> Labelled<SubscriptionValues> {
        let strings = |texts: &[Arc<str>]| texts.iter().map(ToString::to_string).collect();
        let values = SubscriptionValues {
            subscribed: true,
            message_types: (!self.message_types.is_empty()).then(|| strings(&self.message_types)),
            metadata: self
                .metadata
                .iter()
                .map(|(name, values)| (name.to_string(), strings(values)))
                .collect(),
        };
        Labelled { values: Owned::unowned(values), label: self.label.clone() }
    }
}
