//! Access rules, as requests set them.

use serde::{Deserialize, Deserializer, Serialize};
use serde_with::skip_serializing_none;

use crate::enums::AccessMode;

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
