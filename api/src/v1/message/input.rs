//! Request bodies from clients, as the OpenAPI document describes them. `hub_core::message::Draft` parses the fields; these
//! types are for the document and for clients written in Rust.

use serde::Serialize;
use serde_json::Value;
use utoipa::ToSchema;

/// A message to send.
#[derive(Clone, Debug, Default, Serialize, ToSchema)]
#[schema(example = json!({
    "target_service": "demo",
    "message_type": "greeting",
    "content": {"text": "hello"}
}))]
pub struct MessageInput {
    /// Sending service: the token's own, which is also the default.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(min_length = 1, max_length = 100, pattern = "^[a-z0-9][a-z0-9._-]*$")]
    pub sender_service: Option<String>,
    /// Target service.
    #[schema(min_length = 1, max_length = 100, pattern = "^[a-z0-9][a-z0-9._-]*$")]
    pub target_service: String,
    /// Type of the message.
    #[schema(min_length = 1, max_length = 100)]
    pub message_type: String,
    /// Any JSON; stored and delivered as is. By default at most 1 MiB, nested at most 128 levels deep.
    #[schema(value_type = Value)]
    pub content: Value,
    /// At most 64 entries and 16 KiB. The hub understands `correlation_id` and `reply_to`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<Object>)]
    pub metadata: Option<Value>,
    /// Messages with higher priority go first within a target; default 4.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(minimum = 0, maximum = 9)]
    pub priority: Option<u8>,
    /// No delivery attempt starts before this time; at most a year ahead.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(format = DateTime)]
    pub deliver_at: Option<String>,
    /// The same as `deliver_at`, in seconds from now.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(minimum = 0, maximum = 31_536_000)]
    pub delay_seconds: Option<u64>,
    /// No delivery attempt starts after this time.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(format = DateTime)]
    pub expires_at: Option<String>,
    /// The same as `expires_at`, in seconds from now.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(minimum = 1, maximum = 315_360_000)]
    pub ttl_seconds: Option<u64>,
    /// Retries after the first attempt; default: the service's setting, or else the hub's.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(minimum = 0, maximum = 100)]
    pub max_retries: Option<u8>,
    /// This message's own idempotency key; default: the one in the header.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(min_length = 1, max_length = 255)]
    pub idempotency_key: Option<String>,
    /// The message is delivered only if this transaction commits. Not allowed in calls under `/transactions`, which already
    /// name the transaction.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(format = "uuid")]
    pub transaction_id: Option<String>,
    /// Where to ask the sender for its decision. Required with `?hold=true`, and allowed only there.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub check: Option<CheckInput>,
    /// How long to wait for the sender's decision before asking for it; default 60.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(minimum = 1, maximum = 86_400)]
    pub check_after_seconds: Option<u32>,
}

/// Where to ask a sender whether to deliver a message that it holds back.
#[derive(Clone, Debug, Default, Serialize, ToSchema)]
#[schema(example = json!({"path": "/outbox/check"}))]
pub struct CheckInput {
    /// Appended to the sender's URL.
    #[schema(min_length = 1, max_length = 1024, pattern = "^/")]
    pub path: String,
}

/// Several messages to send.
#[derive(Clone, Debug, Default, Serialize, ToSchema)]
#[schema(example = json!({
    "messages": [{"target_service": "demo", "message_type": "greeting", "content": {"text": "hello"}}]
}))]
pub struct BatchInput {
    /// The messages; by default at most 1,000 and 16 MiB.
    #[schema(max_items = 1000)]
    pub messages: Vec<MessageInput>,
}
