//! Schedules as the API shows them.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use serde_with::skip_serializing_none;

use crate::id::MessageId;

/// A schedule. Its times have the offset of its time zone.
#[skip_serializing_none]
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ScheduleView {
    /// Its name.
    pub name: String,
    /// Its cron expression.
    pub cron: Option<String>,
    /// The time zone of `cron`.
    pub time_zone: Option<String>,
    /// Its interval.
    pub every_seconds: Option<u32>,
    /// What it sends.
    pub message: ScheduleMessage,
    /// True if the token may not see what the message says: `content` is null, and `metadata` is left out.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub contents_hidden: bool,
    /// Whether a run is sent while an earlier one is open.
    #[cfg_attr(feature = "openapi", schema(value_type = crate::enums::OverlapPolicy))]
    pub overlap: String,
    /// What happens to runs that are more than 60 seconds late.
    #[cfg_attr(feature = "openapi", schema(value_type = crate::enums::CatchUpPolicy))]
    pub catch_up: String,
    /// Whether it fires by itself.
    pub enabled: bool,
    /// True if an operator or a manifest has disabled it. Its sender can then neither enable nor run it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub disabled_by_operator: bool,
    /// Names the manifest that manages it.
    pub label: Option<String>,
    /// Who has set `timing` (`cron`, `time_zone` and `every_seconds`), `message`, `overlap`, `catch_up` and
    /// `enabled`: `registration`, `manifest` or `operator`. Absent until the upgrade to 0.7 is finished.
    pub owners: Option<BTreeMap<String, String>>,
    /// By owner: the values that another owner overrides.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[cfg_attr(feature = "openapi", schema(value_type = Object))]
    pub overridden: BTreeMap<String, ScheduleValuesView>,
    /// The times of the next five runs, in RFC 3339; empty while it is disabled.
    pub next_runs: Vec<String>,
    /// The newest run that has a message.
    pub last_run: Option<ScheduleRunView>,
    /// The newest run that was left out.
    pub last_skip: Option<ScheduleSkipView>,
    /// Where `cron` may not mean what it does in other programs, and what another owner overrides of a
    /// change.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// The values that one owner has set, in the form of a request.
#[skip_serializing_none]
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ScheduleValuesView {
    /// Its cron expression.
    pub cron: Option<String>,
    /// The time zone of `cron`.
    pub time_zone: Option<String>,
    /// Its interval.
    pub every_seconds: Option<u32>,
    /// What it sends.
    pub message: Option<ScheduleMessage>,
    /// Whether a run is sent while an earlier one is open.
    pub overlap: Option<String>,
    /// What happens to runs that are more than 60 seconds late.
    pub catch_up: Option<String>,
    /// Whether it fires by itself.
    pub enabled: Option<bool>,
}

/// The message of a schedule. The fields are those of any message.
#[skip_serializing_none]
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ScheduleMessage {
    /// Sending service, to which the schedule belongs. Default: as before, or the token's own.
    #[serde(default)]
    pub sender_service: String,
    /// Target service. Required, unless there is a `topic`.
    pub target_service: Option<String>,
    /// The topic to publish to.
    pub topic: Option<String>,
    /// Type of the message.
    #[cfg_attr(feature = "openapi", schema(min_length = 1, max_length = 100))]
    pub message_type: String,
    /// Any JSON.
    #[cfg_attr(feature = "openapi", schema(value_type = Value))]
    #[serialize_always]
    pub content: Option<Box<RawValue>>,
    /// Without a `correlation_id`, each message gets `schedule:NAME`.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<Object>))]
    pub metadata: Option<Box<RawValue>>,
    /// Messages with higher priority go first within a target; default 4.
    #[cfg_attr(feature = "openapi", schema(minimum = 0, maximum = 9))]
    pub priority: Option<u8>,
    /// Retries after the first attempt; default: the service's setting, or else the hub's.
    #[cfg_attr(feature = "openapi", schema(minimum = 0, maximum = 100))]
    pub max_retries: Option<u8>,
    /// With a key, a run waits until the one before it has ended.
    #[cfg_attr(feature = "openapi", schema(min_length = 1, max_length = 128))]
    pub ordering_key: Option<String>,
    /// On whose behalf it is sent.
    #[cfg_attr(feature = "openapi", schema(min_length = 1, max_length = 128))]
    pub tenant: Option<String>,
    /// No delivery attempt starts later than this after the run was due.
    #[cfg_attr(feature = "openapi", schema(minimum = 1, maximum = 315_360_000))]
    pub ttl_seconds: Option<u64>,
    /// Keep the target's response as the message's `reply`.
    pub keep_reply: Option<bool>,
}

/// A run of a schedule.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ScheduleRunView {
    /// When it was due.
    #[cfg_attr(feature = "openapi", schema(format = DateTime))]
    pub scheduled_at: String,
    /// Its message.
    #[cfg_attr(feature = "openapi", schema(value_type = String, format = "uuid"))]
    pub message_id: MessageId,
    /// The state of the message, which may lag. Absent if the store does not have it, or does not answer.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(value_type = Option<crate::enums::MessageStatus>))]
    pub status: Option<String>,
}

/// A run that was left out.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ScheduleSkipView {
    /// When it was due.
    #[cfg_attr(feature = "openapi", schema(format = DateTime))]
    pub scheduled_at: String,
    /// Why it was left out.
    #[cfg_attr(feature = "openapi", schema(value_type = crate::enums::SkipReason))]
    pub reason: String,
}

/// A run that a caller has started.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ScheduleFiredView {
    /// Its message.
    #[cfg_attr(feature = "openapi", schema(value_type = String, format = "uuid"))]
    pub message_id: MessageId,
}

/// A page of schedules, sorted by name.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct SchedulePage {
    /// The schedules.
    pub items: Vec<ScheduleView>,
    /// Where the next page starts; null at the end.
    #[cfg_attr(feature = "openapi", schema(required = true))]
    pub next_cursor: Option<String>,
}
