//! The responses to the calls that send messages, cancel one, or decide about a held one.

use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;

use super::{MessageStatus, ReplyView, WaitingFor};
use crate::id::MessageId;
use crate::problem::Problem;
use crate::time::Timestamp;

/// A message that was accepted.
#[skip_serializing_none]
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct AcceptedView {
    /// Its id.
    #[cfg_attr(feature = "openapi", schema(value_type = String, format = "uuid"))]
    pub id: MessageId,
    /// Its state: `pending` or `held` for a new message, and the present one after a `wait` and for a repeat,
    /// unless it is `deleted`.
    #[cfg_attr(feature = "openapi", schema(value_type = crate::enums::MessageStatus))]
    pub status: MessageStatus,
    /// When it was accepted.
    pub created_at: Timestamp,
    /// True when an earlier request with the same key had sent it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub replayed: bool,
    /// True for a repeat whose message has ended and is deleted. How it ended is unknown, and `status` is
    /// that of the first response.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub deleted: bool,
    /// After a `wait`: why the last attempt failed.
    pub error_message: Option<String>,
    /// After a `wait`: what the target said when the last attempt failed. Needs the scope `messages:read`.
    pub target_reason: Option<String>,
    /// After a `wait` that has timed out: what the message waits for. Needs the scope `messages:read`.
    pub waiting_for: Option<Box<WaitingFor>>,
}

/// What became of a message while its sender waited.
#[skip_serializing_none]
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct MessageOutcomeView {
    /// Its id.
    #[cfg_attr(feature = "openapi", schema(value_type = String, format = "uuid"))]
    pub id: MessageId,
    /// Its state.
    #[cfg_attr(feature = "openapi", schema(value_type = crate::enums::MessageStatus))]
    pub status: MessageStatus,
    /// When it was accepted.
    pub created_at: Timestamp,
    /// The target's response, if it has accepted or rejected the message.
    pub reply: Option<ReplyView>,
    /// Why it was not delivered.
    pub error_message: Option<String>,
    /// After a `wait`: what the target said when the last attempt failed. Needs the scope `messages:read`.
    pub target_reason: Option<String>,
    /// After a `wait` that has timed out: what the message waits for. Needs the scope `messages:read`.
    pub waiting_for: Option<WaitingFor>,
    /// True when an earlier request with the same key had sent it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub replayed: bool,
}

/// A message that was cancelled.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct CancelledView {
    /// Its id.
    #[cfg_attr(feature = "openapi", schema(value_type = String, format = "uuid"))]
    pub id: MessageId,
    /// `cancelled`.
    #[cfg_attr(feature = "openapi", schema(value_type = crate::enums::MessageStatus))]
    pub status: MessageStatus,
    /// True if the target may have received it in an earlier attempt, whatever it answered. False guarantees
    /// that it never did, and never will.
    pub may_have_arrived: bool,
}

/// A message that its sender confirmed or discarded.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct HeldView {
    /// Its id.
    #[cfg_attr(feature = "openapi", schema(value_type = String, format = "uuid"))]
    pub id: MessageId,
    /// Its current state.
    #[cfg_attr(feature = "openapi", schema(value_type = crate::enums::MessageStatus))]
    pub status: MessageStatus,
    /// `true` after a discard if the store has lost writes since the message was accepted: it may have been
    /// released and delivered.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub may_have_arrived: bool,
}

/// The result of a batch.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct BatchView {
    /// One result for each message, in the order of the request.
    pub results: Vec<BatchItem>,
}

/// The result for one message of a batch: accepted, or its problem.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(untagged)]
pub enum BatchItem {
    /// The message was accepted.
    Accepted(AcceptedView),
    /// The message was refused.
    Refused(Box<Problem>),
}

#[cfg(test)]
mod tests {
    use super::*;

    const PENDING: &str = r#""id":"019ab0c4-7d1e-7a3b-8f52-2b1f6f0c9f10","status":"pending","created_at":"2026-11-23T08:00:00Z""#;

    #[test]
    fn the_results_of_a_batch_tell_new_deleted_and_refused_messages_apart() {
        let refused = r#"{"status":404,"code":"HUB-1202"}"#;
        let text = format!(r#"{{"results":[{{{PENDING}}},{{{PENDING},"deleted":true}},{refused}]}}"#);

        let BatchView { results } = serde_json::from_str(&text).unwrap();

        let [BatchItem::Accepted(new), BatchItem::Accepted(repeat), BatchItem::Refused(problem)] = &*results
        else {
            panic!("{results:?}");
        };
        assert!(!new.deleted && repeat.deleted);
        assert_eq!(problem.code, "HUB-1202");
    }

    #[test]
    fn an_incomplete_accepted_message_is_not_read_as_a_problem() {
        assert!(serde_json::from_str::<BatchItem>(r#"{"status":"pending"}"#).is_err());
    }
}
