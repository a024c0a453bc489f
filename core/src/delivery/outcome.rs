//! How an attempt ends, why it got no answer, and what each answer of the target means for the message and
//! for the target's breaker.

use std::sync::Arc;
use std::time::Duration;

use strum::IntoStaticStr;

use super::unreadable::{Retry, RetryState, Unreadable};
use super::{MAX_LEASE, RetryPolicy, Snooze};
use crate::message::{AttemptOutcome, DeadReason};
use crate::time::Timestamp;

const INVALID_DEFERRAL_ERROR: &str =
    "the target answered with `Hub-Defer`, which must be a whole number of seconds from 1 to 43200";
const INVALID_SNOOZE_ERROR: &str =
    "the target answered with `Hub-Snooze`, which must be a whole number of seconds from 1 to 43200";

/// What is wrong with a target's certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum CertificateFault {
    /// Its authority is not trusted.
    UnknownIssuer,
    /// It is for another host.
    NameMismatch,
    Expired,
    NotYetValid,
    /// It is older than X.509 version 3.
    UnsupportedVersion,
    /// It is damaged, revoked, or not for servers.
    Invalid,
}

/// Why no answer came.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, IntoStaticStr)]
#[strum(serialize_all = "snake_case", const_into_str)]
pub enum TransportError {
    /// The name does not resolve (the name server said so).
    NameNotFound,
    /// Connection refused, reset while connecting, or no route.
    Connect,
    /// The connection was not made in time.
    ConnectTimeout,
    Tls,
    /// TLS failed at the target's certificate.
    #[strum(serialize = "tls")]
    Certificate(CertificateFault),
    /// The connection broke after the request had started to leave.
    Broken,
    /// No answer in time after the request had started to leave.
    Timeout,
    /// The hub's own fault: the guard refuses the address.
    #[strum(serialize = "guarded")]
    Blocked,
    /// The hub's own fault: the name server is down, no file descriptors are left, or the hub is shutting
    /// down.
    Local,
    /// The hub's own fault: its proxy cannot be reached.
    #[strum(serialize = "proxy")]
    ProxyUnreachable,
    /// The hub's own fault: its proxy refuses the login or the destination.
    #[strum(serialize = "proxy")]
    ProxyRefused,
}

impl TransportError {
    /// Whether it says nothing about the target.
    #[must_use]
    pub const fn is_hub_fault(self) -> bool {
        matches!(self, Self::Blocked | Self::Local | Self::ProxyUnreachable | Self::ProxyRefused)
    }

    /// A readable description.
    #[must_use]
    pub const fn describe(self) -> &'static str {
        match self {
            Self::NameNotFound => "the target's host name does not resolve",
            Self::Connect => "could not connect to the target",
            Self::ConnectTimeout => "the target did not accept the connection in time",
            Self::Tls => "the TLS handshake with the target failed",
            Self::Certificate(fault) => match fault {
                CertificateFault::UnknownIssuer => {
                    "the hub does not trust the authority of the target's certificate (see delivery.ca_file)"
                }
                CertificateFault::NameMismatch => "the target's certificate is for another host name",
                CertificateFault::Expired => "the target's certificate has expired",
                CertificateFault::NotYetValid => {
                    "the target's certificate is not valid yet; compare the clocks"
                }
                CertificateFault::UnsupportedVersion => {
                    "the target's certificate is not X.509 version 3; issue it again with a subjectAltName"
                }
                CertificateFault::Invalid => "the target's certificate cannot be used for a server",
            },
            Self::Broken => "the connection broke before the target answered",
            Self::Timeout => "the target did not answer in time",
            Self::Blocked => "the target's address is not allowed (see ALLOWED_TARGETS)",
            Self::Local => "the hub could not make the request",
            Self::ProxyUnreachable => "could not connect to the proxy (see HTTPS_PROXY and HTTP_PROXY)",
            Self::ProxyRefused => "the proxy refused the hub's login, or a tunnel to the target",
        }
    }
}

/// What came back.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TargetResponse {
    /// An HTTP answer.
    Http {
        status: u16,
        /// Its `Retry-After`, if any, from now.
        retry_after: Option<Duration>,
    },
    /// No answer came.
    Failed(TransportError),
}

/// What an attempt proves about the target, for its breaker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Evidence {
    /// It is alive and answers.
    Success,
    /// It fails, whatever the message: no connection, 502, 504, or 503 without `Retry-After`.
    Failure,
    /// The attempt failed, and the message may be the cause: a 500 or a timeout, for example. It counts
    /// towards the failures in a row, but not towards their rate.
    Ambiguous,
    /// An ambiguous failure of a message that has counted once already.
    Repeated,
    /// It is alive, and asks for less traffic.
    Throttle,
    /// The attempt says nothing about it.
    NotCounted,
}

impl Evidence {
    /// What it proves about one of several instances. Its siblings show whether the message is the cause, so
    /// every failure counts.
    #[must_use]
    pub const fn at_instance(self) -> Self {
        match self {
            Self::Ambiguous | Self::Repeated => Self::Failure,
            other => other,
        }
    }

    /// What an answer, or its absence, proves about the target.
    #[must_use]
    pub fn from_response(response: &TargetResponse) -> Self {
        classify(response, &RetryPolicy::default()).evidence
    }
}

/// How an ambiguous failure of a message relates to the earlier calls to its target.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Recurrence {
    /// It has not counted yet.
    First,
    /// It has counted already, and nothing has succeeded since.
    InStreak,
    /// It has failed like this before, and other messages have succeeded in its lifetime.
    AfterSuccess {
        /// Whether no failure has counted since the last success.
        is_isolated: bool,
    },
}

impl Recurrence {
    /// What the failure proves about the target.
    #[must_use]
    pub const fn evidence(self) -> Evidence {
        match self {
            Self::First => Evidence::Ambiguous,
            Self::InStreak | Self::AfterSuccess { .. } => Evidence::Repeated,
        }
    }
}

/// What becomes of the message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The target took it.
    Delivered,
    /// Try again.
    RetryAt {
        /// When the next attempt is due.
        at: Timestamp,
        /// Whether the attempt counts.
        counted: bool,
    },
    /// The target works on it, and will ack or nack it.
    Deferred {
        /// When its lease ends.
        until: Timestamp,
    },
    /// Give up.
    DeadLetter(DeadReason),
    /// The target takes no more messages (410): pause its deliveries, and let this one wait.
    Gone,
}

/// All that follows from one answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AttemptResult {
    /// For the message.
    pub outcome: Outcome,
    /// For the attempt's row.
    pub attempt: AttemptOutcome,
    /// For the breaker.
    pub evidence: Evidence,
    /// What it proves about the instance that gave it, if there are others. An instance that does not accept
    /// a message has failed, even if it is alive.
    pub at_instance: Evidence,
    /// The instance gets no calls for this long.
    pub cooldown: Option<Duration>,
    /// What went wrong, as readable text.
    pub error: Option<Arc<str>>,
    /// What the target could not read.
    pub unreadable: Option<Unreadable>,
    /// The target has snoozed the message.
    pub is_snoozed: bool,
    /// The target has asked for a delay of only this message (423 with `Retry-After` or `Hub-Snooze`).
    delays_only_this: bool,
    /// The target refused the hub's credentials or signature (401).
    is_unauthorized: bool,
}

impl AttemptResult {
    /// Reads the answer to an attempt. `retries_done` counts the retries so far, `max_retries` how many may
    /// be made; `random_below` returns a random number below its argument, for the jitter.
    pub fn from_response(
        response: &TargetResponse,
        policy: &RetryPolicy,
        retries_done: u32,
        max_retries: u32,
        now: Timestamp,
        random_below: impl FnOnce(u64) -> u64,
    ) -> Self {
        let class = classify(response, policy);
        Self::from_class(class, describe(response), policy, (retries_done, max_retries), now, random_below)
    }

    /// Reads a 2xx with the header `Hub-Defer`. If the hub cannot grant the lease, the message is tried
    /// again: if it counted as delivered, it would be lost when the work fails. The other arguments are those
    /// of [`Self::from_response`].
    pub fn from_deferral(
        deferral: Deferral,
        policy: &RetryPolicy,
        retries_done: u32,
        max_retries: u32,
        now: Timestamp,
        random_below: impl FnOnce(u64) -> u64,
    ) -> Self {
        let failed = ResponseClass::retry(AttemptOutcome::Failed, Evidence::Success, None);
        let (class, error) = match deferral {
            Deferral::Lease(lease) => {
                let final_outcome = Some(Outcome::Deferred { until: now.plus(lease) });
                (ResponseClass { attempt: AttemptOutcome::Delivered, final_outcome, ..failed }, None)
            }
            Deferral::Invalid => (failed, Some(INVALID_DEFERRAL_ERROR.into())),
        };
        Self::from_class(class, error, policy, (retries_done, max_retries), now, random_below)
    }

    /// Reads a 423 with the header `Hub-Snooze`. The other arguments are those of [`Self::from_response`].
    pub fn from_snooze(
        snooze: Snooze,
        policy: &RetryPolicy,
        retries_done: u32,
        max_retries: u32,
        now: Timestamp,
        random_below: impl FnOnce(u64) -> u64,
    ) -> Self {
        let failed = ResponseClass::retry(AttemptOutcome::Failed, Evidence::Success, None);
        let (class, error) = match snooze {
            Snooze::Free(delay) => {
                let final_outcome = Some(Outcome::RetryAt { at: now.plus(delay), counted: false });
                let class = ResponseClass { final_outcome, delays_only_this: true, ..failed };
                (class, Some("the target snoozed it".into()))
            }
            Snooze::Counted(delay) => {
                let response = TargetResponse::Http { status: Snooze::STATUS, retry_after: Some(delay) };
                (classify(&response, policy), describe(&response))
            }
            Snooze::Invalid => (failed, Some(INVALID_SNOOZE_ERROR.into())),
        };

        Self {
            is_snoozed: matches!(snooze, Snooze::Free(_)),
            ..Self::from_class(class, error, policy, (retries_done, max_retries), now, random_below)
        }
    }

    /// Reads an error response with the header `Hub-Unreadable`. Its status decides nothing.
    pub fn from_unreadable(
        unreadable: Unreadable,
        status: u16,
        state: RetryState<'_>,
        policy: &RetryPolicy,
        now: Timestamp,
        random_below: impl FnOnce(u64) -> u64,
    ) -> Self {
        let outcome = match unreadable.retry(state, policy, random_below) {
            Ok(Retry { delay, counted }) => Outcome::RetryAt { at: now.plus(delay), counted },
            Err(reason) => Outcome::DeadLetter(reason),
        };
        let (attempt, error) = if outcome == Outcome::DeadLetter(DeadReason::Rejected) {
            (AttemptOutcome::Rejected, status_error_message(status).into())
        } else {
            (AttemptOutcome::Failed, unreadable.describe().into())
        };

        Self {
            outcome,
            attempt,
            // The instance is alive, and handles other types.
            evidence: Evidence::Success,
            at_instance: Evidence::Success,
            cooldown: None,
            error: Some(error),
            unreadable: Some(unreadable),
            is_snoozed: false,
            is_unauthorized: false,
            delays_only_this: false,
        }
    }

    /// Whether a healthy target has declined this one message, without doing its work.
    pub const fn is_declined(&self) -> bool {
        self.unreadable.is_some() || self.delays_only_this
    }

    /// Takes into account how an ambiguous failure relates to earlier calls.
    ///
    /// A 401 is the service's failure, unless the service takes other messages. So its repeats count against
    /// the service, and the message keeps its retries and waits until `backoff_end`.
    #[must_use]
    pub fn with_recurrence(self, recurrence: Recurrence, backoff_end: impl FnOnce() -> Timestamp) -> Self {
        if !self.is_unauthorized || recurrence == (Recurrence::AfterSuccess { is_isolated: true }) {
            return Self { evidence: recurrence.evidence(), ..self };
        }
        let evidence =
            if recurrence == Recurrence::InStreak { Evidence::Failure } else { recurrence.evidence() };
        Self { evidence, outcome: Outcome::RetryAt { at: backoff_end(), counted: false }, ..self }
    }

    fn from_class(
        class: ResponseClass,
        error: Option<Arc<str>>,
        policy: &RetryPolicy,
        (retries_done, max_retries): (u32, u32),
        now: Timestamp,
        random_below: impl FnOnce(u64) -> u64,
    ) -> Self {
        let ResponseClass {
            attempt,
            evidence,
            final_outcome,
            retry_after: requested_delay,
            is_unauthorized,
            delays_only_this,
        } = class;
        let retry_after = requested_delay.map(|wait| wait.min(policy.max_retry_after()));
        let counted = attempt != AttemptOutcome::HubFault;
        let outcome = match final_outcome {
            Some(final_outcome) => final_outcome,
            None if counted && retries_done >= max_retries => Outcome::DeadLetter(DeadReason::Exhausted),
            None => Outcome::RetryAt {
                at: now.plus(policy.backoff(retries_done, retry_after, random_below)),
                counted,
            },
        };
        // A target that throttles without a time gets no calls for one base step.
        let base = Duration::from_millis(u64::from(policy.base_ms));
        let cooldown = (evidence == Evidence::Throttle).then(|| retry_after.unwrap_or(base));
        let asks_for_time = delays_only_this || (evidence == Evidence::Throttle && requested_delay.is_some());
        let fails = attempt == AttemptOutcome::Failed && !asks_for_time;
        let at_instance = if fails { Evidence::Failure } else { evidence.at_instance() };
        Self {
            outcome,
            attempt,
            evidence,
            at_instance,
            cooldown,
            error,
            unreadable: None,
            is_snoozed: false,
            is_unauthorized,
            delays_only_this,
        }
    }
}

/// What a target asks for with `Hub-Defer`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Deferral {
    /// A lease of this length.
    Lease(Duration),
    /// The value is not valid.
    Invalid,
}

impl Deferral {
    /// Reads the value of the header.
    #[must_use]
    pub fn parse(value: &str) -> Self {
        match value.trim().parse() {
            Ok(seconds) if (1..=MAX_LEASE.as_secs()).contains(&seconds) => {
                Self::Lease(Duration::from_secs(seconds))
            }
            _ => Self::Invalid,
        }
    }
}

/// What an answer means, whatever was tried before.
struct ResponseClass {
    attempt: AttemptOutcome,
    evidence: Evidence,
    /// What becomes of the message, unless the rules for retries decide.
    final_outcome: Option<Outcome>,
    /// How long the target asked to be left alone.
    retry_after: Option<Duration>,
    is_unauthorized: bool,
    delays_only_this: bool,
}

impl ResponseClass {
    const fn retry(attempt: AttemptOutcome, evidence: Evidence, retry_after: Option<Duration>) -> Self {
        Self {
            attempt,
            evidence,
            final_outcome: None,
            retry_after,
            is_unauthorized: false,
            delays_only_this: false,
        }
    }

    /// The target is alive, and another try would not help.
    const fn terminal(outcome: Outcome) -> Self {
        Self {
            final_outcome: Some(outcome),
            ..Self::retry(AttemptOutcome::Rejected, Evidence::Success, None)
        }
    }
}

/// Whether this status says that the target does not take the content of a message.
pub(crate) const fn refuses_content(status: u16) -> bool {
    matches!(status, 400 | 413 | 415 | 422)
}

fn classify(response: &TargetResponse, policy: &RetryPolicy) -> ResponseClass {
    use AttemptOutcome as A;
    let (status, retry_after) = match response {
        TargetResponse::Http { status, retry_after } => (*status, *retry_after),
        TargetResponse::Failed(TransportError::Broken | TransportError::Timeout) => {
            return ResponseClass::retry(A::NoAnswer, Evidence::Ambiguous, None);
        }
        TargetResponse::Failed(error) if error.is_hub_fault() => {
            return ResponseClass::retry(A::HubFault, Evidence::NotCounted, None);
        }
        TargetResponse::Failed(_) => return ResponseClass::retry(A::NotSent, Evidence::Failure, None),
    };

    let is_listed = policy.retry_on.contains(&status);
    let class = match status {
        200..=299 => {
            let final_outcome = Some(Outcome::Delivered);
            return ResponseClass {
                final_outcome,
                ..ResponseClass::retry(A::Delivered, Evidence::Success, None)
            };
        }
        429 => ResponseClass::retry(A::Failed, Evidence::Throttle, retry_after),
        503 if retry_after.is_some() => ResponseClass::retry(A::Failed, Evidence::Throttle, retry_after),
        423 if retry_after.is_some() => ResponseClass {
            delays_only_this: true,
            ..ResponseClass::retry(A::Failed, Evidence::Success, retry_after)
        },
        410 if !is_listed => ResponseClass::terminal(Outcome::Gone),
        // A retry would send the same content again.
        _ if refuses_content(status) && !is_listed => {
            ResponseClass::terminal(Outcome::DeadLetter(DeadReason::Rejected))
        }
        401 if !policy.never_on.contains(&status) => ResponseClass {
            is_unauthorized: true,
            ..ResponseClass::retry(A::Failed, Evidence::Ambiguous, retry_after)
        },
        // The target is alive. It may answer like this for a moment during a deployment.
        300..=407 | 409..=499 => ResponseClass::retry(A::Failed, Evidence::Success, retry_after),
        502..=504 => ResponseClass::retry(A::Failed, Evidence::Failure, retry_after),
        // 408, the other 5xx, and invalid status codes.
        _ => ResponseClass::retry(A::Failed, Evidence::Ambiguous, retry_after),
    };

    if !policy.never_on.contains(&status) {
        return class;
    }

    // The service has ruled out retries for this status.
    let reason = if status == 410 { DeadReason::Gone } else { DeadReason::Rejected };
    ResponseClass { attempt: A::Rejected, final_outcome: Some(Outcome::DeadLetter(reason)), ..class }
}

/// The error message of an attempt that the target answered with this status.
#[must_use]
pub fn status_error_message(status: u16) -> String {
    format!("target answered {status}")
}

fn describe(response: &TargetResponse) -> Option<Arc<str>> {
    match response {
        TargetResponse::Http { status: 200..=299, .. } => None,
        TargetResponse::Http { status, .. } => Some(status_error_message(*status).into()),
        TargetResponse::Failed(error) => Some(error.describe().into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn defer(value: &str, retries: u32) -> AttemptResult {
        let deferral = Deferral::parse(value);
        AttemptResult::from_deferral(
            deferral,
            &RetryPolicy::default(),
            retries,
            3,
            Timestamp::EPOCH,
            |bound| bound - 1,
        )
    }

    #[test]
    fn a_deferral_is_a_lease_even_without_retries_left() {
        for (value, millis) in [("1", 1_000), (" 43200 ", 43_200_000)] {
            let result = defer(value, 3);
            assert_eq!(result.outcome, Outcome::Deferred { until: Timestamp::from_millis(millis) });
            assert_eq!(
                (result.evidence, result.at_instance, result.error),
                (Evidence::Success, Evidence::Success, None)
            );
        }
    }

    #[test]
    fn a_deferral_with_an_invalid_value_is_a_retry() {
        for value in ["0", "43201", "-1", "1.5", "5m", ""] {
            let first = defer(value, 0);
            assert_eq!(first.outcome, Outcome::RetryAt { at: Timestamp::from_millis(1_000), counted: true });
            assert_eq!((first.attempt, first.evidence), (AttemptOutcome::Failed, Evidence::Success));
            assert!(first.error.is_some_and(|error| error.contains("from 1 to 43200")), "{value}");
            assert_eq!(defer(value, 3).outcome, Outcome::DeadLetter(DeadReason::Exhausted));
        }
    }
}
