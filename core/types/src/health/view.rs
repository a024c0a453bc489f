//! The health of one node.
//!
//! `health` and `doctor` read this from nodes of the last release, so a new field needs a default.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::cluster::CheckView;

/// Health of a node.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[cfg_attr(feature = "openapi", schema(as = Health))]
pub struct HealthReport {
    /// `ok`, `degraded` or `failing`: the worst of the checks.
    #[cfg_attr(feature = "openapi", schema(value_type = crate::cluster::CheckStatus))]
    pub status: String,
    /// The node.
    pub node_id: u64,
    /// Its software version.
    pub version: String,
    /// The leaders, as far as the node knows.
    pub leaders: Leaders,
    /// Each check by its name.
    pub checks: BTreeMap<String, CheckView>,
}

/// The leaders of the groups; null if unknown.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Leaders {
    /// Of `control`.
    #[cfg_attr(feature = "openapi", schema(required = true))]
    pub control: Option<u64>,
    /// Of `messages`; absent if a database stores the messages.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "serde_with::rust::double_option")]
    #[cfg_attr(feature = "openapi", schema(value_type = Option<u64>, required = false))]
    pub messages: Option<Option<u64>>,
}
