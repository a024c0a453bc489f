//! The messages that wait for a service, as the API shows them.

use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;

use crate::id::MessageId;
use crate::message::WaitingFor;
use crate::time::Timestamp;

/// The backlog of a service, from counters.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct BacklogView {
    /// The service.
    pub service: String,
    /// Open messages: waiting, retrying or being delivered.
    pub depth: u64,
    /// Bytes of their contents and metadata.
    pub bytes: u64,
    /// Open messages that are being delivered.
    pub in_flight: u64,
    /// Open messages that workers have, or could take now. While the service is paused, only those that they
    /// have.
    #[cfg_attr(feature = "openapi", schema(required = false))]
    pub due: u64,
    /// Open messages that their senders have scheduled for later.
    #[cfg_attr(feature = "openapi", schema(required = false))]
    pub scheduled: u64,
    /// When the oldest open message was accepted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub oldest: Option<Timestamp>,
    /// Age of the oldest open message, in seconds; 0 if there is none.
    pub oldest_age_s: f64,
    /// Messages accepted since the store was created.
    pub accepted_total: u64,
    /// Messages delivered since the store was created.
    pub delivered_total: u64,
    /// Current number of dead letters.
    pub dead_letters: u64,
    /// Open sagas that may still send it an action or a compensation.
    #[cfg_attr(feature = "openapi", schema(required = false))]
    pub open_sagas: usize,
    /// The schedules that send to it.
    #[cfg_attr(feature = "openapi", schema(required = false))]
    pub schedules: Vec<String>,
}

/// The blocked ordering keys of a service.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct BlockedKeyList {
    /// At most 100, the longest blocked first.
    pub items: Vec<BlockedKeyView>,
    /// Whether more keys are blocked.
    pub more: bool,
}

/// An ordering key that makes no progress.
#[skip_serializing_none]
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct BlockedKeyView {
    /// The key.
    pub ordering_key: String,
    /// The message that blocks it.
    #[cfg_attr(feature = "openapi", schema(value_type = String, format = "uuid"))]
    pub head: MessageId,
    /// `dead_letter`, `lease`, `retry`, or `late_ack`: the head is delivered, but a consumer may still work
    /// on it.
    pub cause: String,
    /// The number of the head's last attempt, unless it is a dead letter.
    pub attempt: Option<u32>,
    /// Since when the key is blocked.
    pub since: Timestamp,
    /// When the lease ends, the retry is due, or the dead letter expires.
    pub until: Option<Timestamp>,
    /// How many messages wait behind the head. Counting stops at 10,000.
    pub waiting: u64,
    /// A command that lets the key go on, or shows why its head fails.
    pub action: String,
}

/// The flows with the most messages that wait for a service.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct WaitingFlowList {
    /// At most 10, the largest first.
    pub items: Vec<WaitingFlow>,
    /// Whether the figures come from a random sample, which misses small flows.
    pub estimated: bool,
}

/// The messages of one sender and one tenant.
#[skip_serializing_none]
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct WaitingFlow {
    /// The sender.
    pub sender_service: String,
    /// The tenant; left out for the messages that have none.
    pub tenant: Option<String>,
    /// How many are open, and neither being delivered nor scheduled for later.
    pub waiting: u64,
    /// Set while its tenant is paused, or at its limit.
    pub waiting_for: Option<WaitingFor>,
}
