//! The requests and responses about access rules, and the request that revokes tokens.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Deserializer, Serialize};
use serde_with::skip_serializing_none;

pub use crate::enums::AccessMode;
use crate::id::ServiceName;

/// The message type under which a rule allows a sender to enlist the service in its transactions.
pub const ENLIST_TYPE: &str = "hub.transaction";

/// Begins the name that a manager's pause, breaker setting or job is stored with. Without it, that is an
/// operator's decision.
pub const MANAGER_PREFIX: &str = "manager ";

/// Who may send to a service or a topic, and who may subscribe to a topic. In all patterns, `*` stands for
/// any characters.
#[skip_serializing_none]
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[cfg_attr(feature = "openapi", schema(example = json!({"senders": [{"service": "shop", "message_types": ["payment.*"]}], "mode": "report"})))]
pub struct AccessRule {
    /// A message must match one of these. If left out, everyone may send.
    #[serde(deserialize_with = "not_null")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub senders: Option<Vec<AllowedSender>>,
    /// Patterns of the services that may subscribe to the topic. If left out, all may.
    #[serde(deserialize_with = "not_null")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub subscribers: Option<Vec<String>>,
    /// What happens to the others; default `enforce`.
    pub mode: AccessMode,
    /// Names the manifest that manages it. If left out, an existing rule keeps its label.
    pub label: Option<String>,
}

/// Some fields of an access rule. In a patch, `null` gives a field back.
#[skip_serializing_none]
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[cfg_attr(feature = "openapi", schema(as = AccessRulePatch, example = json!({"senders": [{"service": "shop"}]})))]
pub struct RuleValues {
    /// A message must match one of these.
    pub senders: Option<Vec<AllowedSender>>,
    /// Patterns of the services that may subscribe to the topic.
    pub subscribers: Option<Vec<String>>,
    /// What happens to the others.
    pub mode: Option<AccessMode>,
}

impl RuleValues {
    /// The rule with these values, and the defaults for the others.
    #[must_use]
    pub fn into_rule(self, label: Option<String>) -> AccessRule {
        let Self { senders, subscribers, mode } = self;
        AccessRule { senders, subscribers, mode: mode.unwrap_or_default(), label }
    }
}

impl From<AccessRule> for RuleValues {
    fn from(rule: AccessRule) -> Self {
        Self { senders: rule.senders, subscribers: rule.subscribers, mode: Some(rule.mode) }
    }
}

/// Senders, and what they may send.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct AllowedSender {
    /// A pattern of service names.
    pub service: String,
    /// Patterns of message types; all if left out. `hub.transaction` allows enlisting the target in a
    /// transaction.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "not_null")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub message_types: Option<Vec<String>>,
}

/// A key without a value could mean everyone, or nobody.
fn not_null<'de, D: Deserializer<'de>, T: Deserialize<'de>>(from: D) -> Result<Option<T>, D::Error> {
    let error =
        || serde::de::Error::custom("must be a list: `[]` allows nobody, and leaving it out allows everyone");
    Option::deserialize(from)?.map(Some).ok_or_else(error)
}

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
