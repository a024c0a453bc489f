//! Which limit keeps the due messages of a service waiting, and what raises it.

use hub_core::concurrency::Bottleneck;
use hub_core::registry::{DeliverySettings, Service};
use hub_types::command;
use hub_types::stats::LimitedBy;

pub(super) fn describe_limit(bottleneck: Bottleneck, service: &Service) -> LimitedBy {
    let name = &service.name;
    let floor = service.delivery.min_concurrency.unwrap_or(1);
    let (explanation, action) = match bottleneck {
        Bottleneck::SlowStart if floor > 1 => (
            format!("the hub is still finding out how many deliveries at a time {name} can take"),
            command::services_backlog(name),
        ),
        Bottleneck::SlowStart => (
            format!(
                "the hub is still finding out how many deliveries at a time {name} can take: if you know, set \
                 its `min_concurrency`"
            ),
            command::services_backlog(name),
        ),
        Bottleneck::Capacity => (
            format!(
                "{name} is at its capacity, and further deliveries would only wait there: give it more workers or \
                 instances"
            ),
            command::services_register(name, command::ADDRESS_PLACEHOLDER),
        ),
        Bottleneck::Instances => (
            format!("{name} has lost instances, so the hub delivers only what the others can take"),
            command::services_health(name),
        ),
        Bottleneck::Rejections => (
            format!(
                "{name} responds with 429 or 503 to more deliveries at a time, so the hub has lowered its \
                 concurrency: raise its own limit, or the quota of what it calls"
            ),
            command::breakers_show(name),
        ),
        Bottleneck::Errors => (
            format!("most deliveries to {name} have failed, so the hub has lowered its concurrency"),
            command::services_test(name),
        ),
        Bottleneck::Timeouts if floor > 1 => (
            format!(
                "deliveries to {name} have timed out: its `min_concurrency` of {floor} may be more than it can \
                 take, or its handlers need a longer `delivery.timeout_ms`"
            ),
            command::services_limit_floor(name, floor / 2),
        ),
        Bottleneck::Timeouts => (
            format!(
                "deliveries to {name} have timed out after {} ms, so the hub has lowered its concurrency: if its \
                 handlers need longer, raise `delivery.timeout_ms`",
                service.delivery.timeout_ms
            ),
            command::services_get(name),
        ),
        Bottleneck::RetryAfter => (
            format!(
                "{name} has asked for a pause, with 429 or `Retry-After`: if it has a quota, set its `rate_per_second`"
            ),
            command::services_health(name),
        ),
        Bottleneck::Breaker => {
            (format!("the circuit breaker of {name} holds its deliveries back"), command::breakers_show(name))
        }
        Bottleneck::MaxConcurrency => {
            let ceiling = service.delivery.max_concurrency;
            (format!("{name} is at its `max_concurrency` of {ceiling} for each node"), raise_ceiling(service))
        }
        Bottleneck::Rate => {
            let rate = service.delivery.rate_per_second.unwrap_or(DeliverySettings::MAX_PER_SECOND);
            (
                format!("{name} is at its `rate_per_second` of {rate}"),
                command::services_limit_rate(name, (2 * rate).min(DeliverySettings::MAX_PER_SECOND)),
            )
        }
        Bottleneck::Slots => (
            format!(
                "{name} has its whole share of a node's delivery slots: allow the nodes more open files, or raise their \
                 `delivery.slots`"
            ),
            command::config_show(),
        ),
        Bottleneck::Bytes => (
            format!(
                "{name} has its whole share of a node's bytes in flight: raise the nodes' `delivery.max_bytes`"
            ),
            command::config_show(),
        ),
    };
    LimitedBy { limit: bottleneck.into_str().to_owned(), explanation, action }
}

fn raise_ceiling(service: &Service) -> String {
    let ceiling = service.delivery.max_concurrency;
    let highest = DeliverySettings::MAX_CONCURRENCY;

    if ceiling < highest {
        command::services_limit_concurrency(&service.name, (2 * ceiling).min(highest))
    } else {
        command::services_backlog(&service.name)
    }
}
