//! A registration or a patch as its author gave it, and the complete registration that it amounts to.

use std::sync::Arc;

use hub_types::enums::{self, SettingOwner};
use hub_types::service::{ServiceSettings, Setting, SettingsPatch};
use serde::{Deserialize, Serialize};

use super::requests::CachedReply;
use super::{Command, Refusal, State, services};
use crate::error::FieldError;
use crate::formats::Formats;
use crate::id::{InstanceId, ServiceName};
use crate::ownership::{Conflict, Owned, check_label};
use crate::registry::{
    DeliveryMode, Instance, OwnedSettings, Registration, Service, Weights, check_registration,
};

/// What an update does to the settings of its owner.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SettingsChange {
    /// Nothing.
    Keep,
    /// These replace all that the owner has set.
    Replace(ServiceSettings),
    /// Only the named settings change.
    Patch(SettingsPatch),
}

/// What an update does to its owner's weight of an instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum WeightChange {
    /// Nothing. Needs [`Formats::V0_7`].
    Keep,
    /// Gives it back. Needs [`Formats::V0_7`].
    Unset,
    Set(u16),
}

/// Registers or changes a service. Unlike a [`Registration`], it holds only what its author has named.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceUpdate {
    pub name: ServiceName,
    /// Whose settings change.
    pub owner: SettingOwner,
    /// How they change.
    pub change: SettingsChange,
    /// The defaults that depend on the cluster, or on the settings of the node that was asked.
    pub defaults: ServiceSettings,
    /// See [`Registration::instances`].
    pub instances: Vec<(InstanceId, Arc<str>, WeightChange)>,
    /// See [`Registration::label`].
    pub label: Option<Arc<str>>,
    /// See [`Registration::fresh_secret`].
    pub fresh_secret: Arc<str>,
    /// See [`Registration::is_own_secret`].
    pub is_own_secret: bool,
    /// See [`Registration::if_revision`].
    pub if_revision: Option<u64>,
    /// Whether it is refused for a service that is not registered.
    pub must_exist: bool,
    /// See [`Update::take_over`](crate::ownership::Update::take_over). Needs [`Formats::V0_7`].
    pub take_over: bool,
}

impl ServiceUpdate {
    /// An update that changes nothing, or creates a service with the defaults.
    #[must_use]
    pub fn new(name: ServiceName, owner: SettingOwner, fresh_secret: Arc<str>) -> Self {
        Self {
            name,
            owner,
            change: SettingsChange::Keep,
            defaults: ServiceSettings::default(),
            instances: Vec::new(),
            label: None,
            fresh_secret,
            is_own_secret: false,
            if_revision: None,
            must_exist: false,
            take_over: false,
        }
    }

    /// The settings to which it gives a value.
    #[must_use]
    pub const fn given(&self) -> Option<&ServiceSettings> {
        match &self.change {
            SettingsChange::Keep => None,
            SettingsChange::Replace(settings)
            | SettingsChange::Patch(SettingsPatch { set: settings, .. }) => Some(settings),
        }
    }

    /// The command that makes it in a cluster with this state.
    #[must_use]
    pub fn into_command(mut self, state: &State) -> Command {
        if !state.owns_all_values() {
            let old = state.services.get(&self.name).map(AsRef::as_ref);
            let instances = self.weighted_instances(old).into_iter();
            self.instances =
                instances.map(|(id, url, weight)| (id, url, WeightChange::Set(weight))).collect();
            self.take_over = false;
        }
        Command::UpdateService(Box::new(self))
    }

    /// Its instances, with the weights that they have unless an owner has set another.
    fn weighted_instances(&self, old: Option<&Service>) -> Vec<(InstanceId, Arc<str>, u16)> {
        let weight = |id, change| match change {
            WeightChange::Set(weight) => Some(weight),
            WeightChange::Keep => Some(old?.instances.get(id)?.weight),
            WeightChange::Unset => None,
        };
        let instances = self.instances.iter().map(|(id, url, change)| {
            (id.clone(), Arc::clone(url), weight(id, *change).unwrap_or(Instance::DEFAULT_WEIGHT))
        });
        instances.collect()
    }

    /// A manifest lists all its instances. A registration names only its own, so the others keep their
    /// weights for as long as they are registered.
    fn change_weights(&self, weights: &mut Owned<Weights>, old: Option<&Service>) {
        let registered =
            weights.by_owner.get(&SettingOwner::Registration).into_iter().flat_map(|own| own.keys());
        let is_gone = |id: &&InstanceId| !old.is_some_and(|old| old.instances.contains_key(*id));
        let gone: Vec<_> = registered.filter(is_gone).cloned().collect();
        weights.patch(SettingOwner::Registration, &Weights::new(), gone);

        let (mut set, mut unset) = (Weights::new(), Vec::new());
        for (id, _, change) in &self.instances {
            match change {
                WeightChange::Keep => {}
                WeightChange::Unset => unset.push(id.clone()),
                WeightChange::Set(weight) => _ = set.insert(id.clone(), *weight),
            }
        }
        match (self.owner, &self.change) {
            (SettingOwner::Manifest, SettingsChange::Replace(_)) => weights.replace(self.owner, set, &[]),
            _ => weights.patch(self.owner, &set, unset),
        }
    }

    fn registration(&self, owned: &OwnedSettings, old: Option<&Service>) -> Registration {
        let registration = Registration {
            instances: self.weighted_instances(old),
            label: self.label.clone(),
            is_own_secret: self.is_own_secret,
            if_revision: self.if_revision,
            ..Registration::new(self.name.clone(), DeliveryMode::Push, Arc::clone(&self.fresh_secret))
        };
        registration.with_settings(owned)
    }
}

/// What an update amounts to.
#[derive(Clone, Debug)]
pub struct ResolvedUpdate {
    /// The values that apply afterwards.
    pub registration: Registration,
    /// Who has set them; see [`Service::owners`](crate::registry::Service::owners).
    pub owners: Option<Arc<OwnedSettings>>,
}

impl State {
    /// Whether the settings of services have owners.
    #[must_use]
    pub fn records_owners(&self) -> bool {
        self.formats >= Formats::V0_6
    }

    /// Whether weights, subscriptions, schedules and access rules have owners, too.
    #[must_use]
    pub fn owns_all_values(&self) -> bool {
        self.formats >= Formats::V0_7
    }

    /// Checks that an update leaves the service of another manifest alone.
    ///
    /// # Errors
    /// It does not, and is not told to take the service over.
    pub fn check_service_label(&self, update: &ServiceUpdate) -> Result<(), Conflict> {
        if update.take_over {
            return Ok(());
        }
        check_label(update.owner, update.label.as_ref(), self.service_label(&update.name))
    }

    /// Also while the service has removed itself.
    fn service_label(&self, name: &ServiceName) -> Option<&Arc<str>> {
        match self.services.get(name) {
            Some(service) => service.label.as_ref(),
            None => self.decisions.get(name)?.label.as_ref(),
        }
    }

    /// Merges an update with what others have set.
    ///
    /// # Errors
    /// Every field that is invalid afterwards.
    pub fn resolve_update(&self, update: &ServiceUpdate) -> Result<ResolvedUpdate, Vec<FieldError>> {
        // The name of a topic is refused when the registration is applied.
        let old = self.services.get(&update.name).map(AsRef::as_ref).filter(|old| !old.is_topic());
        let mut owned = match old {
            Some(old) => match &old.owners {
                Some(owned) => OwnedSettings::clone(owned),
                None => OwnedSettings::unowned(old, update.defaults.clone()),
            },
            None => {
                let kept = self.decisions.get(&update.name).and_then(|kept| kept.settings.as_deref());
                kept.cloned().unwrap_or_default()
            }
        };

        let keeps_label = self.owns_all_values() && !owned.settings.may_relabel(update.owner);
        let old_weights = owned.weights.clone();
        if self.owns_all_values() {
            update.change_weights(&mut owned.weights, old);
        }

        match &update.change {
            SettingsChange::Keep => {}
            SettingsChange::Replace(given) => {
                owned.replace(update.owner, given.clone(), !update.instances.is_empty());
            }
            SettingsChange::Patch(SettingsPatch { set, unset }) => {
                owned.settings.patch(update.owner, set, unset.iter().copied());
            }
        }
        let unchanged = old.filter(|_| update.change == SettingsChange::Keep);
        if unchanged.is_none() {
            owned.defaults = update.defaults.clone();
        }

        let mut registration = update.registration(&owned, old);
        registration.label.take_if(|_| keeps_label);
        self.check_resolved(&registration, &owned, update.owner)?;
        if let Some(error) = floor_above_ceiling(&registration, &owned, update) {
            return Err(vec![name_other_owner(error, &owned, update.owner)]);
        }
        if owned.settings.overridden(update.owner).next().is_some() {
            // These values apply as soon as the others are unset. The instances fit the mode that applies
            // now.
            let alone = OwnedSettings { settings: owned.settings.up_to(update.owner), ..owned.clone() };
            let registration = Registration { instances: Vec::new(), ..update.registration(&alone, old) };
            self.check_resolved(&registration, &alone, update.owner)?;
        }

        let owners = match unchanged.filter(|_| owned.weights == old_weights) {
            Some(old) => old.owners.clone(),
            None => self.records_owners().then(|| Arc::new(owned)),
        };
        Ok(ResolvedUpdate { registration, owners })
    }

    fn check_resolved(
        &self,
        registration: &Registration,
        owned: &OwnedSettings,
        author: SettingOwner,
    ) -> Result<(), Vec<FieldError>> {
        let errors =
            check_registration(registration).into_iter().chain(services::missing_formats(self, registration));
        let errors: Vec<_> = errors.map(|error| name_other_owner(error, owned, author)).collect();
        if errors.is_empty() { Ok(()) } else { Err(errors) }
    }
}

/// Only an update that sets the minimum is refused, and only for a maximum that its author could change.
/// Otherwise the maximum applies: an operator must always be able to lower it, and that must not make the
/// next start of a worker fail.
fn floor_above_ceiling(
    registration: &Registration,
    owned: &OwnedSettings,
    update: &ServiceUpdate,
) -> Option<FieldError> {
    update.given().filter(|given| given.has(Setting::MinConcurrency))?;
    let author = update.owner;
    let ceiling = registration.delivery.max_concurrency;
    registration.delivery.min_concurrency.filter(|floor| *floor > ceiling)?;

    let is_authors = owned.settings.owner_of(&Setting::MinConcurrency) == Some(author)
        && owned.settings.owner_of(&Setting::MaxConcurrency) <= Some(author);
    let detail = format!("must not be above `max_concurrency`, which is {ceiling}");
    is_authors.then(|| FieldError::invalid("/delivery/min_concurrency", detail))
}

/// A value of another owner can contradict the author's, who would not find it in the request.
fn name_other_owner(mut error: FieldError, owned: &OwnedSettings, author: SettingOwner) -> FieldError {
    let is_cause = |setting: Setting| match error.pointer.as_str() {
        "/instances" => {
            setting == Setting::Mode && owned.applied().delivery.mode == Some(enums::DeliveryMode::Pull)
        }
        // A rule about two fields is reported at one, and names the other.
        pointer => {
            let names = |(section, field)| {
                pointer.starts_with(&format!("/{section}/")) && error.detail.contains(field)
            };
            setting.pointer().starts_with(pointer) || setting.name().split_once('.').is_some_and(names)
        }
    };

    if let Some((setting, owner)) =
        owned.settings.owners().find(|(setting, owner)| *owner != author && is_cause(*setting))
    {
        error.detail = format!("{} ({} has set `{setting}`)", error.detail, owner.with_article());
    }
    error
}

/// `UpdateService`.
pub(super) fn apply(state: &mut State, index: u64, update: &ServiceUpdate) -> Result<CachedReply, Refusal> {
    services::check_formats(state, Formats::V0_6)?;
    if update.must_exist {
        services::find(state, &update.name)?;
    }
    if state.owns_all_values() {
        state.check_service_label(update)?;
    }

    let ResolvedUpdate { registration, owners } =
        state.resolve_update(update).map_err(|mut errors| services::invalid(errors.swap_remove(0)))?;
    services::register(state, index, &registration, owners)
}

#[cfg(test)]
mod tests;
