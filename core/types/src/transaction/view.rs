//! Transactions as the API shows them.

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use serde_with::skip_serializing_none;
use uuid::Uuid;

use crate::id::{BranchId, MessageId, ServiceName};
use crate::message::{AcceptedView, WaitingFor};
use crate::time::Timestamp;

/// A transaction that was begun.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct BegunView {
    /// Its id.
    #[cfg_attr(feature = "openapi", schema(value_type = String, format = "uuid"))]
    pub id: Uuid,
    /// Its current state.
    #[cfg_attr(feature = "openapi", schema(value_type = crate::enums::TransactionStatus))]
    pub status: String,
    /// Rises when participants or messages join; also sent as `ETag`.
    pub version: u64,
    /// The term of its last change.
    pub epoch: u64,
    /// When it times out and is rolled back; null once it is decided.
    #[cfg_attr(feature = "openapi", schema(required = true))]
    pub expires_at: Option<Timestamp>,
    /// Messages that are delivered only if it commits.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(feature = "openapi", schema(value_type = Vec<String>))]
    pub messages: Vec<MessageId>,
}

/// Messages that joined a transaction.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct AttachedView {
    /// The transaction.
    #[cfg_attr(feature = "openapi", schema(value_type = String, format = "uuid"))]
    pub id: Uuid,
    /// Its version now.
    pub version: u64,
    /// The messages, in the order of the request.
    pub messages: Vec<AcceptedView>,
}

/// All participants voted yes.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct PreparedView {
    /// The transaction.
    #[cfg_attr(feature = "openapi", schema(value_type = String, format = "uuid"))]
    pub id: Uuid,
    /// Always true: if the transaction cannot commit, the answer is a problem.
    pub prepared: bool,
    /// Its current state.
    #[cfg_attr(feature = "openapi", schema(value_type = crate::enums::TransactionStatus))]
    pub status: String,
    /// Commit before this time, or the transaction is rolled back; null if it is already committed.
    #[cfg_attr(feature = "openapi", schema(required = true))]
    pub expires_at: Option<Timestamp>,
}

/// How a transaction was decided.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct DecidedView {
    /// The transaction.
    #[cfg_attr(feature = "openapi", schema(value_type = String, format = "uuid"))]
    pub id: Uuid,
    /// `committed` or `aborted`, which is final.
    #[cfg_attr(feature = "openapi", schema(value_type = crate::enums::TransactionOutcome))]
    pub outcome: String,
    /// Whether participants and messages have followed the decision.
    #[cfg_attr(feature = "openapi", schema(value_type = crate::enums::Phase2))]
    pub phase2: String,
    /// Its current state.
    #[cfg_attr(feature = "openapi", schema(value_type = crate::enums::TransactionStatus))]
    pub status: String,
    /// Participants that did not follow the decision: settle the part of each by hand, then resolve it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub not_followed: Vec<SplitView>,
    /// True if it is committed, but the database has lost one of its messages in a failover.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub message_lost: bool,
}

/// A participant that did not follow the decision.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct SplitView {
    /// Its branch.
    #[cfg_attr(feature = "openapi", schema(value_type = String))]
    pub branch: BranchId,
    /// The service.
    #[cfg_attr(feature = "openapi", schema(value_type = String))]
    pub service: ServiceName,
    /// `heuristic`: it had decided otherwise on its own. `stuck`: its answers make no sense.
    #[cfg_attr(feature = "openapi", schema(value_type = crate::enums::BranchState))]
    pub state: String,
    /// In its words, or the class of its answer.
    #[cfg_attr(feature = "openapi", schema(example = "it had rolled back"))]
    pub note: String,
}

/// The outcome, for a participant that asks for it.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct OutcomeView {
    /// The transaction.
    #[cfg_attr(feature = "openapi", schema(value_type = String, format = "uuid"))]
    pub id: Uuid,
    /// `committed` or `aborted`, which is final; null while there is no decision: wait, and ask again.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<crate::enums::TransactionOutcome>, required = true))]
    pub outcome: Option<String>,
    /// Its current state.
    #[cfg_attr(feature = "openapi", schema(value_type = crate::enums::TransactionStatus))]
    pub status: String,
    /// When it was decided.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub decided_at: Option<Timestamp>,
    /// Log entry of the decision; also sent to participants as `Hub-Tx-Decision-Index`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub decision_index: Option<u64>,
}

/// A transaction, with its history.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct TransactionView {
    /// Its id.
    #[cfg_attr(feature = "openapi", schema(value_type = String, format = "uuid"))]
    pub id: Uuid,
    /// The caller that began it: a token's subject.
    pub owner: String,
    /// Its current state.
    #[cfg_attr(feature = "openapi", schema(value_type = crate::enums::TransactionStatus))]
    pub status: String,
    /// `committed` or `aborted`, which is final; null while there is no decision.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<crate::enums::TransactionOutcome>, required = true))]
    pub outcome: Option<String>,
    /// Rises when participants or messages join; also sent as `ETag`.
    pub version: u64,
    /// The term of its last change.
    pub epoch: u64,
    /// How long it may stay active, in seconds, after its start or last renewal.
    pub timeout_seconds: u32,
    /// When it times out and is rolled back; null once it is decided.
    #[cfg_attr(feature = "openapi", schema(required = true))]
    pub expires_at: Option<Timestamp>,
    /// Unchanged, as sent.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(value_type = Option<Object>))]
    pub metadata: Option<Box<RawValue>>,
    /// The participants, in the order in which they joined.
    pub participants: Vec<BranchView>,
    /// Messages that are delivered only if it commits.
    #[cfg_attr(feature = "openapi", schema(value_type = Vec<String>))]
    pub messages: Vec<MessageId>,
    /// The history, oldest first.
    pub timeline: Vec<StepView>,
}

/// A participant's branch.
#[skip_serializing_none]
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct BranchView {
    /// Unique within the transaction.
    #[cfg_attr(feature = "openapi", schema(value_type = String))]
    pub id: BranchId,
    /// The service.
    #[cfg_attr(feature = "openapi", schema(value_type = String))]
    pub service: ServiceName,
    /// Overrides the path that the service registered.
    pub path: Option<String>,
    /// Timeout of one call, in milliseconds.
    pub timeout_ms: Option<u32>,
    /// Whether it only reads. It then gets no further calls after its vote.
    pub read_only: bool,
    /// Metadata for it alone, as sent.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<Object>))]
    pub metadata: Option<Box<RawValue>>,
    /// `prepared`, `read_only` or `no`; null until the cluster has recorded the vote.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<crate::enums::Vote>, required = true))]
    #[serialize_always]
    pub vote: Option<String>,
    /// Whether it has followed the decision: `open`, `done`, `stuck` (its answers make no sense; the hub
    /// keeps calling it, slowly), `heuristic` (it decided on its own, against the decision) or `resolved` (by
    /// hand).
    #[cfg_attr(feature = "openapi", schema(value_type = crate::enums::BranchState))]
    pub state: String,
    /// Why it voted no, is stuck, or ended against the decision.
    pub note: Option<String>,
    /// The operator who resolved it.
    pub resolved_by: Option<String>,
    /// Why it has not followed the decision yet.
    pub waiting_for: Option<WaitingFor>,
}

/// One step of a transaction.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct StepView {
    /// When it happened.
    pub at: Timestamp,
    /// The state after this step.
    #[cfg_attr(feature = "openapi", schema(value_type = crate::enums::TransactionStatus))]
    pub status: String,
    /// The reason, if this step was the decision.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

/// A transaction in a list.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct TransactionItem {
    /// Its id.
    #[cfg_attr(feature = "openapi", schema(value_type = String, format = "uuid"))]
    pub id: Uuid,
    /// The caller that began it: a token's subject.
    pub owner: String,
    /// Its current state.
    #[cfg_attr(feature = "openapi", schema(value_type = crate::enums::TransactionStatus))]
    pub status: String,
    /// `committed` or `aborted`, which is final; null while there is no decision.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<crate::enums::TransactionOutcome>, required = true))]
    pub outcome: Option<String>,
    /// When it began.
    pub created_at: Timestamp,
    /// When it times out and is rolled back; null once it is decided.
    #[cfg_attr(feature = "openapi", schema(required = true))]
    pub expires_at: Option<Timestamp>,
    /// The services that take part, in the order in which they joined.
    #[cfg_attr(feature = "openapi", schema(value_type = Vec<String>))]
    pub participants: Vec<ServiceName>,
    /// The branches that did not follow the decision: settle each by hand, then resolve it.
    #[cfg_attr(feature = "openapi", schema(value_type = Vec<String>))]
    pub stuck: Vec<BranchId>,
    /// How many messages belong to it.
    pub messages: usize,
}

/// A page of transactions, oldest first.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct TransactionPage {
    /// The transactions.
    pub items: Vec<TransactionItem>,
    /// Where the next page starts; null at the end.
    #[cfg_attr(feature = "openapi", schema(required = true))]
    pub next_cursor: Option<String>,
    /// Present while all transactions are paused.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pause: Option<PauseView>,
}

/// Who paused all transactions, and since when.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct PauseView {
    /// The operator, or the command that recovered the cluster.
    pub by: String,
    /// Since when.
    pub since: Timestamp,
}

/// Whether transactions are paused.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct PausedView {
    /// While true, participants are not called, and no transaction times out.
    pub paused: bool,
}
