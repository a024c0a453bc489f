//! Frozen shapes of subscriptions, and of the commands about topics.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{KIND_SNAPSHOT_SUBSCRIPTION, KIND_SUBSCRIBE, KIND_TOPIC_DELETE, KIND_UNSUBSCRIBE};
use crate::codec::{CodecError, Envelope, Kind, decode_body};
use crate::control::{State, TopicCommand};
use crate::id::ServiceName;
use crate::topic::Subscription;

#[derive(Serialize, Deserialize)]
struct SubscriptionV1 {
    topic: ServiceName,
    service: ServiceName,
    message_types: Vec<Arc<str>>,
    metadata: BTreeMap<Arc<str>, Vec<Arc<str>>>,
}

impl SubscriptionV1 {
    fn new(topic: &ServiceName, service: &ServiceName, subscription: &Subscription) -> Self {
        let Subscription { message_types, metadata } = subscription.clone();
        Self { topic: topic.clone(), service: service.clone(), message_types, metadata }
    }
}

pub(super) fn encode(command: &TopicCommand) -> Envelope {
    match command {
        TopicCommand::Delete { topic } => Envelope::required(KIND_TOPIC_DELETE, 1, topic),
        TopicCommand::Subscribe { topic, service, subscription } => {
            Envelope::required(KIND_SUBSCRIBE, 1, &SubscriptionV1::new(topic, service, subscription))
        }
        TopicCommand::Unsubscribe { topic, service } => {
            Envelope::required(KIND_UNSUBSCRIBE, 1, &(topic, service))
        }
    }
}

/// Reads a command of version 1; `None` if it is of another kind.
pub(super) fn decode(kind: Kind, body: &[u8]) -> Result<Option<TopicCommand>, CodecError> {
    Ok(Some(match kind {
        KIND_TOPIC_DELETE => TopicCommand::Delete { topic: decode_body(body)? },
        KIND_SUBSCRIBE => {
            let SubscriptionV1 { topic, service, message_types, metadata } = decode_body(body)?;
            TopicCommand::Subscribe {
                topic,
                service,
                subscription: Arc::new(Subscription { message_types, metadata }),
            }
        }
        KIND_UNSUBSCRIBE => {
            let (topic, service) = decode_body(body)?;
            TopicCommand::Unsubscribe { topic, service }
        }
        _ => return Ok(None),
    }))
}

/// One part for each subscription.
pub(super) fn snapshot_parts(state: &State) -> impl Iterator<Item = Envelope> {
    state.subscriptions.iter().flat_map(|(topic, subscribers)| {
        subscribers.iter().map(move |(service, subscription)| {
            Envelope::required(
                KIND_SNAPSHOT_SUBSCRIPTION,
                1,
                &SubscriptionV1::new(topic, service, subscription),
            )
        })
    })
}

pub(super) fn decode_part(state: &mut State, body: &[u8]) -> Result<(), CodecError> {
    let SubscriptionV1 { topic, service, message_types, metadata } = decode_body(body)?;
    state
        .subscriptions
        .entry(topic)
        .or_default()
        .insert(service, Arc::new(Subscription { message_types, metadata }));
    Ok(())
}
