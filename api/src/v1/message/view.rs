//! Messages as the API shows them. Content and metadata are shown unchanged.

use std::borrow::Cow;
use std::sync::Arc;

use axum::http::HeaderValue;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use hub_core::id::MessageId;
use hub_core::message::{Attempt, Page, Record, Status};
use hub_core::port::Consistency;
use hub_core::time::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::value::{RawValue, to_raw_value};
use utoipa::ToSchema;

use super::waiting::{WaitingFor, dead_lettered};
use crate::extract::Caller;
use crate::problem::Problem;
use crate::v1::control::{HUB_CONSISTENCY, consistency_name};

/// A message with its current state.
#[derive(Debug, Serialize, ToSchema)]
pub struct MessageView<'a> {
    /// Its id.
    #[schema(value_type = String, format = "uuid")]
    pub id: MessageId,
    /// Sending service.
    #[schema(value_type = String)]
    pub sender_service: &'a str,
    /// Target service.
    #[schema(value_type = String)]
    pub target_service: &'a str,
    /// Type of the message.
    #[schema(value_type = String)]
    pub message_type: &'a str,
    /// Unchanged, as sent.
    #[schema(value_type = Value)]
    pub content: &'a RawValue,
    /// Unchanged, as sent.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<Object>)]
    pub metadata: Option<Cow<'a, RawValue>>,
    /// True if the token may not see what the message says: `content` and the answers to its attempts are null, and `metadata`
    /// has only the `correlation_id`. A target does not see a message that is held, was dropped, or expired before any attempt.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    #[schema(required = false)]
    pub contents_hidden: bool,
    /// Messages with higher priority go first.
    pub priority: u8,
    /// Its current state.
    #[schema(value_type = String, example = "delivered")]
    pub status: Status,
    /// Retries since acceptance or the last replay.
    pub retry_count: u32,
    /// When it was accepted.
    #[schema(value_type = String, format = DateTime)]
    pub created_at: Timestamp,
    /// When it reached a final state, or became a dead letter.
    #[schema(value_type = Option<String>, format = DateTime, required = true)]
    pub processed_at: Option<Timestamp>,
    /// Why the last attempt failed, or why the hub gave up.
    #[schema(value_type = Option<String>, required = true)]
    pub error_message: Option<&'a str>,
    /// The time for which it was scheduled.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, format = DateTime)]
    pub deliver_at: Option<Timestamp>,
    /// No delivery attempt starts after this time.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, format = DateTime)]
    pub expires_at: Option<Timestamp>,
    /// When the next attempt is due, which the target's circuit breaker may delay.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, format = DateTime)]
    pub retry_at: Option<Timestamp>,
    /// Why it is not tried before `retry_at`, unless that is its own schedule: `pause` (the target is paused),
    /// `circuit_breaker`, `retry_after` (all instances of the target asked for a pause) or `hub_fault` (this node cannot call
    /// them).
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, example = "circuit_breaker")]
    pub held_back_by: Option<&'static str>,
    /// What it waits for. Left out of lists, and once the message has reached a final state.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub waiting_for: Option<WaitingFor>,
    /// Retries that the sender allowed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_retries: Option<u8>,
    /// Why it is a dead letter.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, example = "exhausted")]
    pub reason: Option<&'a str>,
    /// When it became a dead letter.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, format = DateTime)]
    pub dead_at: Option<Timestamp>,
    /// All attempts, oldest first. Left out of lists.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub attempts: Option<Vec<AttemptView>>,
}

/// One attempt to deliver.
#[derive(Debug, Serialize, ToSchema)]
pub struct AttemptView {
    /// Counted from 1.
    pub number: u32,
    /// The node that made it.
    pub node: u64,
    /// The instance it went to.
    #[schema(required = true)]
    pub instance: Option<String>,
    /// When it started.
    #[schema(value_type = String, format = DateTime)]
    pub started_at: Timestamp,
    /// How long it took, in milliseconds.
    pub duration_ms: u32,
    /// `delivered`, `failed`, `rejected`, `not_sent`, `no_answer` or `hub_fault`.
    #[schema(value_type = String, example = "delivered")]
    pub outcome: &'static str,
    /// The HTTP status, if the target answered.
    #[schema(required = true)]
    pub http_status: Option<u16>,
    /// The class of transport error, if it did not; `retry_after` if the next attempt waits because the target asked for it.
    #[schema(value_type = Option<String>, required = true)]
    pub error_class: Option<Arc<str>>,
    /// First KiB of the answer's body.
    #[schema(value_type = Option<String>, required = true)]
    pub response: Option<Arc<str>>,
}

impl From<&Attempt> for AttemptView {
    fn from(attempt: &Attempt) -> Self {
        Self {
            number: attempt.number,
            node: attempt.node.0,
            instance: attempt.instance.as_ref().map(ToString::to_string),
            started_at: attempt.started_at,
            duration_ms: attempt.duration_ms,
            outcome: attempt.outcome.as_str(),
            http_status: attempt.http_status,
            error_class: attempt.error_class.clone(),
            response: attempt.response.clone(),
        }
    }
}

impl<'a> MessageView<'a> {
    /// Shows a record; `whole` with its attempts.
    ///
    /// # Errors
    /// When stored content is not JSON, which the store must never hold.
    pub fn new(record: &'a Record, whole: bool) -> Result<Self, serde_json::Error> {
        let message = &record.message;
        let dead = record.status == Status::DeadLetter;
        Ok(Self {
            id: message.id,
            sender_service: message.sender.as_str(),
            target_service: message.target.as_str(),
            message_type: &message.message_type,
            content: serde_json::from_str(&message.content)?,
            metadata: message.metadata.as_deref().map(serde_json::from_str).transpose()?.map(Cow::Borrowed),
            contents_hidden: false,
            priority: message.priority.get(),
            status: record.status,
            retry_count: record.retry_count,
            created_at: message.created_at,
            processed_at: record.processed_at,
            error_message: record.error_message.as_deref(),
            deliver_at: record.deliver_at,
            expires_at: message.expires_at,
            retry_at: record.retry_at,
            held_back_by: None,
            waiting_for: None,
            max_retries: message.max_retries,
            reason: record.dead_reason.as_deref().filter(|_| dead),
            dead_at: record.processed_at.filter(|_| dead),
            attempts: whole.then(|| record.attempts.iter().map(AttemptView::from).collect()),
        })
    }

    /// Shows the caller as much of a record as it may see.
    fn for_caller(caller: &Caller, record: &'a Record, whole: bool) -> Result<Self, serde_json::Error> {
        let view = Self::new(record, whole)?;
        if caller.can_read_content(record) { Ok(view) } else { view.without_contents() }
    }

    fn without_contents(mut self) -> Result<Self, serde_json::Error> {
        let known: Option<SearchableMetadata<'_>> =
            self.metadata.as_deref().map(|metadata| serde_json::from_str(metadata.get())).transpose()?;
        let known = known.filter(|known| known.correlation_id.is_some());
        let metadata = known.map(|known| to_raw_value(&known)).transpose()?.map(Cow::Owned);
        for attempt in self.attempts.iter_mut().flatten() {
            attempt.response = None;
        }
        Ok(Self { content: RawValue::NULL, metadata, contents_hidden: true, ..self })
    }
}

/// The part of the metadata by which people find a message.
#[derive(Deserialize, Serialize)]
struct SearchableMetadata<'a> {
    #[serde(borrow)]
    correlation_id: Option<&'a RawValue>,
}

/// A page of messages, newest first, without their attempts.
#[derive(Debug, Serialize, ToSchema)]
pub struct MessagePage<'a> {
    /// The messages.
    pub items: Vec<MessageView<'a>>,
    /// Where the next page starts; null at the end.
    #[schema(required = true)]
    pub next_cursor: Option<String>,
}

/// A message that was cancelled.
#[derive(Debug, Serialize, ToSchema)]
pub struct CancelledView {
    /// Its id.
    #[schema(value_type = String, format = "uuid")]
    pub id: MessageId,
    /// `cancelled`.
    #[schema(value_type = String, example = "cancelled")]
    pub status: Status,
    /// True if the target may have received it in an earlier attempt, whatever it answered. False guarantees that it never
    /// did, and never will.
    pub may_have_arrived: bool,
}

/// A message that its sender confirmed or discarded.
#[derive(Debug, Serialize, ToSchema)]
pub struct HeldView {
    /// Its id.
    #[schema(value_type = String, format = "uuid")]
    pub id: MessageId,
    /// Its current state.
    #[schema(value_type = String, example = "pending")]
    pub status: Status,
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
pub(crate) fn message_response(
    caller: &Caller,
    record: &Record,
    consistency: Consistency,
) -> Result<Response, Problem> {
    let waiting_for = (record.status == Status::DeadLetter).then(|| dead_lettered(record));
    waiting_message_response(caller, record, None, waiting_for, consistency)
}

/// One message that may be held back.
pub(super) fn waiting_message_response(
    caller: &Caller,
    record: &Record,
    held_back_by: Option<&'static str>,
    waiting_for: Option<WaitingFor>,
    consistency: Consistency,
) -> Result<Response, Problem> {
    let view = MessageView::for_caller(caller, record, true).map_err(|error| corrupt_message(&error))?;
    Ok(json_response(&MessageView { held_back_by, waiting_for, ..view }, consistency))
}

/// The answer with a page. Its header says that lists may lag behind writes.
pub(crate) fn page_response(caller: &Caller, page: &Page) -> Result<Response, Problem> {
    let next_cursor = page.next.map(|cursor| cursor.0.to_string());
    preview_response(caller, &page.items, |items| MessagePage { items, next_cursor })
}

/// The answer with some messages from lists, in the shape that `view` gives it.
pub(crate) fn preview_response<'a, T: Serialize>(
    caller: &Caller,
    records: &'a [Record],
    view: impl FnOnce(Vec<MessageView<'a>>) -> T,
) -> Result<Response, Problem> {
    let items = records.iter().map(|record| MessageView::for_caller(caller, record, false));
    let items: Result<Vec<_>, _> = items.collect();
    Ok(json_response(&view(items.map_err(|error| corrupt_message(&error))?), Consistency::Stale))
}
