//! Who has set which setting of a service, and whose value applies.
//!
//! Each owner changes only its own values. An operator's value overrides a manifest's, and that a
//! registration's. An overridden value is kept, and applies again when the other is unset.

use std::collections::BTreeMap;

use hub_types::enums::{DeliveryMode, HealthCheckKind, SettingOwner};
use hub_types::service_settings::{HealthCheckInput, ServiceSettings, Setting, SettingsPatch};
use serde::{Deserialize, Serialize};

use super::{Service, default_settings};

/// The settings of a service, by who has set them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OwnedSettings {
    /// What each owner has set. No entry is empty. Boxed, because a map reserves room for eleven.
    pub by_owner: BTreeMap<SettingOwner, Box<ServiceSettings>>,
    /// What was set before the cluster recorded owners. Every owner may change and reset it.
    pub unowned: ServiceSettings,
    /// The defaults that depend on the cluster, as they were at the last change of a setting.
    pub defaults: ServiceSettings,
}

impl OwnedSettings {
    /// The settings of a service that was stored without owners. `defaults` are those of the cluster.
    #[must_use]
    pub fn unowned(service: &Service, defaults: ServiceSettings) -> Self {
        let default_values = default_settings(defaults.delivery.max_concurrency);
        let values = service.effective_settings();

        let mut unowned = values.clone();
        unowned.unset(values.named().filter(|setting| values.agrees_on(*setting, &default_values)));
        Self { by_owner: BTreeMap::new(), unowned, defaults }
    }

    /// Replaces all that `owner` has set, and resets what has no owner. `has_instances` says whether the
    /// owner gives addresses, too.
    pub fn replace(&mut self, owner: SettingOwner, mut given: ServiceSettings, has_instances: bool) {
        let previous = self.by_owner.remove(&owner).unwrap_or_default();
        let unowned = std::mem::take(&mut self.unowned);

        if owner == SettingOwner::Registration {
            imply_http_check(&mut given);

            // Their defaults would skip or strand the messages that wait, so leaving them out resets nothing.
            let kept = [Setting::Ordering].into_iter().chain((!has_instances).then_some(Setting::Mode));
            for setting in kept {
                if !given.has(setting) {
                    given.copy(setting, &previous);
                    self.unowned.copy(setting, &unowned);
                }
            }
        } else if has_instances && self.by_owner.range(..owner).any(|(_, settings)| is_pull(settings)) {
            // Whoever gives addresses wants them called.
            given.delivery.mode.get_or_insert(DeliveryMode::Push);
        }

        self.store(owner, given);
    }

    /// Changes some of what `owner` has set.
    pub fn patch(&mut self, owner: SettingOwner, patch: &SettingsPatch) {
        self.unowned.unset(patch.set.named().chain(patch.unset.iter().copied()));

        let mut own = self.by_owner.remove(&owner).unwrap_or_default();
        patch.apply_to(&mut own);
        self.store(owner, *own);
    }

    fn store(&mut self, owner: SettingOwner, settings: ServiceSettings) {
        if settings != ServiceSettings::default() {
            self.by_owner.insert(owner, Box::new(settings));
        }
    }

    /// The values that apply, without the defaults.
    #[must_use]
    pub fn applied(&self) -> ServiceSettings {
        let mut applied = ServiceSettings::default();
        for &setting in Setting::ALL {
            if let Some((_, source)) = self.source(setting) {
                applied.copy(setting, source);
            }
        }

        // A manifest that only tunes the check must not override the kind that the service has registered.
        if self.by_owner.get(&SettingOwner::Manifest).is_some_and(|manifest| names_check(manifest))
            && !is_pull(&applied)
        {
            imply_http_check(&mut applied);
        }
        applied
    }

    /// Each setting that has an owner, with the owner whose value applies.
    pub fn owners(&self) -> impl Iterator<Item = (Setting, SettingOwner)> {
        Setting::ALL.iter().filter_map(|&setting| Some((setting, self.source(setting)?.0?)))
    }

    /// The values of `owner` that do not apply, each with the owner who overrides it.
    pub fn overridden(&self, owner: SettingOwner) -> impl Iterator<Item = (Setting, SettingOwner)> {
        let own = self.by_owner.get(&owner).into_iter().flat_map(|settings| settings.named());
        own.filter_map(move |setting| {
            let by = self.source(setting).or_else(|| self.source(Setting::Mode))?.0?;
            (by != owner).then_some((setting, by))
        })
    }

    /// The settings as they would be if nobody overrode `owner`.
    #[must_use]
    pub fn up_to(&self, owner: SettingOwner) -> Self {
        let mut settings = self.clone();
        settings.by_owner.retain(|other, _| *other <= owner);
        settings
    }

    /// What a service cannot take along when it removes itself: the values of a manifest and of an operator.
    #[must_use]
    pub fn set_by_others(&self) -> Option<Self> {
        let mut by_owner = self.by_owner.clone();
        by_owner.remove(&SettingOwner::Registration);
        (!by_owner.is_empty()).then(|| Self { by_owner, ..Self::default() })
    }

    /// Whose value of the setting applies, and their values. `None` if the default applies.
    fn source(&self, setting: Setting) -> Option<(Option<SettingOwner>, &ServiceSettings)> {
        let owned = self.by_owner.iter().rev().map(|(owner, settings)| (Some(*owner), &**settings));
        let (owner, settings) = owned.chain([(None, &self.unowned)]).find(|(_, one)| one.has(setting))?;

        // Whoever overrides the mode with `pull` could not remove the settings that only `push` allows.
        let is_suspended = needs_push(setting)
            && self.source(Setting::Mode).is_some_and(|(by, settings)| by > owner && is_pull(settings));
        (!is_suspended).then_some((owner, settings))
    }
}

fn is_pull(settings: &ServiceSettings) -> bool {
    settings.delivery.mode == Some(DeliveryMode::Pull)
}

fn names_check(settings: &ServiceSettings) -> bool {
    settings.health_check != HealthCheckInput::default()
}

/// Whoever describes a health check wants one.
fn imply_http_check(settings: &mut ServiceSettings) {
    if names_check(settings) {
        settings.health_check.kind.get_or_insert(HealthCheckKind::Http);
    }
}

/// Whether a service in the mode `pull` cannot have the setting.
#[must_use]
pub fn needs_push(setting: Setting) -> bool {
    matches!(setting, Setting::CheckKind | Setting::Body | Setting::Rate | Setting::MinConcurrency)
        || setting.name().starts_with("breaker.")
}
