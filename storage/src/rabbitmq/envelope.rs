//! Envelopes: what the hub sends to the broker. An envelope carries routing data, and either the ids of one
//! or more messages to deliver, or the id of a dead letter and its reason. It never carries the content of a
//! message.

use std::collections::HashMap;
use std::time::Instant;

use hub_core::id::{MessageId, ServiceName};
use hub_core::message::Priority;
use lapin::BasicProperties;
use lapin::message::Delivery;
use serde::Deserialize;

use super::queue_name::{Prefix, QueueKind};
use crate::postgres::{DeadLetterNotice, Outgoing};

/// The value of the property `type` for messages to deliver.
const DELIVERY_TYPE: &str = "delivery";
/// Messages survive a restart of the broker.
const PERSISTENT: u8 = 2;

/// Messages of one target and one priority that are sent together.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct MessageBatch {
    pub(super) target: ServiceName,
    pub(super) priority: Priority,
    /// At least one.
    pub(super) ids: Vec<MessageId>,
}

/// The part of a batch's body that the hub reads.
#[derive(Deserialize)]
struct Body {
    ids: Vec<MessageId>,
}

/// Content to publish.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Payload {
    /// Messages to deliver.
    Work(MessageBatch),
    /// A copy of a dead letter.
    DeadLetter(DeadLetterNotice),
}

/// Content to publish, and how long to keep trying.
#[derive(Clone, Debug)]
pub(super) struct Envelope {
    pub(super) payload: Payload,
    pub(super) deadline: Instant,
}

impl MessageBatch {
    /// The number of messages.
    pub(super) fn count(&self) -> u32 {
        u32::try_from(self.ids.len()).unwrap_or(u32::MAX)
    }

    /// Groups messages into batches, in order; `max_size` returns the maximum size of a batch for a target.
    pub(super) fn group(messages: Vec<Outgoing>, max_size: impl Fn(&ServiceName) -> usize) -> Vec<Self> {
        let mut batches: Vec<Self> = Vec::new();
        // The last batch of each kind, and its maximum size.
        let mut last: HashMap<(ServiceName, Priority), (usize, usize)> = HashMap::new();
        for Outgoing { id, target, priority } in messages {
            let kind = (target, priority);
            let max_size = match last.get(&kind) {
                Some((at, max_size)) => {
                    match batches.get_mut(*at).filter(|batch| batch.ids.len() < *max_size) {
                        Some(batch) => {
                            batch.ids.push(id);
                            continue;
                        }
                        None => *max_size,
                    }
                }
                None => max_size(&kind.0),
            };
            batches.push(Self { target: kind.0.clone(), priority, ids: vec![id] });
            last.insert(kind, (batches.len() - 1, max_size));
        }
        batches
    }

    /// Splits the batch into messages.
    pub(super) fn into_messages(self) -> impl Iterator<Item = Outgoing> {
        let Self { target, priority, ids } = self;
        ids.into_iter().map(move |id| Outgoing { id, target: target.clone(), priority })
    }
}

impl Payload {
    /// The name of the queue to publish to.
    pub(super) fn queue(&self, prefix: &Prefix) -> String {
        match self {
            Self::Work(batch) => prefix.queue_name(QueueKind::Work, &batch.target),
            Self::DeadLetter(notice) => prefix.queue_name(QueueKind::DeadLetter, &notice.target),
        }
    }

    pub(super) fn properties(&self) -> BasicProperties {
        let properties = BasicProperties::default()
            .with_delivery_mode(PERSISTENT)
            .with_content_type("application/json".into())
            .with_app_id("message-hub".into());
        match self {
            Self::Work(MessageBatch { priority, target: _, ids: _ }) => {
                properties.with_type(DELIVERY_TYPE.into()).with_priority(priority.get())
            }
            Self::DeadLetter(DeadLetterNotice { id, reason, target: _ }) => {
                properties.with_type(reason.into_str().into()).with_message_id(id.to_string().into())
            }
        }
    }

    /// The JSON body. Names and ids need no escaping.
    pub(super) fn body(&self) -> String {
        match self {
            Self::Work(MessageBatch { target, ids, priority: _ }) => {
                let ids: Vec<String> = ids.iter().map(|id| format!(r#""{id}""#)).collect();
                format!(r#"{{"target":"{target}","ids":[{}]}}"#, ids.join(","))
            }
            Self::DeadLetter(DeadLetterNotice { id, target, reason }) => {
                format!(r#"{{"id":"{id}","target":"{target}","reason":"{}"}}"#, reason.into_str())
            }
        }
    }
}

/// Reads a delivery from a work queue, or one returned because there was no queue; `None` if no hub wrote it.
pub(super) fn decode(prefix: &Prefix, delivery: &Delivery) -> Option<MessageBatch> {
    let (QueueKind::Work, target) = prefix.parse_queue_name(delivery.routing_key.as_str())? else {
        return None;
    };
    let properties = &delivery.properties;
    if properties.kind().as_ref().map(|kind| kind.as_str()) != Some(DELIVERY_TYPE) {
        return None;
    }
    let Body { ids } = serde_json::from_slice(&delivery.data).ok()?;
    let priority = (*properties.priority()).and_then(Priority::new).unwrap_or_default();
    (!ids.is_empty()).then_some(MessageBatch { target, priority, ids })
}

#[cfg(test)]
mod tests {
    use hub_core::message::DeadReason;
    use uuid::Uuid;

    use super::*;

    fn outgoing(id: u128, target: &str, priority: u8) -> Outgoing {
        let id = MessageId(Uuid::from_u128(id));
        let priority = Priority::new(priority).unwrap();
        Outgoing { id, target: target.parse().unwrap(), priority }
    }

    #[test]
    fn a_batch_of_ids_is_decoded_and_a_dead_letter_notice_is_not() {
        let prefix: Prefix = "hub".parse().unwrap();
        let sent = |payload: &Payload| {
            let queue = payload.queue(&prefix);
            let mut delivery = Delivery::mock(1, "".into(), queue.into(), false, payload.body().into_bytes());
            delivery.properties = payload.properties();
            delivery
        };
        let batch =
            MessageBatch::group(vec![outgoing(7, "orders", 9), outgoing(8, "orders", 9)], |_| 2).remove(0);
        let delivery = sent(&Payload::Work(batch.clone()));
        assert_eq!(decode(&prefix, &delivery), Some(batch));
        assert_eq!(delivery.properties.delivery_mode(), &Some(2));
        let body = String::from_utf8(delivery.data).unwrap();
        let id = "00000000-0000-0000-0000-00000000000";
        assert_eq!(body, format!(r#"{{"target":"orders","ids":["{id}7","{id}8"]}}"#));
        let Outgoing { id, target, .. } = outgoing(7, "orders", 9);
        let delivery = sent(&Payload::DeadLetter(DeadLetterNotice { id, target, reason: DeadReason::Gone }));
        assert_eq!(decode(&prefix, &delivery), None);
        assert_eq!(delivery.routing_key.as_str(), "hub.dlq.orders");
        assert!(String::from_utf8(delivery.data).unwrap().ends_with(r#""reason":"gone"}"#));
    }

    #[test]
    fn only_similar_messages_share_a_batch_and_its_size_is_limited() {
        let messages = [(1, "a", 4), (2, "b", 4), (3, "a", 4), (4, "a", 9), (5, "b", 4), (6, "a", 4)];
        let messages = messages.map(|(id, target, priority)| outgoing(id, target, priority)).to_vec();
        let batches =
            MessageBatch::group(messages.clone(), |target| if target.as_str() == "a" { 2 } else { 1 });
        let ids = |batch: &MessageBatch| batch.ids.iter().map(|id| id.0.as_u128()).collect::<Vec<_>>();
        assert_eq!(
            batches.iter().map(ids).collect::<Vec<_>>(),
            [vec![1, 3], vec![2], vec![4], vec![5], vec![6]]
        );
        let mut back: Vec<Outgoing> = batches.into_iter().flat_map(MessageBatch::into_messages).collect();
        back.sort_by_key(|message| message.id);
        assert_eq!(back, messages);
    }
}
