//! Parses request bodies about transactions. Collects every mistake.

use std::sync::Arc;
use std::time::Instant;

use hub_core::access::Scope;
use hub_core::control::State;
use hub_core::error::{FieldError, code};
use hub_core::id::{BranchId, NameError, ServiceName};
use hub_core::json::{RootKind, scan};
use hub_core::message::NewMessage;
use hub_core::text::is_path;
use hub_core::transaction::{
    MAX_BRANCHES, MAX_CALL_TIMEOUT_MS, MAX_MESSAGES, MAX_METADATA_BYTES, MAX_PARTICIPANT_METADATA_BYTES,
    MAX_TIMEOUT_S, MIN_CALL_TIMEOUT_MS, Participant,
};
use hub_types::transaction::{ParticipantInput, RenewInput};
use serde_json::value::RawValue;

use crate::extract::Caller;
use crate::hub::Hub;
use crate::json::{self, Path, Reader};
use crate::problem::Problem;
use crate::v1::access::check_enlisting;
use crate::v1::admission::Admission;

/// Deepest nesting of metadata.
const MAX_DEPTH: usize = 32;

/// Participants, each with its index in the body. Those with a mistake are left out.
type IndexedParticipants = Vec<(usize, Participant)>;

/// What is valid of a [`TransactionInput`](hub_types::transaction::TransactionInput). Its messages stay JSON
/// text until they are admitted.
pub(super) struct BeginRequest<'a> {
    pub(super) participants: IndexedParticipants,
    pub(super) messages: Vec<&'a str>,
    pub(super) timeout_seconds: Option<u32>,
    pub(super) metadata: Option<Box<RawValue>>,
}

fn participants(reader: &mut Reader<'_, '_, '_>) -> IndexedParticipants {
    let mut index = 0;
    let participants = reader.array("participants", MAX_BRANCHES, |value, path, errors| {
        index += 1;
        let read = if value.get().starts_with('"') { participant_by_name } else { participant };
        Some((index - 1, into_participant(read(value, path, errors)?)))
    });
    participants.unwrap_or_default()
}

fn into_participant(input: ParticipantInput) -> Participant {
    Participant {
        id: input.branch(),
        service: input.service,
        path: input.path.map(Arc::from),
        timeout_ms: input.timeout_ms,
        read_only: input.read_only == Some(true),
        metadata: input.metadata.map(|json| json.get().into()),
    }
}

fn messages<'a>(reader: &mut Reader<'a, '_, '_>) -> Vec<&'a str> {
    reader.array("messages", MAX_MESSAGES, |value, _, _| Some(value.get())).unwrap_or_default()
}

/// Admits the `messages` of a body, and adds the errors in their fields to `errors`.
pub(super) async fn admit_messages(
    admission: &Admission<'_>,
    texts: &[&str],
    key: Option<&str>,
    errors: &mut Vec<FieldError>,
) -> Result<Vec<NewMessage>, Problem> {
    if texts.is_empty() {
        return Ok(Vec::new());
    }
    admission.caller.require_any(&[Scope::MessagesSend, Scope::MessagesAdmin])?;
    let mut messages = Vec::with_capacity(texts.len());
    for (index, result) in admission.admit_all(texts, &[], key).await.into_iter().enumerate() {
        match result {
            Ok(message) => messages.push(message),
            Err(problem) => {
                for error in problem.into_fields(&format!("/messages/{index}"))? {
                    error.add_to(errors);
                }
            }
        }
    }
    Ok(messages)
}

fn timeout(reader: &mut Reader<'_, '_, '_>) -> Option<u32> {
    reader.number("timeout_seconds", 1, MAX_TIMEOUT_S)
}

pub(super) fn transaction<'a>(reader: &mut Reader<'a, '_, '_>) -> BeginRequest<'a> {
    BeginRequest {
        participants: participants(reader),
        messages: messages(reader),
        timeout_seconds: timeout(reader),
        metadata: metadata(reader, MAX_METADATA_BYTES),
    }
}

pub(super) fn enlist(reader: &mut Reader<'_, '_, '_>) -> IndexedParticipants {
    let participants = participants(reader);
    if participants.is_empty() && reader.has_no_errors() {
        reader.invalid("participants", "must name at least one");
    }
    participants
}

pub(super) fn attach<'a>(reader: &mut Reader<'a, '_, '_>) -> Vec<&'a str> {
    let messages = messages(reader);
    if messages.is_empty() && reader.has_no_errors() {
        reader.invalid("messages", "must hold at least one");
    }
    messages
}

pub(super) fn renew(reader: &mut Reader<'_, '_, '_>) -> RenewInput {
    RenewInput { timeout_seconds: timeout(reader) }
}

fn metadata(reader: &mut Reader<'_, '_, '_>, max_bytes: usize) -> Option<Box<RawValue>> {
    let value = reader.value("metadata")?;
    let text = value.get();
    let is_object = scan(text, MAX_DEPTH).is_ok_and(|shape| shape.root == RootKind::Object);
    if !is_object || text.len() > max_bytes {
        reader.invalid("metadata", format!("must be an object of at most {max_bytes} bytes"));
    }
    Some(value.to_owned())
}

fn participant_by_name(
    value: &RawValue,
    path: &Path<'_>,
    errors: &mut Vec<FieldError>,
) -> Option<ParticipantInput> {
    let service = serde_json::from_str::<String>(value.get())
        .map_err(|_| "must be the name of a service".to_owned())
        .and_then(|name| name.parse::<ServiceName>().map_err(|error| error.to_string()))
        .map_err(|detail| FieldError::invalid(path.pointer(), detail).add_to(errors))
        .ok()?;
    Some(ParticipantInput::new(service))
}

fn participant(value: &RawValue, path: &Path<'_>, errors: &mut Vec<FieldError>) -> Option<ParticipantInput> {
    let mut reader = Reader::new(json::shape_of(value), path, errors);
    let request = |error: NameError| error.to_string();
    let service = reader.required_text("service").map(|text| text.parse::<ServiceName>().map_err(request));
    let id = reader.text("id").map(|text| text.parse::<BranchId>().map_err(request));
    let at = reader.string("path");
    if at.as_deref().is_some_and(|path| !is_path(path)) {
        reader.invalid("path", "must start with '/' and be a plain path, without a query");
    }
    let timeout_ms = reader.number("timeout_ms", MIN_CALL_TIMEOUT_MS, MAX_CALL_TIMEOUT_MS);
    let read_only = reader.typed("read_only", "true or false");
    let metadata = metadata(&mut reader, MAX_PARTICIPANT_METADATA_BYTES);
    let service = service.and_then(|name| name.map_err(|error| reader.invalid("service", error)).ok());
    let id = id.transpose().map_err(|error| reader.invalid("id", error)).ok();
    reader.finish();

    Some(ParticipantInput { id: id?, service: service?, path: at, timeout_ms, read_only, metadata })
}

/// Reports every participant that cannot be called. If this node does not know a participant, it reads the
/// registry afresh, once.
pub(super) async fn check_participants(
    hub: &Hub,
    caller: &Caller,
    participants: &[(usize, Participant)],
    deadline: Instant,
    errors: &mut Vec<FieldError>,
) -> Result<(), Problem> {
    let unfit = |state: &State| -> Vec<FieldError> {
        participants.iter().filter_map(|(index, who)| check_participant(state, *index, who)).collect()
    };
    if !unfit(&hub.view.current()).is_empty() {
        errors.extend(unfit(&hub.read_control(true, deadline).await?));
    }
    check_enlisting(hub, caller, participants, errors).await
}

fn check_participant(state: &State, index: usize, who: &Participant) -> Option<FieldError> {
    let (code, why) = match state.services.get(&who.service) {
        Some(service) if service.is_pushed() => return None,
        Some(_) => (code::INVALID_FIELDS, "has no instances to call: a participant needs the mode `push`"),
        None => (code::UNKNOWN_PARTICIPANT, "is not registered"),
    };
    Some(FieldError {
        pointer: format!("/participants/{index}/service"),
        code,
        detail: format!("names {}, which {why}", who.service),
    })
}
