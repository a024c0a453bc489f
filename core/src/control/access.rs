//! Commands about access rules and revocations. Rules have a table of their own, so that they outlive a
//! registration.

use std::sync::Arc;

use hub_types::cluster::RestrictedSubscription;
use serde::{Deserialize, Serialize};

use super::requests::CachedReply;
use super::services::{check_formats, invalid};
use super::{Refusal, State, backfills};
use crate::access::{AccessMode, AccessRule, Denial, Revocation, RevocationKey, check_rule};
use crate::error::FieldError;
use crate::formats::Formats;
use crate::id::ServiceName;
use crate::message::{Message, NewMessage};
use crate::registry::MAX_SERVICES;

const MAX_REVOCATIONS: usize = 100_000;

/// Needs [`Formats::V0_4`]. Replies with `Changed`: how many rules or revocations it has added or removed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AccessCommand {
    /// Sets a rule, which then has no owners. Without a label, it keeps that of the old one.
    PutRule {
        /// The service or the topic.
        name: ServiceName,
        rule: Arc<AccessRule>,
    },
    DeleteRule {
        /// The service or the topic.
        name: ServiceName,
    },
    /// Revokes tokens. Another revocation of the same key never covers fewer.
    Revoke { revocation: Revocation },
    /// Ends a revocation.
    Lift {
        /// What is revoked.
        key: RevocationKey,
    },
}

impl State {
    /// [`AccessRules::copy_denial`](crate::access::AccessRules::copy_denial). Until the upgrade is finished,
    /// it only reports.
    #[must_use]
    pub fn copy_denial(
        &self,
        sender: &ServiceName,
        topic: &ServiceName,
        subscriber: &ServiceName,
        message_type: &str,
    ) -> Option<Denial> {
        let denial = self.access.copy_denial(sender, topic, subscriber, message_type)?;
        Some(if self.formats >= Formats::V0_7 {
            denial
        } else {
            Denial { mode: AccessMode::Report, ..denial }
        })
    }

    /// Whether the subscriber's copy of this publication would be a dead letter `access_denied`.
    #[must_use]
    pub fn denies_copy(&self, publication: &NewMessage, subscriber: &ServiceName) -> bool {
        let NewMessage { sender, target, message_type, .. } = publication;
        self.copy_denial(sender, target, subscriber, message_type).is_some_and(|denial| denial.is_enforced())
    }

    /// The subscriptions at which the end of the upgrade can turn copies into dead letters: the subscriber
    /// limits its senders, and the topic does not.
    #[must_use]
    pub fn subscriptions_restricted_by_upgrade(&self) -> Vec<RestrictedSubscription> {
        if self.formats >= Formats::V0_7 {
            return Vec::new();
        }

        let open_topics = self.subscriptions.iter().filter(|(topic, _)| !self.access.limits_senders(topic));
        open_topics
            .flat_map(|(topic, subscribers)| subscribers.keys().map(move |service| (topic, service)))
            .filter(|(_, service)| self.access.limits_senders(service))
            .map(|(topic, service)| RestrictedSubscription { topic: topic.clone(), service: service.clone() })
            .collect()
    }

    /// `None` if the message may be sent again. While the subscription of a copy lasts, the rules decide as
    /// for a new publication.
    #[must_use]
    pub fn resend_denial(&self, original: &Message) -> Option<Denial> {
        let Message { sender, target, message_type, .. } = original;
        let is_subscribed = |topic| self.subscriptions.get(topic).is_some_and(|all| all.contains_key(target));
        let Some((topic, _)) = original.publication() else {
            return self.access.send_denial(sender, target, message_type);
        };

        let entry = if is_subscribed(topic) { topic } else { target };
        let denials = [
            self.copy_denial(sender, topic, target, message_type),
            self.access.subscriber_denial(target, topic),
            self.access.send_denial(sender, entry, message_type),
        ];
        denials.into_iter().flatten().max_by_key(Denial::is_enforced)
    }
}

pub(super) fn apply(state: &mut State, command: &AccessCommand) -> Result<CachedReply, Refusal> {
    check_formats(state, Formats::V0_4)?;

    let is_changed = match command {
        AccessCommand::PutRule { name, rule } => put_rule(state, name, rule).map_err(invalid)?,
        AccessCommand::DeleteRule { name } => state.access.0.remove(name).is_some(),
        AccessCommand::Revoke { revocation } => revoke(state, revocation).map_err(invalid)?,
        AccessCommand::Lift { key } => state.revocations.0.remove(key).is_some(),
    };
    if let AccessCommand::PutRule { name, .. } | AccessCommand::DeleteRule { name } = command {
        state.rule_owners.remove(name);
    }
    Ok(CachedReply::Changed(is_changed.into()))
}

pub(super) fn put_rule(state: &mut State, name: &ServiceName, rule: &AccessRule) -> Result<bool, FieldError> {
    let is_service = state.services.get(name).is_some_and(|service| !service.is_topic());
    if let Some(error) = check_rule(rule, is_service).into_iter().next() {
        return Err(error);
    }

    let rules = &mut state.access.0;
    let old = rules.get(name);
    if old.is_none() && rules.len() >= MAX_SERVICES {
        return Err(FieldError::invalid(
            "",
            format!("exceeds the limit of {MAX_SERVICES} rules: delete some"),
        ));
    }

    let label = rule.label.clone().or_else(|| old?.label.clone());
    let is_new = rules.insert(name.clone(), Arc::new(AccessRule { label, ..rule.clone() })).is_none();

    backfills::forget_reach_of_denied(state, name);
    Ok(is_new)
}

fn revoke(state: &mut State, new: &Revocation) -> Result<bool, FieldError> {
    let all = &mut state.revocations.0;
    let old = all.get(&new.key);
    if old.is_none() && all.len() >= MAX_REVOCATIONS {
        let detail = format!(
            "exceeds the limit of {MAX_REVOCATIONS} revocations: lift those whose tokens have expired"
        );
        return Err(FieldError::invalid("", detail));
    }

    // The clock of the proposing node may be behind.
    let issued_until = old.map_or(new.issued_until, |old| old.issued_until.max(new.issued_until));
    Ok(all.insert(new.key.clone(), Arc::new(Revocation { issued_until, ..new.clone() })).is_none())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::control::test_log::{apply_checked, restore, upgraded};
    use crate::control::{Command, Machine, Reply};
    use crate::registry::Registration;
    use crate::time::Timestamp;

    fn put() -> Command {
        let rule = Arc::new(AccessRule { senders: Some(Vec::new()), ..AccessRule::default() });
        Command::Access(AccessCommand::PutRule { name: "billing".parse().unwrap(), rule })
    }

    fn revoke(issued_until: i64) -> Command {
        let key = RevocationKey::Subject { name: "shop".into() };
        let revocation =
            Revocation { key, issued_until, at: Timestamp::EPOCH, by: "ops".into(), reason: None };
        Command::Access(AccessCommand::Revoke { revocation })
    }

    #[test]
    fn rules_and_revocations_wait_for_the_upgrade() {
        let mut machine = Machine::default();
        apply_checked(&mut machine, Command::FinishUpgrade(Formats::V0_3));

        for command in [put(), revoke(1)] {
            assert!(matches!(apply_checked(&mut machine, command), Reply::Refused(_)));
        }
    }

    #[test]
    fn a_rule_outlives_a_registration_and_a_restore() {
        let mut machine = upgraded();
        assert_eq!(apply_checked(&mut machine, put()), Reply::Changed(1));

        apply_checked(&mut machine, Command::Register(Box::new(Registration::named("billing"))));
        let deregister = Command::Deregister { service: "billing".parse().unwrap(), force: true };
        assert_eq!(apply_checked(&mut machine, deregister), Reply::Done);

        assert_eq!(restore(machine).state.access.0.len(), 1);
    }

    #[test]
    fn neither_a_slow_clock_nor_a_restore_shortens_a_revocation() {
        let mut machine = upgraded();

        for issued_until in [10, 30, 20] {
            apply_checked(&mut machine, revoke(issued_until));
        }

        assert_eq!(restore(machine).state.revocations.0.values().next().unwrap().issued_until, 30);
    }
}
