//! The requests that operate the cluster.

use serde::Serialize;

use crate::enums::Group;

/// Which node to drain.
#[derive(Clone, Debug, Default, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[cfg_attr(feature = "openapi", schema(example = json!({"node_id": 2})))]
pub struct DrainInput {
    /// The node; default: the one that gets the request.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node_id: Option<u64>,
}

/// Which leadership to hand over.
#[derive(Clone, Debug, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[cfg_attr(feature = "openapi", schema(example = json!({"group": "control"})))]
pub struct TransferInput {
    /// `control` or `messages`.
    pub group: Group,
    /// The new leader; default: the best other voter.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub to: Option<u64>,
}
