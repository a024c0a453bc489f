//! The results that a consumer reports with its call for more messages.

use std::sync::Arc;

use hub_core::delivery::{Ack, Unreadable};
use hub_core::error::FieldError;
use hub_core::id::MessageId;
use hub_types::enums::{ResultAction, UnreadablePart};
use serde_json::value::RawValue;

use super::Outcome;
use super::ack::{ack_all, read_reply};
use super::lease::{read_attempt, read_nack, to_nack};
use super::returns::{LeaseReturn, return_all};
use crate::hub::Hub;
use crate::json::{Path, Reader, shape_of};
use crate::problem::Problem;
use crate::v1::control::ChangeRequest;

const MAX_RESULTS: usize = 1_000;

/// What a consumer has done with a message.
pub(super) enum ConsumerResult {
    Ack(Ack),
    Return(LeaseReturn),
    Invalid(Problem),
}

/// Reads the field `results`. An invalid item is no error of the body.
pub(super) fn read_results(reader: &mut Reader<'_, '_, '_>) -> Vec<ConsumerResult> {
    reader.array("results", MAX_RESULTS, |item, path, _| Some(read_result(item, path))).unwrap_or_default()
}

fn read_result(item: &RawValue, path: &Path<'_>) -> ConsumerResult {
    let mut errors: Vec<FieldError> = Vec::new();
    let mut reader = Reader::new(shape_of(item), path, &mut errors);
    let id: Option<MessageId> = reader.required("id", Reader::parsed);
    let action = reader.required("action", Reader::parsed);

    // Without these two, the other fields cannot be judged.
    let result = id.zip(action).map(|(id, action)| reader.read(|reader| read_action(reader, id, action)));
    match (result, id) {
        (Some(result), _) if errors.is_empty() => result,
        (_, Some(id)) => ConsumerResult::Invalid(Problem::fields(errors).message_id(id)),
        (_, None) => ConsumerResult::Invalid(Problem::fields(errors)),
    }
}

fn read_action(reader: &mut Reader<'_, '_, '_>, id: MessageId, action: ResultAction) -> ConsumerResult {
    match action {
        ResultAction::Ack => {
            let attempt = Some(read_attempt(reader));
            let (reply, reply_dropped) = read_reply(reader);
            let reply = reply.map(|reply| Arc::from(reply.get()));
            ConsumerResult::Ack(Ack { message: id, attempt, reply, reply_dropped })
        }
        ResultAction::Nack => {
            let input = read_nack(reader);
            let unreadable = reader.parsed("unreadable").map(|part| match part {
                UnreadablePart::Type => Unreadable::Type,
                UnreadablePart::Content => Unreadable::Content,
            });
            ConsumerResult::Return(LeaseReturn {
                id,
                attempt: input.attempt,
                nack: Some(to_nack(id, input, unreadable)),
            })
        }
        ResultAction::Release => {
            ConsumerResult::Return(LeaseReturn { id, attempt: read_attempt(reader), nack: None })
        }
    }
}

/// Stores the acks in one write, and the nacks and releases in another. Returns an outcome for each result,
/// in order.
pub(super) async fn store_results(
    hub: &Hub,
    change: &ChangeRequest,
    results: Vec<ConsumerResult>,
) -> Result<Vec<Outcome>, Problem> {
    enum ResultKind {
        Ack,
        Return,
        Invalid(Problem),
    }

    let (mut acks, mut returns, mut kinds) = (Vec::new(), Vec::new(), Vec::new());
    for result in results {
        kinds.push(match result {
            ConsumerResult::Ack(ack) => {
                acks.push(ack);
                ResultKind::Ack
            }
            ConsumerResult::Return(returned) => {
                returns.push(returned);
                ResultKind::Return
            }
            ConsumerResult::Invalid(problem) => ResultKind::Invalid(problem),
        });
    }

    let mut acked = ack_all(hub, change, acks).await?.into_iter();
    let mut returned = return_all(hub, change, returns).await?.into_iter();

    let outcome = |kind| match kind {
        ResultKind::Ack => acked.next().ok_or_else(Problem::internal)?,
        ResultKind::Return => returned.next().ok_or_else(Problem::internal)?,
        ResultKind::Invalid(problem) => Err(problem),
    };
    Ok(kinds.into_iter().map(outcome).collect())
}
