//! Access rules and denials as the API shows them.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use super::{AccessRule, ENLIST_TYPE, RuleValues};
use crate::enums::AccessMode;
use crate::id::ServiceName;

/// A rule, and who has set it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct AccessRuleItem {
    /// The service or the topic.
    #[cfg_attr(feature = "openapi", schema(value_type = String))]
    pub name: ServiceName,
    /// Its rule.
    pub rule: AccessRule,
    /// Who has set each field: `manifest` or `operator`. Absent until the upgrade to 0.7 is finished.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub owners: Option<BTreeMap<String, String>>,
    /// By owner: the values that another owner overrides.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[cfg_attr(feature = "openapi", schema(value_type = Object))]
    pub overridden: BTreeMap<String, RuleValues>,
    /// One sentence for each part of a patch that has no effect.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// A page of access rules, sorted by name.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct AccessRulePage {
    /// The rules.
    pub items: Vec<AccessRuleItem>,
    /// Where the next page starts; null at the end.
    #[cfg_attr(feature = "openapi", schema(required = true))]
    pub next_cursor: Option<String>,
}

/// Something that a rule does not allow.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Denial {
    /// The service or the topic that has the rule.
    #[cfg_attr(feature = "openapi", schema(value_type = String))]
    pub target: ServiceName,
    /// The sender or the subscriber.
    #[cfg_attr(feature = "openapi", schema(value_type = String))]
    pub service: ServiceName,
    /// What the sender sends; absent for a subscriber.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub message_type: Option<String>,
    /// The mode of the rule at that time.
    pub mode: AccessMode,
}

impl Denial {
    /// Whether the call is refused.
    #[must_use]
    pub fn is_enforced(&self) -> bool {
        self.mode == AccessMode::Enforce
    }
}

impl fmt::Display for Denial {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { target, service, .. } = self;
        match self.message_type.as_deref() {
            Some(ENLIST_TYPE) => {
                write!(f, "{service} may not enlist {target} in a transaction (type {ENLIST_TYPE:?})")
            }
            Some(message_type) => write!(f, "{service} may not send {message_type:?} to {target}"),
            None => write!(f, "{service} may not subscribe to {target}"),
        }
    }
}

/// How often a rule has not allowed something.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct DenialCount {
    /// What it was.
    pub denial: Denial,
    /// Calls, messages, runs of schedules, and copies of publications.
    pub count: u64,
}
