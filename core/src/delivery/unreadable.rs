//! What becomes of a message that the running release of its target cannot read. During a deploy, another
//! release may read it, or may already have handled it. So this is neither a rejection by the business nor a
//! failure of the service.

use std::time::Duration;

use super::RetryPolicy;
use crate::message::{Attempt, DeadReason, Extras};

/// For how long an old and a new release may run side by side.
const DEPLOY_TIME: Duration = Duration::from_secs(600);
/// The attempts of a message without a handler in that time. If three of four consumers are old, one message
/// in 100,000 meets only old ones.
const DEPLOY_ATTEMPTS: u32 = 40;

/// The wait before a retry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Retry {
    pub(super) delay: Duration,
    /// Whether it uses up one of the message's retries.
    pub(super) counted: bool,
}

impl Retry {
    pub(super) const fn counted(delay: Duration) -> Self {
        Self { delay, counted: true }
    }

    /// Within a tenth of `delay`, and at most the service's cap.
    fn free(delay: Duration, policy: &RetryPolicy, random_below: impl FnOnce(u64) -> u64) -> Self {
        let jitter = 0.9 + random_below(201) as f64 / 1_000.0;
        Self { delay: delay.mul_f64(jitter).min(Duration::from_millis(policy.cap_ms.into())), counted: false }
    }
}

/// What decides about the retry of an unreadable message.
#[derive(Clone, Copy, Debug)]
pub struct RetryState<'a> {
    /// The extras of the message.
    pub extras: Option<&'a Extras>,
    /// The time since it was created.
    pub age: Duration,
    /// The number of the attempt that has just ended, from 1.
    pub attempt: u32,
    /// The retries that it has used.
    pub retries_done: u32,
    /// The retries that it may use.
    pub max_retries: u32,
}

impl RetryState<'_> {
    fn retry_in_saga(
        self,
        policy: &RetryPolicy,
        random_below: impl FnOnce(u64) -> u64,
    ) -> Result<Retry, DeadReason> {
        // A service that gives up within seconds does not want to wait for a deploy.
        let all_retries: Duration = (0..self.max_retries).map(|retry| policy.max_backoff(retry)).sum();

        if self.age < all_retries.min(DEPLOY_TIME) {
            // An old worker responds at once, so it gets most attempts while a new one is busy. With the
            // usual backoff, a saga would time out beside a worker that can do its step.
            Ok(Retry::free(self.age.max(2 * policy.max_backoff(0)) / 10, policy, random_below))
        } else if self.retries_done < self.max_retries {
            Ok(Retry::counted(policy.backoff(self.retries_done, None, random_below)))
        } else {
            Err(DeadReason::Exhausted)
        }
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

    /// Reads the value of the header.
    #[must_use]
    pub fn parse(value: &[u8]) -> Self {
        // A misspelt value must not reject the step of a saga.
        if value.trim_ascii().eq_ignore_ascii_case(b"type") { Self::Type } else { Self::Content }
    }

    /// What the target could not read in this attempt.
    #[must_use]
    pub fn of(attempt: &Attempt) -> Option<Self> {
        let class = attempt.error_class.as_deref()?;
        [Self::Type, Self::Content].into_iter().find(|part| part.error_class() == class)
    }

    /// The part that has this [description](Self::describe). Only for a claim: the stores keep the text of
    /// the last error beside the message, but its class only with the attempt, which would cost a query for
    /// every retry. Elsewhere use [`Self::of`].
    #[must_use]
    pub fn from_description(text: &str) -> Option<Self> {
        [Self::Type, Self::Content].into_iter().find(|part| part.describe() == text)
    }

    /// The `error_class` of the attempt.
    #[must_use]
    pub const fn error_class(self) -> &'static str {
        match self {
            Self::Type => "unreadable_type",
            Self::Content => "unreadable_content",
        }
    }

    /// A readable description. It is stored and [read back](Self::from_description), so it must not change.
    #[must_use]
    pub const fn describe(self) -> &'static str {
        match self {
            Self::Type => "the target has no handler for this message type",
            Self::Content => "the content does not fit what the target's handler expects",
        }
    }

    /// The next retry, or why there is none.
    pub(super) fn retry(
        self,
        state: RetryState<'_>,
        policy: &RetryPolicy,
        random_below: impl FnOnce(u64) -> u64,
    ) -> Result<Retry, DeadReason> {
        if state.extras.is_some_and(|extras| extras.saga_id().is_some()) {
            return state.retry_in_saga(policy, random_below);
        }

        // The numbers go on after a replay, which thus gets as many attempts again.
        let attempt = state.attempt % DEPLOY_ATTEMPTS;
        let wants_reply = state.extras.is_some_and(|extras| extras.keep_reply);
        if self == Self::Content || wants_reply || state.max_retries == 0 || attempt == 0 {
            return Err(DeadReason::Rejected);
        }

        // The first retries come soon, because another instance may have the handler already.
        let time_of = |retry: u32| DEPLOY_TIME * retry.pow(2) / (DEPLOY_ATTEMPTS - 1).pow(2);
        Ok(Retry::free(time_of(attempt).saturating_sub(time_of(attempt - 1)), policy, random_below))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::saga::tests::first_message;

    const OLD_MESSAGE: RetryState<'_> =
        RetryState { extras: None, age: DEPLOY_TIME, attempt: 3, retries_done: 2, max_retries: 12 };

    fn retry(part: Unreadable, state: RetryState<'_>) -> Result<Retry, DeadReason> {
        part.retry(state, &RetryPolicy::default(), |bound| bound / 2)
    }

    #[test]
    fn a_new_step_gets_dozens_of_free_attempts_before_the_default_timeout_of_its_saga() {
        let extras = first_message().extras;
        let mut state = RetryState { extras: extras.as_deref(), age: Duration::ZERO, ..OLD_MESSAGE };

        for _ in 0..60 {
            let next = retry(Unreadable::Type, state).unwrap();
            assert!(!next.counted);
            state.age += next.delay;
        }

        assert!((200..300).contains(&state.age.as_secs()), "{state:?}");
        assert!(retry(Unreadable::Type, RetryState { max_retries: 3, ..state }).unwrap().counted);
    }

    #[test]
    fn the_step_of_a_saga_is_retried_and_never_rejected() {
        let extras = first_message().extras;
        let step = RetryState { extras: extras.as_deref(), ..OLD_MESSAGE };

        for part in [Unreadable::Type, Unreadable::Content] {
            assert_eq!(retry(part, step), Ok(Retry::counted(Duration::from_secs(2))));
            assert_eq!(retry(part, RetryState { retries_done: 12, ..step }), Err(DeadReason::Exhausted));
        }
    }

    #[test]
    fn wrong_content_a_request_and_a_message_that_forbids_retries_are_rejected_at_once() {
        let extras = Extras::keeping_reply();
        let request = RetryState { extras: Some(&extras), ..OLD_MESSAGE };
        let single_attempt = RetryState { max_retries: 0, ..OLD_MESSAGE };

        assert_eq!(retry(Unreadable::Content, OLD_MESSAGE), Err(DeadReason::Rejected));
        assert_eq!(retry(Unreadable::Type, request), Err(DeadReason::Rejected));
        assert_eq!(retry(Unreadable::Type, single_attempt), Err(DeadReason::Rejected));
    }

    #[test]
    fn a_type_without_a_handler_gets_free_retries_for_ten_minutes_and_again_after_a_replay() {
        let after = |attempt| retry(Unreadable::Type, RetryState { attempt, max_retries: 2, ..OLD_MESSAGE });

        for (first, last) in [(1, 40), (41, 80)] {
            let retries: Vec<_> = (first..last).map(|attempt| after(attempt).unwrap()).collect();

            let total: Duration = retries.iter().map(|retry| retry.delay).sum();
            assert!(total.abs_diff(DEPLOY_TIME) < Duration::from_secs(1), "{total:?}");
            assert!(retries.iter().all(|retry| !retry.counted));
            assert_eq!(after(last), Err(DeadReason::Rejected));
        }
    }

    #[test]
    fn the_descriptions_that_releases_have_stored_are_recognised() {
        for (stored, part) in [
            ("the target has no handler for this message type", Unreadable::Type),
            ("the content does not fit what the target's handler expects", Unreadable::Content),
        ] {
            assert_eq!(Unreadable::from_description(stored), Some(part));
        }
    }

    #[test]
    fn any_value_of_the_header_but_type_means_the_content() {
        assert_eq!(Unreadable::parse(b" Type"), Unreadable::Type);
        assert_eq!(Unreadable::parse(b"true"), Unreadable::Content);
    }
}
