//! One owner's change of a schedule.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::requests::CachedReply;
use super::services::{check_formats, invalid};
use super::{Command, Refusal, ScheduleChange, ScheduleCommand, State, schedules};
use crate::error::FieldError;
use crate::formats::Formats;
use crate::id::{ScheduleName, ServiceName};
use crate::ownership::{Change, Fields as _, Labelled, Owned, Owner, Resource as _, Update};
use crate::schedule::{Definition, Refused, Schedule, ScheduleField, ScheduleValues};
use crate::time::Timestamp;

/// Creates, changes or deletes a schedule. Needs [`Formats::V0_7`]. Replies as `Put` or `Delete` do.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScheduleUpdate {
    pub name: ScheduleName,
    /// If set, the change is refused for a schedule with another sender.
    pub only_sender: Option<ServiceName>,
    /// The true date on the proposing node.
    pub date: Timestamp,
    pub update: Update<ScheduleValues, ScheduleField>,
}

impl ScheduleUpdate {
    /// The command that makes it in a cluster with this state.
    ///
    /// # Errors
    /// The cluster records no owners of schedules yet, and the update is refused.
    pub fn into_command(self, state: &State) -> Result<Command, Refusal> {
        if state.owns_all_values() {
            return Ok(Command::UpdateSchedule(Box::new(self)));
        }

        let change = if self.update.change == Change::Remove {
            ScheduleChange::Delete
        } else {
            let Schedule { definition, enabled, .. } = state.resolve_schedule(&self)?.0;
            match self.named().as_slice() {
                [ScheduleField::Enabled] => ScheduleChange::SetEnabled { enabled },
                named => {
                    let enabled = named.contains(&ScheduleField::Enabled).then_some(enabled);
                    ScheduleChange::Put { definition, enabled }
                }
            }
        };
        let Self { name, only_sender, date, .. } = self;
        Ok(Command::Schedule(ScheduleCommand::Change { name, only_sender, date, change }))
    }

    /// The fields that it sets or gives back.
    fn named(&self) -> Vec<ScheduleField> {
        match &self.update.change {
            Change::Replace(values) => values.named().collect(),
            Change::Patch { set, unset } => set.named().chain(unset.iter().copied()).collect(),
            Change::Remove => Vec::new(),
        }
    }
}

impl State {
    /// What the owners have set of a schedule.
    #[must_use]
    pub fn schedule_values(&self, name: &ScheduleName) -> Labelled<ScheduleValues> {
        if let Some(owned) = self.schedule_owners.get(name) {
            return Labelled::clone(owned);
        }

        let old = self.schedules.get(name);
        let unowned = old.map(|old| Definition::clone(&old.definition).into()).unwrap_or_default();
        let mut values = Owned::unowned(unowned);

        // Who has disabled a schedule was recorded before the other owners.
        let disabled = ScheduleValues { enabled: Some(false), ..ScheduleValues::default() };
        if self.disabled_schedules.contains_key(name) && old.is_none_or(|old| !old.enabled) {
            values.patch(Owner::Operator, &disabled, []);
        } else if old.is_some_and(|old| !old.enabled) {
            values.patch(Owner::Registration, &disabled, []);
        }
        Labelled { values, label: old.and_then(|old| old.definition.label.clone()) }
    }

    /// The schedule after an update that does not delete it, and who has set what.
    ///
    /// # Errors
    /// The update is refused.
    pub fn resolve_schedule(
        &self,
        command: &ScheduleUpdate,
    ) -> Result<(Schedule, Labelled<ScheduleValues>), Refusal> {
        let ScheduleUpdate { name, only_sender, date, update } = command;
        let old = self.schedule_to_change(name, only_sender.as_ref())?;
        let owned = update.apply_to(&self.schedule_values(name))?;

        let values = owned.values.applied();
        let (enabled, has_timing) = (values.enabled.unwrap_or(true), values.timing.is_some());
        let Some(definition) = values.into_definition(owned.label.clone()) else {
            let begins = |field| matches!(&update.change, Change::Patch { set, .. } if set.has(&field));
            if old.is_none() && !begins(ScheduleField::Timing) && !begins(ScheduleField::Message) {
                return Err(Refused::Missing.into());
            }
            let field = if has_timing { "/message" } else { "/cron" };
            return Err(invalid(FieldError::invalid(
                field,
                "is required, because no other owner has set it",
            )));
        };

        definition.check().map_err(invalid)?;
        if only_sender.as_ref().is_some_and(|sender| *sender != definition.message.sender) {
            return Err(Refused::Foreign.into());
        }
        Ok((Schedule::put(old, name.clone(), definition, Some(enabled), *date, self.revision), owned))
    }
}

/// `UpdateSchedule`.
pub(super) fn apply(state: &mut State, command: &ScheduleUpdate) -> Result<CachedReply, Refusal> {
    check_formats(state, Formats::V0_7)?;
    if command.update.change == Change::Remove {
        return delete(state, command);
    }

    let name = &command.name;
    let (schedule, owned) = state.resolve_schedule(command)?;
    let created = !state.schedules.contains_key(name);
    if created && !schedules::has_room(state, &schedule.definition) {
        return Err(Refused::TooMany.into());
    }

    store(state, schedule, owned);
    Ok(CachedReply::Schedule { name: name.clone(), created })
}

fn store(state: &mut State, schedule: Schedule, owned: Labelled<ScheduleValues>) {
    let name = schedule.name.clone();
    if is_locked(&owned) {
        state.disabled_schedules.insert(name.clone(), schedule.definition.message.sender.clone());
    } else {
        state.disabled_schedules.remove(&name);
    }
    state.schedules.insert(name.clone(), Arc::new(schedule));
    state.schedule_owners.insert(name, Arc::new(owned));
}

fn delete(state: &mut State, command: &ScheduleUpdate) -> Result<CachedReply, Refusal> {
    let ScheduleUpdate { name, only_sender, update, .. } = command;
    state.schedule_to_change(name, only_sender.as_ref())?;
    let old = state.schedule_values(name);
    let rest = update.apply_to(&old)?;
    if rest == old {
        return Err(Refused::Missing.into());
    }

    if rest.values.applied().is_complete() {
        let (mut schedule, owned) = state.resolve_schedule(command)?;
        Arc::make_mut(&mut schedule.definition).label = None;
        store(state, schedule, owned);
        return Ok(CachedReply::Done);
    }

    let rest = rest.above(update.owner);
    state.schedules.remove(name);
    if !is_locked(&rest) {
        state.disabled_schedules.remove(name);
    }
    if rest.values.is_empty() {
        state.schedule_owners.remove(name);
    } else {
        state.schedule_owners.insert(name.clone(), Arc::new(rest));
    }
    Ok(CachedReply::Done)
}

/// Whether a manifest or an operator has disabled the schedule, so that its sender cannot run it.
fn is_locked(owned: &Labelled<ScheduleValues>) -> bool {
    let source = owned.values.source(&ScheduleField::Enabled);
    source.is_some_and(|(owner, values)| owner > Some(Owner::Registration) && values.enabled == Some(false))
}
