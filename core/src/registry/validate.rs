//! The rules for registrations. The API uses them to report every bad field. Every replica applies them
//! again, so nothing here may depend on configuration, locale or the version of a library.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::sync::Arc;

use super::{BodyFormat, CheckKind, DeliveryMode, DeliverySettings, HealthCheck, Registration, TargetUrl};
use crate::breaker;
use crate::delivery::RetryPolicy;
use crate::error::FieldError;
use crate::json::{self, RootKind};
use crate::text::{MAX_PATH, check_list, check_text, is_path};

/// Most services of a cluster.
pub const MAX_SERVICES: usize = 10_000;
/// Most instances of a service.
pub const MAX_INSTANCES: usize = 1_000;
/// Largest metadata of a service in bytes.
pub const MAX_METADATA_BYTES: usize = 16 << 10;
const MAX_METADATA_ENTRIES: usize = 64;
const MAX_METADATA_DEPTH: usize = 128;
const MAX_HEADERS: usize = 32;
const MAX_HEADER_VALUE: usize = 8_192;
pub(crate) const MAX_MESSAGE_TYPES: usize = 100;
const MAX_TAGS: usize = 50;
const MAX_STATUSES: usize = 64;
const MAX_DEREGISTER_S: u32 = 30 * 86_400;

/// Headers that belong to the connection, to the body, or to the hub itself.
const RESERVED_HEADERS: [&str; 19] = [
    "connection",
    "content-encoding",
    "content-length",
    "content-type",
    "expect",
    "host",
    "http2-settings",
    "idempotency-key",
    "keep-alive",
    "proxy-authenticate",
    "proxy-authorization",
    "proxy-connection",
    "te",
    "traceparent",
    "tracestate",
    "trailer",
    "transfer-encoding",
    "upgrade",
    "x-forwarded-for",
];
const RESERVED_HEADER_PREFIXES: [&str; 3] = ["ce-", "hub-", "webhook-"];

/// Every bad field of a registration; empty if it is good.
#[must_use]
pub fn check_registration(registration: &Registration) -> Vec<FieldError> {
    let mut errors = Vec::new();
    if let Some(version) = &registration.version {
        check_text(&mut errors, "/version", version);
    }
    if let Some(label) = &registration.label {
        check_text(&mut errors, "/label", label);
    }
    check_push_only(&mut errors, registration);
    check_instances(&mut errors, registration);
    check_delivery(&mut errors, &registration.delivery);
    check_retry(&mut errors, &registration.retry);
    check_health(&mut errors, &registration.health_check);
    for error in registration.breaker.iter().flat_map(breaker::Config::check) {
        errors.push(FieldError { pointer: format!("/breaker{}", error.pointer), ..error });
    }
    if let Some(path) = &registration.transactions_path {
        check_path(&mut errors, "/transactions/path", path);
    }
    check_list(&mut errors, "/message_types", &registration.message_types, MAX_MESSAGE_TYPES);
    check_list(&mut errors, "/tags", &registration.tags, MAX_TAGS);
    if let Some(metadata) = &registration.metadata {
        check_metadata(&mut errors, metadata);
    }
    if let Some(error) = check_secret(&registration.fresh_secret) {
        errors.push(error);
    }
    errors
}

/// What is wrong with a signing secret, if anything. Nodes make or check the secrets, so a bad one is the
/// fault of a node.
#[must_use]
pub fn check_secret(secret: &str) -> Option<FieldError> {
    let good = secret.strip_prefix("whsec_").is_some_and(|key| {
        (24..=128).contains(&key.len())
            && key.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"+/=".contains(&byte))
    });
    (!good).then(|| FieldError::invalid("/secret", "must be whsec_ and 24 to 128 characters of base64"))
}

fn check_range<T: PartialOrd + Display>(
    errors: &mut Vec<FieldError>,
    pointer: impl Display,
    value: T,
    min: T,
    max: T,
) {
    if value < min || value > max {
        errors.push(FieldError::invalid(pointer.to_string(), format!("must be {min} to {max}")));
    }
}

/// Refuses what a service that is never called cannot have.
fn check_push_only(errors: &mut Vec<FieldError>, registration: &Registration) {
    let mode = registration.delivery.mode;
    if mode == DeliveryMode::Push {
        return;
    }
    if mode == DeliveryMode::Topic && registration.delivery.tenant_concurrency.is_some() {
        let detail = "is not for a topic: set it for the subscribers";
        errors.push(FieldError::invalid("/delivery/tenant_concurrency", detail));
    }
    for (pointer, is_set) in [
        ("/instances", !registration.instances.is_empty()),
        ("/health_check", registration.health_check.kind != CheckKind::None),
        ("/breaker", registration.breaker.is_some()),
        ("/delivery/body", registration.delivery.body != BodyFormat::Envelope),
        ("/delivery/rate_per_second", registration.delivery.rate_per_second.is_some()),
        ("/delivery/min_concurrency", registration.delivery.min_concurrency.is_some()),
    ] {
        if is_set {
            let detail =
                format!("needs the delivery mode `push`: with `{}`, the hub calls nothing", mode.into_str());
            errors.push(FieldError::invalid(pointer, detail));
        }
    }
}

fn check_instances(errors: &mut Vec<FieldError>, registration: &Registration) {
    if registration.instances.len() > MAX_INSTANCES {
        let detail = format!("must have at most {MAX_INSTANCES} entries");
        errors.push(FieldError::invalid("/instances", detail));
        return;
    }
    let mut seen = BTreeSet::new();
    for (position, (id, url, weight)) in registration.instances.iter().enumerate() {
        if !seen.insert(id) {
            errors.push(FieldError::invalid(format!("/instances/{position}/id"), "is there twice"));
        }
        if let Err(error) = url.parse::<TargetUrl>() {
            errors.push(FieldError::invalid(format!("/instances/{position}/url"), error.to_string()));
        }
        check_range(errors, format_args!("/instances/{position}/weight"), *weight, 1, 1_000);
    }
}

fn check_path(errors: &mut Vec<FieldError>, pointer: &str, path: &str) {
    if !is_path(path) {
        let detail = "must start with '/' and be a plain path of at most 1024 characters, without a query";
        errors.push(FieldError::invalid(pointer, detail));
    }
}

fn check_delivery(errors: &mut Vec<FieldError>, delivery: &DeliverySettings) {
    check_path(errors, "/delivery/path", &delivery.path);
    check_range(
        errors,
        "/delivery/timeout_ms",
        delivery.timeout_ms,
        100,
        hub_types::consumer::MAX_ATTEMPT_TIMEOUT_MS,
    );
    check_range(
        errors,
        "/delivery/max_concurrency",
        delivery.max_concurrency,
        1,
        DeliverySettings::MAX_CONCURRENCY,
    );
    if let Some(floor) = delivery.min_concurrency {
        check_range(errors, "/delivery/min_concurrency", floor, 1, DeliverySettings::MAX_CONCURRENCY);
    }
    if let Some(rate) = delivery.rate_per_second {
        check_range(errors, "/delivery/rate_per_second", rate, 1, DeliverySettings::MAX_PER_SECOND);
    }
    if let Some(limit) = delivery.tenant_concurrency {
        check_range(errors, "/delivery/tenant_concurrency", limit, 1, DeliverySettings::MAX_CONCURRENCY);
    }
    if let Some(seconds) = delivery.max_age_s {
        check_range(errors, "/delivery/max_age_s", seconds, 1, 31_536_000);
    }
    check_headers(errors, "/delivery/headers", &delivery.headers);
}

fn check_headers(errors: &mut Vec<FieldError>, pointer: &str, headers: &[(Arc<str>, Arc<str>)]) {
    if headers.len() > MAX_HEADERS {
        errors.push(FieldError::invalid(pointer, format!("must have at most {MAX_HEADERS} entries")));
        return;
    }
    let mut seen = BTreeSet::new();
    for (name, value) in headers {
        let twice = !seen.insert(name);
        let problem = header_problem(name, value).or_else(|| twice.then_some("is there twice"));
        if let Some(problem) = problem {
            errors.push(FieldError::invalid(format!("{pointer}{}", json::pointer(name)), problem));
        }
    }
}

fn header_problem(name: &str, value: &str) -> Option<&'static str> {
    let is_token = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit() || b"!#$%&'*+-.^_`|~".contains(&b);
    if !(1..=100).contains(&name.len()) || !name.bytes().all(is_token) {
        return Some("must be named by 1 to 100 characters of a lower-case HTTP token");
    }
    let prefixed = RESERVED_HEADER_PREFIXES.iter().any(|prefix| name.starts_with(prefix));
    if prefixed || RESERVED_HEADERS.contains(&name) {
        return Some("is a header that message-hub sets itself");
    }
    let visible = value.bytes().all(|byte| matches!(byte, b' '..=b'~' | b'\t'));
    if value.len() > MAX_HEADER_VALUE || !visible || value.trim() != value {
        return Some("must have a value of at most 8192 visible ASCII characters, no spaces at its ends");
    }
    None
}

fn check_retry(errors: &mut Vec<FieldError>, retry: &RetryPolicy) {
    check_range(errors, "/retry/base_ms", retry.base_ms, 1, 3_600_000);
    check_range(errors, "/retry/cap_ms", retry.cap_ms, 1, 86_400_000);
    if retry.cap_ms < retry.base_ms {
        errors.push(FieldError::invalid("/retry/cap_ms", "must not be less than base_ms"));
    }
    if let Some(max) = retry.max_retries {
        check_range(errors, "/retry/max_retries", max, 0, 100);
    }
    check_statuses(errors, "/retry/retry_on", &retry.retry_on, 499);
    check_statuses(errors, "/retry/never_on", &retry.never_on, 599);
    for (position, status) in retry.never_on.iter().take(MAX_STATUSES).enumerate() {
        if retry.retry_on.iter().take(MAX_STATUSES).any(|other| other == status) {
            let detail = "is in retry_on, too";
            errors.push(FieldError::invalid(format!("/retry/never_on/{position}"), detail));
        }
    }
}

fn check_statuses(errors: &mut Vec<FieldError>, pointer: &str, statuses: &[u16], highest: u16) {
    if statuses.len() > MAX_STATUSES {
        errors.push(FieldError::invalid(pointer, format!("must have at most {MAX_STATUSES} entries")));
        return;
    }
    for (position, status) in statuses.iter().enumerate() {
        check_range(errors, format_args!("{pointer}/{position}"), *status, 300, highest);
    }
}

fn check_health(errors: &mut Vec<FieldError>, check: &HealthCheck) {
    if check.kind == CheckKind::Http {
        check_path(errors, "/health_check/path", &check.path);
    } else if check.path.len() > MAX_PATH {
        errors.push(FieldError::invalid("/health_check/path", "must be at most 1024 characters"));
    }
    check_range(errors, "/health_check/interval_s", check.interval_s, 1, 3_600);
    check_range(errors, "/health_check/timeout_s", check.timeout_s, 1, 60);
    if check.timeout_s > check.interval_s {
        errors.push(FieldError::invalid("/health_check/timeout_s", "must not be more than interval_s"));
    }
    check_range(errors, "/health_check/healthy", check.healthy, 1, 100);
    check_range(errors, "/health_check/unhealthy", check.unhealthy, 1, 100);
    if let Some(seconds) = check.deregister_after_s {
        check_range(errors, "/health_check/deregister_after_s", seconds, 1, MAX_DEREGISTER_S);
    }
    if let Some(headers) = &check.headers {
        check_headers(errors, "/health_check/headers", headers);
    }
}

fn check_metadata(errors: &mut Vec<FieldError>, metadata: &str) {
    if metadata.len() > MAX_METADATA_BYTES {
        let detail = format!("must be at most {MAX_METADATA_BYTES} bytes");
        errors.push(FieldError::too_large("/metadata", detail));
        return;
    }
    match json::scan(metadata, MAX_METADATA_DEPTH) {
        Err(error) => errors.push(FieldError::invalid("/metadata", error.to_string())),
        Ok(shape) if shape.root != RootKind::Object => {
            errors.push(FieldError::invalid("/metadata", "must be an object"));
        }
        Ok(shape) if shape.members.len() > MAX_METADATA_ENTRIES => {
            let detail = format!("must have at most {MAX_METADATA_ENTRIES} entries");
            errors.push(FieldError::invalid("/metadata", detail));
        }
        Ok(_) => {}
    }
}
