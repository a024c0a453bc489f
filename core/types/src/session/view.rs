//! The caller and its rights.

use serde::{Deserialize, Serialize};
use serde_json::Value;
use serde_with::skip_serializing_none;

use crate::id::ServiceName;

/// Who calls, and what they may do.
#[skip_serializing_none]
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct SessionView {
    /// The subject that owns the caller's idempotency keys, transactions and sagas.
    pub subject: String,
    /// For a token of a named issuer: that name, `#` and the `sub`. A revocation takes it as a subject.
    pub identity: Option<String>,
    /// The person's address or name, if that token has one.
    pub name: Option<String>,
    /// The groups in that token. The session of a person with many groups has only those with a grant.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub groups: Vec<String>,
    /// The grants that its rights come from.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub grants: Vec<GrantView>,
    /// Patterns of the services and topics that the caller manages.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub manages: Vec<String>,
    /// The service that the caller speaks for; absent if the subject names none.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<String>))]
    pub service: Option<ServiceName>,
    /// The token's `jti`, by which it can be revoked.
    pub token_id: Option<String>,
    /// The token's scopes.
    pub scopes: Vec<String>,
    /// Whether calls need a token. If they do not, everybody may do everything.
    pub needs_token: bool,
    /// Why no grant applies to a token of a named issuer.
    pub no_grant_reason: Option<String>,
    /// All claims of a token from an identity provider. A session has none.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<Object>))]
    pub claims: Option<Value>,
}

/// An entry of the setting `auth.grants`.
#[skip_serializing_none]
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct GrantView {
    /// The name of the issuer.
    pub issuer: String,
    /// The `sub` that it is for.
    pub subject: Option<String>,
    /// The group that it is for.
    pub group: Option<String>,
    /// The service that it lets the caller speak for.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<String>))]
    pub service: Option<ServiceName>,
    /// The scopes that it gives.
    pub scopes: Vec<String>,
    /// What it lets the caller manage.
    pub manages: Vec<String>,
}
