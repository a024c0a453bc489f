//! A problem as the hub sends it.
//!
//! Every field can be absent when it is read, because a proxy or another program may have responded.

use serde::{Deserialize, Serialize};
use serde_json::Value;
use serde_json::value::RawValue;
use serde_with::skip_serializing_none;
use uuid::Uuid;

use crate::id::{BranchId, SagaId, ServiceName};

/// A problem as it is written.
#[skip_serializing_none]
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Problem {
    /// A URN that ends in the code.
    #[serde(default, rename = "type")]
    #[cfg_attr(feature = "openapi", schema(required = true, example = "urn:message-hub:problem:HUB-1003"))]
    pub kind: String,
    /// The same for every occurrence of the code.
    #[serde(default)]
    #[cfg_attr(feature = "openapi", schema(required = true))]
    pub title: String,
    /// The HTTP status.
    #[serde(default)]
    #[cfg_attr(feature = "openapi", schema(required = true, example = 422))]
    pub status: u16,
    /// What happened this time.
    #[cfg_attr(feature = "openapi", schema(value_type = String, required = true))]
    pub detail: Option<String>,
    /// The path of the request.
    pub instance: Option<String>,
    /// The stable code; `message-hub explain` shows the cause and the solution.
    #[serde(default)]
    #[cfg_attr(feature = "openapi", schema(required = true, example = "HUB-1003"))]
    pub code: String,
    /// What to do about it, the same for every occurrence of the code. The results of a batch leave it out.
    pub cure: Option<String>,
    /// Identifies this request in the log.
    pub trace_id: Option<String>,
    /// Milliseconds after which a retry may succeed; also sent as `Retry-After`.
    pub retry_after_ms: Option<u64>,
    /// The fields that are wrong: at most the first 20.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub errors: Vec<FieldProblem>,
    /// `unknown`: the request may or may not have taken effect. For a transaction: `committed` or `aborted`,
    /// once it is decided.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<crate::enums::RequestOutcome>))]
    pub outcome: Option<String>,
    /// The message that the problem is about.
    pub message_id: Option<String>,
    /// The messages of a batch whose outcome is unknown, in order; null for one that was refused.
    pub message_ids: Option<Vec<Option<String>>>,
    /// The state of the message that did not allow the change.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<crate::enums::MessageStatus>))]
    pub message_status: Option<String>,
    /// The result for each message of a batch.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<Vec<Object>>))]
    pub results: Option<Box<RawValue>>,
    /// The limits that were exceeded, as named in `RateLimit-Policy`.
    #[serde(default, rename = "violated-policies", skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(feature = "openapi", schema(example = json!(["caller"])))]
    pub violated_policies: Vec<String>,
    /// For a saga that is not shown: whether one with this id is open. Until it is not, a participant must
    /// keep its records.
    pub saga_open: Option<bool>,
    /// The saga that holds the key, or that has refused the signal.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<String>, format = "uuid"))]
    pub saga_id: Option<SagaId>,
    /// Its state.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<crate::enums::SagaStatus>))]
    pub saga_status: Option<String>,
    /// Whether the saga that holds the key compensates, or may be about to. The key is then soon free.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub saga_compensating: bool,
    /// Whether the saga that holds the key has the same steps and contents as the request.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub saga_equal: bool,
    /// For a late signal: the service that gets the compensation of the step. Absent if nobody does, or if
    /// the token cannot send as that service.
    pub compensated_by: Option<String>,
    /// Which bound of the target's backlog is reached: `count`, `bytes`, `age` or `scheduled`.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<crate::enums::BacklogBound>))]
    pub bound: Option<String>,
    /// The transaction that the problem is about.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<String>, format = "uuid"))]
    pub transaction_id: Option<Uuid>,
    /// The current state of the transaction.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<crate::enums::TransactionStatus>))]
    pub transaction_status: Option<String>,
    /// False: the transaction should have been prepared or committed, but was rolled back.
    pub prepared: Option<bool>,
    /// The participants' votes, if they are the cause.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub votes: Vec<BranchVote>,
    /// The body that [`Problem::parse`] has read, if it was JSON.
    #[serde(skip)]
    pub raw: Option<Value>,
}

/// One field that is wrong.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct FieldProblem {
    /// JSON pointer (RFC 6901) into the request's body.
    #[serde(default)]
    #[cfg_attr(feature = "openapi", schema(required = true, example = "/target_service"))]
    pub pointer: String,
    /// The code for this field, if it differs from the code of the problem.
    #[serde(default)]
    #[cfg_attr(feature = "openapi", schema(required = true, example = "HUB-1003"))]
    pub code: String,
    /// What is wrong with it.
    #[serde(default)]
    #[cfg_attr(feature = "openapi", schema(required = true, example = "is required"))]
    pub detail: String,
}

/// One participant's vote.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct BranchVote {
    /// Its branch.
    #[cfg_attr(feature = "openapi", schema(value_type = String))]
    pub branch: BranchId,
    /// The service.
    #[cfg_attr(feature = "openapi", schema(value_type = String))]
    pub service: ServiceName,
    /// `prepared`, `read_only` or `no`; null if the cluster does not know.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<crate::enums::Vote>, required = true))]
    pub vote: Option<String>,
    /// Why not: in the participant's words, or why it could not be asked.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}
