//! Request bodies from operators, as the OpenAPI document describes them.

use serde::Serialize;
use utoipa::ToSchema;

/// Which node to drain.
#[derive(Clone, Debug, Default, Serialize, ToSchema)]
#[schema(example = json!({"node_id": 2}))]
pub struct DrainInput {
    /// The node; default: the one that gets the request.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node_id: Option<u64>,
}

/// Which leadership to hand over.
#[derive(Clone, Debug, Serialize, ToSchema)]
#[schema(example = json!({"group": "control"}))]
pub struct TransferInput {
    /// `control` or `messages`.
    pub group: String,
    /// The new leader; default: the best other voter.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub to: Option<u64>,
}
