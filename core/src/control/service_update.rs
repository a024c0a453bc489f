//! A registration or a patch as its author gave it, and the complete registration that it amounts to.

use std::sync::Arc;

use hub_types::enums::{self, SettingOwner};
use hub_types::service_settings::{ServiceSettings, Setting, SettingsPatch};
use serde::{Deserialize, Serialize};

use super::requests::CachedReply;
use super::{Formats, Refusal, Registration, State, services};
use crate::error::FieldError;
use crate::id::{InstanceId, ServiceName};
use crate::registry::{DeliveryMode, OwnedSettings, check_registration};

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

/// Registers or changes a service. Unlike a [`Registration`], it holds only what its author has named.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceUpdate {
    /// The service.
    pub name: ServiceName,
    /// Whose settings change.
    pub owner: SettingOwner,
    /// How they change.
    pub change: SettingsChange,
    /// The defaults that depend on the cluster, or on the settings of the node that was asked.
    pub defaults: ServiceSettings,
    /// See [`Registration::instances`].
    pub instances: Vec<(InstanceId, Arc<str>, u16)>,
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

    fn registration(&self, owned: &OwnedSettings) -> Registration {
        let registration = Registration {
            instances: self.instances.clone(),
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

    /// Merges an update with what others have set.
    ///
    /// # Errors
    /// Every field that is invalid afterwards.
    pub fn resolve_update(&self, update: &ServiceUpdate) -> Result<ResolvedUpdate, Vec<FieldError>> {
        // The name of a topic is refused when the registration is applied.
        let old = self.services.get(&update.name).filter(|old| !old.is_topic());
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

        match &update.change {
            SettingsChange::Keep => {}
            SettingsChange::Replace(given) => {
                owned.replace(update.owner, given.clone(), !update.instances.is_empty());
            }
            SettingsChange::Patch(patch) => owned.patch(update.owner, patch),
        }
        let unchanged = old.filter(|_| update.change == SettingsChange::Keep);
        if unchanged.is_none() {
            owned.defaults = update.defaults.clone();
        }

        let registration = update.registration(&owned);
        self.check_resolved(&registration, &owned, update.owner)?;
        if let Some(error) = floor_above_ceiling(&registration, &owned, update) {
            return Err(vec![name_other_owner(error, &owned, update.owner)]);
        }
        if owned.overridden(update.owner).next().is_some() {
            // These values apply as soon as the others are unset. The instances fit the mode that applies
            // now.
            let alone = owned.up_to(update.owner);
            let registration = Registration { instances: Vec::new(), ..update.registration(&alone) };
            self.check_resolved(&registration, &alone, update.owner)?;
        }

        let owners = match unchanged {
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

    let owner_of = |wanted| owned.owners().find(|(setting, _)| *setting == wanted).map(|(_, owner)| owner);
    let is_authors = owner_of(Setting::MinConcurrency) == Some(author)
        && owner_of(Setting::MaxConcurrency) <= Some(author);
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
        owned.owners().find(|(setting, owner)| *owner != author && is_cause(*setting))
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

    let ResolvedUpdate { registration, owners } =
        state.resolve_update(update).map_err(|mut errors| services::invalid(errors.swap_remove(0)))?;
    services::register(state, index, &registration, owners)
}

#[cfg(test)]
mod tests;
