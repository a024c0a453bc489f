//! The requests that operate the cluster, and what an upgrade changes.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::enums::Group;
use crate::id::ServiceName;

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

/// A subscription whose service has an enforced rule for senders, while its topic has none.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct RestrictedSubscription {
    /// The topic.
    #[cfg_attr(feature = "openapi", schema(value_type = String))]
    pub topic: ServiceName,
    /// The subscriber.
    #[cfg_attr(feature = "openapi", schema(value_type = String))]
    pub service: ServiceName,
}

impl fmt::Display for RestrictedSubscription {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} subscribes to {}", self.service, self.topic)
    }
}
