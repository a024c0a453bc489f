//! The responses to consumers.

use std::borrow::Cow;
use std::num::NonZeroU32;

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use serde_with::skip_serializing_none;
use uuid::Uuid;

use crate::id::MessageId;
use crate::message::MessageStatus;
use crate::origin::{SagaContext, ScheduleOrigin};
use crate::problem::Problem;
use crate::time::Timestamp;

/// The messages that a consumer has received.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ReceivedBatch<'a> {
    /// Empty if no message became due in time.
    pub messages: Vec<ReceivedMessage<'a>>,
    /// One for each of the request's `results`, in order.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub results: Vec<AckBatchItem>,
}

/// A message under a lease: the body that a push would send, with the end of the lease.
#[skip_serializing_none]
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ReceivedMessage<'a> {
    /// Its id, the same on every attempt.
    #[cfg_attr(feature = "openapi", schema(value_type = String, format = "uuid"))]
    pub id: MessageId,
    /// Only for the step of a saga, and its end message: drop repeats by this instead of the id. It stays the
    /// same when the saga sends the message again under a new id.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<String>, format = "uuid"))]
    pub idempotency_key: Option<Uuid>,
    /// The service that sent it.
    pub sender_service: Cow<'a, str>,
    /// Your service.
    pub target_service: Cow<'a, str>,
    /// Its type.
    pub message_type: Cow<'a, str>,
    /// Unchanged, as sent.
    #[cfg_attr(feature = "openapi", schema(value_type = Value))]
    pub content: Cow<'a, RawValue>,
    /// Unchanged, as sent; `{}` if there was none.
    #[cfg_attr(feature = "openapi", schema(value_type = Object))]
    pub metadata: Cow<'a, RawValue>,
    /// When the hub accepted it.
    pub created_at: Timestamp,
    /// The number of the attempt, from 1. `nack` and `extend` need it.
    pub attempt: u32,
    /// How often it was snoozed, if it was. Only a snooze changes it.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<u32>, minimum = 1))]
    pub snoozes: Option<NonZeroU32>,
    /// Its ordering key, if it has one.
    pub ordering_key: Option<Cow<'a, str>>,
    /// On whose behalf it is sent.
    pub tenant: Option<Cow<'a, str>>,
    /// The topic, if this is a copy of a publication.
    pub topic: Option<Cow<'a, str>>,
    /// The id of that publication, the same for all subscribers.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<String>, format = "uuid"))]
    pub publication_id: Option<MessageId>,
    /// The step, if a saga has sent it.
    pub saga: Option<SagaContext>,
    /// The run, if a schedule has sent it.
    pub schedule: Option<ScheduleOrigin>,
    /// The trace that it belongs to, as in the header of a push.
    pub traceparent: Option<Cow<'a, str>>,
    /// The state of that trace, as in the header of a push.
    pub tracestate: Option<Cow<'a, str>>,
    /// Without an ack by then, the message is due again.
    pub lease_until: Timestamp,
}

/// A message after an ack, a nack, a release or an extension of its lease.
#[skip_serializing_none]
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct LeaseView {
    /// Its id.
    #[cfg_attr(feature = "openapi", schema(value_type = String, format = "uuid"))]
    pub id: MessageId,
    /// `delivered` after an ack, `retrying` or `dead_letter` after a nack, `pending` or `retrying` after a
    /// release, and `delivering` after an extension.
    #[cfg_attr(feature = "openapi", schema(value_type = crate::enums::MessageStatus))]
    pub status: MessageStatus,
    /// When the retry is due.
    pub retry_at: Option<Timestamp>,
    /// When the lease ends.
    pub lease_until: Option<Timestamp>,
    /// After an extension: the message's saga waits only for this attempt to end, and then compensates for
    /// this cause. Stop the work if you can, and ack or nack the message.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<crate::enums::SagaCause>))]
    pub saga_cause: Option<String>,
    /// After an ack: what its sender will not get, such as a reply for which its saga has no room.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(feature = "openapi", schema(value_type = Vec<String>))]
    pub warnings: Vec<String>,
}

impl LeaseView {
    /// A view with only the id and the state.
    #[must_use]
    pub const fn new(id: MessageId, status: MessageStatus) -> Self {
        Self { id, status, retry_at: None, lease_until: None, saga_cause: None, warnings: Vec::new() }
    }
}

/// The check-backs that are due for a sender.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct CheckBackList {
    /// At most 1,000, oldest first.
    pub items: Vec<CheckBackView>,
}

/// A held message that its sender has neither confirmed nor discarded in time.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct CheckBackView {
    /// The message.
    #[cfg_attr(feature = "openapi", schema(value_type = String, format = "uuid"))]
    pub message_id: MessageId,
    /// Its `check.path`.
    pub path: String,
}

/// The result of a batch of acks.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct AckBatchView {
    /// One result for each id, in the order of the request.
    pub results: Vec<AckBatchItem>,
}

/// What became of one ack, nack or release among several: the message after it, or its problem.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(untagged)]
pub enum AckBatchItem {
    /// It is stored.
    Stored(LeaseView),
    /// It was refused.
    Refused(Box<Problem>),
}
