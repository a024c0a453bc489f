//! Messages as the API shows them. Nodes write these types, and clients read them.
//!
//! Content and metadata stay the JSON text that the sender wrote. Readers ignore the fields, and keep the
//! words, that only a newer node knows. A new field must be optional, since older nodes do not send it.

use std::borrow::Cow;
use std::sync::Arc;

use serde::{Deserialize, Deserializer, Serialize};
use serde_json::value::RawValue;
use serde_with::skip_serializing_none;

use super::MessageStatus;
use crate::id::MessageId;
use crate::origin::{SagaOrigin, ScheduleOrigin};
use crate::time::Timestamp;

/// A message with its current state.
#[skip_serializing_none]
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct MessageView<'a> {
    /// Its id.
    #[cfg_attr(feature = "openapi", schema(value_type = String, format = "uuid"))]
    pub id: MessageId,
    /// Sending service.
    pub sender_service: Cow<'a, str>,
    /// Target service.
    pub target_service: Cow<'a, str>,
    /// Type of the message.
    pub message_type: Cow<'a, str>,
    /// Unchanged, as sent.
    #[cfg_attr(feature = "openapi", schema(value_type = Value))]
    pub content: Cow<'a, RawValue>,
    /// Unchanged, as sent.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<Object>))]
    pub metadata: Option<Cow<'a, RawValue>>,
    /// True if the token may not see what the message says: `content` and the answers to its attempts are
    /// null, and `metadata` has only the `correlation_id`. A target does not see a message that is held, was
    /// dropped, or expired before any attempt.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub contents_hidden: bool,
    /// When its content, its metadata and the answers to its attempts were erased. `contents_hidden` is then
    /// true.
    pub erased_at: Option<Timestamp>,
    /// Messages with higher priority go first.
    pub priority: u8,
    /// Messages with the same target and key are delivered one at a time, in order.
    pub ordering_key: Option<Cow<'a, str>>,
    /// On whose behalf it is sent.
    pub tenant: Option<Cow<'a, str>>,
    /// The topic, if this is a subscriber's copy of a publication.
    pub topic: Option<Cow<'a, str>>,
    /// The publication that this is a copy of.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<String>, format = "uuid"))]
    pub publication_id: Option<MessageId>,
    /// The step, if a saga has sent it.
    pub saga: Option<SagaOrigin>,
    /// The run, if a schedule has sent it.
    pub schedule: Option<ScheduleOrigin>,
    /// The id of its trace, if it was sent with a `traceparent` or the hub records traces.
    pub trace_id: Option<Cow<'a, str>>,
    /// True if the hub keeps the target's response as `reply`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub keep_reply: bool,
    /// Its current state.
    #[cfg_attr(feature = "openapi", schema(value_type = crate::enums::MessageStatus))]
    pub status: MessageStatus,
    /// Retries since acceptance or the last replay.
    pub retry_count: u32,
    /// When it was accepted.
    pub created_at: Timestamp,
    /// When it reached a final state, or became a dead letter.
    #[cfg_attr(feature = "openapi", schema(required = true))]
    #[serialize_always]
    pub processed_at: Option<Timestamp>,
    /// Why the last attempt failed, or why the hub gave up.
    #[cfg_attr(feature = "openapi", schema(required = true))]
    #[serialize_always]
    pub error_message: Option<Cow<'a, str>>,
    /// The time for which it was scheduled.
    pub deliver_at: Option<Timestamp>,
    /// No delivery attempt starts after this time.
    pub expires_at: Option<Timestamp>,
    /// When the next attempt is due, which the target's circuit breaker may delay.
    pub retry_at: Option<Timestamp>,
    /// Why it is not tried before `retry_at`, unless that is its own schedule: `pause` (the target is
    /// paused), `circuit_breaker`, `retry_after` (all instances of the target asked for a pause) or
    /// `hub_fault` (this node cannot call them).
    #[cfg_attr(feature = "openapi", schema(value_type = Option<crate::enums::HeldBackBy>))]
    pub held_back_by: Option<Cow<'static, str>>,
    /// What it waits for. Left out of lists, and once the message has reached a final state.
    pub waiting_for: Option<WaitingFor>,
    /// Retries that the sender allowed.
    pub max_retries: Option<u8>,
    /// Why it is a dead letter.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<crate::enums::DeadReason>))]
    pub reason: Option<Cow<'a, str>>,
    /// What the target said when the last attempt failed, as text. Left out if the contents are hidden.
    pub target_reason: Option<String>,
    /// When it became a dead letter.
    pub dead_at: Option<Timestamp>,
    /// All attempts, oldest first. Left out of lists.
    pub attempts: Option<Vec<AttemptView>>,
    /// The target's response, once it has accepted or rejected a message with `keep_reply`. Left out of
    /// lists, and if the contents are hidden.
    pub reply: Option<ReplyView>,
    /// The subscribers' copies, once a publication is fanned out. Left out of lists.
    pub copies: Option<Vec<CopyView>>,
}

impl MessageView<'_> {
    /// Whether the message is still to be delivered.
    #[must_use]
    pub const fn is_open(&self) -> bool {
        match &self.status {
            MessageStatus::Unknown(_) => self.processed_at.is_none(),
            status => !status.has_ended(),
        }
    }

    /// The newest attempt. Messages in lists have none.
    #[must_use]
    pub fn last_attempt(&self) -> Option<&AttemptView> {
        self.attempts.as_ref()?.last()
    }
}

/// One attempt to deliver.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct AttemptView {
    /// Counted from 1.
    pub number: u32,
    /// The node that made it; 0 for a consumer that has pulled or deferred the message.
    pub node: u64,
    /// The instance it went to.
    #[cfg_attr(feature = "openapi", schema(required = true))]
    pub instance: Option<String>,
    /// When it started.
    pub started_at: Timestamp,
    /// How long it took, in milliseconds.
    pub duration_ms: u32,
    /// `delivered`, `failed`, `rejected`, `not_sent`, `no_answer` or `hub_fault`.
    #[cfg_attr(feature = "openapi", schema(value_type = crate::enums::AttemptOutcome))]
    pub outcome: Cow<'static, str>,
    /// The HTTP status, if the target answered.
    #[cfg_attr(feature = "openapi", schema(required = true))]
    pub http_status: Option<u16>,
    /// The class of transport error, if it did not; `retry_after` if the next attempt waits because the
    /// target asked for it; `snoozed` if that wait uses no retry; `reply_cut` if the reply was too long,
    /// incomplete or not text.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<crate::enums::ErrorClass>, required = true))]
    pub error_class: Option<Arc<str>>,
    /// First KiB of the answer's body, or all of a reply.
    #[cfg_attr(feature = "openapi", schema(required = true))]
    pub response: Option<Arc<str>>,
}

/// A target's response to a message with `keep_reply`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ReplyView {
    /// The HTTP status. A consumer's ack counts as 200, and its rejection as 422.
    pub status: u16,
    /// The body: JSON if it parses, or else a string. Under a content type other than JSON, only an object or
    /// an array counts as JSON. Absent if it was longer than 64 KiB, incomplete or not text.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "present")]
    #[cfg_attr(feature = "openapi", schema(value_type = Option<Value>))]
    pub body: Option<Box<RawValue>>,
}

/// Reads a field for which `null` is a value.
fn present<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Box<RawValue>>, D::Error> {
    Deserialize::deserialize(deserializer).map(Some)
}

/// A subscriber's copy of a publication.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct CopyView {
    /// The subscriber.
    pub target_service: String,
    /// The id of the copy.
    #[cfg_attr(feature = "openapi", schema(value_type = String, format = "uuid"))]
    pub id: MessageId,
}

/// What a message waits for.
#[skip_serializing_none]
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct WaitingFor {
    /// `answer` (an attempt is running), `ack` (a consumer holds it), `consumer` (nobody has pulled it yet),
    /// `ordering_key`, `fan_out`, `backfill`, `transaction`, `sender`, `cluster_resume`, `registration`,
    /// `service_resume`, `instance`, `circuit_breaker`, `retry_after`, `hub_fault`, `schedule`, `retry`,
    /// `snooze`, `tenant_paused`, `tenant_limit`, `turn` or `replay` (it is a dead letter). For a participant
    /// also `transactions_resume`, and for a saga `operator` and `signal`.
    #[cfg_attr(feature = "openapi", schema(value_type = crate::enums::WaitReason))]
    pub reason: Cow<'static, str>,
    /// When the wait ends by itself; absent if something has to happen first.
    pub until: Option<Timestamp>,
    /// The reason as a sentence.
    pub explanation: String,
    /// A command that ends the wait, or shows more.
    #[cfg_attr(feature = "openapi", schema(example = "message-hub breakers reset character"))]
    pub action: Option<String>,
}

impl WaitingFor {
    /// A wait without an end or an action.
    #[must_use]
    pub fn new(reason: &'static str, explanation: impl Into<String>) -> Self {
        Self { reason: reason.into(), until: None, explanation: explanation.into(), action: None }
    }

    /// Sets when the wait ends by itself.
    #[must_use]
    pub fn until(self, until: Option<Timestamp>) -> Self {
        Self { until, ..self }
    }

    /// Sets the action to one of [`crate::command`].
    #[must_use]
    pub fn action(self, command: String) -> Self {
        Self { action: Some(command), ..self }
    }
}

/// A page of messages, newest first, without their attempts.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct MessagePage<'a> {
    /// The messages.
    pub items: Vec<MessageView<'a>>,
    /// Where the next page starts; null at the end.
    #[cfg_attr(feature = "openapi", schema(required = true))]
    pub next_cursor: Option<String>,
    /// Present if the search ran out of time before the page was full: it has covered the messages back to
    /// this time. It goes on at `next_cursor`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub searched_to: Option<Timestamp>,
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// A dead letter with every field, as version 0.2 writes it.
    pub(crate) const DEAD_LETTER: &str = concat!(
        r#"{"id":"019ab0c4-7d1e-7a3b-8f52-2b1f6f0c9f10","sender_service":"shop","target_service":"stock","#,
        r#""message_type":"order \"placed\"","content":{"z": 1.0,"a":12345678901234567890123},"#,
        r#""metadata":{"z": 1e400,"correlation_id":"c"},"priority":7,"status":"dead_letter","retry_count":1,"#,
        r#""created_at":"2026-11-23T08:00:00.000Z","processed_at":"2026-11-23T08:00:01.000Z","error_message":"422","#,
        r#""deliver_at":"2026-11-23T08:00:00.500Z","expires_at":"2026-11-24T08:00:00.000Z","#,
        r#""retry_at":"2026-11-23T08:00:02.000Z","held_back_by":"pause","#,
        r#""waiting_for":{"reason":"replay","until":"2026-11-23T08:00:02.000Z","explanation":"e","action":"a"},"#,
        r#""max_retries":3,"reason":"rejected","dead_at":"2026-11-23T08:00:01.000Z","#,
        r#""attempts":[{"number":1,"node":2,"instance":"i","started_at":"2026-11-23T08:00:00.500Z","duration_ms":5,"#,
        r#""outcome":"rejected","http_status":422,"error_class":null,"response":"no"}]}"#,
    );

    /// Only the fields that version 0.1 always writes.
    const MINIMAL: &str = concat!(
        r#"{"id":"019ab0c4-7d1e-7a3b-8f52-2b1f6f0c9f10","sender_service":"shop","target_service":"stock","#,
        r#""message_type":"t","content":null,"priority":4,"status":"pending","retry_count":0,"#,
        r#""created_at":"2026-11-23T08:00:00.000Z","processed_at":null,"error_message":null}"#,
    );

    #[test]
    fn messages_of_released_versions_are_written_as_they_were_read() {
        for text in [DEAD_LETTER, MINIMAL] {
            let text = format!(r#"{{"items":[{text}],"next_cursor":null}}"#);
            let page: MessagePage<'_> = serde_json::from_str(&text).unwrap();
            assert_eq!(serde_json::to_string(&page).unwrap(), text);
        }
    }

    #[test]
    fn fields_and_words_of_a_newer_node_are_tolerated() {
        let read = |text: &str| {
            let text = text.replace(r#""dead_letter""#, r#""parked","new":{"a":[1]}"#);
            let text = text.replace(r#""pending""#, r#""parked""#);
            let text = text.replace(r#""outcome":"rejected""#, r#""outcome":"deferred","new":1"#);
            serde_json::from_str::<MessageView<'static>>(&text).unwrap()
        };
        let ended = read(DEAD_LETTER);
        assert_eq!(ended.status, MessageStatus::Unknown("parked".to_owned()));
        assert_eq!(serde_json::to_string(&ended.status).unwrap(), r#""parked""#);
        assert_eq!(ended.last_attempt().unwrap().outcome, "deferred");
        assert!(!ended.is_open());
        assert!(read(MINIMAL).is_open());
    }
}
