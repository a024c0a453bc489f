//! The requests about topics.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;

use crate::time::Timestamp;

/// A topic to create.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[cfg_attr(feature = "openapi", schema(example = json!({"label": "shop"})))]
pub struct TopicInput {
    /// Names the manifest that manages it. If left out, an existing topic keeps its label.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(min_length = 1, max_length = 100))]
    pub label: Option<String>,
}

/// Which publications a subscriber gets. A publication must pass both filters.
#[skip_serializing_none]
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[cfg_attr(feature = "openapi", schema(example = json!({"message_types": ["order.*"], "metadata": {"region": ["eu"]}})))]
pub struct SubscriptionInput {
    /// Patterns of message types, in which `*` stands for any characters; all types if empty.
    #[cfg_attr(feature = "openapi", schema(required = false, max_items = 100))]
    pub message_types: Vec<String>,
    /// Each named entry of the metadata must have one of the listed values. At most 10 names, with 100 values
    /// each.
    #[cfg_attr(feature = "openapi", schema(required = false))]
    pub metadata: BTreeMap<String, Vec<String>>,
    /// Names the manifest that manages it. If left out, an existing subscription keeps its label.
    #[cfg_attr(feature = "openapi", schema(min_length = 1, max_length = 100))]
    pub label: Option<String>,
    /// Starts a backfill: the subscriber also gets the stored publications that were accepted at this time or
    /// later, unless it has had them. Needs the scope `topics:manage`.
    pub since: Option<Timestamp>,
    /// With `since`: the maximum rate of the backfill; default 1,000.
    #[cfg_attr(feature = "openapi", schema(minimum = 1, maximum = 10_000))]
    pub rate_per_second: Option<u32>,
    /// Change nothing, and show the subscription as it would be. With `since`, count the publications, too.
    pub dry_run: Option<bool>,
}

/// Some fields of a subscription. `null` gives a field back.
#[skip_serializing_none]
#[derive(Clone, Debug, Default, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[cfg_attr(feature = "openapi", schema(example = json!({"metadata": {"region": ["eu"]}})))]
pub struct SubscriptionPatch {
    /// Patterns of message types, in which `*` stands for any characters; all types if empty.
    #[cfg_attr(feature = "openapi", schema(max_items = 100))]
    pub message_types: Option<Vec<String>>,
    /// The values that each named entry of the metadata may have. The filters of other names stay.
    pub metadata: Option<BTreeMap<String, Option<Vec<String>>>>,
    /// `true`: the subscription lasts even if the other owners end theirs. It is implied for a new one.
    pub subscribed: Option<bool>,
    /// Starts a backfill with the filters that apply. Needs the scope `topics:manage`.
    pub since: Option<Timestamp>,
    /// With `since`: the maximum rate of the backfill; default 1,000.
    #[cfg_attr(feature = "openapi", schema(minimum = 1, maximum = 10_000))]
    pub rate_per_second: Option<u32>,
    /// Change nothing, and show the subscription as it would be. With `since`, count the publications, too.
    pub dry_run: Option<bool>,
}
