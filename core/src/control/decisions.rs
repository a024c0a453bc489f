//! Operators' decisions about services: a pause, an instance under maintenance, the mode and settings of a
//! breaker, and the settings of the service.
//!
//! A service cannot end them, and they apply again if it removes itself or an instance and registers anew.
//! What a service asks for itself comes as `OwnChange` or `OwnDeregister`, and a manifest's removal as
//! `Prune`. All other commands have an operator's authority.

use std::sync::Arc;

use hub_types::enums::SettingOwner;

use super::requests::CachedReply;
use super::services::{self, service_reply};
use super::{OperatorDecisions, Refusal, ServiceChange, State, pauses, subscriptions, topics};
use crate::breaker::{Mode, Record};
use crate::formats::Formats;
use crate::id::{InstanceId, ServiceName};
use crate::ownership::check_label;
use crate::registry::{OwnedSettings, Pause, PauseCause, Service, Weights};

impl State {
    /// The pause of a registered service, if an operator asked for it. A service's own pause bears its name.
    #[must_use]
    pub fn operator_pause(&self, name: &ServiceName) -> Option<&Pause> {
        let pause = self.services.get(name)?.pause.as_ref()?;
        (pause.cause == PauseCause::Asked && *pause.by != *name.as_str()).then_some(pause)
    }

    /// Whether an operator put the instance into maintenance.
    #[must_use]
    pub fn has_operator_maintenance(&self, name: &ServiceName, instance: &InstanceId) -> bool {
        self.decisions.get(name).is_some_and(|decisions| decisions.maintenance.contains(instance))
    }

    /// Whether any decision of an operator applies to the service, registered or not.
    #[must_use]
    pub fn has_operator_decision(&self, name: &ServiceName) -> bool {
        self.decisions.contains_key(name)
            || self.operator_pause(name).is_some()
            || self.operator_breaker(name).is_some()
            || self.services.get(name).is_some_and(|service| has_operator_settings(service))
    }

    /// Whether an operator has set the mode or the settings of the service's breaker, registered or not.
    pub(super) fn has_operator_breaker(&self, name: &ServiceName) -> bool {
        self.operator_breaker(name).is_some()
            || self.decisions.get(name).is_some_and(|decisions| decisions.breaker.is_some())
    }

    fn operator_breaker(&self, name: &ServiceName) -> Option<&Arc<Record>> {
        self.breakers.get(name).filter(|record| record.mode != Mode::Auto || record.config.is_some())
    }
}

fn has_operator_settings(service: &Service) -> bool {
    service.owners.as_ref().is_some_and(|owned| owned.settings.by_owner.contains_key(&SettingOwner::Operator))
}

/// Changes the decisions about a service. The table holds no empty entry.
fn update<T>(state: &mut State, name: &ServiceName, change: impl FnOnce(&mut OperatorDecisions) -> T) -> T {
    let mut decisions = state.decisions.remove(name).unwrap_or_default();
    let result = change(&mut decisions);
    if decisions != OperatorDecisions::default() {
        state.decisions.insert(name.clone(), decisions);
    }
    result
}

/// `OwnChange`. Asking for what an operator has decided already changes nothing, so the decision stays the
/// operator's.
pub(super) fn own_change(
    state: &mut State,
    index: u64,
    name: &ServiceName,
    revisions: Option<&[u64]>,
    change: &ServiceChange,
) -> Result<CachedReply, Refusal> {
    services::check_formats(state, Formats::V0_3)?;
    topics::require_no_topic(state, name)?;
    if let Some(revisions) = revisions {
        services::check_revision(state, name, revisions)?;
    }
    let is_paused = state.operator_pause(name).is_some();
    let unchanged = Ok(service_reply(name.clone(), false, None));
    let by: Arc<str> = name.as_str().into();
    match change {
        ServiceChange::SetPaused { paused: false } if is_paused => Err(Refusal::OperatorDecision),
        ServiceChange::SetPaused { paused: false } => pauses::set_paused(state, index, name, false),
        ServiceChange::SetPaused { .. } | ServiceChange::Pause { .. } if is_paused => unchanged,
        ServiceChange::SetPaused { .. } => pauses::pause(state, index, name, &by, None),
        ServiceChange::Pause { comment, .. } => pauses::pause(state, index, name, &by, comment.as_ref()),
        ServiceChange::SetMaintenance { instance, maintenance } => {
            if !maintenance && state.has_operator_maintenance(name, instance) {
                return Err(Refusal::OperatorDecision);
            }
            services::set_maintenance(state, index, name, instance, *maintenance)
        }
        ServiceChange::DeregisterInstance { instance } => {
            services::deregister_instance(state, index, name, instance)
        }
        ServiceChange::RotateSecret { secret } => services::rotate_secret(state, index, name, secret),
    }
}

/// `OwnDeregister`: keeps the operators' decisions for the next registration.
pub(super) fn own_deregister(
    state: &mut State,
    name: &ServiceName,
    force: bool,
    revision: Option<u64>,
) -> Result<CachedReply, Refusal> {
    services::check_formats(state, Formats::V0_3)?;
    deregister_as(state, SettingOwner::Registration, name, force, revision)
}

/// `Prune`: keeps the operators' decisions, too.
pub(super) fn prune(
    state: &mut State,
    name: &ServiceName,
    label: Option<&Arc<str>>,
    force: bool,
    revision: Option<u64>,
) -> Result<CachedReply, Refusal> {
    services::check_formats(state, Formats::V0_7)?;
    check_label(SettingOwner::Manifest, label, services::find(state, name)?.label.as_ref())?;
    subscriptions::check_prune(state, name, label)?;
    deregister_as(state, SettingOwner::Manifest, name, force, revision)
}

/// Removes a service, and keeps what the owners above `owner` have set for its next registration.
fn deregister_as(
    state: &mut State,
    owner: SettingOwner,
    name: &ServiceName,
    force: bool,
    revision: Option<u64>,
) -> Result<CachedReply, Refusal> {
    topics::require_no_topic(state, name)?;
    if let Some(revision) = revision {
        services::check_revision(state, name, &[revision])?;
    }
    let pause = state.operator_pause(name).cloned();
    let breaker = state.operator_breaker(name).cloned();
    let service = services::find(state, name)?;
    let settings = service.owners.as_ref().and_then(|owned| owned.above(owner));
    let keeps_label = owner < SettingOwner::Manifest && (settings.is_some() || state.owns_all_values());

    let reply = services::deregister(state, name, force)?;
    subscriptions::keep_above(state, name, owner);
    update(state, name, |decisions| {
        decisions.pause = pause;
        decisions.breaker = breaker;
        decisions.label = service.label.clone().filter(|_| keeps_label);
        // A snapshot has the label only beside settings, even if these are empty.
        decisions.settings =
            settings.or_else(|| decisions.label.as_ref().map(|_| OwnedSettings::default())).map(Arc::new);
    });
    Ok(reply)
}

/// `Deregister`: ends all decisions, also those about a service that has removed itself.
pub(super) fn deregister(state: &mut State, name: &ServiceName, force: bool) -> Result<CachedReply, Refusal> {
    let has_decisions = state.decisions.contains_key(name) || state.subscription_owners.contains_key(name);
    if state.services.contains_key(name) || !has_decisions {
        services::deregister(state, name, force)?;
    }
    state.decisions.remove(name);
    subscriptions::forget(state, name);
    Ok(CachedReply::Done)
}

pub(super) fn deregister_at(
    state: &mut State,
    name: &ServiceName,
    force: bool,
    revision: u64,
) -> Result<CachedReply, Refusal> {
    services::check_revision(state, name, &[revision])?;
    deregister(state, name, force)
}

/// `DeregisterInstance`: ends the maintenance and an operator's weight, also those of an instance that has
/// removed itself.
pub(super) fn deregister_instance(
    state: &mut State,
    index: u64,
    name: &ServiceName,
    instance: &InstanceId,
) -> Result<CachedReply, Refusal> {
    let had_maintenance = update(state, name, |decisions| decisions.maintenance.remove(instance));
    let had_weight = unset_operator_weight(state, index, name, instance);
    match services::deregister_instance(state, index, name, instance) {
        Err(Refusal::NoService | Refusal::NoInstance) if had_maintenance || had_weight => {
            Ok(CachedReply::Done)
        }
        result => result,
    }
}

/// Returns whether there was one.
fn unset_operator_weight(state: &mut State, index: u64, name: &ServiceName, instance: &InstanceId) -> bool {
    let Some(old) = state.services.get(name).cloned() else { return false };
    let has_weight =
        |owned: &&OwnedSettings| owned.weights.owner_of(instance) == Some(SettingOwner::Operator);
    let Some(mut owned) = old.owners.as_deref().filter(has_weight).cloned() else { return false };

    owned.weights.patch(SettingOwner::Operator, &Weights::new(), [instance.clone()]);
    services::put(state, index, &old, Service { owners: Some(Arc::new(owned)), ..Service::clone(&old) });
    true
}

pub(super) fn set_maintenance(
    state: &mut State,
    index: u64,
    name: &ServiceName,
    instance: &InstanceId,
    maintenance: bool,
) -> Result<CachedReply, Refusal> {
    let reply = services::set_maintenance(state, index, name, instance, maintenance)?;
    if !maintenance {
        update(state, name, |decisions| decisions.maintenance.remove(instance));
    } else if state.formats >= Formats::V0_3 {
        update(state, name, |decisions| decisions.maintenance.insert(instance.clone()));
    }
    Ok(reply)
}

/// `Register`: applies the decisions to a service that is about to be stored.
pub(super) fn reapply(state: &mut State, service: &mut Service) {
    let Some(decisions) = state.decisions.get(&service.name).cloned() else { return };
    for id in &decisions.maintenance {
        if let Some(instance) = service.instances.get_mut(id) {
            instance.maintenance = true;
        }
    }
    if decisions.pause.is_some() {
        service.paused = true;
        service.pause = decisions.pause;
    }
    service.label = service.label.take().or(decisions.label);
    if let Some(record) = decisions.breaker {
        state.breakers.insert(service.name.clone(), record);
    }
    update(state, &service.name, |decisions| {
        decisions.pause = None;
        decisions.breaker = None;
        decisions.settings = None;
        decisions.label = None;
    });
}

#[cfg(test)]
mod tests;
