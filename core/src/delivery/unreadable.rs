//! What becomes of a message that the running release of its target cannot read. During a deploy, another release may read it, or
//! may already have handled it. So this is neither a rejection by the business nor a failure of the service.

use std::time::Duration;

use super::{DeadReason, RetryPolicy};
use crate::control::Formats;
use crate::message::{Attempt, Extras};

/// For how long an old and a new release may run side by side.
const DEPLOY_TIME: Duration = Duration::from_secs(600);

/// What decides about the retry of an unreadable message.
#[derive(Clone, Copy, Debug)]
pub struct RetryState<'a> {
    /// The extras of the message.
    pub extras: Option<&'a Extras>,
    /// The time since it was created.
    pub age: Duration,
    /// The retries that it has used.
    pub retries_done: u32,
    /// The retries that it may use.
    pub max_retries: u32,
}

impl RetryState<'_> {
    fn is_from_saga(self) -> bool {
        self.extras.is_some_and(|extras| extras.saga_id().is_some())
    }

    /// Whether the attempt uses up no retry. An old worker responds at once, so it gets most attempts while a new one is busy. With
    /// the usual backoff, a saga would time out beside a worker that can do its step.
    pub(super) fn is_free(self, policy: &RetryPolicy) -> bool {
        // A service that gives up within seconds does not want to wait for a deploy.
        let all_retries: Duration = (0..self.max_retries).map(|retry| policy.max_backoff(retry)).sum();
        self.is_from_saga() && self.age < all_retries.min(DEPLOY_TIME)
    }
}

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

    /// The time until the next attempt, or why there is none.
    pub(super) fn backoff(
        self,
        state: RetryState<'_>,
        policy: &RetryPolicy,
        random_below: impl FnOnce(u64) -> u64,
    ) -> Result<Duration, DeadReason> {
        let RetryState { extras, age, retries_done, max_retries } = state;
        if state.is_free(policy) {
            return Ok(with_jitter(age.max(2 * policy.max_backoff(0)) / 10, policy, random_below));
        }

        let has_retries = retries_done < max_retries;
        if state.is_from_saga() {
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
        Ok(with_jitter(step, policy, random_below))
    }
}

/// Within a tenth of `delay`, and at most the service's cap.
fn with_jitter(delay: Duration, policy: &RetryPolicy, random_below: impl FnOnce(u64) -> u64) -> Duration {
    let jitter = 0.9 + random_below(201) as f64 / 1_000.0;
    delay.mul_f64(jitter).min(Duration::from_millis(policy.cap_ms.into()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::saga::tests::first_message;

    fn backoff(
        part: Unreadable,
        extras: Option<&Extras>,
        (retries_done, max_retries): (u32, u32),
    ) -> Result<Duration, DeadReason> {
        let state = RetryState { extras, age: DEPLOY_TIME, retries_done, max_retries };
        part.backoff(state, &RetryPolicy::default(), |bound| bound / 2)
    }

    #[test]
    fn a_new_step_gets_dozens_of_free_attempts_before_the_default_timeout_of_its_saga() {
        let (policy, extras) = (RetryPolicy::default(), first_message().extras);
        let mut state =
            RetryState { extras: extras.as_deref(), age: Duration::ZERO, retries_done: 0, max_retries: 12 };

        for _ in 0..60 {
            assert!(state.is_free(&policy));
            state.age += Unreadable::Type.backoff(state, &policy, |bound| bound / 2).unwrap();
        }

        assert!((200..300).contains(&state.age.as_secs()), "{state:?}");
        assert!(!RetryState { max_retries: 3, ..state }.is_free(&policy));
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
