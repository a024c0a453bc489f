//! The [owners](crate::ownership) of a service's settings, and of the weights of its instances.

use std::collections::BTreeMap;

use hub_types::enums::{DeliveryMode, HealthCheckKind};
use hub_types::service::{HealthCheckInput, ServiceSettings, Setting};
use serde::{Deserialize, Serialize};

use super::{Service, default_settings};
use crate::id::InstanceId;
use crate::ownership::{Fields, Owned, Owner};

/// The weights that one owner has given to instances.
pub type Weights = BTreeMap<InstanceId, u16>;

impl Fields for ServiceSettings {
    type Field = Setting;

    fn named(&self) -> impl Iterator<Item = Setting> {
        Self::named(self)
    }

    fn copy(&mut self, setting: &Setting, source: &Self) {
        Self::copy(self, *setting, source);
    }

    fn has(&self, setting: &Setting) -> bool {
        Self::has(self, *setting)
    }

    /// Whoever overrides the mode with `pull` could not remove the settings that only `push` allows.
    fn suspended_by(owned: &Owned<Self>, setting: &Setting, owner: Option<Owner>) -> Option<Owner> {
        if !needs_push(*setting) {
            return None;
        }
        let (by, settings) = owned.source(&Setting::Mode)?;
        by.filter(|_| by > owner && is_pull(settings))
    }
}

/// The settings of a service and the weights of its instances, by who has set them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OwnedSettings {
    pub settings: Owned<ServiceSettings>,
    /// The weights, also of instances that have left. Recorded from version 0.7 on: an older weight is only
    /// in its instance.
    pub weights: Owned<Weights>,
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
        Self { settings: Owned::unowned(unowned), weights: Owned::default(), defaults }
    }

    /// Replaces all settings of `owner`. `has_instances` says whether the owner gives addresses, too.
    pub fn replace(&mut self, owner: Owner, mut given: ServiceSettings, has_instances: bool) {
        let mut kept = Vec::new();
        if owner == Owner::Registration {
            imply_http_check(&mut given);

            // Their defaults would skip or strand the messages that wait, so leaving them out resets nothing.
            kept.push(Setting::Ordering);
            kept.extend((!has_instances).then_some(Setting::Mode));
        } else if has_instances && self.settings.by_owner.range(..owner).any(|(_, lower)| is_pull(lower)) {
            // Whoever gives addresses wants them called.
            given.delivery.mode.get_or_insert(DeliveryMode::Push);
        }

        self.settings.replace(owner, given, &kept);
    }

    /// The settings that apply, without the defaults.
    #[must_use]
    pub fn applied(&self) -> ServiceSettings {
        let mut applied = self.settings.applied();

        // A manifest that only tunes the check must not override the kind that the service has registered.
        if self.settings.by_owner.get(&Owner::Manifest).is_some_and(|manifest| names_check(manifest))
            && !is_pull(&applied)
        {
            imply_http_check(&mut applied);
        }
        applied
    }

    /// What `owner` cannot take along when it removes the service: the values of the higher owners.
    #[must_use]
    pub fn above(&self, owner: Owner) -> Option<Self> {
        let rest = Self {
            settings: self.settings.above(owner),
            weights: self.weights.above(owner),
            ..Self::default()
        };
        (rest != Self::default()).then_some(rest)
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
