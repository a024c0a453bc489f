//! What becomes of a message that the running release of its target cannot read. During a deploy, another release may read it, or
//! may already have handled it. So this is neither a rejection by the business nor a failure of the service.

use std::time::Duration;

use super::{DeadReason, RetryPolicy};
use crate::control::Formats;
use crate::message::{Attempt, Extras};

/// For about this long, a message without a handler is retried: the time of a slow rolling deploy.
const DEPLOY_TIME: Duration = Duration::from_secs(600);

/// The part of a message that its target cannot read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unreadable {
    /// It has no handler for the message type.
    Type,
    /// The content does not fit what the handler expects.
    Content,
}

impl Unreadable {
    /// The header of a response or a nack that reports it.
    pub const HEADER: &str = "hub-unreadable";

    /// Reads the value of the header. `None` while a node may run a version that would take the attempt for a rejection.
    #[must_use]
    pub fn parse(value: &[u8], formats: Formats) -> Option<Self> {
        // A misspelt value must not reject the step of a saga.
        let part = if value.trim_ascii().eq_ignore_ascii_case(b"type") { Self::Type } else { Self::Content };
        (formats >= Formats::V0_5).then_some(part)
    }

    /// What the target could not read in this attempt.
    #[must_use]
    pub fn of(attempt: &Attempt) -> Option<Self> {
        let class = attempt.error_class.as_deref()?;
        [Self::Type, Self::Content].into_iter().find(|part| part.error_class() == class)
    }

    /// The `error_class` of the attempt.
    #[must_use]
    pub const fn error_class(self) -> &'static str {
        match self {
            Self::Type => "unreadable_type",
            Self::Content => "unreadable_content",
        }
    }

    /// A readable description.
    #[must_use]
    pub const fn describe(self) -> &'static str {
        match self {
            Self::Type => "the target has no handler for this message type",
            Self::Content => "the content does not fit what the target's handler expects",
        }
    }

    /// The time until the next attempt of a message with these extras, or why there is none.
    pub(super) fn backoff(
        self,
        extras: Option<&Extras>,
        policy: &RetryPolicy,
        (retries_done, max_retries): (u32, u32),
        random_below: impl FnOnce(u64) -> u64,
    ) -> Result<Duration, DeadReason> {
        let has_retries = retries_done < max_retries;
        if extras.is_some_and(|extras| extras.saga_id().is_some()) {
            return has_retries
                .then(|| policy.backoff(retries_done, None, random_below))
                .ok_or(DeadReason::Exhausted);
        }

        let wants_reply = extras.is_some_and(|extras| extras.keep_reply);
        if self == Self::Content || wants_reply || !has_retries {
            return Err(DeadReason::Rejected);
        }

        // However many retries there are, they last for a deploy. The first ones come soon, because another instance may have
        // the handler already.
        let time_of = |retry: u32| DEPLOY_TIME.mul_f64((f64::from(retry) / f64::from(max_retries)).powi(3));
        let step = time_of(retries_done + 1).saturating_sub(time_of(retries_done));
        let jitter = 0.9 + random_below(201) as f64 / 1_000.0;
        Ok(step.mul_f64(jitter).min(Duration::from_millis(policy.cap_ms.into())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::saga::tests::first_message;

    fn backoff(
        part: Unreadable,
        extras: Option<&Extras>,
        retries: (u32, u32),
    ) -> Result<Duration, DeadReason> {
        part.backoff(extras, &RetryPolicy::default(), retries, |bound| bound / 2)
    }

    #[test]
    fn the_step_of_a_saga_is_retried_and_never_rejected() {
        let extras = first_message().extras;

        for part in [Unreadable::Type, Unreadable::Content] {
            assert_eq!(backoff(part, extras.as_deref(), (2, 12)), Ok(Duration::from_secs(2)));
            assert_eq!(backoff(part, extras.as_deref(), (12, 12)), Err(DeadReason::Exhausted));
        }
    }

    #[test]
    fn wrong_content_and_a_message_whose_reply_is_wanted_are_rejected_at_once() {
        assert_eq!(backoff(Unreadable::Content, None, (0, 12)), Err(DeadReason::Rejected));
        assert_eq!(
            backoff(Unreadable::Type, Some(&Extras::keeping_reply()), (0, 12)),
            Err(DeadReason::Rejected)
        );
    }

    #[test]
    fn a_type_without_a_handler_is_rejected_after_ten_minutes_with_any_number_of_retries() {
        for max_retries in [1, 3, 12, 100] {
            let after = |retries_done| backoff(Unreadable::Type, None, (retries_done, max_retries));

            let total: Duration = (0..max_retries).map(|retries_done| after(retries_done).unwrap()).sum();

            assert!(total.abs_diff(DEPLOY_TIME) < Duration::from_secs(1), "{max_retries}: {total:?}");
            assert_eq!(after(max_retries), Err(DeadReason::Rejected));
        }
    }

    #[test]
    fn the_header_counts_with_any_value_once_the_upgrade_is_finished() {
        assert_eq!(Unreadable::parse(b" Type", Formats::V0_5), Some(Unreadable::Type));
        assert_eq!(Unreadable::parse(b"true", Formats::V0_5), Some(Unreadable::Content));
        assert_eq!(Unreadable::parse(b"type", Formats::V0_4), None);
    }
}
