//! The request that begins a job for many messages.

use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;

use crate::enums::{JobAction, OutOfOrder};
use crate::id::{MessageId, ServiceName};
use crate::time::Timestamp;

/// A job for many messages.
#[skip_serializing_none]
#[derive(Clone, Debug, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[cfg_attr(feature = "openapi", schema(example = json!({
    "action": "replay",
    "filter": {"service": "orders", "error_contains": "timeout"},
    "rate_per_second": 50,
    "reason": "the database is back"
})))]
pub struct JobInput {
    /// For dead letters `replay` or `discard`, for messages `cancel`, `resend` or `erase`.
    pub action: JobAction,
    /// Which messages. `{}` takes all dead letters.
    pub filter: JobFilter,
    /// Only to replay: whether to `send` or `skip` the dead letters that have an ordering key and are not
    /// strict. They would arrive after newer messages. Required if there are any.
    pub out_of_order: Option<OutOfOrder>,
    /// Maximum rate; default 100.
    #[cfg_attr(feature = "openapi", schema(minimum = 1, maximum = 10_000))]
    pub rate_per_second: Option<u32>,
    /// The reason for the audit log, 1 to 200 bytes; default: `Hub-Reason`.
    #[cfg_attr(feature = "openapi", schema(min_length = 1, max_length = 200))]
    pub reason: Option<String>,
    /// Only count and show the messages, and change nothing.
    pub dry_run: Option<bool>,
}

/// Which messages: those that meet all conditions.
#[skip_serializing_none]
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct JobFilter {
    /// For this target. To erase, a topic stands for its publications and their copies.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<String>))]
    pub service: Option<ServiceName>,
    /// From this sender.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<String>))]
    pub sender: Option<ServiceName>,
    /// Of this type.
    pub message_type: Option<String>,
    /// Of this tenant.
    pub tenant: Option<String>,
    /// Not for dead letters. To cancel: `pending` or `retrying`, both by default. To resend: `delivered` (the
    /// default), `cancelled`, `expired` or `discarded`.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<crate::enums::MessageStatus>))]
    pub status: Option<String>,
    /// Dead letters only: dead for this reason.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<crate::enums::DeadReason>))]
    pub reason: Option<String>,
    /// Their `error_message`, the `error_class` of their last attempt, or the `target_reason` of a dead
    /// letter contains this text. Upper and lower case do not matter.
    pub error_contains: Option<String>,
    /// Dead letters only: with exactly this `error_message`; `none`: without one.
    pub error: Option<String>,
    /// Dead letters only: with this `target_reason`, or one that fits the pattern which a group shows;
    /// `none`: without one.
    pub target_reason: Option<String>,
    /// The target's last answer had this HTTP status.
    #[cfg_attr(feature = "openapi", schema(minimum = 100, maximum = 999))]
    pub http_status: Option<u16>,
    /// Dead letters only: dead since this time or later.
    pub died_after: Option<Timestamp>,
    /// Dead letters only: dead since before this time.
    pub died_before: Option<Timestamp>,
    /// Not for dead letters: accepted at this time or later.
    pub created_after: Option<Timestamp>,
    /// Not for dead letters: accepted before this time.
    pub created_before: Option<Timestamp>,
    /// One of these messages; at most 1,000.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(feature = "openapi", schema(value_type = Option<Vec<String>>, max_items = 1_000))]
    pub ids: Vec<MessageId>,
    /// Only to erase: with this `metadata.correlation_id`. An erasure takes no `status`, `error_contains`,
    /// `http_status` or `ids`.
    pub correlation_id: Option<String>,
}
