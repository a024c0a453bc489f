//! What services get from the hub, and what participants of transactions answer. For the OpenAPI document and
//! for services written in Rust.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::origin::ScheduleOrigin;

/// A message, as its target gets it.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[cfg_attr(feature = "openapi", schema(example = json!({
    "id": "01a32c73-f50e-772a-9309-a0ae352b5666",
    "sender_service": "story",
    "target_service": "character",
    "message_type": "character.created",
    "content": {"name": "Ada"},
    "metadata": {"correlation_id": "order-7"},
    "created_at": "2026-12-20T05:38:14.059Z",
    "attempt": 1
})))]
pub struct DeliveredMessage {
    /// Its id, the same on every attempt.
    #[cfg_attr(feature = "openapi", schema(format = "uuid"))]
    pub id: String,
    /// Only for the step of a saga, and its end message: drop repeats by this instead of the id. It stays the
    /// same when the saga sends the message again under a new id.
    #[cfg_attr(feature = "openapi", schema(format = "uuid"))]
    pub idempotency_key: Option<String>,
    /// The service that sent it.
    pub sender_service: String,
    /// Your service.
    pub target_service: String,
    /// Its type.
    pub message_type: String,
    /// Unchanged, as sent.
    #[cfg_attr(feature = "openapi", schema(value_type = Value))]
    pub content: Value,
    /// Unchanged, as sent; `{}` if there was none.
    #[cfg_attr(feature = "openapi", schema(value_type = Object))]
    pub metadata: Map<String, Value>,
    /// When the hub accepted it.
    #[cfg_attr(feature = "openapi", schema(format = DateTime))]
    pub created_at: String,
    /// The number of the attempt, from 1.
    pub attempt: u32,
    /// Its ordering key, if it has one.
    pub ordering_key: Option<String>,
    /// Its tenant, if it has one.
    pub tenant: Option<String>,
    /// The topic, if this is a copy of a publication.
    pub topic: Option<String>,
    /// The id of that publication, the same for all subscribers.
    #[cfg_attr(feature = "openapi", schema(format = "uuid"))]
    pub publication_id: Option<String>,
    /// The step, if a saga has sent it.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<crate::origin::SagaContext>))]
    pub saga: Option<Value>,
    /// The run, if a schedule has sent it.
    pub schedule: Option<ScheduleOrigin>,
}

/// What the hub asks of a participant.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[cfg_attr(feature = "openapi", schema(example = json!({
    "transaction_id": "01a32c73-f50e-872a-9309-a0ae352b5666",
    "branch": "bank",
    "phase": "prepare",
    "metadata": {"order": 7},
    "own_metadata": {"account": "ada", "amount": -5}
})))]
pub struct ParticipantCall {
    /// The transaction.
    #[cfg_attr(feature = "openapi", schema(format = "uuid"))]
    pub transaction_id: String,
    /// Your part of it.
    pub branch: String,
    /// `prepare`, `commit` or `abort`.
    #[cfg_attr(feature = "openapi", schema(value_type = crate::enums::ParticipantPhase))]
    pub phase: String,
    /// What all participants are told.
    #[cfg_attr(feature = "openapi", schema(value_type = Object))]
    pub metadata: Map<String, Value>,
    /// What only you are told.
    #[serde(default)]
    #[cfg_attr(feature = "openapi", schema(value_type = Object, required = false))]
    pub own_metadata: Map<String, Value>,
}

/// What a participant answers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[cfg_attr(feature = "openapi", schema(example = json!({"state": "prepared"})))]
pub struct ParticipantAnswer {
    /// What it has done. Without it, the status code alone counts.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(value_type = Option<crate::enums::ParticipantState>))]
    pub state: Option<String>,
    /// Why it refuses. `stale_epoch` refuses the call of a former leader.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

/// The content of the message that announces the end of a saga.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct SagaEnd {
    /// The saga.
    #[cfg_attr(feature = "openapi", schema(format = "uuid"))]
    pub saga_id: String,
    /// `completed` or `compensated`.
    #[cfg_attr(feature = "openapi", schema(value_type = crate::enums::SagaStatus))]
    pub status: String,
    /// Why it has compensated; null if it is completed.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<crate::enums::SagaCause>, required = true))]
    pub cause: Option<String>,
    /// The step whose action did not succeed, or that lacks its signal; null if there is none.
    #[cfg_attr(feature = "openapi", schema(required = true))]
    pub failed_step: Option<String>,
    /// The response or the signal's reason that has rejected that step, or null.
    pub rejection: Value,
    /// The replies to the actions that succeeded, by step, even if they were compensated.
    #[cfg_attr(feature = "openapi", schema(value_type = Object))]
    pub replies: Value,
    /// The steps whose reply the saga does not have, although there may have been one. Their entry in
    /// `replies` is null. Absent if empty.
    #[serde(default)]
    #[cfg_attr(feature = "openapi", schema(required = false))]
    pub dropped_replies: Vec<String>,
    /// The values of the signals, by step. Only in a saga of which a step waits.
    #[cfg_attr(feature = "openapi", schema(value_type = Object, required = false))]
    pub signals: Option<Value>,
    /// `on_end.context`, or null.
    pub context: Value,
}
