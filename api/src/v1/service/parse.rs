//! Parses a registration into a command. Collects every mistake, and refuses fields that are planned but not supported yet.

use std::borrow::Cow;
use std::sync::Arc;

use hub_core::breaker;
use hub_core::control::Registration;
use hub_core::delivery::RetryPolicy;
use hub_core::error::{FieldError, code};
use hub_core::id::{InstanceId, ServiceName};
use hub_core::registry::{
    BodyFormat, CheckKind, DeliveryMode, DeliverySettings, HealthCheck, KeyFormat, KeyOrdering,
    MAX_INSTANCES, TargetUrl, check_registration,
};
use serde_json::value::RawValue;

use super::secret::read_signing_secret;
use crate::hub::UrlPolicy;
use crate::json::{self, Path, Reader};
use crate::problem::Problem;
use crate::v1::circuit_breaker;

type Instance = (InstanceId, Arc<str>, u16);

/// Default weight of an instance.
const DEFAULT_WEIGHT: u16 = 100;

/// Maximum number of items in any list; the registry's own limits are lower.
const MAX_ITEMS: usize = 1_000;

/// Whether a registration names the settings that a service otherwise keeps. Their defaults would strand or skip its messages.
#[derive(Clone, Copy, Default)]
pub(super) struct ExplicitFields {
    pub(super) mode: bool,
    pub(super) ordering: bool,
}

/// A registration that was read.
pub(super) struct ParsedRegistration {
    pub(super) registration: Registration,
    /// Whether it has only the service's name, instances, label and secret, but no settings.
    pub(super) instances_only: bool,
    pub(super) explicit: ExplicitFields,
    /// Whether its only instance is given in the short form.
    is_short_form: bool,
}

/// Reads and validates a registration. `breakers` has the defaults for breaker settings that it leaves out.
pub(super) fn registration(
    body: &[u8],
    fresh_secret: Arc<str>,
    breakers: breaker::Config,
    urls: &UrlPolicy,
) -> Result<ParsedRegistration, Problem> {
    let mut errors = Vec::new();
    let mut reader = json::read_object(body, &mut errors)?;
    let read = read(&mut reader, fresh_secret, breakers);
    reader.finish();
    if let Some(ParsedRegistration { registration, is_short_form, .. }) = &read {
        errors.extend(check_registration(registration).into_iter().map(|error| {
            if error.pointer.starts_with("/breaker/") {
                circuit_breaker::with_api_field_name(error)
            } else if *is_short_form && error.pointer == "/instances" {
                FieldError { pointer: "/url".to_owned(), ..error }
            } else {
                error
            }
        }));
        check_urls(registration, *is_short_form, urls, &mut errors);
    }
    match read {
        Some(parsed) if errors.is_empty() => Ok(parsed),
        _ => Err(Problem::fields(errors)),
    }
}

fn read(
    reader: &mut Reader<'_, '_, '_>,
    secret: Arc<str>,
    breakers: breaker::Config,
) -> Option<ParsedRegistration> {
    let name = name(reader);
    let short = reader.text("url");
    let is_short = short.is_some();
    let instances = reader.array("instances", MAX_INSTANCES, instance);
    let instances = merge_short_form(reader, short, instances);
    let label = reader.text("label").map(arc);
    let own_secret = read_signing_secret(reader);
    let instances_only = reader.is_exhausted();
    let (delivery, explicit) = reader.object("delivery", delivery).unwrap_or_default();
    let retry = reader.object("retry", retry).unwrap_or_default();
    let health_check = reader.object("health_check", health_check).unwrap_or_default();
    let version = reader.text("version").map(arc);
    let message_types = texts(reader, "message_types");
    let metadata = reader.value("metadata").map(|value| value.get().into());
    let tags = texts(reader, "tags");
    reject_unsupported(reader, &["ordering"]);
    let breaker = reader.object("breaker", |mut reader| {
        let config = circuit_breaker::read_settings(&mut reader, breakers);
        reader.finish();
        config
    });
    let transactions_path = reader.object("transactions", |mut reader| {
        let path = reader.text("path").map(arc);
        reader.finish();
        path
    });
    let registration = Registration {
        name: name?,
        version,
        instances,
        delivery,
        retry,
        health_check,
        breaker: breaker.flatten(),
        transactions_path: transactions_path.flatten(),
        message_types,
        metadata,
        tags,
        label,
        is_own_secret: own_secret.is_some(),
        publications_only: false,
        fresh_secret: own_secret.unwrap_or(secret),
        if_revision: None,
    };
    Some(ParsedRegistration { registration, instances_only, explicit, is_short_form: is_short })
}

fn name(reader: &mut Reader<'_, '_, '_>) -> Option<ServiceName> {
    let text = reader.required_text("name")?;
    text.parse().map_err(|error: hub_core::id::NameError| reader.invalid("name", error.to_string())).ok()
}

fn merge_short_form(
    reader: &mut Reader<'_, '_, '_>,
    short: Option<Cow<'_, str>>,
    instances: Option<Vec<Instance>>,
) -> Vec<Instance> {
    let Some(url) = short else { return instances.unwrap_or_default() };
    match (&instances, instance_id(&url)) {
        (None, Ok(id)) => return vec![(id, url.into(), DEFAULT_WEIGHT)],
        (None, Err(error)) => reader.invalid("url", error),
        (Some(_), _) => {
            reader.invalid("url", "is the short form for one instance: give `url` or `instances`");
        }
    }
    instances.unwrap_or_default()
}

fn instance(value: &RawValue, path: &Path<'_>, errors: &mut Vec<FieldError>) -> Option<Instance> {
    let mut reader = Reader::new(json::shape_of(value), path, errors);
    let url = reader.required_text("url");
    let id = reader.text("id").map(|text| text.parse::<InstanceId>().map_err(|error| error.to_string()));
    let weight = reader.number("weight", 1, 1_000).and_then(|weight| u16::try_from(weight).ok());
    let id = match (id, &url) {
        (Some(Err(error)), _) => {
            reader.invalid("id", error);
            None
        }
        (Some(Ok(id)), _) => Some(id),
        (None, Some(url)) => instance_id(url).map_err(|error| reader.invalid("url", error)).ok(),
        (None, None) => None,
    };
    reader.finish();
    Some((id?, url?.into(), weight.unwrap_or(DEFAULT_WEIGHT)))
}

/// The id of an instance without one.
fn instance_id(url: &str) -> Result<InstanceId, String> {
    let parsed: TargetUrl = url.parse().map_err(|error: hub_core::registry::UrlError| error.to_string())?;
    parsed.instance_id().map_err(|error| error.to_string())
}

fn delivery(mut reader: Reader<'_, '_, '_>) -> (DeliverySettings, ExplicitFields) {
    let defaults = DeliverySettings::default();
    let mut mode = DeliveryMode::Push;
    let named_mode = reader.text("mode");
    match named_mode.as_deref() {
        None | Some("push") => {}
        Some("pull") => mode = DeliveryMode::Pull,
        Some("topic") => {
            reader.invalid("mode", "must be \"push\" or \"pull\": `PUT /topics/{name}` creates a topic")
        }
        Some("amqp") => reader.unsupported_value("mode"),
        Some(_) => reader.invalid("mode", "must be \"push\" or \"pull\""),
    }
    reject_unsupported(&mut reader, &["exchange", "routing_key"]);
    let idempotency_key = match reader.text("idempotency_key").as_deref() {
        None | Some("bare") => KeyFormat::Bare,
        Some("quoted") => KeyFormat::Quoted,
        Some(_) => {
            reader.invalid("idempotency_key", "must be \"bare\" or \"quoted\"");
            KeyFormat::Bare
        }
    };
    let body = match reader.text("body").as_deref() {
        None | Some("envelope") => BodyFormat::Envelope,
        Some("content") => BodyFormat::Content,
        Some(_) => {
            reader.invalid("body", "must be \"envelope\" or \"content\"");
            BodyFormat::Envelope
        }
    };
    let ordering = match reader.text("ordering").as_deref() {
        None => None,
        Some("skip_dead_letters") => Some(KeyOrdering::SkipDeadLetters),
        Some("strict") => Some(KeyOrdering::Strict),
        Some(_) => {
            reader.invalid("ordering", "must be \"skip_dead_letters\" or \"strict\"");
            None
        }
    };

    let settings = DeliverySettings {
        ordering: ordering.unwrap_or_default(),
        mode,
        body,
        path: reader.text("path").map_or(defaults.path, arc),
        timeout_ms: bounded_number(&mut reader, "timeout_ms", 100, 300_000).unwrap_or(defaults.timeout_ms),
        max_concurrency: bounded_number(&mut reader, "max_concurrency", 1, 200)
            .unwrap_or(defaults.max_concurrency),
        headers: headers(&mut reader).unwrap_or_default(),
        max_age_s: bounded_number(&mut reader, "max_age_s", 1, 31_536_000),
        rate_per_second: bounded_number(
            &mut reader,
            "rate_per_second",
            1,
            DeliverySettings::MAX_PER_SECOND.into(),
        ),
        idempotency_key,
    };
    reader.finish();
    (settings, ExplicitFields { mode: named_mode.is_some(), ordering: ordering.is_some() })
}

fn headers(reader: &mut Reader<'_, '_, '_>) -> Option<Vec<(Arc<str>, Arc<str>)>> {
    let pairs = reader.pairs("headers")?.into_iter();
    Some(pairs.map(|(name, value)| (name.to_ascii_lowercase().into(), arc(value))).collect())
}

fn retry(mut reader: Reader<'_, '_, '_>) -> RetryPolicy {
    let defaults = RetryPolicy::default();
    let policy = RetryPolicy {
        base_ms: bounded_number(&mut reader, "base_ms", 1, 3_600_000).unwrap_or(defaults.base_ms),
        cap_ms: bounded_number(&mut reader, "cap_ms", 1, 86_400_000).unwrap_or(defaults.cap_ms),
        max_retries: bounded_number(&mut reader, "max_retries", 0, 100),
        retry_on: reader.typed("retry_on", "an array of status codes").unwrap_or_default(),
        never_on: reader.typed("never_on", "an array of status codes").unwrap_or_default(),
    };
    reader.finish();
    policy
}

fn health_check(mut reader: Reader<'_, '_, '_>) -> HealthCheck {
    let defaults = HealthCheck::default();
    let kind = match reader.text("kind").as_deref() {
        None | Some("http") => CheckKind::Http,
        Some("tcp") => CheckKind::Tcp,
        Some("ttl") => CheckKind::Ttl,
        Some("none") => CheckKind::None,
        Some(_) => {
            reader.invalid("kind", "must be \"http\", \"tcp\", \"ttl\" or \"none\"");
            CheckKind::None
        }
    };
    let interval_s = bounded_number(&mut reader, "interval_s", 1, 3_600).unwrap_or(defaults.interval_s);
    let check = HealthCheck {
        kind,
        path: reader.text("path").map_or(defaults.path, arc),
        interval_s,
        timeout_s: bounded_number(&mut reader, "timeout_s", 1, 60)
            .unwrap_or_else(|| defaults.timeout_s.min(interval_s)),
        healthy: bounded_number(&mut reader, "healthy", 1, 100).unwrap_or(defaults.healthy),
        unhealthy: bounded_number(&mut reader, "unhealthy", 1, 100).unwrap_or(defaults.unhealthy),
        deregister_after_s: bounded_number(&mut reader, "deregister_after_s", 1, 2_592_000),
        headers: headers(&mut reader),
    };
    reader.finish();
    check
}

/// Refuses addresses that may never be called. Malformed ones have been reported already.
fn check_urls(registration: &Registration, short: bool, urls: &UrlPolicy, errors: &mut Vec<FieldError>) {
    for (at, (_, url, _)) in registration.instances.iter().enumerate() {
        if url.parse::<TargetUrl>().is_err() {
            continue;
        }
        if let Err(reason) = urls(url) {
            let pointer = if short { "/url".to_owned() } else { format!("/instances/{at}/url") };
            errors.push(FieldError { pointer, code: code::URL_REFUSED, detail: reason });
        }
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

fn texts(reader: &mut Reader<'_, '_, '_>, name: &str) -> Vec<Arc<str>> {
    reader.texts(name, MAX_ITEMS).unwrap_or_default().into_iter().map(arc).collect()
}

fn bounded_number<T: TryFrom<u64>>(
    reader: &mut Reader<'_, '_, '_>,
    name: &str,
    min: u64,
    max: u64,
) -> Option<T> {
    reader.number(name, min, max).and_then(|number| T::try_from(number).ok())
}

fn arc(text: Cow<'_, str>) -> Arc<str> {
    text.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_belongs_to_a_later_version_is_refused_as_such() {
        for (more, pointers) in [
            (
                r#""delivery": {"mode": "amqp", "exchange": "e", "routing_key": "k"}"#,
                &["/delivery/mode", "/delivery/exchange", "/delivery/routing_key"][..],
            ),
            (r#""ordering": {"on_dead_letter": "hold"}"#, &["/ordering"]),
        ] {
            let body = format!(r#"{{"name": "a", "url": "http://a.test", {more}}}"#);
            let urls: UrlPolicy = Arc::new(|_: &str| Ok(()));
            let secret = format!("whsec_{:032}", 1).into();
            let read = registration(body.as_bytes(), secret, breaker::Config::default(), &urls);
            let problem = read.err().expect(more);
            assert_eq!(problem.code(), code::NOT_BUILT, "{more}");
            let errors = problem.into_fields("").unwrap();
            let found: Vec<_> = errors.iter().map(|error| error.pointer.as_str()).collect();
            assert_eq!(found, pointers);
        }
    }
}
