//! Groups of dead letters, and the response to a replay or a discard. A dead letter itself is a message.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::id::MessageId;
use crate::message::MessageStatus;
use crate::time::Timestamp;

/// A dead letter that was sent again or discarded.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct DeadLetterView {
    /// The message's id.
    #[cfg_attr(feature = "openapi", schema(value_type = String, format = "uuid"))]
    pub id: MessageId,
    /// Its state now: `pending` or `discarded`.
    #[cfg_attr(feature = "openapi", schema(value_type = crate::enums::MessageStatus))]
    pub status: MessageStatus,
}

/// Dead letters, grouped.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct DeadLetterGroups {
    /// The groups, largest first.
    pub items: Vec<DeadLetterGroup>,
    /// False if there are more than 10,000 dead letters: then only the newest 10,000 are counted.
    pub complete: bool,
}

/// Dead letters for one service that have the same type and cause.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct DeadLetterGroup {
    /// The service that they were for.
    pub service: Arc<str>,
    /// Why the hub gave up.
    #[cfg_attr(feature = "openapi", schema(value_type = crate::enums::DeadReason))]
    pub reason: Arc<str>,
    /// The last error; null if no attempt was made.
    #[cfg_attr(feature = "openapi", schema(required = true, example = "could not connect to the target"))]
    pub error_message: Option<Arc<str>>,
    /// Their type.
    pub message_type: Arc<str>,
    /// What the target has said in its last response or nack; null if nothing, or if the caller may not read
    /// contents. If their reasons differ in numbers or ids, this pattern has `<*>` in those places.
    #[cfg_attr(feature = "openapi", schema(required = true, example = "validation failed"))]
    pub target_reason: Option<String>,
    /// How many there are.
    pub count: u64,
    /// When the first of them became a dead letter.
    pub oldest: Timestamp,
    /// When the last of them did.
    pub newest: Timestamp,
    /// One of them, as an example: the message that was accepted last.
    #[cfg_attr(feature = "openapi", schema(value_type = String, format = "uuid"))]
    pub example: MessageId,
    /// The parameters with which `GET /dead-letters` lists exactly this group. As the filter of a job, they
    /// take exactly this group.
    pub filter: DeadLetterFilter,
}

/// Parameters of `GET /dead-letters`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct DeadLetterFilter {
    /// `service`.
    pub service: Arc<str>,
    /// `reason`.
    #[cfg_attr(feature = "openapi", schema(value_type = crate::enums::DeadReason))]
    pub reason: Arc<str>,
    /// `error`.
    #[cfg_attr(feature = "openapi", schema(example = "could not connect to the target"))]
    pub error: Arc<str>,
    /// `message_type`.
    pub message_type: Arc<str>,
    /// `target_reason`; left out if the caller may not read contents.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub target_reason: Option<String>,
}
