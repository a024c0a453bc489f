//! Access rules, and what they have not allowed.

mod input;
mod view;

pub use input::{AccessRule, AllowedSender, RuleValues};
pub use view::{AccessRuleItem, AccessRulePage, Denial, DenialCount};

pub use crate::enums::AccessMode;

/// The message type under which a rule allows a sender to enlist the service in its transactions.
pub const ENLIST_TYPE: &str = "hub.transaction";

/// Begins the name that a manager's pause, breaker setting or job is stored with. Without it, that is an
/// operator's decision.
pub const MANAGER_PREFIX: &str = "manager ";
