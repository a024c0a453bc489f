//! How long a pushed message may take, beyond which a service must be a consumer.

/// The largest `delivery.timeout_ms`. Longer work must be pulled or deferred.
pub const MAX_ATTEMPT_TIMEOUT_MS: u32 = 300_000;

/// What helps if a target needs longer for a message than its `delivery.timeout_ms`.
#[must_use]
pub fn timeout_advice() -> String {
    format!(
        "each retry starts the work again, so raise `delivery.timeout_ms` (at most {} s), or let the service pull its messages or \
         answer 202 with `Hub-Defer`",
        MAX_ATTEMPT_TIMEOUT_MS / 1_000
    )
}
