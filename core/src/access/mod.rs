//! Who may do what: callers and their scopes, the access rules of services and topics, and revoked tokens.

mod actor;
mod grant;
mod principal;
mod revocation;
mod rule;
mod values;

pub use actor::Actor;
pub use grant::{Grant, ISSUER_SEPARATOR, Identity, check_managed_pattern};
pub use hub_types::access::{AccessMode, AccessRule, AllowedSender, Denial, ENLIST_TYPE, RuleValues};
pub use principal::{Principal, Scope, TokenInfo};
pub use revocation::{Revocation, RevocationKey, Revocations};
pub use rule::{AccessRules, check_rule};
pub use values::RuleField;
