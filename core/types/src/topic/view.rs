//! Topics and their subscriptions, as the API shows them.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;

use crate::time::Timestamp;

/// What one owner has set of a subscription.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SubscriptionValues {
    /// Whether this owner wants the subscription. Without that, its filters apply only while another does.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub subscribed: bool,
    /// See [`SubscriptionView::message_types`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub message_types: Option<Vec<String>>,
    /// See [`SubscriptionView::metadata`]. Each name has an owner of its own.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub metadata: BTreeMap<String, Vec<String>>,
}

/// The job that gives a subscriber earlier publications.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct BackfillView {
    /// Its number among the jobs on messages.
    pub job: u64,
    /// It takes the publications that were accepted at this time or later.
    pub since: Timestamp,
    /// `running`, `waiting` for room in the subscriber's backlog, `stopping`, `stopped` or `finished`.
    pub status: String,
    /// How many publications the subscriber lacked; null until they are counted.
    #[cfg_attr(feature = "openapi", schema(required = true))]
    pub matched: Option<u64>,
    /// How many it has copied.
    pub done: u64,
    /// How many had expired, or were erased.
    pub skipped: u64,
    /// How many were gone before their turn: retention has overtaken the job, or a changed filter or rule
    /// excludes them.
    pub failed: u64,
    /// Whether the copies of new publications with an ordering key still wait for it.
    pub holds_new_copies: bool,
}

/// What a backfill would do now.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct BackfillPreview {
    /// How many publications it would copy, counted up to 10,000.
    pub matched: u64,
    /// Whether there may be more than were counted.
    pub more: bool,
    /// How many others it would skip, because they have expired or are erased.
    pub skipped: u64,
    /// True for a new subscription: in each ordering key, these arrive before new publications. An existing
    /// one gets them at the end of each key.
    pub in_order: bool,
    /// True if it would start nothing, because the last backfill reaches as far back.
    pub is_repeat: bool,
}

/// The subscription of a service to a topic.
#[skip_serializing_none]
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
    pub label: Option<String>,
    /// Who has set `subscribed`, `message_types` and each `metadata.NAME`: `registration`, `manifest` or
    /// `operator`. Absent until the upgrade to 0.7 is finished.
    pub owners: Option<BTreeMap<String, String>>,
    /// By owner: the values that another owner overrides.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[cfg_attr(feature = "openapi", schema(value_type = Object))]
    pub overridden: BTreeMap<String, SubscriptionValues>,
    /// One sentence for each part of a change that another owner overrides.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    /// True if the topic's access rule does not allow the subscriber, which then gets no copies.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub denied: bool,
    /// Its last backfill, while the hub remembers the job.
    pub backfill: Option<BackfillView>,
    /// The result of a dry run.
    pub preview: Option<BackfillPreview>,
    /// Set if the request's `since` reaches further back than the history. Any publications before this time
    /// are deleted.
    pub history_since: Option<Timestamp>,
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
