//! The settings of a registration that are accepted, but cannot take effect.

use hub_core::concurrency::Shares;
use hub_core::control::ServiceUpdate;
use hub_core::registry::{DeliverySettings, Service};

use crate::hub::Hub;

/// One sentence for each, about the service as the update has left it.
pub(super) fn warnings(hub: &Hub, service: &Service, update: &ServiceUpdate) -> Vec<String> {
    let mut warnings = overridden(service, update);
    warnings.extend(ineffective(hub, service));
    warnings
}

/// The value that applies is never the cause: clients send it back as they have read it.
fn overridden(service: &Service, update: &ServiceUpdate) -> Vec<String> {
    let (Some(owned), Some(given)) = (&service.owners, update.given()) else { return Vec::new() };
    let effective = service.effective_settings();

    owned
        .overridden(update.owner)
        .filter(|(setting, _)| given.has(*setting) && !given.agrees_on(*setting, &effective))
        .map(|(setting, by)| {
            format!("`{setting}` does not apply as given: {} overrides it", by.with_article())
        })
        .collect()
}

/// A default is never the cause: clients send defaults back as they have read them.
fn ineffective(hub: &Hub, service: &Service) -> Vec<String> {
    let Service { delivery, retry, .. } = service;
    let has_own_ceiling = delivery.max_concurrency != hub.default_max_concurrency();

    if service.is_pushed() {
        let most = Shares::max_per_service(hub.options.get().delivery_slots.into());
        let warning = (has_own_ceiling && u64::from(delivery.max_concurrency) > most).then(|| {
            format!(
                "`delivery.max_concurrency` cannot be reached: this node gives one service at most {most} delivery slots. \
                 Allow it more open files, or raise its `delivery.slots`"
            )
        });
        return Vec::from_iter(warning);
    }

    let defaults = DeliverySettings::default();
    let no_calls = "the hub does not call the service";
    let no_status = "a nack says whether its message is retried";
    let push_only = [
        ("delivery.max_concurrency", has_own_ceiling, "each consumer decides how many messages it receives"),
        (
            "delivery.timeout_ms",
            delivery.timeout_ms != defaults.timeout_ms,
            "each consumer chooses its `lease_seconds`",
        ),
        ("delivery.path", delivery.path != defaults.path, no_calls),
        ("delivery.headers", !delivery.headers.is_empty(), no_calls),
        ("delivery.idempotency_key", delivery.idempotency_key != defaults.idempotency_key, no_calls),
        ("retry.retry_on", !retry.retry_on.is_empty(), no_status),
        ("retry.never_on", !retry.never_on.is_empty(), no_status),
    ];
    push_only
        .into_iter()
        .filter(|(_, is_set, _)| *is_set)
        .map(|(setting, _, why)| format!("`{setting}` has no effect in the mode `pull`: {why}"))
        .collect()
}
