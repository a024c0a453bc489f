//! Makes a command of a registration: fills in the defaults, and checks the result.

use std::sync::Arc;

use hub_core::breaker;
use hub_core::control::Registration;
use hub_core::delivery::RetryPolicy;
use hub_core::error::{FieldError, code};
use hub_core::registry::{
    BodyFormat, CheckKind, DeliveryMode, DeliverySettings, HealthCheck, KeyFormat, KeyOrdering, TargetUrl,
    check_registration,
};
use hub_types::enums;
use hub_types::service::{
    DeliveryInput, Headers, HealthCheckInput, InstanceInput, RegistrationInput, RetryInput,
};

use super::input::{self, Form, default_id};
use crate::hub::UrlPolicy;
use crate::json;
use crate::problem::Problem;
use crate::v1::circuit_breaker;

/// Default weight of an instance.
const DEFAULT_WEIGHT: u16 = 100;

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
}

/// The defaults that depend on the cluster.
#[derive(Clone, Copy)]
pub(super) struct Defaults {
    pub(super) breaker: breaker::Config,
    pub(super) max_concurrency: u16,
}

/// Reads and validates a registration.
pub(super) fn registration(
    body: &[u8],
    fresh_secret: Arc<str>,
    defaults: Defaults,
    urls: &UrlPolicy,
) -> Result<ParsedRegistration, Problem> {
    let ((input, Form { instances_only, is_short }), mut errors) = json::read_fields(body, input::read)?;
    let explicit = input.delivery.as_ref().map_or_else(ExplicitFields::default, |delivery| ExplicitFields {
        mode: delivery.mode.is_some(),
        ordering: delivery.ordering.is_some(),
    });
    let Some(registration) = with_defaults(input, fresh_secret, defaults) else {
        return Err(Problem::fields(errors));
    };

    errors.extend(check_registration(&registration).into_iter().map(|error| {
        if error.pointer.starts_with("/breaker/") {
            circuit_breaker::with_api_field_name(error)
        } else if is_short && error.pointer == "/instances" {
            FieldError { pointer: "/url".to_owned(), ..error }
        } else {
            error
        }
    }));
    check_urls(&registration, is_short, urls, &mut errors);

    if errors.is_empty() {
        Ok(ParsedRegistration { registration, instances_only, explicit })
    } else {
        Err(Problem::fields(errors))
    }
}

/// `None` if it has no valid name.
fn with_defaults(
    input: RegistrationInput,
    fresh_secret: Arc<str>,
    defaults: Defaults,
) -> Option<Registration> {
    // Without `..`, so that a new field does not compile until it is used.
    let RegistrationInput {
        name,
        url,
        version,
        instances,
        delivery,
        retry,
        health_check,
        transactions,
        breaker,
        message_types,
        metadata,
        tags,
        label,
        signing_secret,
    } = input;

    let short_form = url.map(|url| InstanceInput { url, ..InstanceInput::default() });
    let instances =
        instances.into_iter().chain(short_form).filter_map(|InstanceInput { id, url, weight }| {
            let id = id.or_else(|| default_id(&url).ok())?;
            Some((id, Arc::from(url), weight.unwrap_or(DEFAULT_WEIGHT)))
        });

    Some(Registration {
        name: name.parse().ok()?,
        version: version.map(Arc::from),
        instances: instances.collect(),
        delivery: delivery_settings(delivery.unwrap_or_default(), defaults.max_concurrency),
        retry: retry.map(retry_policy).unwrap_or_default(),
        health_check: health_check.map(check_settings).unwrap_or_default(),
        breaker: breaker.and_then(|settings| circuit_breaker::apply_settings(&settings, defaults.breaker)),
        transactions_path: transactions.and_then(|transactions| transactions.path).map(Arc::from),
        message_types: message_types.into_iter().map(Arc::from).collect(),
        metadata: metadata.map(|json| json.get().into()),
        tags: tags.into_iter().map(Arc::from).collect(),
        label: label.map(Arc::from),
        is_own_secret: signing_secret.is_some(),
        publications_only: false,
        fresh_secret: signing_secret.map_or(fresh_secret, Arc::from),
        if_revision: None,
    })
}

fn delivery_settings(input: DeliveryInput, default_max_concurrency: u16) -> DeliverySettings {
    let defaults = DeliverySettings::default();

    DeliverySettings {
        mode: match input.mode {
            None | Some(enums::DeliveryMode::Push) => DeliveryMode::Push,
            Some(enums::DeliveryMode::Pull) => DeliveryMode::Pull,
        },
        ordering: match input.ordering {
            None | Some(enums::KeyOrdering::SkipDeadLetters) => KeyOrdering::SkipDeadLetters,
            Some(enums::KeyOrdering::Strict) => KeyOrdering::Strict,
        },
        body: match input.body {
            None | Some(enums::BodyFormat::Envelope) => BodyFormat::Envelope,
            Some(enums::BodyFormat::Content) => BodyFormat::Content,
        },
        idempotency_key: match input.idempotency_key {
            None | Some(enums::KeyForm::Bare) => KeyFormat::Bare,
            Some(enums::KeyForm::Quoted) => KeyFormat::Quoted,
        },
        path: input.path.map_or(defaults.path, Arc::from),
        timeout_ms: input.timeout_ms.unwrap_or(defaults.timeout_ms),
        max_concurrency: input.max_concurrency.unwrap_or(default_max_concurrency),
        headers: input.headers.map(lowercase_names).unwrap_or_default(),
        max_age_s: input.max_age_s,
        rate_per_second: input.rate_per_second,
    }
}

fn retry_policy(RetryInput { base_ms, cap_ms, max_retries, retry_on, never_on }: RetryInput) -> RetryPolicy {
    let defaults = RetryPolicy::default();
    let base_ms = base_ms.unwrap_or(defaults.base_ms);
    let cap_ms = cap_ms.unwrap_or(defaults.cap_ms);

    RetryPolicy { base_ms, cap_ms, max_retries, retry_on, never_on }
}

fn check_settings(input: HealthCheckInput) -> HealthCheck {
    let defaults = HealthCheck::default();
    let interval_s = input.interval_s.unwrap_or(defaults.interval_s);

    HealthCheck {
        kind: match input.kind {
            None | Some(enums::HealthCheckKind::Http) => CheckKind::Http,
            Some(enums::HealthCheckKind::Tcp) => CheckKind::Tcp,
            Some(enums::HealthCheckKind::Ttl) => CheckKind::Ttl,
            Some(enums::HealthCheckKind::None) => CheckKind::None,
        },
        path: input.path.map_or(defaults.path, Arc::from),
        interval_s,
        timeout_s: input.timeout_s.unwrap_or_else(|| defaults.timeout_s.min(interval_s)),
        healthy: input.healthy.unwrap_or(defaults.healthy),
        unhealthy: input.unhealthy.unwrap_or(defaults.unhealthy),
        deregister_after_s: input.deregister_after_s,
        headers: input.headers.map(lowercase_names),
    }
}

fn lowercase_names(Headers(pairs): Headers) -> Vec<(Arc<str>, Arc<str>)> {
    pairs.into_iter().map(|(name, value)| (name.to_ascii_lowercase().into(), value.into())).collect()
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
            let read = registration(
                body.as_bytes(),
                secret,
                Defaults { breaker: breaker::Config::default(), max_concurrency: 200 },
                &urls,
            );
            let problem = read.err().expect(more);
            assert_eq!(problem.code(), code::NOT_BUILT, "{more}");
            let errors = problem.into_fields("").unwrap();
            let found: Vec<_> = errors.iter().map(|error| error.pointer.as_str()).collect();
            assert_eq!(found, pointers);
        }
    }
}
