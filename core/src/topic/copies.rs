//! The copies of a publication: who gets one, what it holds, and how the publication remembers them.

use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::MetadataValues;
use crate::access::Denial;
use crate::control::State;
use crate::delivery::{AttemptOutcome, Claim, SettleOutcome, Settlement};
use crate::id::{MessageId, NodeId, ServiceName};
use crate::message::{Attempt, Extras, Message, NewMessage, Record, derived_id, late_due_time};
use crate::registry::Service;
use crate::saga::TARGET_IS_TOPIC_ERROR;
use crate::time::Timestamp;

/// The response of the attempt that fans a publication out.
#[derive(Serialize, Deserialize)]
struct FanOutResponse {
    subscribers: Vec<ServiceName>,
}

/// A publication with the subscribers that get it.
#[derive(Debug)]
pub struct Publication<'a> {
    message: &'a Message,
    subscribers: Vec<&'a Service>,
    denials: Vec<Denial>,
    correlation_id: Option<Arc<str>>,
    extras: Arc<Extras>,
}

impl<'a> Publication<'a> {
    /// Finds the subscribers whose filters and message types fit, and that the topic's rule does not refuse.
    #[must_use]
    pub fn new(message: &'a Message, state: &'a State) -> Self {
        let metadata = MetadataValues::parse(message.metadata.as_deref());
        let subscriptions = state.subscriptions.get(&message.target).into_iter().flatten();
        let mut subscribers: Vec<_> = subscriptions
            .filter(|(_, subscription)| subscription.matches(&message.message_type, &metadata))
            .filter_map(|(name, _)| state.services.get(name).map(AsRef::as_ref))
            .filter(|service: &&Service| service.accepts(&message.message_type))
            .collect();

        let denials = subscribers
            .iter()
            .filter_map(|service| state.access.subscriber_denial(&service.name, &message.target))
            .collect();
        subscribers.retain(|service| !state.access.withholds_copies(&service.name, &message.target));

        let extras = Extras {
            keep_reply: false,
            topic: Some(message.target.clone()),
            publication_id: Some(message.id),
            saga: None,
            strict: false,
            replaces: None,
            topic_as_of: None,
            erased_at: None,
            schedule: message.schedule().cloned(),
        };
        Self {
            message,
            subscribers,
            denials,
            correlation_id: metadata.get("correlation_id").map(Arc::from),
            extras: Arc::new(extras),
        }
    }

    /// The subscribers that want it, but that the topic's rule does not allow.
    #[must_use]
    pub fn denials(&self) -> &[Denial] {
        &self.denials
    }

    /// How many copies it has.
    #[must_use]
    pub const fn subscriber_count(&self) -> usize {
        self.subscribers.len()
    }

    /// The copies. Their ids are the same whenever they are made, and their age counts from `now`. `max_age` is that of the hub.
    pub fn copies(&self, now: Timestamp, max_age: Duration) -> impl Iterator<Item = NewMessage> {
        self.subscribers.iter().map(move |subscriber| self.copy(subscriber, now, max_age))
    }

    fn copy(&self, subscriber: &Service, now: Timestamp, max_age: Duration) -> NewMessage {
        // No `..` here: decide for each new field whether a copy keeps it.
        let Message {
            id: _,
            target: _,
            extras: _,
            sender,
            message_type,
            content,
            metadata,
            priority,
            created_at,
            expires_at,
            max_retries,
            traceparent,
            ordering_key,
        } = self.message.clone();
        let max_age = subscriber.max_age().unwrap_or(max_age);
        let mut copy = NewMessage {
            id: copy_id(self.message.id, created_at, subscriber.name.as_str()),
            sender,
            target: subscriber.name.clone(),
            message_type,
            content,
            metadata,
            correlation_id: self.correlation_id.clone(),
            priority,
            created_at,
            deliver_at: late_due_time(created_at, now),
            expires_at,
            too_old_at: now.plus(max_age),
            max_retries,
            traceparent,
            idempotency: None,
            hold: None,
            ordering_key,
            extras: Some(Arc::clone(&self.extras)),
        };

        if subscriber.is_strict() {
            copy.make_strict();
        }
        copy
    }

    /// The settlement that ends the publication, once `node` has stored all copies.
    #[must_use]
    pub fn settlement(
        &self,
        claim: Claim,
        node: NodeId,
        started_at: Timestamp,
        now: Timestamp,
    ) -> Settlement {
        let subscribers = self.subscribers.iter().map(|service| service.name.clone()).collect();
        let attempt = Attempt {
            number: claim.attempt,
            node,
            instance: None,
            started_at,
            duration_ms: u32::try_from(now.since(started_at).as_millis()).unwrap_or(u32::MAX),
            outcome: AttemptOutcome::Delivered,
            http_status: None,
            error_class: None,
            response: serde_json::to_string(&FanOutResponse { subscribers }).ok().map(Arc::from),
        };
        Settlement {
            claim,
            outcome: SettleOutcome::Delivered,
            attempt: Some(attempt),
            error: None,
            urgent: true,
        }
    }
}

/// Why a message that was sent to an earlier owner of its topic's name becomes a dead letter; `None` if it is fanned out.
#[must_use]
pub fn misdirection(message: &Message, state: &State) -> Option<&'static str> {
    if message.saga().is_some() {
        return Some(TARGET_IS_TOPIC_ERROR);
    }
    if let Some(mismatch) = state.kind_mismatch(&message.target, message.topic_as_of().is_some()) {
        return Some(mismatch.as_str());
    }

    let is_inherited = message.created_at < state.topic(&message.target)?.created_at;
    (is_inherited && Publication::new(message, state).subscribers.is_empty())
        .then_some("it is older than its topic, and none of the new subscribers takes it")
}

/// Whether the message was accepted as a publication, or fanned out as one. Needs the attempts.
#[must_use]
pub fn is_publication(record: &Record) -> bool {
    record.message.topic_as_of().is_some() || copies_of(record).is_some()
}

/// The subscribers and the ids of their copies; `None` unless the record is a publication that was fanned out. Needs the
/// attempts.
#[must_use]
pub fn copies_of(record: &Record) -> Option<Vec<(ServiceName, MessageId)>> {
    let response = record.attempts.last().filter(|attempt| attempt.is_fan_out())?.response.as_deref()?;
    let FanOutResponse { subscribers } = serde_json::from_str(response).ok()?;
    let with_id = |subscriber: ServiceName| {
        let id = copy_id(record.message.id, record.message.created_at, subscriber.as_str());
        (subscriber, id)
    };
    Some(subscribers.into_iter().map(with_id).collect())
}

/// The id of a subscriber's copy of the publication with this id and time.
#[must_use]
pub fn copy_id(publication: MessageId, created_at: Timestamp, subscriber: &str) -> MessageId {
    derived_id(created_at, &[publication.0.as_bytes(), subscriber.as_bytes()])
}
