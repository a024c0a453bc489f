//! Sagas as the API shows them.

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use serde_with::skip_serializing_none;

use crate::id::{MessageId, SagaId};
use crate::message::WaitingFor;
use crate::time::Timestamp;

/// A saga.
#[skip_serializing_none]
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct SagaView {
    /// Its id.
    #[cfg_attr(feature = "openapi", schema(value_type = String, format = "uuid"))]
    pub id: SagaId,
    /// Its state. `completed` and `compensated` are final.
    #[cfg_attr(feature = "openapi", schema(value_type = crate::enums::SagaStatus))]
    pub status: String,
    /// The subject of the token that started it.
    pub owner: String,
    /// The service in whose name it runs.
    #[serde(default)]
    pub sender_service: String,
    /// Its name among the sagas of that service.
    pub key: Option<String>,
    /// The idempotency key that it was started with.
    pub idempotency_key: Option<String>,
    /// The step at which it is, until it has ended.
    pub step: Option<String>,
    /// Why it compensates, or is about to.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<crate::enums::SagaCause>))]
    pub cause: Option<String>,
    /// Why it is stuck.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<crate::enums::SagaStuckReason>))]
    pub stuck_reason: Option<String>,
    /// Whether it was open during a restore. An abort then needs an operator.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub was_restored: bool,
    /// What it waits for, until it has ended.
    pub waiting_for: Option<WaitingFor>,
    /// Whether an abort can change its course. At the pivot, it does only if that has had no attempt.
    pub abortable: bool,
    /// When it started.
    pub created_at: Timestamp,
    /// When its time runs out, while the timeout applies. That of a wait is in `waiting_for`.
    pub expires_at: Option<Timestamp>,
    /// When it ended.
    pub ended_at: Option<Timestamp>,
    /// When its contents and replies were erased.
    pub erased_at: Option<Timestamp>,
    /// The type of the message that announces its end, if it has asked for one.
    pub end_message_type: Option<String>,
    /// The id of that message. The store has it a moment after the saga has ended.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<String>, format = "uuid"))]
    pub end_message_id: Option<MessageId>,
    /// Its steps, in order.
    pub steps: Vec<SagaStepView>,
}

/// A step of a saga.
#[skip_serializing_none]
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct SagaStepView {
    /// Its name.
    pub name: String,
    /// The participant. For a step without an action, the saga's sender.
    pub target_service: String,
    /// The message type of its action, if it has one.
    #[cfg_attr(feature = "openapi", schema(value_type = String, required = false))]
    pub action_type: Option<String>,
    /// That of its compensation, if it has one.
    pub compensation_type: Option<String>,
    /// Whether it is the pivot, as named at the start or inferred then.
    pub pivot: bool,
    /// Its state.
    #[cfg_attr(feature = "openapi", schema(value_type = crate::enums::SagaStepStatus))]
    pub status: String,
    /// The response that has accepted or rejected its action. Null if there is none, or it is empty, not
    /// kept, or hidden.
    #[cfg_attr(feature = "openapi", schema(value_type = Value))]
    #[serialize_always]
    pub reply: Option<Box<RawValue>>,
    /// Its wait, if it needs a signal.
    pub wait: Option<SagaWaitView>,
    /// The signal that it has got.
    pub signal: Option<SagaSignalView>,
    /// The first signal that came after the saga had begun to compensate. Its value or reason is not kept.
    pub late_signal: Option<SagaSignalView>,
    /// The messages that the saga has sent for it, oldest first.
    pub messages: Vec<SagaMessageView>,
}

/// The wait of a step for its signal.
#[skip_serializing_none]
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct SagaWaitView {
    /// How long it may take.
    pub timeout_seconds: u32,
    /// When it began. Absent until then, and if the signal came early.
    pub began_at: Option<Timestamp>,
    /// When it times out, while the saga waits.
    pub until: Option<Timestamp>,
    /// Whether its timeout has ended it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub timed_out: bool,
}

/// A signal for a step.
#[skip_serializing_none]
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct SagaSignalView {
    /// Whether it rejects the step.
    pub rejects: bool,
    /// Its value. Hidden like the contents of messages.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<Value>))]
    pub value: Option<Box<RawValue>>,
    /// The reason, if it rejects the step. Hidden likewise.
    pub reject: Option<String>,
    /// The caller that sent it.
    pub by: String,
    /// When it arrived.
    pub received_at: Timestamp,
}

/// A message of a saga. The saga keeps this much after the message is deleted.
#[skip_serializing_none]
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct SagaMessageView {
    /// Its id. The store has the newest message a moment after the saga shows it.
    #[cfg_attr(feature = "openapi", schema(value_type = String, format = "uuid"))]
    pub id: MessageId,
    /// Its place among all messages of the saga, from 1.
    pub number: usize,
    /// Whether it does the step, or undoes it.
    #[cfg_attr(feature = "openapi", schema(value_type = crate::enums::SagaPhase))]
    pub phase: String,
    /// Its type.
    pub message_type: String,
    /// Its content. Contents and replies are hidden, unless the caller started the saga, manages its sender,
    /// or has `messages:admin`. For a saga with a key, any token of its sender sees them.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<Value>))]
    pub content: Option<Box<RawValue>>,
    /// When the saga decided to send it.
    pub created_at: Timestamp,
    /// How it has ended.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<crate::enums::SagaMessageOutcome>))]
    pub outcome: Option<String>,
    /// The response that has accepted or rejected it.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<Value>))]
    pub reply: Option<Box<RawValue>>,
    /// Why it was not delivered, or why its reply is not kept.
    pub error_message: Option<String>,
    /// What an operator has decided.
    pub resolution: Option<SagaResolutionView>,
}

/// An operator's decision about a stuck saga.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct SagaResolutionView {
    /// `done` or `failed`.
    #[cfg_attr(feature = "openapi", schema(value_type = crate::enums::SagaResolution))]
    pub outcome: String,
    /// The operator.
    pub by: String,
    /// What the operator has done or found.
    pub note: String,
}

/// A saga in a list.
#[skip_serializing_none]
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct SagaItem {
    /// Its id.
    #[cfg_attr(feature = "openapi", schema(value_type = String, format = "uuid"))]
    pub id: SagaId,
    /// Its state.
    #[cfg_attr(feature = "openapi", schema(value_type = crate::enums::SagaStatus))]
    pub status: String,
    /// The subject of the token that started it.
    pub owner: String,
    /// The service in whose name it runs.
    #[serde(default)]
    pub sender_service: String,
    /// Its name among the sagas of that service.
    pub key: Option<String>,
    /// The idempotency key that it was started with.
    pub idempotency_key: Option<String>,
    /// The step at which it is, or at which it ended.
    pub step: String,
    /// The participant of that step.
    pub target_service: String,
    /// Why it compensates, or has compensated.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<crate::enums::SagaCause>))]
    pub cause: Option<String>,
    /// Why it is stuck.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<crate::enums::SagaStuckReason>))]
    pub stuck_reason: Option<String>,
    /// When its wait times out, while it waits for a signal.
    pub waiting_until: Option<Timestamp>,
    /// When it started.
    pub created_at: Timestamp,
    /// When it last moved, became stuck, or ended.
    pub updated_at: Timestamp,
    /// When it ended.
    pub ended_at: Option<Timestamp>,
}

/// A page of sagas.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct SagaPage {
    /// The sagas.
    pub items: Vec<SagaItem>,
    /// Where the next page starts; null at the end.
    #[cfg_attr(feature = "openapi", schema(required = true))]
    pub next_cursor: Option<String>,
    /// Present if the search ran out of time before the page was full: it has covered the sagas that started
    /// since this time. It goes on at `next_cursor`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub searched_to: Option<Timestamp>,
}
