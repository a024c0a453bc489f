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

/// A subscription with a label.
#[derive(Serialize, Deserialize)]
struct SubscriptionV2 {
    first: SubscriptionV1,
    label: Arc<str>,
}

fn encode_subscription(
    kind: Kind,
    topic: &ServiceName,
    service: &ServiceName,
    subscription: &Subscription,
) -> Envelope {
    let Subscription { message_types, metadata, label } = subscription.clone();
    let first = SubscriptionV1 { topic: topic.clone(), service: service.clone(), message_types, metadata };
    match label {
        Some(label) => Envelope::required(kind, 2, &SubscriptionV2 { first, label }),
        None => Envelope::required(kind, 1, &first),
    }
}

/// Reads version 1 or 2: the topic, the subscriber, and the subscription.
fn decode_subscription(
    envelope: &Envelope,
) -> Result<(ServiceName, ServiceName, Arc<Subscription>), CodecError> {
    let (SubscriptionV1 { topic, service, message_types, metadata }, label) = if envelope.version == 1 {
        (decode_body(&envelope.body)?, None)
    } else {
        let SubscriptionV2 { first, label } = decode_body(&envelope.body)?;
        (first, Some(label))
    };
    Ok((topic, service, Arc::new(Subscription { message_types, metadata, label })))
}

pub(super) fn encode(command: &TopicCommand) -> Envelope {
    match command {
        TopicCommand::Delete { topic } => Envelope::required(KIND_TOPIC_DELETE, 1, topic),
        TopicCommand::Subscribe { topic, service, subscription } => {
            encode_subscription(KIND_SUBSCRIBE, topic, service, subscription)
        }
        TopicCommand::Unsubscribe { topic, service } => {
            Envelope::required(KIND_UNSUBSCRIBE, 1, &(topic, service))
        }
    }
}

/// Reads a command; `None` if it is of another kind, or of a later version.
pub(super) fn decode(envelope: &Envelope) -> Result<Option<TopicCommand>, CodecError> {
    let body = &envelope.body;
    Ok(Some(match (envelope.kind, envelope.version) {
        (KIND_TOPIC_DELETE, 1) => TopicCommand::Delete { topic: decode_body(body)? },
        (KIND_SUBSCRIBE, 1 | 2) => {
            let (topic, service, subscription) = decode_subscription(envelope)?;
            TopicCommand::Subscribe { topic, service, subscription }
        }
        (KIND_UNSUBSCRIBE, 1) => {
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
            encode_subscription(KIND_SNAPSHOT_SUBSCRIPTION, topic, service, subscription)
        })
    })
}

pub(super) fn decode_part(state: &mut State, envelope: &Envelope) -> Result<(), CodecError> {
    let (topic, service, subscription) = decode_subscription(envelope)?;
    state.subscriptions.entry(topic).or_default().insert(service, subscription);
    Ok(())
}
