//! Commands about schedules.

use std::sync::Arc;

use super::requests::CachedReply;
use super::services::{check_formats, invalid};
use super::{Refusal, ScheduleChange, ScheduleCommand, State};
use crate::formats::Formats;
use crate::id::{MessageId, ScheduleName, ServiceName};
use crate::limit::OwnerUsage;
use crate::schedule::{Definition, MAX_SCHEDULES, Refused, Schedule};
use crate::time::Timestamp;

/// With this many firings that are not sent, callers cannot add more. The leader adds at most one for each
/// schedule.
const MAX_FIRINGS: usize = 2 * MAX_SCHEDULES;

impl State {
    /// The schedules that send to a service or a topic, sorted by name.
    pub fn schedules_to<'a>(&'a self, target: &'a ServiceName) -> impl Iterator<Item = &'a Arc<Schedule>> {
        self.schedules.values().filter(move |schedule| schedule.definition.message.target == *target)
    }

    /// How many schedules each sender has.
    #[must_use]
    pub fn schedules_by_sender(&self) -> OwnerUsage {
        let mut usage = OwnerUsage::default();
        for schedule in self.schedules.values() {
            usage.add(&schedule.definition.message.sender.as_str().into(), 1);
        }
        usage
    }

    /// Whether an operator has disabled this sender's schedule. Only an operator can enable or run it then.
    #[must_use]
    pub fn is_disabled_by_operator(&self, name: &ScheduleName, sender: &ServiceName) -> bool {
        self.disabled_schedules.get(name) == Some(sender)
    }

    /// The schedule that a caller is about to change, if it exists.
    ///
    /// # Errors
    /// It has another sender than `only_sender`.
    pub fn schedule_to_change(
        &self,
        name: &ScheduleName,
        only_sender: Option<&ServiceName>,
    ) -> Result<Option<&Schedule>, Refused> {
        match (self.schedules.get(name), only_sender) {
            (Some(schedule), Some(sender)) if schedule.definition.message.sender != *sender => {
                Err(Refused::Foreign)
            }
            (schedule, _) => Ok(schedule.map(AsRef::as_ref)),
        }
    }
}

pub(super) fn apply(state: &mut State, command: &ScheduleCommand) -> Result<CachedReply, Refusal> {
    check_formats(state, Formats::V0_3)?;
    let has_effect = match command {
        ScheduleCommand::Change { name, only_sender, date, change } => {
            let reply = apply_change(state, name, only_sender.as_ref(), *date, change)?;
            if *change != ScheduleChange::Run {
                state.schedule_owners.remove(name);
            }
            return Ok(reply);
        }
        ScheduleCommand::Fire { name, revision, date } => advance_cursor(state, name, *revision, *date)
            .map(|schedule| fire(state, schedule, *date))
            .is_some(),
        ScheduleCommand::Skip { name, revision, skip } => advance_cursor(state, name, *revision, skip.date)
            .map(|schedule| store(state, Schedule { last_skip: Some(*skip), ..schedule }))
            .is_some(),
        ScheduleCommand::Sent { message } => mark_sent(state, *message),
    };
    Ok(CachedReply::Changed(has_effect.into()))
}

fn apply_change(
    state: &mut State,
    name: &ScheduleName,
    only_sender: Option<&ServiceName>,
    date: Timestamp,
    change: &ScheduleChange,
) -> Result<CachedReply, Refusal> {
    let old = state.schedule_to_change(name, only_sender)?.cloned();
    let is_operator = only_sender.is_none() && state.formats >= Formats::V0_4;
    let is_locked = only_sender.is_some_and(|sender| state.is_disabled_by_operator(name, sender));

    let (definition, enabled) = match (change, &old) {
        (ScheduleChange::Put { definition, .. }, None) if !has_room(state, definition) => {
            return Err(Refused::TooMany.into());
        }
        // Services set their schedules whenever they start, so that must not fail.
        (ScheduleChange::Put { definition, .. }, _) if is_locked => (definition, Some(false)),
        (ScheduleChange::Put { definition, enabled }, _) => (definition, *enabled),
        (ScheduleChange::Delete, _) => return delete(state, name, is_operator),
        (_, None) => return Err(Refused::Missing.into()),
        (ScheduleChange::SetEnabled { enabled: true } | ScheduleChange::Run, _) if is_locked => {
            return Err(Refused::DisabledByOperator.into());
        }
        (ScheduleChange::SetEnabled { enabled }, Some(old)) => (&old.definition, Some(*enabled)),
        (ScheduleChange::Run, Some(old)) => return run(state, old.clone(), date),
    };
    definition.check().map_err(invalid)?;

    let schedule = Schedule::put(
        old.as_ref(),
        name.clone(),
        Definition::clone(definition),
        enabled,
        date,
        state.revision,
    );
    if is_operator && schedule.enabled {
        state.disabled_schedules.remove(name);
    } else if is_operator && (enabled.is_some() || state.disabled_schedules.contains_key(name)) {
        state.disabled_schedules.insert(name.clone(), definition.message.sender.clone());
    }

    store(state, schedule);
    Ok(CachedReply::Schedule { name: name.clone(), created: old.is_none() })
}

pub(super) fn has_room(state: &State, definition: &Definition) -> bool {
    let owner = state.limit_owner(definition.message.sender.as_str());
    state.schedules.len() < MAX_SCHEDULES || state.schedules_by_sender().has_room(MAX_SCHEDULES, owner, 1)
}

/// An operator also ends the decision about a schedule that its sender has deleted.
fn delete(state: &mut State, name: &ScheduleName, is_operator: bool) -> Result<CachedReply, Refusal> {
    let existed = state.schedules.remove(name).is_some();
    let had_decision = is_operator && state.disabled_schedules.remove(name).is_some();

    if existed || had_decision { Ok(CachedReply::Done) } else { Err(Refused::Missing.into()) }
}

fn run(state: &mut State, schedule: Schedule, date: Timestamp) -> Result<CachedReply, Refusal> {
    if state.restore_hold.is_some() {
        return Err(Refused::RestoreHold.into());
    }
    if state.firings.len() >= MAX_FIRINGS {
        return Err(Refused::TooManyFirings.into());
    }
    Ok(CachedReply::Fired(fire(state, schedule, date)))
}

/// The schedule with its cursor at `date`; `None` if the leader's decision is out of date.
fn advance_cursor(state: &State, name: &ScheduleName, revision: u64, date: Timestamp) -> Option<Schedule> {
    let schedule = state.schedules.get(name).filter(|_| state.restore_hold.is_none())?;
    let is_current = schedule.is_ready() && schedule.revision == revision && schedule.cursor < date;
    is_current.then(|| Schedule { cursor: date, ..Schedule::clone(schedule) })
}

fn fire(state: &mut State, mut schedule: Schedule, date: Timestamp) -> MessageId {
    let firing = schedule.fire(date, state.clock);
    let message = firing.message;
    state.firings.insert(message, Arc::new(firing));
    store(state, schedule);
    message
}

fn mark_sent(state: &mut State, message: MessageId) -> bool {
    let Some(firing) = state.firings.remove(&message) else { return false };
    if let Some(schedule) = state.schedules.get_mut(&firing.schedule)
        && let Some(run) = Arc::make_mut(schedule).last_run.as_mut().filter(|run| run.message == message)
    {
        run.is_sent = true;
    }
    true
}

fn store(state: &mut State, schedule: Schedule) {
    state.schedules.insert(schedule.name.clone(), Arc::new(schedule));
}

#[cfg(test)]
mod tests;
