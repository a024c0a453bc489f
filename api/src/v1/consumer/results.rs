//! The results that a consumer reports with its call for more messages.

use std::sync::Arc;

use hub_core::delivery::{Ack, Unreadable};
use hub_core::error::FieldError;
use hub_core::id::MessageId;
use hub_types::consumer::LeaseView;
use hub_types::enums::{ResultAction, UnreadablePart};
use serde_json::value::RawValue;

use super::ack::{ack_all, read_reply};
use super::lease::{Return, read_attempt, read_nack, return_all, to_nack};
use crate::hub::Hub;
use crate::json::{Path, Reader, shape_of};
use crate::problem::Problem;
use crate::v1::control::ChangeRequest;

const MAX_RESULTS: usize = 1_000;

/// What a consumer has done with a message.
pub(super) enum Report {
    Ack(Ack),
    Return(Return),
    Invalid(Problem),
}

/// Reads the field `results`. An invalid item is no error of the body.
pub(super) fn read_reports(reader: &mut Reader<'_, '_, '_>) -> Vec<Report> {
    reader.array("results", MAX_RESULTS, |item, path, _| Some(read_report(item, path))).unwrap_or_default()
}

fn read_report(item: &RawValue, path: &Path<'_>) -> Report {
    let mut errors: Vec<FieldError> = Vec::new();
    let mut reader = Reader::new(shape_of(item), path, &mut errors);
    let id: Option<MessageId> = reader.required("id", Reader::parsed);
    let action = reader.required("action", Reader::parsed);

    // Without these two, the other fields cannot be judged.
    let report = id.zip(action).map(|(id, action)| reader.read(|reader| read_action(reader, id, action)));
    match (report, id) {
        (Some(report), _) if errors.is_empty() => report,
        (_, Some(id)) => Report::Invalid(Problem::fields(errors).message_id(id)),
        (_, None) => Report::Invalid(Problem::fields(errors)),
    }
}

fn read_action(reader: &mut Reader<'_, '_, '_>, id: MessageId, action: ResultAction) -> Report {
    match action {
        ResultAction::Ack => {
            let attempt = Some(read_attempt(reader));
            let (reply, reply_dropped) = read_reply(reader);
            let reply = reply.map(|reply| Arc::from(reply.get()));
            Report::Ack(Ack { message: id, attempt, reply, reply_dropped })
        }
        ResultAction::Nack => {
            let input = read_nack(reader);
            let unreadable = reader.parsed("unreadable").map(|part| match part {
                UnreadablePart::Type => Unreadable::Type,
                UnreadablePart::Content => Unreadable::Content,
            });
            Report::Return(Return { id, attempt: input.attempt, nack: Some(to_nack(id, input, unreadable)) })
        }
        ResultAction::Release => Report::Return(Return { id, attempt: read_attempt(reader), nack: None }),
    }
}

/// Stores the acks in one write, and the nacks and releases in another. Returns an outcome for each report,
/// in order.
pub(super) async fn store_reports(
    hub: &Hub,
    change: &ChangeRequest,
    reports: Vec<Report>,
) -> Result<Vec<Result<LeaseView, Problem>>, Problem> {
    let (mut acks, mut returns) = (Vec::new(), Vec::new());
    for report in &reports {
        match report {
            Report::Ack(ack) => acks.push(ack.clone()),
            Report::Return(returned) => returns.push(returned.clone()),
            Report::Invalid(_) => {}
        }
    }

    let mut acked = ack_all(hub, change, acks).await?.into_iter();
    let mut returned = return_all(hub, change, returns).await?.into_iter();

    let outcome = |report| match report {
        Report::Ack(_) => acked.next().ok_or_else(Problem::internal)?,
        Report::Return(_) => returned.next().ok_or_else(Problem::internal)?,
        Report::Invalid(problem) => Err(problem),
    };
    Ok(reports.into_iter().map(outcome).collect())
}
