//! The responses to the calls that send a message, cancel it, or decide about a held one.

use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;

use super::{MessageStatus, ReplyView, WaitingFor};
use crate::id::MessageId;
use crate::time::Timestamp;

/// A message that was accepted.
#[skip_serializing_none]
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct AcceptedView {
    /// Its id.
    #[cfg_attr(feature = "openapi", schema(value_type = String, format = "uuid"))]
    pub id: MessageId,
    /// Its state: `pending` or `held` for a new message, and the present one after a `wait` and for a repeat,
    /// unless it is `deleted`.
    #[cfg_attr(feature = "openapi", schema(value_type = crate::enums::MessageStatus))]
    pub status: MessageStatus,
    /// When it was accepted.
    pub created_at: Timestamp,
    /// True when an earlier request with the same key had sent it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub replayed: bool,
    /// True for a repeat whose message has ended and is deleted. How it ended is unknown, and `status` is
    /// that of the first response.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub deleted: bool,
    /// After a `wait`: why the last attempt failed.
    pub error_message: Option<String>,
    /// After a `wait`: what the target said when the last attempt failed. Needs the scope `messages:read`.
    pub target_reason: Option<String>,
    /// After a `wait` that has timed out: what the message waits for. Needs the scope `messages:read`.
    pub waiting_for: Option<Box<WaitingFor>>,
}

/// What became of a message while its sender waited.
#[skip_serializing_none]
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct MessageOutcomeView {
    /// Its id.
    #[cfg_attr(feature = "openapi", schema(value_type = String, format = "uuid"))]
    pub id: MessageId,
    /// Its state.
    #[cfg_attr(feature = "openapi", schema(value_type = crate::enums::MessageStatus))]
    pub status: MessageStatus,
    /// When it was accepted.
    pub created_at: Timestamp,
    /// The target's response, if it has accepted or rejected the message.
    pub reply: Option<ReplyView>,
    /// Why it was not delivered.
    pub error_message: Option<String>,
    /// After a `wait`: what the target said when the last attempt failed. Needs the scope `messages:read`.
    pub target_reason: Option<String>,
    /// After a `wait` that has timed out: what the message waits for. Needs the scope `messages:read`.
    pub waiting_for: Option<WaitingFor>,
    /// True when an earlier request with the same key had sent it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub replayed: bool,
}

/// A message that was cancelled.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct CancelledView {
    /// Its id.
    #[cfg_attr(feature = "openapi", schema(value_type = String, format = "uuid"))]
    pub id: MessageId,
    /// `cancelled`.
    #[cfg_attr(feature = "openapi", schema(value_type = crate::enums::MessageStatus))]
    pub status: MessageStatus,
    /// True if the target may have received it in an earlier attempt, whatever it answered. False guarantees
    /// that it never did, and never will.
    pub may_have_arrived: bool,
}

/// A message that its sender confirmed or discarded.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct HeldView {
    /// Its id.
    #[cfg_attr(feature = "openapi", schema(value_type = String, format = "uuid"))]
    pub id: MessageId,
    /// Its current state.
    #[cfg_attr(feature = "openapi", schema(value_type = crate::enums::MessageStatus))]
    pub status: MessageStatus,
    /// `true` after a discard if the store has lost writes since the message was accepted: it may have been
    /// released and delivered.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub may_have_arrived: bool,
}
