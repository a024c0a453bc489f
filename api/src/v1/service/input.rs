//! Reads a registration field by field. Reports every mistake, and refuses fields that are planned but not supported yet.

use hub_core::error::FieldError;
use hub_core::id::{InstanceId, ServiceName};
use hub_core::registry::{DeliverySettings, MAX_INSTANCES, TargetUrl, UrlError};
use hub_types::consumer::MAX_ATTEMPT_TIMEOUT_MS;
use hub_types::enums::{DeliveryMode, HealthCheckKind, UnknownWord};
use hub_types::service::{
    DeliveryInput, Headers, HealthCheckInput, InstanceInput, RegistrationInput, RetryInput, TransactionsInput,
};
use serde_json::value::RawValue;

use crate::json::{self, Path, Reader};
use crate::v1::circuit_breaker;
use crate::v1::signing_secret::read_signing_secret;

/// Maximum number of items in any list; the registry's own limits are lower.
const MAX_ITEMS: usize = 1_000;

/// What a body says beyond its valid values.
#[derive(Clone, Copy)]
pub(super) struct Form {
    /// Whether it has only the service's name, instances, label and secret. A setting counts even if it is empty or null.
    pub(super) instances_only: bool,
    /// Whether it has `url`, the short form for one instance.
    pub(super) is_short: bool,
}

/// Reads a registration, and leaves out what is invalid. The order of reading is the order of the errors.
pub(super) fn read(reader: &mut Reader<'_, '_, '_>) -> (RegistrationInput, Form) {
    let name: Option<ServiceName> = reader.required("name", Reader::parsed);
    let url = reader.string("url");
    let is_short = url.is_some();
    let instances = reader.array("instances", MAX_INSTANCES, instance);
    let url = url.filter(|url| check_short_form(reader, url, instances.is_some()));
    let label = reader.string("label");
    let signing_secret = read_signing_secret(reader);
    let form = Form { instances_only: reader.is_exhausted(), is_short };

    let input = RegistrationInput {
        name: name.map(|name| name.to_string()).unwrap_or_default(),
        url,
        instances: instances.unwrap_or_default(),
        label,
        signing_secret,
        delivery: reader.object("delivery", delivery),
        retry: reader.object("retry", retry),
        health_check: reader.object("health_check", health_check),
        version: reader.string("version"),
        message_types: reader.texts("message_types", MAX_ITEMS).unwrap_or_default(),
        metadata: reader.value("metadata").map(ToOwned::to_owned),
        tags: reader.texts("tags", MAX_ITEMS).unwrap_or_default(),
        breaker: {
            reject_unsupported(reader, &["ordering"]);
            reader.object("breaker", circuit_breaker::read_settings)
        },
        transactions: reader
            .object("transactions", |reader| TransactionsInput { path: reader.string("path") }),
    };
    (input, form)
}

/// Whether `url` gives the service an instance.
fn check_short_form(reader: &mut Reader<'_, '_, '_>, url: &str, has_instances: bool) -> bool {
    if has_instances {
        reader.invalid("url", "is the short form for one instance: give `url` or `instances`");
        return false;
    }
    default_id(url).map_err(|error| reader.invalid("url", error)).is_ok()
}

fn instance(value: &RawValue, path: &Path<'_>, errors: &mut Vec<FieldError>) -> Option<InstanceInput> {
    let mut reader = Reader::new(json::shape_of(value), path, errors);
    let url = reader.required_text("url");
    let id = reader.text("id");
    let weight = reader.number("weight", 1, 1_000);

    let id = match (id, &url) {
        (Some(id), _) => {
            id.parse::<InstanceId>().map_err(|error| reader.invalid("id", error.to_string())).ok()
        }
        (None, Some(url)) => default_id(url).map_err(|error| reader.invalid("url", error)).ok(),
        (None, None) => None,
    };
    reader.finish();
    Some(InstanceInput { id: Some(id?), url: url?.into_owned(), weight })
}

/// The id of an instance without one.
pub(super) fn default_id(url: &str) -> Result<InstanceId, String> {
    let parsed: TargetUrl = url.parse().map_err(|error: UrlError| error.to_string())?;
    parsed.instance_id().map_err(|error| error.to_string())
}

fn delivery(reader: &mut Reader<'_, '_, '_>) -> DeliveryInput {
    let mode = mode(reader);
    reject_unsupported(reader, &["exchange", "routing_key"]);

    DeliveryInput {
        mode,
        idempotency_key: reader.parsed("idempotency_key"),
        body: reader.parsed("body"),
        ordering: reader.parsed("ordering"),
        path: reader.string("path"),
        timeout_ms: reader.number("timeout_ms", 100, MAX_ATTEMPT_TIMEOUT_MS),
        max_concurrency: reader.number("max_concurrency", 1, DeliverySettings::MAX_CONCURRENCY),
        headers: reader.pairs("headers").map(Headers),
        max_age_s: reader.number("max_age_s", 1, 31_536_000),
        rate_per_second: reader.number("rate_per_second", 1, DeliverySettings::MAX_PER_SECOND),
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
        retry_on: reader.typed("retry_on", "an array of status codes").unwrap_or_default(),
        never_on: reader.typed("never_on", "an array of status codes").unwrap_or_default(),
    }
}

fn health_check(reader: &mut Reader<'_, '_, '_>) -> HealthCheckInput {
    // Left out, an unknown kind would mean `http`, whose rules could add false errors.
    let kind = reader.text("kind").map(|text| {
        text.parse::<HealthCheckKind>().unwrap_or_else(|error| {
            reader.invalid("kind", error.to_string());
            HealthCheckKind::None
        })
    });

    HealthCheckInput {
        kind,
        interval_s: reader.number("interval_s", 1, 3_600),
        path: reader.string("path"),
        timeout_s: reader.number("timeout_s", 1, 60),
        healthy: reader.number("healthy", 1, 100),
        unhealthy: reader.number("unhealthy", 1, 100),
        deregister_after_s: reader.number("deregister_after_s", 1, 2_592_000),
        headers: reader.pairs("headers").map(Headers),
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
