//! The requests and responses of consumers: services that pull their messages, or defer a pushed one.

use std::borrow::Cow;
use std::num::NonZeroU32;

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use serde_with::skip_serializing_none;
use uuid::Uuid;

use crate::id::MessageId;
use crate::message::MessageStatus;
use crate::origin::{SagaContext, ScheduleOrigin};
use crate::time::Timestamp;

/// How many messages to receive, and for how long.
#[skip_serializing_none]
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[cfg_attr(feature = "openapi", schema(example = json!({"max": 10, "lease_seconds": 60, "wait_seconds": 0})))]
pub struct ReceiveInput {
    /// Most messages; default 1. A response has at most 16 MiB of content and metadata.
    #[cfg_attr(feature = "openapi", schema(minimum = 1, maximum = 100))]
    pub max: Option<u32>,
    /// How long no other consumer gets them; default 30. `extend` gives more time.
    #[cfg_attr(feature = "openapi", schema(minimum = 1, maximum = 300))]
    pub lease_seconds: Option<u32>,
    /// How long to wait for the first message; default 0.
    #[cfg_attr(feature = "openapi", schema(minimum = 0, maximum = 60))]
    pub wait_seconds: Option<u32>,
}

/// The messages that a consumer has received.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ReceivedBatch<'a> {
    /// Empty if no message became due in time.
    pub messages: Vec<ReceivedMessage<'a>>,
}

/// A message under a lease: the body that a push would send, with the end of the lease.
#[skip_serializing_none]
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ReceivedMessage<'a> {
    /// Its id, the same on every attempt.
    #[cfg_attr(feature = "openapi", schema(value_type = String, format = "uuid"))]
    pub id: MessageId,
    /// Only for the step of a saga, and its end message: drop repeats by this instead of the id. It stays the
    /// same when the saga sends the message again under a new id.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<String>, format = "uuid"))]
    pub idempotency_key: Option<Uuid>,
    /// The service that sent it.
    pub sender_service: Cow<'a, str>,
    /// Your service.
    pub target_service: Cow<'a, str>,
    /// Its type.
    pub message_type: Cow<'a, str>,
    /// Unchanged, as sent.
    #[cfg_attr(feature = "openapi", schema(value_type = Value))]
    pub content: Cow<'a, RawValue>,
    /// Unchanged, as sent; `{}` if there was none.
    #[cfg_attr(feature = "openapi", schema(value_type = Object))]
    pub metadata: Cow<'a, RawValue>,
    /// When the hub accepted it.
    pub created_at: Timestamp,
    /// The number of the attempt, from 1. `nack` and `extend` need it.
    pub attempt: u32,
    /// How often it was snoozed, if it was. Only a snooze changes it.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<u32>, minimum = 1))]
    pub snoozes: Option<NonZeroU32>,
    /// Its ordering key, if it has one.
    pub ordering_key: Option<Cow<'a, str>>,
    /// On whose behalf it is sent.
    pub tenant: Option<Cow<'a, str>>,
    /// The topic, if this is a copy of a publication.
    pub topic: Option<Cow<'a, str>>,
    /// The id of that publication, the same for all subscribers.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<String>, format = "uuid"))]
    pub publication_id: Option<MessageId>,
    /// The step, if a saga has sent it.
    pub saga: Option<SagaContext>,
    /// The run, if a schedule has sent it.
    pub schedule: Option<ScheduleOrigin>,
    /// The trace that it belongs to, as in the header of a push.
    pub traceparent: Option<Cow<'a, str>>,
    /// The state of that trace, as in the header of a push.
    pub tracestate: Option<Cow<'a, str>>,
    /// Without an ack by then, the message is due again.
    pub lease_until: Timestamp,
}

/// The result of the work on a message.
// The client has released it, so it cannot get new fields.
#[derive(Clone, Debug, Default, Serialize)]
pub struct AckInput {
    /// Any JSON of at most 64 KiB, for a sender that waits or has set `keep_reply`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reply: Option<Box<RawValue>>,
}

/// The result of the work on a message.
#[skip_serializing_none]
#[derive(Clone, Copy, Debug, Default, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema), schema(as = AckInput))]
#[cfg_attr(feature = "openapi", schema(example = json!({"attempt": 1, "reply": {"pages": 12}})))]
pub struct AttemptAck<'a> {
    /// The `attempt` of the message as you received it. If a later attempt holds the message, its ordering
    /// key waits for that one.
    // Nodes before 0.4 refuse it.
    #[cfg_attr(feature = "openapi", schema(minimum = 1))]
    pub attempt: Option<u32>,
    /// Any JSON of at most 64 KiB, for a sender that waits or has set `keep_reply`.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<Value>))]
    pub reply: Option<&'a RawValue>,
    /// The work has a result that cannot be sent. The sender gets a reply without `body`, and `reply` may say
    /// why.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub reply_dropped: bool,
}

/// Several messages whose work is done.
// The client has released it, so it cannot get new fields. The API has a type with `attempts`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct AckBatchInput {
    /// Their ids.
    pub ids: Vec<MessageId>,
}

/// Why the work on a message failed, and what should follow.
// The client has released it, so it cannot get new fields. The API has `NackBody`.
#[skip_serializing_none]
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct NackInput {
    /// The `attempt` of the message as you received it.
    pub attempt: u32,
    /// The time until the retry; default: the service's backoff. Not allowed with `reject`.
    pub delay_seconds: Option<u32>,
    /// No retry can succeed: the message becomes the dead letter `rejected`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub reject: bool,
    /// What went wrong. It is shown as the response of the attempt.
    pub reason: Option<String>,
}

/// A delay of a message that uses no retry.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SnoozeInput {
    /// The `attempt` of the message as you received it.
    pub attempt: u32,
    /// The time until the next attempt, from 1 to 43,200.
    pub delay_seconds: u32,
    /// Why the message must wait. It is shown as the response of the attempt.
    pub reason: Option<String>,
}

/// Why the work on a message failed, and what should follow.
#[skip_serializing_none]
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema), schema(as = NackInput))]
#[cfg_attr(feature = "openapi", schema(example = json!({"attempt": 1, "reason": "the printer is out of paper"})))]
pub struct NackBody {
    /// The `attempt` of the message as you received it.
    #[cfg_attr(feature = "openapi", schema(minimum = 1))]
    pub attempt: u32,
    /// The time until the retry; default: the service's backoff. Not allowed with `reject`.
    #[cfg_attr(feature = "openapi", schema(minimum = 0, maximum = 43_200))]
    pub delay_seconds: Option<u32>,
    /// No retry can succeed: the message becomes the dead letter `rejected`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub reject: bool,
    /// The delay uses no retry. Needs `delay_seconds` of at least 1.
    // Nodes before 0.6 refuse it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub snooze: bool,
    /// What went wrong. It is shown as the response of the attempt.
    #[cfg_attr(feature = "openapi", schema(max_length = 1024))]
    pub reason: Option<String>,
}

/// More time for the work on a message.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[cfg_attr(feature = "openapi", schema(example = json!({"attempt": 1, "seconds": 600})))]
pub struct ExtendInput {
    /// The `attempt` of the message as you received it.
    #[cfg_attr(feature = "openapi", schema(minimum = 1))]
    pub attempt: u32,
    /// The lease ends this long from now.
    #[cfg_attr(feature = "openapi", schema(minimum = 1, maximum = 43_200))]
    pub seconds: u32,
}

/// A message after an ack, a nack or an extension of its lease.
// The client has released it, so it cannot get new fields. The API has a type with those about sagas.
#[skip_serializing_none]
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaseView {
    /// Its id.
    pub id: MessageId,
    /// `delivered` after an ack, `retrying` or `dead_letter` after a nack, `delivering` after an extension.
    pub status: MessageStatus,
    /// When the retry is due.
    pub retry_at: Option<Timestamp>,
    /// When the lease ends.
    pub lease_until: Option<Timestamp>,
}

/// The largest `delivery.timeout_ms`. Longer work must be pulled or deferred.
pub const MAX_ATTEMPT_TIMEOUT_MS: u32 = 300_000;

/// What helps if a target needs longer for a message than its `delivery.timeout_ms`.
#[must_use]
pub fn timeout_advice() -> String {
    format!(
        "each retry starts the work again, so raise `delivery.timeout_ms` (at most {} s), or let the service pull its messages or \
         answer 202 with `Hub-Defer`",
        MAX_ATTEMPT_TIMEOUT_MS / 1_000
    )
}
