//! The requests of consumers.

use std::num::NonZeroU32;

use serde::Serialize;
use serde_json::value::RawValue;
use serde_with::skip_serializing_none;

use crate::enums::{ResultAction, UnreadablePart};
use crate::id::MessageId;

/// How many messages to receive, and for how long.
#[skip_serializing_none]
#[derive(Clone, Debug, Default, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[cfg_attr(feature = "openapi", schema(example = json!({"max": 10, "lease_seconds": 60, "wait_seconds": 0})))]
pub struct ReceiveInput {
    /// Most messages to start at once; default 1. A response has at most 16 MiB of content and metadata.
    #[cfg_attr(feature = "openapi", schema(minimum = 0, maximum = 1000))]
    pub max: Option<u32>,
    /// Most further messages, which may wait for a moment until a handler is free; default 0. They follow the
    /// first `max`, and the hub gives only such as can afford to lose a retry in your crash.
    #[cfg_attr(feature = "openapi", schema(minimum = 0, maximum = 1000))]
    pub ahead: Option<u32>,
    /// How long no other consumer gets them; default 30. `extend` gives more time.
    #[cfg_attr(feature = "openapi", schema(minimum = 1, maximum = 300))]
    pub lease_seconds: Option<u32>,
    /// How long to wait for the first message; default 0. A call with `results` or `max` 0 never waits.
    #[cfg_attr(feature = "openapi", schema(minimum = 0, maximum = 60))]
    pub wait_seconds: Option<u32>,
    /// What became of earlier messages. The hub stores these first, and then does not wait.
    #[cfg_attr(feature = "openapi", schema(max_items = 1000))]
    pub results: Option<Vec<ResultInput>>,
}

/// An ack, a nack or a release. It has only the fields of its action, which mean what they do in that call.
#[skip_serializing_none]
#[derive(Clone, Debug, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ResultInput {
    /// The message.
    #[cfg_attr(feature = "openapi", schema(value_type = String, format = "uuid"))]
    pub id: MessageId,
    /// The `attempt` of the message as you received it.
    #[cfg_attr(feature = "openapi", schema(minimum = 1))]
    pub attempt: u32,
    /// What to do with it.
    pub action: ResultAction,
    /// For an ack: any JSON of at most 64 KiB.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<Value>))]
    pub reply: Option<Box<RawValue>>,
    /// For an ack: the work has a result that cannot be sent.
    pub reply_dropped: Option<bool>,
    /// For a nack: the time until the retry.
    #[cfg_attr(feature = "openapi", schema(minimum = 0, maximum = 43_200))]
    pub delay_seconds: Option<u32>,
    /// For a nack: no retry can succeed.
    pub reject: Option<bool>,
    /// For a nack: the delay uses no retry.
    pub snooze: Option<bool>,
    /// For a nack: what went wrong.
    #[cfg_attr(feature = "openapi", schema(max_length = 1024))]
    pub reason: Option<String>,
    /// For a nack: what the header `Hub-Unreadable` says.
    pub unreadable: Option<UnreadablePart>,
}

impl ResultInput {
    /// A result without the optional fields.
    #[must_use]
    pub const fn new(id: MessageId, attempt: u32, action: ResultAction) -> Self {
        Self {
            id,
            attempt,
            action,
            reply: None,
            reply_dropped: None,
            delay_seconds: None,
            reject: None,
            snooze: None,
            reason: None,
            unreadable: None,
        }
    }
}

/// The result of the work on a message.
#[skip_serializing_none]
#[derive(Clone, Copy, Debug, Default, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[cfg_attr(feature = "openapi", schema(example = json!({"attempt": 1, "reply": {"pages": 12}})))]
pub struct AckInput<'a> {
    /// The `attempt` of the message as you received it. If a later attempt holds the message, its ordering
    /// key waits for that one.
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
#[skip_serializing_none]
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[cfg_attr(feature = "openapi", schema(example = json!({"ids": ["019ab0c4-7d1e-7a3b-8f52-2b1f6f0c9f10"], "attempts": [1]})))]
pub struct AckBatchInput {
    /// Their ids.
    #[cfg_attr(feature = "openapi", schema(value_type = Vec<String>, max_items = 1000))]
    pub ids: Vec<MessageId>,
    /// The `attempt` of each, in the same order.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<Vec<u32>>, max_items = 1000))]
    pub attempts: Option<Vec<NonZeroU32>>,
}

/// Why the work on a message failed, and what should follow.
#[skip_serializing_none]
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[cfg_attr(feature = "openapi", schema(example = json!({"attempt": 1, "reason": "the printer is out of paper"})))]
pub struct NackInput {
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
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub snooze: bool,
    /// What went wrong. It is shown as the response of the attempt.
    #[cfg_attr(feature = "openapi", schema(max_length = 1024))]
    pub reason: Option<String>,
}

/// A lease under which no work was begun.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[cfg_attr(feature = "openapi", schema(example = json!({"attempt": 1})))]
pub struct ReleaseInput {
    /// The `attempt` of the message as you received it.
    #[cfg_attr(feature = "openapi", schema(minimum = 1))]
    pub attempt: u32,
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
