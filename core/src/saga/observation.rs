//! What the attempts of a saga's message prove about its work. A service's retry rules decide when the hub
//! gives up, but not whether the participant has acted, so this goes by the responses themselves.

use std::sync::Arc;

use super::{Outcome, Report};
use crate::delivery::{Unreadable, refuses_content};
use crate::message::{Attempt, AttemptOutcome, DeadReason, Record, Status};
use crate::topic::copies_of;

/// The status with which a participant rejects a step for good.
const REJECTION: u16 = 422;

/// The error message of a saga's message whose target has become a topic.
pub const TARGET_IS_TOPIC_ERROR: &str = "its participant was removed, and a topic has that name now";

const CUT_REPLY_ERROR: &str = "the reply was not kept: it was cut off, not text, or over 64 KiB";

/// What the store says about a message.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Observation {
    pub status: Status,
    /// What it means for the saga if the message is no longer open.
    pub report: Report,
    /// Whether the participant has rejected the step for good. Any other refusal says nothing about other
    /// calls for that step.
    pub is_final_rejection: bool,
}

impl Observation {
    /// Reads a message with its attempts. `has_unanswered_attempt` is that of its
    /// [`Summary`](crate::message::Summary), which must not be older than the record.
    #[must_use]
    pub fn new(record: &Record, has_unanswered_attempt: bool) -> Self {
        let status = record.status;

        // Version 0.3 fans out whatever waits under the name of a topic.
        if copies_of(record).is_some() {
            let report = Report { error: Some(TARGET_IS_TOPIC_ERROR.into()), ..Outcome::Failed.into() };
            return Self { status, report, is_final_rejection: false };
        }

        let last_sent = record.attempts.iter().rfind(|attempt| !is_unsent(attempt));
        let is_final_rejection = record.dead_reason.as_deref() == Some(DeadReason::Rejected.into_str())
            && last_sent.and_then(|attempt| attempt.http_status).is_none_or(|status| status == REJECTION);
        let may_be_done = has_unanswered_attempt || record.attempts.iter().any(may_have_acted);

        let outcome = match last_sent {
            _ if status == Status::Delivered => Outcome::Delivered,
            _ if is_final_rejection => Outcome::Rejected,
            _ if may_be_done => Outcome::Failed,
            None => Outcome::NotSent,
            Some(attempt) if is_refusal(attempt) => Outcome::Rejected,
            Some(_) => Outcome::Failed,
        };

        let has_reply = matches!(outcome, Outcome::Delivered | Outcome::Rejected);
        let body = last_sent.filter(|_| has_reply).and_then(Attempt::reply_body);
        let reply = body.as_ref().map(|body| body.get()).filter(|text| *text != r#""""#).map(Arc::from);

        let is_cut = has_reply && last_sent.is_some() && body.is_none();
        let error = error_of(record).or_else(|| is_cut.then(|| CUT_REPLY_ERROR.into()));
        Self { status, report: Report { outcome, reply, error }, is_final_rejection }
    }

    /// Takes into account that a failover can lose an attempt together with its claim, and that a restart
    /// looks the same.
    #[must_use]
    pub fn after_database_restart(self) -> Self {
        if self.is_final_rejection || !matches!(self.report.outcome, Outcome::NotSent | Outcome::Rejected) {
            return self;
        }

        let ended = self.report.error.as_deref().unwrap_or_else(|| self.status.into_str());
        let error = format!(
            "{ended}; PostgreSQL has restarted or failed over, and may have lost the record of an attempt"
        );
        Self { report: Report { error: Some(error.into()), ..Outcome::Failed.into() }, ..self }
    }
}

const fn is_unsent(attempt: &Attempt) -> bool {
    matches!(attempt.outcome, AttemptOutcome::NotSent | AttemptOutcome::HubFault)
}

/// Only a client error says that a request had no effect, and not the two with which proxies give up on one.
fn may_have_acted(attempt: &Attempt) -> bool {
    let is_client_error = |status| (400..500).contains(&status) && !matches!(status, 408 | 499);

    // A handler may snooze while work that it has begun goes on. Its earlier snoozes are not stored, either.
    attempt.is_snooze() || (!is_unsent(attempt) && !attempt.http_status.is_some_and(is_client_error))
}

/// Whether a client error is about this message. A 404, a 429 and a release that cannot read it may pass, and
/// a 410 is about the service.
fn is_refusal(attempt: &Attempt) -> bool {
    let ends_retries = attempt.outcome == AttemptOutcome::Rejected;
    Unreadable::of(attempt).is_none()
        && attempt
            .http_status
            .is_some_and(|status| refuses_content(status) || (ends_retries && status != 410))
}

fn error_of(record: &Record) -> Option<Arc<str>> {
    match (record.status, &record.error_message) {
        (Status::Delivered, _) => None,
        (Status::DeadLetter | Status::Discarded, error) => {
            error.clone().or_else(|| record.dead_reason.clone())
        }
        (status, Some(error)) => Some(format!("{status}; before that: {error}").into()),
        (status, None) => Some(status.into_str().into()),
    }
}
