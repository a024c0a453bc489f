//! Fixtures for the unit tests of commands.

use hub_types::breaker::BreakerView;
use hub_types::service::ServiceView;
use serde_json::{Value, json};

/// The arguments in these words, as after the command's name on the command line.
pub(crate) fn arguments<A: clap::Args>(words: &[&str]) -> Result<A, clap::Error> {
    let command = A::augment_args(clap::Command::new("message-hub"));
    let matches = command.try_get_matches_from(std::iter::once(&"message-hub").chain(words))?;
    <A as clap::FromArgMatches>::from_arg_matches(&matches)
}

/// A pending message as a node shows it, with the fields of `overrides` in place of its own.
pub(crate) fn message(overrides: &Value) -> String {
    let mut message = json!({
        "id": "00000000-0001-7000-8000-000000000005", "status": "pending", "sender_service": "story",
        "target_service": "stock", "message_type": "order placed", "content": {"note": "it's 2"}, "priority": 4,
        "retry_count": 0, "created_at": "2026-11-23T08:00:00Z",
    });
    message.as_object_mut().unwrap().extend(overrides.as_object().unwrap().clone());
    message.to_string()
}

/// A pushed service with the default settings and no instance, as a node shows it. `overrides` replaces
/// single fields, also within a section.
pub(crate) fn service(overrides: &Value) -> Value {
    let mut service = json!({
        "name": "demo", "status": "passing", "paused": false, "protected": false, "instances": [],
        "delivery": {
            "mode": "push", "path": "/messages", "timeout_ms": 10_000, "max_concurrency": 200, "headers": {},
            "idempotency_key": "bare", "body": "envelope", "ordering": "skip_dead_letters",
        },
        "retry": {"base_ms": 1_000, "cap_ms": 3_600_000, "retry_on": [], "never_on": []},
        "health_check": {"kind": "none", "path": "/health", "interval_s": 10, "timeout_s": 2, "healthy": 2, "unhealthy": 3},
        "transactions": {"path": "/transactions"}, "message_types": [], "tags": [], "revision": 1,
        "created_at": "2026-11-23T08:00:00Z", "updated_at": "2026-11-23T08:00:00Z",
    });
    merge(&mut service, overrides);
    service
}

pub(crate) fn service_view(overrides: &Value) -> ServiceView {
    serde_json::from_value(service(overrides)).unwrap()
}

/// A closed breaker, with the fields of `overrides` in place of its own.
pub(crate) fn breaker_view(overrides: &Value) -> BreakerView {
    let mut breaker = json!({
        "service": "demo", "state": "closed", "effective_state": "closed", "mode": "auto", "failure_count": 0,
        "trip_count": 0, "epoch": 0,
    });
    merge(&mut breaker, overrides);
    serde_json::from_value(breaker).unwrap()
}

/// Puts each field of `overrides` in its place, also within nested objects.
pub(crate) fn merge(value: &mut Value, overrides: &Value) {
    match overrides.as_object().filter(|_| value.is_object()) {
        Some(fields) => fields.iter().for_each(|(name, field)| merge(&mut value[name], field)),
        None => value.clone_from(overrides),
    }
}
