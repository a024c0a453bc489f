//! Parses a job's spec. Collects every mistake.

use std::sync::Arc;

use hub_core::error::FieldError;
use hub_core::id::MessageId;
use hub_core::job::{Action, JobSpec, MAX_IDS, MAX_PER_SECOND, Selector};
use hub_core::message::{DeadReason, Status};
use hub_core::time::Timestamp;
use hub_types::enums::{JobAction, OutOfOrder};
use hub_types::job::{JobFilter, JobInput};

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

/// What a request asks for.
#[derive(Debug)]
pub(super) struct JobRequest {
    pub(super) spec: JobSpec,
    pub(super) out_of_order: Option<OutOfOrder>,
    pub(super) is_dry: bool,
}

pub(super) fn job_request(body: &[u8], kind: JobKind, requester: Requester) -> Result<JobRequest, Problem> {
    let (input, errors) = json::read_fields(body, |reader| read(reader, kind))?;
    let Some(JobInput { action, filter, out_of_order, rate_per_second, reason, dry_run }) =
        input.filter(|_| errors.is_empty())
    else {
        return Err(Problem::fields(errors));
    };

    let spec = JobSpec {
        action: match action {
            JobAction::Replay => Action::Replay,
            JobAction::Discard => Action::Discard,
            JobAction::Cancel => Action::Cancel,
            JobAction::Resend => Action::Resend,
            JobAction::Erase => Action::Erase,
            JobAction::Backfill => Action::Backfill,
        },
        selector: selector(filter, out_of_order),
        per_second: rate_per_second.unwrap_or(DEFAULT_RATE),
        by: requester.by,
        reason: reason.map(Arc::from).or(requester.reason),
        started_at: requester.requested_at,
    };
    spec.check().map_err(|error| Problem::fields(vec![error]))?;
    Ok(JobRequest { spec, out_of_order, is_dry: dry_run == Some(true) })
}

fn selector(filter: JobFilter, out_of_order: Option<OutOfOrder>) -> Selector {
    Selector {
        target: filter.service,
        sender: filter.sender,
        message_type: filter.message_type.map(Arc::from),
        tenant: filter.tenant.map(Arc::from),
        status: Status::ALL.into_iter().find(|status| filter.status.as_deref() == Some(status.into_str())),
        reason: filter.reason.map(Arc::from),
        error_contains: filter.error_contains.map(Arc::from),
        error: filter.error.as_deref().map(exact_cause),
        target_reason: filter.target_reason.as_deref().map(exact_cause),
        http_status: filter.http_status,
        after: filter.died_after.or(filter.created_after),
        before: filter.died_before.or(filter.created_before),
        ids: filter.ids.into(),
        correlation_id: filter.correlation_id.map(Arc::from),
        with_copies: false,
        subscriber: None,
        skips_out_of_order: out_of_order == Some(OutOfOrder::Skip),
    }
}

fn read(reader: &mut Reader<'_, '_, '_>, kind: JobKind) -> Option<JobInput> {
    let is_object = reader.has_no_errors();
    let action = action(reader, kind);
    let filter = reader.object("filter", |reader| filter(reader, kind));
    if filter.is_none() && is_object {
        reader.invalid("filter", "is required: say which messages");
    }

    let out_of_order = reader.choice("out_of_order", &[OutOfOrder::Send, OutOfOrder::Skip], <&str>::from);
    if out_of_order.is_some() && action.is_some_and(|action| action != JobAction::Replay) {
        reader.invalid("out_of_order", "works only with the action replay");
    }

    let rate_per_second = reader.number("rate_per_second", 1, MAX_PER_SECOND);
    let reason = reader.string("reason");
    let dry_run = reader.typed("dry_run", "true or false");
    Some(JobInput { action: action?, filter: filter?, out_of_order, rate_per_second, reason, dry_run })
}

fn action(reader: &mut Reader<'_, '_, '_>, kind: JobKind) -> Option<JobAction> {
    use JobAction::{Cancel, Discard, Erase, Replay, Resend};

    let detail = match (kind, reader.required_text("action")?.parse()) {
        (JobKind::DeadLetters, Ok(action @ (Replay | Discard)))
        | (JobKind::Messages, Ok(action @ (Cancel | Resend | Erase))) => return Some(action),
        (JobKind::DeadLetters, _) => "must be \"replay\" or \"discard\"",
        (JobKind::Messages, _) => "must be \"cancel\", \"resend\" or \"erase\"",
    };
    reader.invalid("action", detail);
    None
}

fn filter(reader: &mut Reader<'_, '_, '_>, kind: JobKind) -> JobFilter {
    const NAME: &str = "must be a service's name";

    // The fields of the other kind stay unread, and so count as unknown.
    let of_kind = match kind {
        JobKind::DeadLetters => {
            let valid = format!("must be {}", one_of(DeadReason::ALL.map(<&str>::from)));
            JobFilter {
                reason: parsed(reader, "reason", &valid).map(|reason: DeadReason| reason.into_str().into()),
                died_after: reader.parsed("died_after"),
                died_before: reader.parsed("died_before"),
                ..JobFilter::default()
            }
        }
        JobKind::Messages => {
            let valid = format!("must be {}", one_of(Status::ALL.map(<&str>::from)));
            JobFilter {
                status: parsed(reader, "status", &valid).map(|status: Status| status.to_string()),
                created_after: reader.parsed("created_after"),
                created_before: reader.parsed("created_before"),
                ..JobFilter::default()
            }
        }
    };

    JobFilter {
        service: parsed(reader, "service", NAME),
        sender: parsed(reader, "sender", NAME),
        message_type: reader.string("message_type"),
        tenant: reader.string("tenant"),
        error_contains: reader.string("error_contains"),
        error: reader.string("error"),
        target_reason: reader.string("target_reason"),
        http_status: reader.number("http_status", 100, 999),
        ids: ids(reader),
        correlation_id: reader.string("correlation_id"),
        ..of_kind
    }
}

fn parsed<T: std::str::FromStr>(reader: &mut Reader<'_, '_, '_>, name: &str, detail: &str) -> Option<T> {
    let value = reader.text(name)?.parse().ok();
    if value.is_none() {
        reader.invalid(name, detail);
    }
    value
}

fn ids(reader: &mut Reader<'_, '_, '_>) -> Vec<MessageId> {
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
    ids.unwrap_or_default()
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
            let problem = job_request(body.as_bytes(), kind, requester).unwrap_err();
            assert!(problem.reason().contains(valid), "{}", problem.reason());
        }
    }
}
