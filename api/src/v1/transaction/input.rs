//! The bodies of requests about transactions, as `parse` reads them. Messages stay JSON text until they are
//! admitted.

use std::sync::Arc;

use hub_core::id::{BranchId, ServiceName};
use hub_core::message::MessageInput;
use hub_core::transaction::Participant;
use serde::Serialize;
use serde_json::value::RawValue;
use utoipa::ToSchema;

/// Participants, each with its index in the body.
pub(super) type IndexedParticipants = Vec<(usize, Participant)>;

/// A transaction to begin. Participants and messages may also join later.
#[derive(ToSchema)]
#[schema(example = json!({
    "participants": [{"service": "demo", "timeout_ms": 2000}],
    "timeout_seconds": 30
}))]
pub(super) struct TransactionInput<'a> {
    /// The participants; at most 100.
    #[schema(value_type = Vec<ParticipantOrNameInput>, required = false, max_items = 100)]
    pub(super) participants: IndexedParticipants,
    /// Messages that travel only if it commits, as for `POST /messages`; at most 1,000. The whole request has
    /// at most 4 MiB.
    #[schema(value_type = Vec<MessageInput>, required = false, max_items = 1000)]
    pub(super) messages: Vec<&'a str>,
    /// How long the transaction may stay active before it is rolled back; default `TRANSACTION_TIMEOUT` (60).
    #[schema(minimum = 1, maximum = 86_400)]
    pub(super) timeout_seconds: Option<u32>,
    /// All participants are told it; at most 4 KiB.
    #[schema(value_type = Option<Object>)]
    pub(super) metadata: Option<Box<RawValue>>,
}

/// A participant, or only the name of its service.
#[derive(Serialize, ToSchema)]
#[serde(untagged)]
#[schema(example = json!({"service": "demo"}))]
pub(super) enum ParticipantOrNameInput {
    /// A participant, and how to call it.
    Participant(ParticipantInput),
    /// The same as `{"service": NAME}`.
    #[schema(value_type = String)]
    Name(ServiceName),
}

/// A participant, and how to call it.
#[derive(Serialize, ToSchema)]
#[schema(example = json!({"service": "demo"}))]
pub(super) struct ParticipantInput {
    /// Id of its branch, unique within the transaction; default: the service's name.
    #[schema(value_type = Option<String>, min_length = 1, max_length = 100, pattern = "^[a-z0-9][a-z0-9._-]*$")]
    pub(super) id: Option<BranchId>,
    /// A registered service. It may move or restart during the transaction.
    #[schema(value_type = String, min_length = 1, max_length = 100, pattern = "^[a-z0-9][a-z0-9._-]*$")]
    pub(super) service: ServiceName,
    /// Overrides the path that the service registered.
    #[schema(min_length = 1, max_length = 1024, pattern = "^/")]
    pub(super) path: Option<String>,
    /// Timeout of one call, in milliseconds.
    #[schema(minimum = 100, maximum = 60_000)]
    pub(super) timeout_ms: Option<u32>,
    /// Whether it only reads. It then gets no further calls after its vote; default false.
    pub(super) read_only: Option<bool>,
    /// Only this participant is told it, as `own_metadata`; at most 16 KiB.
    #[schema(value_type = Option<Object>)]
    pub(super) metadata: Option<Box<RawValue>>,
}

impl From<ParticipantOrNameInput> for Participant {
    fn from(input: ParticipantOrNameInput) -> Self {
        match input {
            ParticipantOrNameInput::Name(service) => {
                let id = BranchId::from(&service);
                Self { id, service, path: None, timeout_ms: None, read_only: false, metadata: None }
            }
            ParticipantOrNameInput::Participant(input) => Self {
                id: input.id.unwrap_or_else(|| BranchId::from(&input.service)),
                service: input.service,
                path: input.path.map(Arc::from),
                timeout_ms: input.timeout_ms,
                read_only: input.read_only == Some(true),
                metadata: input.metadata.map(|json| json.get().into()),
            },
        }
    }
}

/// Participants that join a transaction.
#[derive(ToSchema)]
#[schema(example = json!({"participants": [{"service": "demo"}]}))]
pub(super) struct EnlistInput {
    /// The participants; at most 100 take part in one transaction.
    #[schema(value_type = Vec<ParticipantOrNameInput>, min_items = 1, max_items = 100)]
    pub(super) participants: IndexedParticipants,
}

/// Messages that join a transaction.
#[derive(ToSchema)]
#[schema(example = json!({"messages": [{"target_service": "demo", "message_type": "greeting", "content": {"text": "hello"}}]}))]
pub(super) struct AttachInput<'a> {
    /// As for `POST /messages`; at most 1,000 belong to one transaction. The whole request has at most 4 MiB.
    #[schema(value_type = Vec<MessageInput>, min_items = 1, max_items = 1000)]
    pub(super) messages: Vec<&'a str>,
}

/// More time for a transaction.
#[derive(ToSchema)]
#[schema(example = json!({"timeout_seconds": 120}))]
pub(super) struct RenewInput {
    /// The new timeout, from now on; default: the same as before.
    #[schema(minimum = 1, maximum = 86_400)]
    pub(super) timeout_seconds: Option<u32>,
}
