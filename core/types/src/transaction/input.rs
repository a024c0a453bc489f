//! The requests that begin and join a transaction, and the one that resolves a branch by hand.

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use serde_with::skip_serializing_none;

use crate::id::{BranchId, ServiceName};

/// A transaction to begin. Participants and messages may also join later.
#[skip_serializing_none]
#[derive(Clone, Debug, Default, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[cfg_attr(feature = "openapi", schema(example = json!({
    "participants": [{"service": "demo", "timeout_ms": 2000}],
    "timeout_seconds": 30
})))]
pub struct TransactionInput {
    /// The participants; at most 100.
    #[cfg_attr(feature = "openapi", schema(value_type = Vec<ParticipantOrNameInput>, required = false, max_items = 100))]
    pub participants: Vec<ParticipantInput>,
    /// Messages that travel only if it commits, as for `POST /messages`; at most 1,000. The whole request has
    /// at most 4 MiB.
    #[cfg_attr(feature = "openapi", schema(value_type = Vec<crate::message::MessageInput>, required = false, max_items = 1000))]
    pub messages: Vec<Box<RawValue>>,
    /// All participants are told it; at most 4 KiB.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<Object>))]
    pub metadata: Option<Box<RawValue>>,
    /// How long the transaction may stay active before it is rolled back; default `TRANSACTION_TIMEOUT` (60).
    #[cfg_attr(feature = "openapi", schema(minimum = 1, maximum = 86_400))]
    pub timeout_seconds: Option<u32>,
}

/// A participant, or only the name of its service.
#[derive(Clone, Debug, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(untagged)]
#[cfg_attr(feature = "openapi", schema(example = json!({"service": "demo"})))]
pub enum ParticipantOrNameInput {
    /// A participant, and how to call it.
    Participant(ParticipantInput),
    /// The same as `{"service": NAME}`.
    #[cfg_attr(feature = "openapi", schema(value_type = String))]
    Name(ServiceName),
}

/// A participant, and how to call it.
#[skip_serializing_none]
#[derive(Clone, Debug, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[cfg_attr(feature = "openapi", schema(example = json!({"service": "demo"})))]
pub struct ParticipantInput {
    /// Id of its branch, unique within the transaction; default: the service's name.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<String>, min_length = 1, max_length = 100, pattern = "^[a-z0-9][a-z0-9._-]*$"))]
    pub id: Option<BranchId>,
    /// A registered service. It may move or restart during the transaction.
    #[cfg_attr(feature = "openapi", schema(value_type = String, min_length = 1, max_length = 100, pattern = "^[a-z0-9][a-z0-9._-]*$"))]
    pub service: ServiceName,
    /// Overrides the path that the service registered.
    #[cfg_attr(feature = "openapi", schema(min_length = 1, max_length = 1024, pattern = "^/"))]
    pub path: Option<String>,
    /// Timeout of one call, in milliseconds.
    #[cfg_attr(feature = "openapi", schema(minimum = 100, maximum = 60_000))]
    pub timeout_ms: Option<u32>,
    /// Whether it only reads. It then gets no further calls after its vote; default false.
    pub read_only: Option<bool>,
    /// Only this participant is told it, as `own_metadata`; at most 16 KiB.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<Object>))]
    pub metadata: Option<Box<RawValue>>,
}

impl ParticipantInput {
    /// A participant that is called as its service has registered.
    #[must_use]
    pub const fn new(service: ServiceName) -> Self {
        Self { id: None, service, path: None, timeout_ms: None, read_only: None, metadata: None }
    }

    /// The id of its branch.
    #[must_use]
    pub fn branch(&self) -> BranchId {
        self.id.clone().unwrap_or_else(|| BranchId::from(&self.service))
    }
}

/// Participants that join a transaction.
#[derive(Clone, Debug, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[cfg_attr(feature = "openapi", schema(example = json!({"participants": [{"service": "demo"}]})))]
pub struct EnlistInput {
    /// The participants; at most 100 take part in one transaction.
    #[cfg_attr(feature = "openapi", schema(value_type = Vec<ParticipantOrNameInput>, min_items = 1, max_items = 100))]
    pub participants: Vec<ParticipantInput>,
}

/// Messages that join a transaction.
#[derive(Clone, Debug, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[cfg_attr(feature = "openapi", schema(example = json!({"messages": [{"target_service": "demo", "message_type": "greeting", "content": {"text": "hello"}}]})))]
pub struct AttachInput {
    /// As for `POST /messages`; at most 1,000 belong to one transaction. The whole request has at most 4 MiB.
    #[cfg_attr(feature = "openapi", schema(value_type = Vec<crate::message::MessageInput>, min_items = 1, max_items = 1000))]
    pub messages: Vec<Box<RawValue>>,
}

/// More time for a transaction.
#[skip_serializing_none]
#[derive(Clone, Copy, Debug, Default, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[cfg_attr(feature = "openapi", schema(example = json!({"timeout_seconds": 120})))]
pub struct RenewInput {
    /// The new timeout, from now on; default: the same as before.
    #[cfg_attr(feature = "openapi", schema(minimum = 1, maximum = 86_400))]
    pub timeout_seconds: Option<u32>,
}

/// How a branch was resolved by hand.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[cfg_attr(feature = "openapi", schema(example = json!({"note": "booked the refund in the ledger, ticket 4711"})))]
pub struct ResolveInput {
    /// A note for the audit log, 1 to 200 bytes.
    #[cfg_attr(feature = "openapi", schema(min_length = 1, max_length = 200))]
    pub note: String,
}
