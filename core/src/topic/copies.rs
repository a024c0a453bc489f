//! How a publication remembers its copies.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::id::{MessageId, ServiceName};
use crate::message::{Attempt, Record, derived_id};
use crate::time::Timestamp;

/// The response of the attempt that fans a publication out.
#[derive(Serialize, Deserialize)]
struct FanOutResponse {
    subscribers: Vec<ServiceName>,
}

/// Whether the message was accepted as a publication, or fanned out as one. Needs the attempts.
#[must_use]
pub fn is_publication(record: &Record) -> bool {
    record.message.topic_as_of().is_some() || copies_of(record).is_some()
}

/// The subscribers and the ids of their copies; `None` unless the record is a publication that was fanned
/// out. Needs the last attempt.
#[must_use]
pub fn copies_of(record: &Record) -> Option<Vec<(ServiceName, MessageId)>> {
    let subscribers = recorded_subscribers(record.attempts.last()?)?;
    let with_id = |subscriber: ServiceName| {
        let id = copy_id(record.message.id, record.message.created_at, subscriber.as_str());
        (subscriber, id)
    };
    Some(subscribers.into_iter().map(with_id).collect())
}

/// Whether the publication has recorded a copy for the subscriber; `None` if it was not fanned out. Needs the
/// last attempt.
#[must_use]
pub fn has_copy_for(record: &Record, subscriber: &ServiceName) -> Option<bool> {
    Some(recorded_subscribers(record.attempts.last()?)?.contains(subscriber))
}

pub(crate) fn fan_out_response(subscribers: Vec<ServiceName>) -> Option<Arc<str>> {
    serde_json::to_string(&FanOutResponse { subscribers }).ok().map(Arc::from)
}

fn recorded_subscribers(attempt: &Attempt) -> Option<Vec<ServiceName>> {
    let response = attempt.response.as_deref().filter(|_| attempt.is_fan_out())?;
    serde_json::from_str(response).ok().map(|response: FanOutResponse| response.subscribers)
}

/// The attempt of a fan-out with one more subscriber; `None` if it has that one already, or is another
/// attempt.
#[must_use]
pub fn add_subscriber(attempt: &Attempt, subscriber: &ServiceName) -> Option<Attempt> {
    let mut subscribers = recorded_subscribers(attempt)?;
    if subscribers.contains(subscriber) {
        return None;
    }

    subscribers.push(subscriber.clone());
    Some(Attempt { response: Some(fan_out_response(subscribers)?), ..attempt.clone() })
}

/// The id of a subscriber's copy of the publication with this id and time.
#[must_use]
pub fn copy_id(publication: MessageId, created_at: Timestamp, subscriber: &str) -> MessageId {
    derived_id(created_at, &[publication.0.as_bytes(), subscriber.as_bytes()])
}
