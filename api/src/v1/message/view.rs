//! Turns stored messages into the responses of `hub_types::message`. Content and metadata are borrowed, and
//! shown unchanged.

use std::borrow::Cow;

use axum::http::HeaderValue;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use hub_core::control::State;
use hub_core::hold::{NEVER_RELEASED, RELEASE_UNKNOWN};
use hub_core::id::{MessageId, ServiceName};
use hub_core::message::{Message, Record, Status};
use hub_core::port::Consistency;
use hub_core::topic::copies_of;
use hub_core::trace::TraceContext;
use hub_types::command;
use hub_types::message::{AttemptView, CopyView, MessageOutcomeView, MessagePage, MessageView, WaitingFor};
use serde::{Deserialize, Serialize};
use serde_json::value::{RawValue, to_raw_value};

use super::search::FoundMessages;
use super::waiting::{correction_command, needs_correction};
use crate::extract::Caller;
use crate::problem::Problem;
use crate::v1::control::{HUB_CONSISTENCY, consistency_name};

/// Shows the caller as much of a record as it may see.
///
/// # Errors
/// When stored content is not JSON, which the store must never hold.
fn message_view<'a>(
    caller: &Caller,
    state: &State,
    record: &'a Record,
    with_attempts: bool,
) -> Result<MessageView<'a>, serde_json::Error> {
    let message = &record.message;
    let dead = record.status == Status::DeadLetter;
    let trace = message.traceparent.as_deref().and_then(TraceContext::parse);

    let view = MessageView {
        id: message.id,
        sender_service: Cow::Borrowed(message.sender.as_str()),
        target_service: Cow::Borrowed(message.target.as_str()),
        message_type: Cow::Borrowed(&message.message_type),
        content: Cow::Borrowed(serde_json::from_str(&message.content)?),
        metadata: message.metadata.as_deref().map(serde_json::from_str).transpose()?.map(Cow::Borrowed),
        contents_hidden: message.erased_at().is_some(),
        erased_at: message.erased_at(),
        priority: message.priority.get(),
        ordering_key: message.ordering_key.as_deref().map(Cow::Borrowed),
        tenant: message.tenant().map(Cow::Borrowed),
        topic: message.publication().map(|(topic, _)| Cow::Borrowed(topic.as_str())),
        publication_id: message.publication().map(|(_, id)| id),
        saga: message.saga().map(|saga| saga.origin.clone()),
        schedule: message.schedule().cloned(),
        trace_id: trace.map(|trace| Cow::Borrowed(trace.trace_id())),
        keep_reply: message.keeps_reply(),
        status: record.status.into(),
        retry_count: record.retry_count,
        created_at: message.created_at,
        processed_at: record.processed_at,
        error_message: error_message(state, record).map(Cow::Borrowed),
        deliver_at: record.deliver_at,
        expires_at: message.expires_at,
        retry_at: record.retry_at,
        held_back_by: None,
        waiting_for: None,
        max_retries: message.max_retries,
        reason: record.dead_reason.as_deref().filter(|_| dead).map(Cow::Borrowed),
        target_reason: record.target_reason(),
        dead_at: record.processed_at.filter(|_| dead),
        attempts: with_attempts.then(|| record.attempts.iter().map(AttemptView::from).collect()),
        reply: record.reply().filter(|_| with_attempts),
        copies: copies_of(record)
            .filter(|_| with_attempts)
            .map(|copies| copies.into_iter().map(copy_view).collect()),
    };
    if caller.can_read_content(record) { Ok(view) } else { without_contents(view) }
}

/// The store does not know that it has lost writes, so it takes each message that expires while held for
/// never released.
fn error_message<'a>(state: &State, record: &'a Record) -> Option<&'a str> {
    match record.error_message.as_deref() {
        Some(NEVER_RELEASED) if state.may_have_lost_writes(record.message.id) => Some(RELEASE_UNKNOWN),
        error => error,
    }
}

fn without_contents(mut view: MessageView<'_>) -> Result<MessageView<'_>, serde_json::Error> {
    let searchable: Option<SearchableMetadata<'_>> =
        view.metadata.as_deref().map(|metadata| serde_json::from_str(metadata.get())).transpose()?;
    let searchable = searchable.filter(|searchable| searchable.correlation_id.is_some());
    let metadata = searchable.map(|searchable| to_raw_value(&searchable)).transpose()?.map(Cow::Owned);
    for attempt in view.attempts.iter_mut().flatten() {
        attempt.response = None;
    }
    Ok(MessageView {
        content: Cow::Borrowed(RawValue::NULL),
        metadata,
        contents_hidden: true,
        target_reason: None,
        reply: None,
        ..view
    })
}

fn copy_view((subscriber, id): (ServiceName, MessageId)) -> CopyView {
    CopyView { target_service: subscriber.to_string(), id }
}

/// What became of a message that has ended, for its sender.
pub(super) fn outcome_view(
    caller: &Caller,
    state: &State,
    record: &Record,
    replayed: bool,
) -> MessageOutcomeView {
    MessageOutcomeView {
        id: record.message.id,
        status: record.status.into(),
        created_at: record.message.created_at,
        reply: record.reply(),
        error_message: error_message(state, record).map(str::to_owned),
        target_reason: caller.target_reason(record),
        waiting_for: None,
        replayed,
    }
}

/// The part of the metadata by which people find a message.
#[derive(Deserialize, Serialize)]
struct SearchableMetadata<'a> {
    #[serde(borrow)]
    correlation_id: Option<&'a RawValue>,
}

/// A JSON answer, with a header for its consistency.
fn json_response(value: &impl Serialize, consistency: Consistency) -> Response {
    match serde_json::to_vec(value) {
        Ok(bytes) => {
            let mut response = bytes.into_response();
            let headers = response.headers_mut();
            headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
            headers.insert(HUB_CONSISTENCY, HeaderValue::from_static(consistency_name(consistency)));
            response
        }
        Err(error) => {
            tracing::error!(%error, "an answer could not be written");
            Problem::internal().into_response()
        }
    }
}

fn corrupt_message(error: &serde_json::Error) -> Problem {
    tracing::error!(%error, "a stored message is not JSON");
    Problem::internal()
}

/// One message with its attempts.
pub(super) fn message_response(
    caller: &Caller,
    state: &State,
    record: &Record,
    held_back_by: Option<&'static str>,
    waiting_for: Option<WaitingFor>,
    consistency: Consistency,
) -> Result<Response, Problem> {
    let view = message_view(caller, state, record, true).map_err(|error| corrupt_message(&error))?;
    let held_back_by = held_back_by.map(Cow::Borrowed);
    let waiting_for = waiting_for.map(|wait| {
        let Message { id, sender, target, .. } = &record.message;
        let action = match wait.action {
            Some(action) if record.message.saga().is_some() && record.status == Status::DeadLetter => {
                Some(action)
            }
            // The commands would be refused.
            _ if caller.depends_on_other_team(target) && !caller.0.may_send_as(sender) => None,
            None if needs_correction(record) && caller.is_manager_only() && !caller.0.may_send_as(sender) => {
                Some(command::dead_letters_replay(id))
            }
            None if needs_correction(record) => Some(correction_command(&view)),
            action => action,
        };
        WaitingFor { action, ..wait }
    });
    Ok(json_response(&MessageView { held_back_by, waiting_for, ..view }, consistency))
}

/// The answer with a page. Its header says that lists may lag behind writes.
pub(crate) fn search_response(
    caller: &Caller,
    state: &State,
    found: &FoundMessages,
) -> Result<Response, Problem> {
    let next_cursor = found.page.next.map(|cursor| cursor.0.to_string());
    let searched_to = found.searched_to;
    preview_response(caller, state, &found.page.items, |items| MessagePage {
        items,
        next_cursor,
        searched_to,
    })
}

/// The answer with some messages from lists, in the shape that `view` gives it.
pub(crate) fn preview_response<'a, T: Serialize>(
    caller: &Caller,
    state: &State,
    records: &'a [Record],
    view: impl FnOnce(Vec<MessageView<'a>>) -> T,
) -> Result<Response, Problem> {
    let visible = records.iter().filter(|record| caller.can_see(&record.message));
    let items = visible.map(|record| message_view(caller, state, record, false));
    let items: Result<Vec<_>, _> = items.collect();
    Ok(json_response(&view(items.map_err(|error| corrupt_message(&error))?), Consistency::Stale))
}
