//! The requests that operate the cluster.

use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;

use crate::enums::Group;

/// Which node to drain.
#[skip_serializing_none]
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema), schema(example = json!({"node_id": 2})))]
pub struct DrainInput {
    /// The node; default: the one that gets the request.
    pub node_id: Option<u64>,
}

/// Which leadership to hand over.
#[skip_serializing_none]
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema), schema(example = json!({"group": "control"})))]
pub struct TransferInput {
    /// `control` or `messages`.
    pub group: Group,
    /// The new leader; default: the best other voter.
    pub to: Option<u64>,
}
