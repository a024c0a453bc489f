//! The manifest as the owner of what it sets: its label, and what belongs to other owners. Pure.

use hub_core::access::{AccessRule, RuleField, RuleValues};
use hub_core::id::ServiceName;
use hub_core::ownership::{Fields as _, Owner};
use hub_types::access::AccessRuleItem;
use hub_types::service::InstanceView;
use message_hub_client::push_query;

use super::file::Manifest;
use super::registry::Registry;

/// The manifest that makes a call.
#[derive(Clone, Copy)]
pub(super) struct Author<'a> {
    pub(super) label: Option<&'a str>,
    /// Whether it may change what carries another label.
    pub(super) take_over: bool,
}

impl Author<'_> {
    /// The path of a call that replaces its values.
    pub(super) fn path(self, path: impl Into<String>) -> String {
        let mut path = path.into();
        push_query(&mut path, "manifest", "true");
        if self.take_over {
            push_query(&mut path, "take_over", "true");
        }
        path
    }

    /// The author of a dry run. For what exists, the plan decides whether a change needs `--take-over`: a
    /// file that repeats what another manifest has set changes nothing.
    pub(super) const fn previewing(self, exists: bool) -> Self {
        Self { take_over: self.take_over || exists, ..self }
    }
}

impl Manifest {
    /// Whether its entry only adds subscriptions to a service that it does not own.
    pub(super) fn only_subscribes(&self, name: &ServiceName, registry: &Registry) -> bool {
        let is_own = self.label.is_some()
            && registry.services.get(name).is_some_and(|old| old.view.label == self.label);
        let entry = self.services.get(name);
        !is_own && entry.is_some_and(|entry| entry.settings.is_empty() && !entry.subscriptions.is_empty())
    }
}

pub(super) fn has_weight_of(instance: &InstanceView, owner: Owner) -> bool {
    instance.weights.contains_key(owner.into_str())
}

/// The fields of a rule whose value that applies is an operator's.
pub(super) fn operator_fields(item: &AccessRuleItem) -> impl Iterator<Item = RuleField> {
    RuleField::ALL.into_iter().filter(|field| owner_of(item, *field) == Some(Owner::Operator.into_str()))
}

fn owner_of(item: &AccessRuleItem, field: RuleField) -> Option<&str> {
    item.owners.as_ref()?.get(&field.to_string()).map(String::as_str)
}

/// Whether the hub records the owners of this rule, and no manifest is among them.
pub(super) fn is_unclaimed(item: &AccessRuleItem) -> bool {
    let manifest = Owner::Manifest.into_str();
    let has_none = item.owners.as_ref().is_some_and(|owners| owners.values().all(|owner| owner != manifest));
    has_none && !item.overridden.contains_key(manifest)
}

/// The values of a rule that a manifest replaces: its own, and those without an owner.
pub(super) fn replaced_values(item: &AccessRuleItem) -> RuleValues {
    let overridden = item.overridden.get(Owner::Manifest.into_str()).cloned().unwrap_or_default();
    let mut values = RuleValues::from(item.rule.clone());
    operator_fields(item).for_each(|field| values.copy(&field, &overridden));
    values
}

/// The rule that applies once a manifest has set `rule` in place of `old`.
pub(super) fn resulting_rule(rule: &AccessRule, old: Option<&AccessRuleItem>) -> AccessRule {
    let mut values = RuleValues::from(rule.clone());
    if let Some(old) = old {
        let applied = RuleValues::from(old.rule.clone());
        operator_fields(old).for_each(|field| values.copy(&field, &applied));
    }
    values.into_rule(None)
}
