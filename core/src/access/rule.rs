//! What the access rules allow, and which rules are valid.

use std::sync::Arc;

use hub_types::pattern::matches_pattern;
use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use super::{AccessMode, AccessRule, AllowedSender, Denial};
use crate::error::FieldError;
use crate::id::ServiceName;
use crate::message::{DeadReason, Record, Status, Template};
use crate::text::is_short_text;

/// Most patterns in one rule, of services and of types together.
const MAX_PATTERNS: usize = 1_000;

/// The rules by the name of their service or topic, registered or not.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessRules(pub OrdMap<ServiceName, Arc<AccessRule>>);

impl AccessRules {
    /// `None` if the sender may send this type to the target.
    #[must_use]
    pub fn send_denial(
        &self,
        sender: &ServiceName,
        target: &ServiceName,
        message_type: &str,
    ) -> Option<Denial> {
        let rule = self.0.get(target)?;
        let allows = |allowed: &AllowedSender| {
            matches_pattern(&allowed.service, sender.as_str())
                && allowed.message_types.as_ref().is_none_or(|types| matches_any(types, message_type))
        };

        (!rule.senders.as_ref()?.iter().any(allows)).then(|| Denial {
            target: target.clone(),
            service: sender.clone(),
            message_type: Some(message_type.to_owned()),
            mode: rule.mode,
        })
    }

    /// Whether an enforced rule lists who may send to the target.
    #[must_use]
    pub fn limits_senders(&self, target: &ServiceName) -> bool {
        self.0.get(target).is_some_and(|rule| rule.mode == AccessMode::Enforce && rule.senders.is_some())
    }

    /// Whether an enforced rule of the topic allows this publication. Its copies then need no other rule.
    #[must_use]
    pub fn admits_publication(&self, sender: &ServiceName, topic: &ServiceName, message_type: &str) -> bool {
        self.limits_senders(topic) && self.send_denial(sender, topic, message_type).is_none()
    }

    /// `None` if the subscriber may get a copy of what the sender has published.
    #[must_use]
    pub fn copy_denial(
        &self,
        sender: &ServiceName,
        topic: &ServiceName,
        subscriber: &ServiceName,
        message_type: &str,
    ) -> Option<Denial> {
        self.send_denial(sender, subscriber, message_type)
            .filter(|_| !self.admits_publication(sender, topic, message_type))
    }

    /// `None` if the dead letter may be replayed. A denied copy has never passed the rules, so they apply to
    /// it again.
    #[must_use]
    pub fn replay_denial(&self, record: &Record) -> Option<Denial> {
        let is_denied = record.status == Status::DeadLetter
            && record.dead_reason.as_deref() == Some(DeadReason::AccessDenied.into_str());
        let message = &record.message;
        let (topic, _) = message.publication().filter(|_| is_denied)?;

        self.copy_denial(&message.sender, topic, &message.target, &message.message_type)
    }

    /// `None` if the message of a schedule may be sent.
    #[must_use]
    pub fn template_denial(&self, message: &Template) -> Option<Denial> {
        self.send_denial(&message.sender, &message.target, &message.message_type)
    }

    /// `None` if the service may get the publications of the topic.
    #[must_use]
    pub fn subscriber_denial(&self, service: &ServiceName, topic: &ServiceName) -> Option<Denial> {
        let rule = self.0.get(topic)?;

        (!matches_any(rule.subscribers.as_ref()?, service.as_str())).then(|| Denial {
            target: topic.clone(),
            service: service.clone(),
            message_type: None,
            mode: rule.mode,
        })
    }

    /// Whether an enforced rule keeps the publications of the topic from the service.
    #[must_use]
    pub fn withholds_copies(&self, service: &ServiceName, topic: &ServiceName) -> bool {
        self.subscriber_denial(service, topic).is_some_and(|denial| denial.is_enforced())
    }
}

fn matches_any(patterns: &[String], text: &str) -> bool {
    patterns.iter().any(|pattern| matches_pattern(pattern, text))
}

/// The fields of a rule that cannot work. `is_service` says whether its name belongs to a service.
#[must_use]
pub fn check_rule(rule: &AccessRule, is_service: bool) -> Vec<FieldError> {
    const NAME: &str = "must be a service's name, in which * stands for any characters";
    const TEXT: &str = "must be 1 to 100 characters, without control characters or blanks at its ends";

    let mut errors = Vec::new();
    let mut invalid = |pointer: &str, detail: &str| FieldError::invalid(pointer, detail).add_to(&mut errors);
    let senders = rule.senders.as_deref().unwrap_or_default();
    let subscribers = rule.subscribers.as_deref().unwrap_or_default();

    if rule.senders.is_none() && rule.subscribers.is_none() {
        invalid(
            "/senders",
            "is required, unless there are `subscribers`: to allow everyone, delete the rule",
        );
    }
    if is_service && rule.subscribers.is_some() {
        invalid("/subscribers", "is only for a topic, and this name belongs to a service");
    }
    if rule.label.as_deref().is_some_and(|label| !is_short_text(label)) {
        invalid("/label", "must be 1 to 100 characters, none of them a control character");
    }

    let types = senders.iter().flat_map(|sender| sender.message_types.iter().flatten());
    if senders.len() + subscribers.len() + types.count() > MAX_PATTERNS {
        invalid("/senders", &format!("makes the rule exceed {MAX_PATTERNS} patterns: combine some with *"));
    }

    for (index, sender) in senders.iter().enumerate() {
        if !is_name_pattern(&sender.service) {
            invalid(&format!("/senders/{index}/service"), NAME);
        }
        if sender.message_types.as_ref().is_some_and(Vec::is_empty) {
            invalid(
                &format!("/senders/{index}/message_types"),
                "must name a type: to allow all, leave it out",
            );
        }
        for (at, pattern) in sender.message_types.iter().flatten().enumerate() {
            if !is_short_text(pattern) || pattern.trim() != pattern {
                invalid(&format!("/senders/{index}/message_types/{at}"), TEXT);
            }
        }
    }
    for (index, _) in subscribers.iter().enumerate().filter(|(_, pattern)| !is_name_pattern(pattern)) {
        invalid(&format!("/subscribers/{index}"), NAME);
    }
    errors
}

/// Whether any service could match.
pub(super) fn is_name_pattern(pattern: &str) -> bool {
    pattern.replace('*', "a").parse::<ServiceName>().is_ok()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn rules(rule: Value) -> AccessRules {
        AccessRules(OrdMap::unit("billing".parse().unwrap(), serde_json::from_value(rule).unwrap()))
    }

    fn may_send(rules: &AccessRules, sender: &str, message_type: &str) -> bool {
        rules.send_denial(&sender.parse().unwrap(), &"billing".parse().unwrap(), message_type).is_none()
    }

    #[test]
    fn one_entry_must_match_both_the_sender_and_the_type() {
        let rules = rules(
            json!({"senders": [{"service": "shop", "message_types": ["payment.*"]}, {"service": "ops-*"}]}),
        );

        assert!(may_send(&rules, "shop", "payment.refund"));
        assert!(may_send(&rules, "ops-eu", "anything"));
        assert!(!may_send(&rules, "shop", "payments"));
        assert!(!may_send(&rules, "shop-2", "payment.refund"));
        assert!(!may_send(&rules, "devops-eu", "anything"));
    }

    #[test]
    fn the_rule_of_a_subscriber_decides_unless_an_enforced_rule_of_the_topic_allows_the_publisher() {
        let name = |text: &str| text.parse::<ServiceName>().unwrap();
        let mail = json!([{"service": "mail"}]);

        for (topic_rule, is_denied) in [
            (json!({"subscribers": ["billing"]}), true),
            (json!({"senders": mail, "mode": "report"}), true),
            // The publication is older than the rule.
            (json!({"senders": [{"service": "blog"}]}), true),
            (json!({"senders": mail}), false),
        ] {
            let mut rules = rules(json!({"senders": [{"service": "shop"}]}));
            rules.0.insert(name("orders"), serde_json::from_value(topic_rule.clone()).unwrap());
            let denial = |sender| rules.copy_denial(&name(sender), &name("orders"), &name("billing"), "t");

            assert_eq!(denial("mail").is_some(), is_denied, "{topic_rule}");
            assert_eq!(denial("shop"), None, "{topic_rule}");
        }
    }

    #[test]
    fn an_empty_list_allows_nobody_and_a_missing_one_everyone() {
        let may_subscribe = |rules: &AccessRules| {
            !rules.withholds_copies(&"shop".parse().unwrap(), &"billing".parse().unwrap())
        };
        let no_senders = rules(json!({"senders": []}));
        let no_subscribers = rules(json!({"subscribers": []}));

        assert!(!may_send(&no_senders, "shop", "t") && may_subscribe(&no_senders));
        assert!(may_send(&no_subscribers, "shop", "t") && !may_subscribe(&no_subscribers));
    }
}
