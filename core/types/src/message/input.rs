//! The requests that send messages. The hub parses into these types, and the OpenAPI document describes them:
//! the doc comments are that description.
//!
//! A value may be invalid, so that the hub can report all mistakes of a request at once. That is why required
//! fields are `Option`s too, and every number is an `i64`. `content` and `metadata` hold JSON text.
//!
//! Do not reorder the fields. A request that is repeated with its idempotency key must have the same bytes,
//! whichever version serializes it.

use std::sync::Arc;

use serde::{Deserialize, Serialize, Serializer};
use serde_json::value::RawValue;
use serde_with::skip_serializing_none;

use crate::time::Timestamp;

/// What the headers say for a single message, for one message of a batch. Each field defaults to the
/// request's header. A repeat may have another trace and correlation id; invalid ones are ignored.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct MessageContext {
    /// The idempotency key, unless the message brings its own.
    #[cfg_attr(feature = "openapi", schema(min_length = 1, max_length = 255))]
    pub idempotency_key: Option<String>,
    /// The sender's trace (W3C).
    pub traceparent: Option<String>,
    /// The state of that trace.
    pub tracestate: Option<String>,
    /// Becomes `metadata.correlation_id`, unless the message brings its own.
    pub correlation_id: Option<String>,
    /// When the sender wrote a message that it has held since, as in an outbox. `delay_seconds` and
    /// `ttl_seconds` count from then. A time in the future means now, and a repeat may have another.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub written_at: Option<Timestamp>,
}

/// A message to send.
#[skip_serializing_none]
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[cfg_attr(feature = "openapi", schema(example = json!({
    "target_service": "demo",
    "message_type": "greeting",
    "content": {"text": "hello"}
})))]
pub struct MessageInput {
    /// Sending service: the token's own, which is also the default.
    #[cfg_attr(
        feature = "openapi",
        schema(min_length = 1, max_length = 100, pattern = "^[a-z0-9][a-z0-9._-]*$")
    )]
    pub sender_service: Option<String>,
    /// Target service. Required, unless there is a `topic`.
    #[cfg_attr(
        feature = "openapi",
        schema(min_length = 1, max_length = 100, pattern = "^[a-z0-9][a-z0-9._-]*$")
    )]
    pub target_service: Option<String>,
    /// Type of the message.
    #[cfg_attr(feature = "openapi", schema(required = true, value_type = String, min_length = 1, max_length = 100))]
    pub message_type: Option<String>,
    /// Any JSON; stored and delivered as is. By default at most 1 MiB, nested at most 128 levels deep.
    #[serde(serialize_with = "serialize_json_text")]
    #[cfg_attr(feature = "openapi", schema(required = true, value_type = serde_json::Value))]
    pub content: Option<Arc<str>>,
    /// At most 64 entries and 16 KiB. Lists can filter by `correlation_id`, and subscriptions by any entry.
    #[serde(serialize_with = "serialize_json_text")]
    #[cfg_attr(feature = "openapi", schema(value_type = Option<Object>))]
    pub metadata: Option<Arc<str>>,
    /// Messages with higher priority go first within a target; default 4.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<u8>, minimum = 0, maximum = 9))]
    pub priority: Option<i64>,
    /// The same as `deliver_at`, in seconds from now.
    #[cfg_attr(feature = "openapi", schema(minimum = 0, maximum = 31_536_000))]
    pub delay_seconds: Option<i64>,
    /// No delivery attempt starts before this time; at most a year ahead.
    #[cfg_attr(feature = "openapi", schema(format = DateTime))]
    pub deliver_at: Option<String>,
    /// The same as `expires_at`, in seconds from now.
    #[cfg_attr(feature = "openapi", schema(minimum = 1, maximum = 315_360_000))]
    pub ttl_seconds: Option<i64>,
    /// No delivery attempt starts after this time.
    #[cfg_attr(feature = "openapi", schema(format = DateTime))]
    pub expires_at: Option<String>,
    /// Retries after the first attempt; default: the service's setting, or else the hub's.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<u8>, minimum = 0, maximum = 100))]
    pub max_retries: Option<i64>,
    /// This message's own idempotency key; default: the one in the header.
    #[cfg_attr(feature = "openapi", schema(min_length = 1, max_length = 255))]
    pub idempotency_key: Option<String>,
    /// The message is delivered only if this transaction commits. Not allowed in calls under `/transactions`,
    /// which already name the transaction.
    #[cfg_attr(feature = "openapi", schema(format = "uuid"))]
    pub transaction_id: Option<String>,
    /// Where to ask the sender for its decision. Required with `?hold=true`, and allowed only there.
    pub check: Option<CheckInput>,
    /// How long to wait for the sender's decision before asking for it; default 60.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<u32>, minimum = 1, maximum = 86_400))]
    pub check_after_seconds: Option<i64>,
    /// The topic to publish to, instead of a `target_service`. Each subscriber gets a copy.
    #[cfg_attr(
        feature = "openapi",
        schema(min_length = 1, max_length = 100, pattern = "^[a-z0-9][a-z0-9._-]*$")
    )]
    pub topic: Option<String>,
    /// Messages with the same target and key are delivered one at a time, in the order of their acceptance.
    /// Not allowed with `deliver_at` or `delay_seconds`.
    #[cfg_attr(feature = "openapi", schema(min_length = 1, max_length = 128))]
    pub ordering_key: Option<String>,
    /// Keep the target's response, up to 64 KiB of text, as the message's `reply`. Not allowed with a topic.
    pub keep_reply: Option<bool>,
    /// On whose behalf it is sent, such as a customer. A tenant with few waiting messages goes before one
    /// with many. A repeat with the same idempotency key may have another.
    #[cfg_attr(feature = "openapi", schema(min_length = 1, max_length = 128))]
    pub tenant: Option<String>,
}

/// Where to ask a sender whether to deliver a message that it holds back.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[cfg_attr(feature = "openapi", schema(example = json!({"path": "/outbox/check"})))]
pub struct CheckInput {
    /// Appended to the sender's URL.
    #[cfg_attr(feature = "openapi", schema(min_length = 1, max_length = 1024, pattern = "^/"))]
    pub path: String,
}

/// Several messages to send.
#[derive(Clone, Debug, Default, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[cfg_attr(feature = "openapi", schema(example = json!({
    "messages": [{"target_service": "demo", "message_type": "greeting", "content": {"text": "hello"}}]
})))]
pub struct BatchInput {
    /// The messages; by default at most 1,000 and 16 MiB.
    #[cfg_attr(feature = "openapi", schema(max_items = 1000))]
    pub messages: Vec<MessageInput>,
    /// One for each message, in the same order. With them, the answer is 200 even if messages are refused,
    /// unless the batch is atomic.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(max_items = 1000))]
    pub contexts: Option<Vec<MessageContext>>,
}

/// Writes JSON text as it is, not as a string.
fn serialize_json_text<S: Serializer>(text: &Option<Arc<str>>, serializer: S) -> Result<S::Ok, S::Error> {
    let value = text.as_deref().map(serde_json::from_str::<&RawValue>).transpose();
    value.map_err(serde::ser::Error::custom)?.serialize(serializer)
}
