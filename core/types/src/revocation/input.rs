//! The request that revokes tokens.

use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;

/// What to revoke: exactly one of the two.
#[skip_serializing_none]
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
#[cfg_attr(feature = "openapi", schema(example = json!({"subject": "leaked-service"})))]
pub struct RevocationInput {
    /// The `jti` of one token.
    #[cfg_attr(feature = "openapi", schema(min_length = 1, max_length = 255))]
    pub token_id: Option<String>,
    /// All tokens issued until now that have this `sub`, or speak for this service; and all of those without
    /// `iat`. For a named issuer: the person's address or name, `ISSUER#SUB`, or the audit log's `actor`.
    #[cfg_attr(feature = "openapi", schema(min_length = 1, max_length = 255))]
    pub subject: Option<String>,
}
