//! One owner's change of an access rule.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::requests::CachedReply;
use super::services::{check_formats, invalid};
use super::{AccessCommand, Command, Refusal, State, access};
use crate::access::{AccessRule, RuleField, RuleValues};
use crate::formats::Formats;
use crate::id::ServiceName;
use crate::ownership::{Change, Conflict, Labelled, Owned, Resource as _, Update};

/// Creates, changes or deletes an access rule. Needs [`Formats::V0_7`]. Replies as `PutRule` or `DeleteRule`
/// do.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RuleUpdate {
    /// The service or the topic.
    pub name: ServiceName,
    pub update: Update<RuleValues, RuleField>,
}

impl RuleUpdate {
    /// The command that makes it in a cluster with this state.
    ///
    /// # Errors
    /// The cluster records no owners of rules yet, and the update is refused.
    pub fn into_command(self, state: &State) -> Result<Command, Refusal> {
        if state.owns_all_values() {
            return Ok(Command::UpdateRule(Box::new(self)));
        }

        Ok(Command::Access(match self.update.change {
            Change::Remove => AccessCommand::DeleteRule { name: self.name },
            _ => AccessCommand::PutRule { rule: Arc::new(state.resolve_rule(&self)?.0), name: self.name },
        }))
    }
}

impl State {
    /// What the owners have set of a rule.
    #[must_use]
    pub fn rule_values(&self, name: &ServiceName) -> Labelled<RuleValues> {
        match (self.rule_owners.get(name), self.access.0.get(name)) {
            (Some(owned), _) => Labelled::clone(owned),
            (None, Some(rule)) => Labelled {
                values: Owned::unowned(AccessRule::clone(rule).into()),
                label: rule.label.as_deref().map(Arc::from),
            },
            (None, None) => Labelled::default(),
        }
    }

    /// The rule after an update, which may not be valid, and who has set what.
    ///
    /// # Errors
    /// Another owner's decision does not allow the update.
    pub fn resolve_rule(&self, command: &RuleUpdate) -> Result<(AccessRule, Labelled<RuleValues>), Conflict> {
        let owned = command.update.apply_to(&self.rule_values(&command.name))?;
        Ok((owned.values.applied().into_rule(owned.label.as_deref().map(str::to_owned)), owned))
    }
}

/// `UpdateRule`.
pub(super) fn apply(state: &mut State, command: &RuleUpdate) -> Result<CachedReply, Refusal> {
    check_formats(state, Formats::V0_7)?;
    let name = &command.name;
    let (rule, owned) = state.resolve_rule(command)?;

    let is_changed = if command.update.change != Change::Remove {
        let is_new = access::put_rule(state, name, &rule).map_err(invalid)?;
        state.rule_owners.insert(name.clone(), Arc::new(owned));
        is_new
    } else if owned.values.applied().is_complete() {
        // What a manifest gives back only allows more, so no backfill loses its reach.
        state.rule_owners.insert(name.clone(), Arc::new(owned));
        state.access.0.insert(name.clone(), Arc::new(rule)).is_some()
    } else {
        // An operator's `report` ends with the rule: it would switch off the next rule of this name.
        state.rule_owners.remove(name);
        state.access.0.remove(name).is_some()
    };
    Ok(CachedReply::Changed(is_changed.into()))
}
