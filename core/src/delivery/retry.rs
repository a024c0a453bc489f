//! The retry schedule: full jitter, `uniform(0, min(cap, base * 2^n))`.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::backoff::Backoff;
use crate::time::Timestamp;

/// How a service wants failed deliveries repeated.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RetryPolicy {
    /// First step; default 1 s. Milliseconds.
    pub base_ms: u32,
    /// Longest step; default 1 h. Milliseconds. See [`Self::max_retry_after`].
    pub cap_ms: u32,
    /// Retries after the first attempt, 0 to 100; the hub's `MAX_RETRIES` (12) if `None`.
    pub max_retries: Option<u8>,
    /// Further status codes (3xx, 4xx) that are retried instead of making a dead letter.
    pub retry_on: Vec<u16>,
    /// Status codes (300 to 599) that make a dead letter at once.
    pub never_on: Vec<u16>,
}

/// The longest step, unless a service says otherwise.
const DEFAULT_CAP_MS: u32 = 3_600_000;
/// The longest `Retry-After` that a target may ask for, unless its service allows longer steps.
const MAX_RETRY_AFTER_MS: u32 = 300_000;

/// The last attempt is due this long before its message expires, which leaves a saga time for its other
/// steps.
const LAST_ATTEMPT_MARGIN: Duration = Duration::from_secs(10);

impl Default for RetryPolicy {
    fn default() -> Self {
        Self {
            base_ms: 1_000,
            cap_ms: DEFAULT_CAP_MS,
            max_retries: None,
            retry_on: Vec::new(),
            never_on: Vec::new(),
        }
    }
}

impl RetryPolicy {
    /// The retries that a message may have: as its sender allows, or else its service, or else the hub.
    #[must_use]
    pub fn allowed_retries(&self, of_message: Option<u8>, of_hub: u8) -> u32 {
        of_message.or(self.max_retries).unwrap_or(of_hub).into()
    }

    /// The widest wait before retry `n` (0 for the first): `min(cap, base * 2^n)`.
    #[must_use]
    pub fn max_backoff(&self, n: u32) -> Duration {
        let base = Duration::from_millis(self.base_ms.into());
        let cap = Duration::from_millis(self.cap_ms.into());
        Backoff::new(base, cap).delay(n)
    }

    /// The longest `Retry-After` that is honoured: five minutes, or `cap_ms` if it is shorter than that, or
    /// longer than an hour.
    #[must_use]
    pub fn max_retry_after(&self) -> Duration {
        let most =
            if self.cap_ms > DEFAULT_CAP_MS { self.cap_ms } else { self.cap_ms.min(MAX_RETRY_AFTER_MS) };
        Duration::from_millis(u64::from(most))
    }

    /// The wait before retry `n`: random, up to [`Self::max_backoff`], but at least the target's own
    /// `retry_after`, which is honoured up to [`Self::max_retry_after`]. `below` returns a random number
    /// below its argument.
    pub fn backoff(
        &self,
        n: u32,
        retry_after: Option<Duration>,
        random_below: impl FnOnce(u64) -> u64,
    ) -> Duration {
        let ceiling = u64::try_from(self.max_backoff(n).as_millis()).unwrap_or(u64::MAX);
        let jittered = Duration::from_millis(random_below(ceiling.saturating_add(1)));
        let requested_delay = retry_after.unwrap_or_default().min(self.max_retry_after());
        jittered.max(requested_delay)
    }
}

/// Moves a retry that is planned `at` forward, if the message would otherwise expire without a last attempt.
#[must_use]
pub fn retry_before_expiry(
    at: Timestamp,
    created_at: Timestamp,
    expires_at: Option<Timestamp>,
    now: Timestamp,
) -> Timestamp {
    let Some(expires_at) = expires_at else { return at };
    let last_attempt = expires_at.minus((expires_at.since(created_at) / 4).min(LAST_ATTEMPT_MARGIN));

    if now < last_attempt { at.min(last_attempt) } else { at }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backoff_that_reaches_past_the_expiry_is_shortened_once() {
        let second = |second: i64| Timestamp::from_millis(second * 1_000);

        for (now, planned, expiry, expected) in
            [(150, 200, 300, 200), (150, 400, 300, 290), (290, 400, 300, 400), (0, 60, 4, 3)]
        {
            let at = retry_before_expiry(second(planned), second(0), Some(second(expiry)), second(now));
            assert_eq!(at, second(expected), "planned at {now} for {planned}");
        }
    }
}
