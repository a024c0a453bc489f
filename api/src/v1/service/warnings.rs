//! What a registration or a patch is accepted with, but does not do as its author may expect.

use hub_core::concurrency::Shares;
use hub_core::control::{ServiceUpdate, State, WeightChange};
use hub_core::registry::{DeliverySettings, Service};
use hub_types::enums::SettingOwner;
use hub_types::service::{Setting, SettingsPatch};

use crate::hub::Hub;
use crate::v1::owners::{NOT_LASTING, does_not_apply, stays};

/// One sentence for each, about the service as the update has left it.
pub(super) fn warnings(hub: &Hub, service: &Service, update: &ServiceUpdate) -> Vec<String> {
    let mut warnings = overridden(service, update);
    warnings.extend(overridden_weights(service, update));

    let sets_weight = update.instances.iter().any(|(.., weight)| matches!(weight, WeightChange::Set(_)));
    if sets_weight && update.owner == SettingOwner::Operator && !hub.view.current().owns_all_values() {
        warnings.push(format!("`weight`: {NOT_LASTING}"));
    }

    // A worker would log at every start what only somebody else can correct.
    let owners = service.owners.iter().flat_map(|owned| owned.settings.owners());
    let of_others: Vec<_> =
        owners.filter(|(_, owner)| *owner != update.owner).map(|(setting, _)| setting).collect();
    let own = ineffective(hub, service).into_iter().filter(|(setting, _)| !of_others.contains(setting));
    warnings.extend(own.map(|(setting, problem)| format!("`{setting}` {problem}")));
    warnings
}

/// The further ones for a patch of `owner`, which has turned the service in the state `before` into
/// `service`.
pub(super) fn patch_warnings(
    before: &State,
    service: &Service,
    owner: SettingOwner,
    patch: &SettingsPatch,
) -> Vec<String> {
    let Some(old) = before.services.get(&service.name) else { return Vec::new() };
    let mut warnings = Vec::new();

    let owners = old.owners.iter().flat_map(|owned| owned.settings.owners());
    for (setting, other) in owners.filter(|(_, other)| *other != owner) {
        let is_object = matches!(setting, Setting::Headers | Setting::CheckHeaders | Setting::Metadata);
        if patch.unset.contains(&setting) {
            warnings.push(stays(setting, other));
        } else if is_object && other < owner && patch.set.has(setting) {
            warnings.push(format!(
                "you own all of `{setting}`: the changes of {} to it do not apply until you unset it",
                other.with_article()
            ));
        }
    }

    let has_operator_config =
        before.breakers.get(&service.name).is_some_and(|record| record.config.is_some());
    let effects = [
        (
            owner == SettingOwner::Registration && patch.set.named().next().is_some(),
            "without the scope cluster:admin, the change lasts only until the next registration with settings",
        ),
        (
            !old.instances.is_empty() && !service.is_pushed(),
            "the mode `pull` has removed the service's instances: with `push`, they must register again",
        ),
        (
            has_operator_config && Setting::of_section("breaker").any(|setting| patch.set.has(setting)),
            "`breaker` does not apply while the settings of `breakers config` override it",
        ),
    ];
    warnings.extend(effects.into_iter().filter(|(applies, _)| *applies).map(|(_, text)| text.to_owned()));
    warnings
}

/// The value that applies is never the cause: clients send it back as they have read it.
fn overridden(service: &Service, update: &ServiceUpdate) -> Vec<String> {
    let (Some(owned), Some(given)) = (&service.owners, update.given()) else { return Vec::new() };
    let effective = service.effective_settings();

    owned
        .settings
        .overridden(update.owner)
        .filter(|(setting, _)| given.has(*setting) && !given.agrees_on(*setting, &effective))
        .map(|(setting, by)| does_not_apply(setting, by))
        .collect()
}

fn overridden_weights(service: &Service, update: &ServiceUpdate) -> impl Iterator<Item = String> {
    update.instances.iter().filter_map(|(id, _, weight)| {
        let WeightChange::Set(weight) = weight else { return None };
        let by = service.owners.as_ref()?.weights.owner_of(id)?;
        (service.instances.get(id)?.weight != *weight)
            .then(|| does_not_apply(format!("instances.{id}.weight"), by))
    })
}

/// A default is never the cause: clients send defaults back as they have read them.
fn ineffective(hub: &Hub, service: &Service) -> Vec<(Setting, String)> {
    let Service { delivery, retry, .. } = service;
    let has_own_ceiling = delivery.max_concurrency != hub.default_max_concurrency();

    if service.is_pushed() {
        let most = Shares::max_per_service(hub.options.get().delivery_slots.into());
        let warning = (has_own_ceiling && u64::from(delivery.max_concurrency) > most).then(|| {
            let problem = format!(
                "cannot be reached: this node gives one service at most {most} delivery slots. Allow it more open \
                 files, or raise its `delivery.slots`"
            );
            (Setting::MaxConcurrency, problem)
        });
        let highest = most.min(delivery.max_concurrency.into());
        let floor = delivery.min_concurrency.filter(|floor| u64::from(*floor) > highest).map(|_| {
            let problem = format!(
                "applies only up to {highest}, the lower of `max_concurrency` and a service's share of this node's \
                 delivery slots"
            );
            (Setting::MinConcurrency, problem)
        });
        return warning.into_iter().chain(floor).collect();
    }

    let defaults = DeliverySettings::default();
    let no_calls = "the hub does not call the service";
    let no_status = "a nack says whether its message is retried";
    let push_only = [
        (Setting::MaxConcurrency, has_own_ceiling, "each consumer decides how many messages it receives"),
        (
            Setting::Timeout,
            delivery.timeout_ms != defaults.timeout_ms,
            "each consumer chooses its `lease_seconds`",
        ),
        (Setting::Path, delivery.path != defaults.path, no_calls),
        (Setting::Headers, !delivery.headers.is_empty(), no_calls),
        (Setting::IdempotencyKey, delivery.idempotency_key != defaults.idempotency_key, no_calls),
        (Setting::RetryOn, !retry.retry_on.is_empty(), no_status),
        (Setting::NeverOn, !retry.never_on.is_empty(), no_status),
    ];
    push_only
        .into_iter()
        .filter(|(_, is_set, _)| *is_set)
        .map(|(setting, _, why)| (setting, format!("has no effect in the mode `pull`: {why}")))
        .collect()
}
