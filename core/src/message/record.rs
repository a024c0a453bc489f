//! A message as the store keeps and shows it.

use std::sync::Arc;

use hub_types::message::AttemptView;
use hub_types::target_reason;
use serde::{Deserialize, Serialize};

use super::{AttemptOutcome, Extras, Flow, MetadataValues, Priority, SagaExtras, Status};
use crate::hold::NEVER_RELEASED;
use crate::id::{InstanceId, MessageId, NodeId, SagaId, ServiceName};
use crate::origin::ScheduleOrigin;
use crate::time::Timestamp;

/// The parts of a message that do not change after acceptance: the envelope that is sent to the target.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Message {
    pub id: MessageId,
    pub sender: ServiceName,
    pub target: ServiceName,
    /// E.g. `character.created`.
    pub message_type: Arc<str>,
    /// JSON text, exactly as received.
    pub content: Arc<str>,
    /// JSON text of an object, exactly as received.
    pub metadata: Option<Arc<str>>,
    /// Higher first.
    pub priority: Priority,
    /// When it was accepted.
    pub created_at: Timestamp,
    /// No attempt starts after this.
    pub expires_at: Option<Timestamp>,
    /// Retries after the first attempt; the service's setting if `None`.
    pub max_retries: Option<u8>,
    /// The trace that it belongs to: a [trace context](crate::trace).
    pub traceparent: Option<Arc<str>>,
    /// Messages with the same target and key are delivered one at a time, in order.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ordering_key: Option<Arc<str>>,
    /// What it carries for features above the stores.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub extras: Option<Arc<Extras>>,
}

impl Message {
    /// Parses the metadata to find it.
    pub(crate) fn correlation_id(&self) -> Option<Arc<str>> {
        MetadataValues::parse(self.metadata.as_deref()).get("correlation_id").map(Arc::from)
    }

    /// Bytes of its content and metadata.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        (self.content.len() + self.metadata.as_deref().map_or(0, str::len)) as u64
    }

    /// Whether the target's response is kept whole.
    #[must_use]
    pub fn keeps_reply(&self) -> bool {
        self.extras.as_ref().is_some_and(|extras| extras.keep_reply)
    }

    /// On whose behalf it is sent.
    #[must_use]
    pub fn tenant(&self) -> Option<&str> {
        self.extras.as_ref()?.tenant.as_deref()
    }

    /// Whether it stays the head of its ordering key as a dead letter.
    #[must_use]
    pub fn is_strict(&self) -> bool {
        self.extras.as_ref().is_some_and(|extras| extras.strict)
    }

    /// Where it counts in the statistics.
    #[must_use]
    pub fn flow(&self) -> Flow {
        Flow::new(&self.sender, &self.target, self.extras.as_deref())
    }

    /// The topic and the publication, if this is a subscriber's copy.
    #[must_use]
    pub fn publication(&self) -> Option<(&ServiceName, MessageId)> {
        let extras = self.extras.as_deref()?;
        extras.topic.as_ref().zip(extras.publication_id)
    }

    /// The clock of the control state in which its target was a topic, if it was accepted as a publication.
    #[must_use]
    pub fn topic_as_of(&self) -> Option<Timestamp> {
        self.extras.as_ref()?.topic_as_of.map(Timestamp::from_millis)
    }

    /// The step, if a saga has sent it.
    #[must_use]
    pub fn saga(&self) -> Option<&SagaExtras> {
        self.extras.as_ref()?.saga.as_ref()
    }

    /// See [`Extras::saga_id`].
    #[must_use]
    pub fn saga_id(&self) -> Option<SagaId> {
        self.extras.as_ref()?.saga_id()
    }

    /// See [`Extras::delivery_key`].
    #[must_use]
    pub fn delivery_key(&self) -> Option<uuid::Uuid> {
        self.extras.as_ref()?.delivery_key
    }

    /// The run, if a schedule has sent it.
    #[must_use]
    pub fn schedule(&self) -> Option<&ScheduleOrigin> {
        self.extras.as_ref()?.schedule.as_ref()
    }
}

/// A message with its history so far.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// What was sent.
    pub message: Message,
    pub status: Status,
    /// Counted retries since acceptance or the last replay.
    pub retry_count: u32,
    /// When it became final, or a dead letter.
    pub processed_at: Option<Timestamp>,
    /// Why the last attempt failed, or why it was given up.
    pub error_message: Option<Arc<str>>,
    /// Why it is a dead letter.
    pub dead_reason: Option<Arc<str>>,
    /// The time that the sender scheduled it for, if any.
    pub deliver_at: Option<Timestamp>,
    /// When the next attempt is due, while it is open, unclaimed and not [behind](Self::is_behind) another
    /// message.
    pub retry_at: Option<Timestamp>,
    /// Who is making an attempt now.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub holder: Option<ClaimHolder>,
    /// The attempts that ended, oldest first; of its snoozes only the last. Empty in lists, unless the caller
    /// has loaded the last one.
    pub attempts: Vec<Attempt>,
}

impl Record {
    /// Whether it is undelivered after an error, so that its last attempt may have a
    /// [reason](Self::target_reason).
    #[must_use]
    pub fn has_failed(&self) -> bool {
        self.status == Status::DeadLetter
            || (self.status != Status::Delivered && self.error_message.is_some())
    }

    /// What the target has said in its response to the last attempt, if that has failed. Needs that attempt.
    #[must_use]
    pub fn target_reason(&self) -> Option<String> {
        self.whole_target_reason().as_deref().map(target_reason::shortened)
    }

    /// The same without a limit on its length, for groups and filters.
    #[must_use]
    pub fn whole_target_reason(&self) -> Option<String> {
        let last = self.attempts.last().filter(|_| self.has_failed())?;
        target_reason::from_response(last.response.as_deref()?)
    }

    /// Whether it is open, and its last attempt ended with a snooze. Needs that attempt.
    #[must_use]
    pub fn is_snoozed(&self) -> bool {
        matches!(self.status, Status::Retrying | Status::Delivering)
            && self.attempts.last().is_some_and(Attempt::is_snooze)
    }

    /// Whether it is a strict dead letter, which blocks its ordering key until it expires.
    #[must_use]
    pub fn is_dead_head(&self) -> bool {
        self.status == Status::DeadLetter && self.message.is_strict()
    }

    /// Whether it is a dead letter that its ordering key has not waited for, so that a replay would deliver
    /// it after newer messages.
    #[must_use]
    pub fn replays_out_of_order(&self) -> bool {
        self.status == Status::DeadLetter && self.message.ordering_key.is_some() && !self.message.is_strict()
    }

    /// Whether it is a strict dead letter whose ordering key has gone on without it.
    #[must_use]
    pub fn is_expired_head(&self, now: Timestamp) -> bool {
        self.is_dead_head() && self.message.expires_at.is_some_and(|end| end <= now)
    }

    /// Whether it waits until an earlier message with its ordering key has ended.
    #[must_use]
    pub fn is_behind(&self) -> bool {
        self.message.ordering_key.is_some() && self.status == Status::Pending && self.retry_at.is_none()
    }

    /// Whether the message is held, or may have ended while it was held. Its target must not learn what it
    /// says.
    #[must_use]
    pub fn may_be_unreleased(&self) -> bool {
        match self.status {
            Status::Held => true,
            // A dropped message has the reason as its error. Any other has an error only after an attempt.
            Status::Cancelled => self.retry_count == 0 && self.error_message.is_some(),
            // Version 0.2 did not record whether a message expired before or after its release.
            Status::Expired => {
                self.retry_count == 0
                    && self.error_message.as_deref().is_none_or(|error| error == NEVER_RELEASED)
            }
            Status::Pending
            | Status::Delivering
            | Status::Retrying
            | Status::Delivered
            | Status::DeadLetter
            | Status::Discarded => false,
        }
    }
}

/// Who is making an attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClaimHolder {
    /// The node, or [`NodeId::CONSUMER`].
    pub node: NodeId,
    /// After this the message is due again, even if the node has not reported.
    pub until: Timestamp,
}

/// One attempt, finished or running.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attempt {
    /// 1 for the first attempt ever; counting continues across replays.
    pub number: u32,
    /// The node that made it, or [`NodeId::CONSUMER`].
    pub node: NodeId,
    /// The instance it went to, if one was chosen.
    pub instance: Option<InstanceId>,
    pub started_at: Timestamp,
    /// How long it took, in milliseconds.
    pub duration_ms: u32,
    pub outcome: AttemptOutcome,
    /// HTTP status, if the target answered.
    pub http_status: Option<u16>,
    /// The class of transport error, if it did not; [`Self::RETRY_AFTER`] if the next attempt waits because
    /// the target asked; [`Self::SNOOZED`] if that wait uses no retry.
    pub error_class: Option<Arc<str>>,
    /// First KiB of the response body, or all of a reply.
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
            outcome: attempt.outcome.into_str().into(),
            http_status: attempt.http_status,
            error_class: attempt.error_class.clone(),
            response: attempt.response.clone(),
        }
    }
}

impl Attempt {
    /// How much of a response is kept, unless it is a reply.
    pub const MAX_RESPONSE_BYTES: usize = 1024;

    /// The error class of an answer with a `Retry-After` that the next attempt keeps to.
    pub const RETRY_AFTER: &str = "retry_after";

    /// The error class of an attempt that ended with a [snooze](crate::delivery::Snooze).
    pub const SNOOZED: &str = "snoozed";

    /// The error class of a response that was to be kept as a reply, but is too long, incomplete or not text.
    pub const REPLY_CUT: &str = "reply_cut";

    /// Whether it ended with a snooze. Nothing limits their number, so stores keep only the last snooze of a
    /// message.
    #[must_use]
    pub fn is_snooze(&self) -> bool {
        self.error_class.as_deref() == Some(Self::SNOOZED)
    }

    /// Whether its response lists the subscribers of a publication. Only the fan-out delivers as a node
    /// without calling an instance, so no target's response can pass for that.
    #[must_use]
    pub fn is_fan_out(&self) -> bool {
        self.outcome == AttemptOutcome::Delivered && self.node != NodeId::CONSUMER && self.instance.is_none()
    }
}
