//! The requests and responses about topics.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::time::Timestamp;

/// A topic to create.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[cfg_attr(feature = "openapi", schema(example = json!({"label": "shop"})))]
pub struct TopicInput {
    /// Names the manifest that manages it. If left out, an existing topic keeps its label.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(min_length = 1, max_length = 100))]
    pub label: Option<String>,
}

/// Which publications a subscriber gets. A publication must pass both filters.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[cfg_attr(feature = "openapi", schema(example = json!({"message_types": ["order.*"], "metadata": {"region": ["eu"]}})))]
pub struct SubscriptionInput {
    /// Patterns of message types, in which `*` stands for any characters; all types if empty.
    #[cfg_attr(feature = "openapi", schema(required = false, max_items = 100))]
    pub message_types: Vec<String>,
    /// Each named entry of the metadata must have one of the listed values. At most 10 names, with 100 values each.
    #[cfg_attr(feature = "openapi", schema(required = false))]
    pub metadata: BTreeMap<String, Vec<String>>,
    /// Names the manifest that manages it. If left out, an existing subscription keeps its label.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(min_length = 1, max_length = 100))]
    pub label: Option<String>,
}

/// The subscription of a service to a topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct SubscriptionView {
    /// The subscriber.
    pub service: String,
    /// Patterns of the message types that it gets; all types if empty.
    pub message_types: Vec<String>,
    /// Each named entry of the metadata must have one of the listed values.
    pub metadata: BTreeMap<String, Vec<String>>,
    /// Names the manifest that manages it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub label: Option<String>,
}

/// A topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct TopicView {
    /// Its name, which no service has.
    pub name: String,
    /// Names the manifest that manages it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub label: Option<String>,
    /// Whether its fan-out is paused.
    pub paused: bool,
    /// Its subscriptions, sorted by service.
    pub subscriptions: Vec<SubscriptionView>,
    /// When it was created.
    #[cfg_attr(feature = "openapi", schema(value_type = String, format = DateTime))]
    pub created_at: Timestamp,
}

/// A page of topics, sorted by name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct TopicPage {
    /// The topics.
    pub items: Vec<TopicView>,
    /// Where the next page starts; null at the end.
    #[cfg_attr(feature = "openapi", schema(required = true))]
    pub next_cursor: Option<String>,
}
