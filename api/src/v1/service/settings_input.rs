//! Reads the settings in a registration or a patch. Reports every mistake, and refuses fields that are
//! planned but not supported yet.

use std::collections::BTreeSet;

use hub_core::registry::{DeliverySettings, MAX_METADATA_BYTES};
use hub_types::consumer::MAX_ATTEMPT_TIMEOUT_MS;
use hub_types::enums::{DeliveryMode, HealthCheckKind, UnknownWord};
use hub_types::service::{
    DeliveryInput, Headers, HealthCheckInput, Metadata, RetryInput, ServiceSettings, Setting, SettingsPatch,
    TransactionsInput,
};
use serde_json::value::RawValue;

use crate::json::{self, Reader};
use crate::v1::circuit_breaker;

/// Maximum number of items in any list; the registry's own limits are lower.
const MAX_ITEMS: usize = 1_000;

/// Reads settings that replace all others of their owner.
pub(super) fn read_whole(reader: &mut Reader<'_, '_, '_>) -> ServiceSettings {
    settings(reader, None)
}

/// Reads a merge patch. `current` has the headers and the metadata whose members it changes.
pub(super) fn read_patch(reader: &mut Reader<'_, '_, '_>, current: &ServiceSettings) -> SettingsPatch {
    let mut unset = BTreeSet::new();
    for name in reader.nulls() {
        // It is a setting, or a whole section.
        unset.extend(name.parse::<Setting>().into_iter().chain(Setting::of_section(&name)));
    }

    SettingsPatch { set: settings(reader, Some(current)), unset }
}

/// Only a patch has a `base`.
fn settings(reader: &mut Reader<'_, '_, '_>, base: Option<&ServiceSettings>) -> ServiceSettings {
    ServiceSettings {
        delivery: reader
            .object("delivery", |reader| delivery(reader, base.map(|base| &base.delivery)))
            .unwrap_or_default(),
        retry: reader.object("retry", retry).unwrap_or_default(),
        health_check: reader
            .object("health_check", |reader| health_check(reader, base.map(|base| &base.health_check)))
            .unwrap_or_default(),
        version: reader.string("version"),
        message_types: reader.texts("message_types", MAX_ITEMS),
        metadata: reader.value("metadata").map(|given| metadata(given, base)),
        tags: reader.texts("tags", MAX_ITEMS),
        breaker: {
            reject_unsupported(reader, &["ordering"]);
            reader.object("breaker", circuit_breaker::read_settings).unwrap_or_default()
        },
        transactions: reader
            .object("transactions", |reader| TransactionsInput { path: reader.string("path") })
            .unwrap_or_default(),
    }
}

fn delivery(reader: &mut Reader<'_, '_, '_>, base: Option<&DeliveryInput>) -> DeliveryInput {
    let mode = mode(reader);
    reject_unsupported(reader, &["exchange", "routing_key"]);

    // In a patch, 0 lifts the limit that another owner has set.
    let min_limit = u16::from(base.is_none());

    DeliveryInput {
        mode,
        idempotency_key: reader.parsed("idempotency_key"),
        body: reader.parsed("body"),
        ordering: reader.parsed("ordering"),
        path: reader.string("path"),
        timeout_ms: reader.number("timeout_ms", 100, MAX_ATTEMPT_TIMEOUT_MS),
        max_concurrency: reader.number("max_concurrency", 1, DeliverySettings::MAX_CONCURRENCY),
        min_concurrency: reader.number("min_concurrency", 1, DeliverySettings::MAX_CONCURRENCY),
        headers: headers(reader, base.map(|base| &base.headers)),
        max_age_s: reader.number("max_age_s", 1, 31_536_000),
        rate_per_second: reader.number("rate_per_second", min_limit.into(), DeliverySettings::MAX_PER_SECOND),
        tenant_concurrency: reader.number("tenant_concurrency", min_limit, DeliverySettings::MAX_CONCURRENCY),
    }
}

fn mode(reader: &mut Reader<'_, '_, '_>) -> Option<DeliveryMode> {
    let text = reader.text("mode")?;
    let report = |error: UnknownWord| match &*text {
        "topic" => reader.invalid("mode", format!("{error}: `PUT /topics/{{name}}` creates a topic")),
        "amqp" => reader.unsupported_value("mode"),
        _ => reader.invalid("mode", error.to_string()),
    };
    text.parse::<DeliveryMode>().map_err(report).ok()
}

fn retry(reader: &mut Reader<'_, '_, '_>) -> RetryInput {
    RetryInput {
        base_ms: reader.number("base_ms", 1, 3_600_000),
        cap_ms: reader.number("cap_ms", 1, 86_400_000),
        max_retries: reader.number("max_retries", 0, 100),
        retry_on: reader.typed("retry_on", "an array of status codes"),
        never_on: reader.typed("never_on", "an array of status codes"),
    }
}

fn health_check(reader: &mut Reader<'_, '_, '_>, base: Option<&HealthCheckInput>) -> HealthCheckInput {
    // Left out, an unknown kind would mean `http`, whose rules could add false errors.
    let kind = reader.text("kind").map(|text| {
        text.parse::<HealthCheckKind>().unwrap_or_else(|error| {
            reader.invalid("kind", error.to_string());
            HealthCheckKind::None
        })
    });

    let mut input = HealthCheckInput {
        kind,
        interval_s: reader.number("interval_s", 1, 3_600),
        path: reader.string("path"),
        timeout_s: reader.number("timeout_s", 1, 60),
        healthy: reader.number("healthy", 1, 100),
        unhealthy: reader.number("unhealthy", 1, 100),
        deregister_after_s: reader.number("deregister_after_s", 1, 2_592_000),
        headers: headers(reader, base.map(|base| &base.headers)),
    };

    // `{}` asks for a check with the defaults, and would otherwise look like no check at all.
    if base.is_none() && input == HealthCheckInput::default() {
        input.kind = Some(HealthCheckKind::Http);
    }
    input
}

/// With a `base`, the given headers are added to those, and `null` removes one.
fn headers(reader: &mut Reader<'_, '_, '_>, base: Option<&Option<Headers>>) -> Option<Headers> {
    reader.object("headers", |reader| {
        let removed = if base.is_some() { reader.take_nulls() } else { Vec::new() };
        let given = reader.take_pairs().into_iter().map(|(name, value)| (name.to_ascii_lowercase(), value));
        let given: Vec<_> = given.collect();

        let is_named = |name: &str| {
            removed
                .iter()
                .chain(given.iter().map(|(name, _)| name))
                .any(|named| named.eq_ignore_ascii_case(name))
        };
        let current = base.into_iter().flatten().flat_map(|Headers(pairs)| pairs);
        let kept = current.filter(|(name, _)| !is_named(name));
        Headers(kept.chain(&given).cloned().collect())
    })
}

fn metadata(given: &RawValue, base: Option<&ServiceSettings>) -> Metadata {
    // What is too large is refused later, and not worth merging.
    match base.filter(|_| given.get().len() <= MAX_METADATA_BYTES) {
        Some(base) => Metadata(json::merge_patch(base.metadata.as_ref().map(|current| &*current.0), given)),
        None => Metadata(given.to_owned()),
    }
}

/// Reports fields that belong to a later version.
fn reject_unsupported(reader: &mut Reader<'_, '_, '_>, names: &[&str]) {
    for name in names {
        if reader.value(name).is_some() {
            reader.unsupported_value(name);
        }
    }
}

#[cfg(test)]
mod tests {
    use hub_core::error::code;

    use super::*;

    #[test]
    fn what_belongs_to_a_later_version_is_refused_as_such() {
        for (body, pointers) in [
            (
                r#"{"delivery": {"mode": "amqp", "exchange": "e", "routing_key": "k"}}"#,
                &["/delivery/mode", "/delivery/exchange", "/delivery/routing_key"][..],
            ),
            (r#"{"ordering": {"on_dead_letter": "hold"}}"#, &["/ordering"]),
        ] {
            let problem = json::read_valid(body.as_bytes(), read_whole).unwrap_err();
            assert_eq!(problem.code(), code::NOT_BUILT, "{body}");
            let errors = problem.into_fields("").unwrap();
            let found: Vec<_> = errors.iter().map(|error| error.pointer.as_str()).collect();
            assert_eq!(found, pointers);
        }
    }
}
