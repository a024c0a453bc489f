//! The audit log as the API shows it.

use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;
use uuid::Uuid;

use crate::time::Timestamp;

/// One action by an operator.
#[skip_serializing_none]
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct AuditView {
    /// Its id.
    #[cfg_attr(feature = "openapi", schema(value_type = String, format = "uuid"))]
    pub id: Uuid,
    /// When it happened.
    pub at: Timestamp,
    /// Who: the subject of the token. For a named issuer: `ISSUER#SUB`, and the person's address or name.
    pub actor: String,
    /// The part of `actor` that never changes: the subject, or `ISSUER#SUB`.
    #[serde(default)]
    pub actor_id: String,
    /// The address or name in `actor`, if it has one.
    pub actor_name: Option<String>,
    /// The action.
    #[cfg_attr(feature = "openapi", schema(example = "breaker.force_open"))]
    pub action: String,
    /// The affected service, message or node.
    #[cfg_attr(feature = "openapi", schema(example = "inventory"))]
    pub target: String,
    /// Why, in the operator's words. For `access.rule`, `erasure.end`, `job.start` and `job.end`: the rule,
    /// the filter or the counts.
    pub reason: Option<String>,
}

/// Operator actions, newest first.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct AuditPage {
    /// The actions.
    pub items: Vec<AuditView>,
    /// Where the next page starts; null at the end.
    #[cfg_attr(feature = "openapi", schema(required = true))]
    pub next_cursor: Option<String>,
}
