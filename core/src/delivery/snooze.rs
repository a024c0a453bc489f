//! The snooze: a delay of one message that its target asks for, and that uses no retry.
//!
//! It is stored as an uncounted retry whose attempt has the error class [`Attempt::SNOOZED`].
//!
//! [`Attempt::SNOOZED`]: crate::message::Attempt::SNOOZED

use std::time::Duration;

use super::MAX_LEASE;

/// What a target asks for with `Hub-Snooze`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Snooze {
    /// A delay that uses no retry.
    Free(Duration),
    /// A delay of a message that cannot be snoozed. It is handled like `Retry-After`.
    Counted(Duration),
    /// The value is not valid.
    Invalid,
}

impl Snooze {
    /// The header of a response that asks for it.
    pub const HEADER: &str = "hub-snooze";
    /// The status of that response.
    pub const STATUS: u16 = 423;

    /// The shortest delay of a message that is snoozed after its `max_age`. A sweep ends only messages that
    /// wait, so it could miss one with short snoozes again and again.
    pub const OVERDUE_DELAY: Duration = Duration::from_secs(60);

    /// Reads the value of the header. A snooze is not allowed for a test message, which must end with its
    /// first attempt.
    #[must_use]
    pub fn parse(value: &[u8], is_allowed: bool) -> Self {
        let seconds = str::from_utf8(value).ok().and_then(|text| text.trim().parse::<u64>().ok());

        match seconds.filter(|seconds| (1..=MAX_LEASE.as_secs()).contains(seconds)) {
            Some(seconds) if is_allowed => Self::Free(Duration::from_secs(seconds)),
            Some(seconds) => Self::Counted(Duration::from_secs(seconds)),
            None => Self::Invalid,
        }
    }

    /// The delay, if it is valid.
    #[must_use]
    pub const fn delay(self) -> Option<Duration> {
        match self {
            Self::Free(delay) | Self::Counted(delay) => Some(delay),
            Self::Invalid => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::delivery::{AttemptResult, Evidence, Outcome, RetryPolicy};
    use crate::message::DeadReason;
    use crate::time::Timestamp;

    const MAX_RETRIES: u32 = 3;

    fn respond(value: &str, is_allowed: bool, retries_done: u32) -> AttemptResult {
        let snooze = Snooze::parse(value.as_bytes(), is_allowed);
        let policy = RetryPolicy::default();
        AttemptResult::from_snooze(snooze, &policy, retries_done, MAX_RETRIES, Timestamp::EPOCH, |_| 0)
    }

    fn retry_in(seconds: i64, counted: bool) -> Outcome {
        Outcome::RetryAt { at: Timestamp::from_millis(seconds * 1_000), counted }
    }

    #[test]
    fn a_snooze_waits_exactly_its_delay_even_without_retries_left() {
        for (value, seconds) in [("1", 1), (" 43200 ", 43_200)] {
            assert_eq!(respond(value, true, MAX_RETRIES).outcome, retry_in(seconds, false));
        }
    }

    #[test]
    fn a_snooze_is_no_failure_of_the_service_or_the_instance() {
        let result = respond("60", true, 0);

        assert!(result.is_snoozed && result.is_declined());
        assert_eq!((result.evidence, result.at_instance), (Evidence::Success, Evidence::Success));
        assert_eq!(result.cooldown, None);
    }

    #[test]
    fn a_snooze_that_is_not_allowed_is_a_delayed_retry() {
        let result = respond("60", false, 0);

        assert_eq!(result.outcome, retry_in(60, true));
        assert!(!result.is_snoozed && result.is_declined());
        assert_eq!(respond("60", false, MAX_RETRIES).outcome, Outcome::DeadLetter(DeadReason::Exhausted));
    }

    #[test]
    fn an_invalid_value_is_a_failed_attempt_that_names_the_header() {
        for value in ["0", "43201", "-1", "1.5", "5m", ""] {
            let result = respond(value, true, 0);

            assert_eq!(result.outcome, retry_in(0, true), "{value}");
            assert!(result.error.is_some_and(|error| error.contains("Hub-Snooze")), "{value}");
        }
    }
}
