//! Parses a job's spec. Collects every mistake.

use std::sync::Arc;

use hub_core::delivery::DeadReason;
use hub_core::error::FieldError;
use hub_core::id::{MessageId, ServiceName};
use hub_core::job::{Action, JobSpec, MAX_IDS, MAX_PER_SECOND, Selector};
use hub_core::message::Status;
use hub_core::time::Timestamp;

use super::JobKind;
use crate::extract::one_of;
use crate::json::{self, Reader};
use crate::problem::Problem;
use crate::v1::dead_letter::exact_cause;

/// Default rate, in messages a second.
const DEFAULT_RATE: u32 = 100;

/// Who requests the job, and when.
pub(super) struct Requester {
    pub(super) by: Arc<str>,
    pub(super) reason: Option<Arc<str>>,
    pub(super) requested_at: Timestamp,
}

/// Parses the spec. The flag says whether it is a dry run.
pub(super) fn job_spec(body: &[u8], kind: JobKind, requester: Requester) -> Result<(JobSpec, bool), Problem> {
    let mut errors = Vec::new();
    let mut reader = json::read_object(body, &mut errors)?;
    let is_object = reader.has_no_errors();
    let action = action(&mut reader, kind);
    let selector = reader.object("filter", |mut reader| {
        let selector = selection(&mut reader, kind);
        reader.finish();
        selector
    });
    if selector.is_none() && is_object {
        reader.invalid("filter", "is required: say which messages");
    }
    let rate = reader.number("rate_per_second", 1, MAX_PER_SECOND.into());
    let reason = reader.text("reason").map(Arc::from).or(requester.reason);
    let is_dry = reader.typed("dry_run", "true or false").unwrap_or(false);
    reader.finish();
    let (Some(action), Some(selector), true) = (action, selector, errors.is_empty()) else {
        return Err(Problem::fields(errors));
    };
    let spec = JobSpec {
        action,
        selector,
        per_second: rate.and_then(|rate| rate.try_into().ok()).unwrap_or(DEFAULT_RATE),
        by: requester.by,
        reason,
        started_at: requester.requested_at,
    };
    spec.check().map_err(|error| Problem::fields(vec![error]))?;
    Ok((spec, is_dry))
}

fn action(reader: &mut Reader<'_, '_, '_>, kind: JobKind) -> Option<Action> {
    let text = reader.required_text("action")?;
    let all = [Action::Replay, Action::Discard, Action::Cancel, Action::Resend, Action::Erase];
    let found = all.into_iter().find(|action| kind.allows(*action) && action.as_str() == text);
    if found.is_none() {
        let detail = match kind {
            JobKind::DeadLetters => "must be \"replay\" or \"discard\"",
            JobKind::Messages => "must be \"cancel\", \"resend\" or \"erase\"",
        };
        reader.invalid("action", detail);
    }
    found
}

fn selection(reader: &mut Reader<'_, '_, '_>, kind: JobKind) -> Selector {
    const NAME: &str = "must be a service's name";
    const TIME: &str = "must be a time such as 2026-11-23T08:55:00Z";
    let (status, reason, times) = match kind {
        JobKind::DeadLetters => {
            let valid = format!("must be {}", one_of(DeadReason::ALL.map(DeadReason::as_str)));
            let reason = parsed::<DeadReason>(reader, "reason", &valid);
            (None, reason.map(|reason| reason.as_str().into()), ["died_after", "died_before"])
        }
        JobKind::Messages => {
            let valid = format!("must be {}", one_of(Status::ALL.map(Status::as_str)));
            (parsed::<Status>(reader, "status", &valid), None, ["created_after", "created_before"])
        }
    };
    let [after, before] = times.map(|name| parsed::<Timestamp>(reader, name, TIME));
    Selector {
        target: parsed::<ServiceName>(reader, "service", NAME),
        sender: parsed::<ServiceName>(reader, "sender", NAME),
        message_type: reader.text("message_type").map(Arc::from),
        status,
        reason,
        error_contains: reader.text("error_contains").map(Arc::from),
        error: reader.text("error").map(|text| exact_cause(&text)),
        target_reason: reader.text("target_reason").map(|text| exact_cause(&text)),
        http_status: reader.number("http_status", 100, 999).and_then(|status| status.try_into().ok()),
        after,
        before,
        ids: ids(reader),
        correlation_id: reader.text("correlation_id").map(Arc::from),
        with_copies: false,
        subscriber: None,
    }
}

fn parsed<T: std::str::FromStr>(reader: &mut Reader<'_, '_, '_>, name: &str, detail: &str) -> Option<T> {
    let value = reader.text(name)?.parse().ok();
    if value.is_none() {
        reader.invalid(name, detail);
    }
    value
}

fn ids(reader: &mut Reader<'_, '_, '_>) -> Arc<[MessageId]> {
    let ids = reader.array("ids", MAX_IDS, |value, path, errors| {
        let id = serde_json::from_str::<MessageId>(value.get()).ok();
        if id.is_none() {
            errors.push(FieldError::invalid(path.pointer(), "must be a message's id"));
        }
        id
    });
    // An empty list would otherwise mean any message.
    if ids.as_ref().is_some_and(Vec::is_empty) {
        reader.invalid("ids", "must name at least one message");
    }
    ids.unwrap_or_default().into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unknown_word_is_answered_with_those_that_are_valid() {
        for (kind, body, valid) in [
            (
                JobKind::Messages,
                r#"{"action": "cancel", "filter": {"status": "failed"}}"#,
                "retrying, delivered",
            ),
            (
                JobKind::DeadLetters,
                r#"{"action": "replay", "filter": {"reason": "failed"}}"#,
                "exhausted, too_old",
            ),
        ] {
            let requester = Requester { by: "ann".into(), reason: None, requested_at: Timestamp::EPOCH };
            let problem = job_spec(body.as_bytes(), kind, requester).unwrap_err();
            assert!(problem.reason().contains(valid), "{}", problem.reason());
        }
    }
}
