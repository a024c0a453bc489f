//! Letters: what the hub sends to the broker. A letter carries routing data, and either the ids of one or more messages to
//! deliver, or the id of a dead letter and its reason. It never carries the content of a message.

use std::collections::HashMap;
use std::time::Instant;

use hub_core::id::{MessageId, ServiceName};
use hub_core::message::Priority;
use lapin::BasicProperties;
use lapin::message::Delivery;
use serde::Deserialize;

use super::name::{Kind, Prefix};
use crate::postgres::{Burial, Outgoing};

/// The value of the property `type` for messages to deliver.
const DELIVERY: &str = "delivery";
/// Messages survive a restart of the broker.
const PERSISTENT: u8 = 2;

/// Messages of one target and one priority that are sent together.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Bundle {
    pub(super) target: ServiceName,
    pub(super) priority: Priority,
    /// At least one.
    pub(super) ids: Vec<MessageId>,
}

/// The part of a bundle's body that the hub reads.
#[derive(Deserialize)]
struct Body {
    ids: Vec<MessageId>,
}

/// Content to publish.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Content {
    /// Messages to deliver.
    Work(Bundle),
    /// A copy of a dead letter.
    Burial(Burial),
}

/// Content to publish, and how long to keep trying.
#[derive(Clone, Debug)]
pub(super) struct Letter {
    pub(super) content: Content,
    pub(super) until: Instant,
}

impl Bundle {
    /// The number of messages.
    pub(super) fn count(&self) -> u32 {
        u32::try_from(self.ids.len()).unwrap_or(u32::MAX)
    }

    /// Groups messages into bundles, in order; `most` returns the maximum size of a bundle for a target.
    pub(super) fn all(messages: Vec<Outgoing>, most: impl Fn(&ServiceName) -> usize) -> Vec<Self> {
        let mut bundles: Vec<Self> = Vec::new();
        // The last bundle of each kind, and its maximum size.
        let mut last: HashMap<(ServiceName, Priority), (usize, usize)> = HashMap::new();
        for Outgoing { id, target, priority } in messages {
            let kind = (target, priority);
            let most = match last.get(&kind) {
                Some((at, most)) => match bundles.get_mut(*at).filter(|bundle| bundle.ids.len() < *most) {
                    Some(bundle) => {
                        bundle.ids.push(id);
                        continue;
                    }
                    None => *most,
                },
                None => most(&kind.0),
            };
            bundles.push(Self { target: kind.0.clone(), priority, ids: vec![id] });
            last.insert(kind, (bundles.len() - 1, most));
        }
        bundles
    }

    /// Splits the bundle into messages.
    pub(super) fn into_messages(self) -> impl Iterator<Item = Outgoing> {
        let Self { target, priority, ids } = self;
        ids.into_iter().map(move |id| Outgoing { id, target: target.clone(), priority })
    }
}

impl Content {
    /// The name of the queue to publish to.
    pub(super) fn queue(&self, prefix: &Prefix) -> String {
        match self {
            Self::Work(bundle) => prefix.queue(Kind::Work, &bundle.target),
            Self::Burial(burial) => prefix.queue(Kind::Dead, &burial.target),
        }
    }

    /// The AMQP properties.
    pub(super) fn properties(&self) -> BasicProperties {
        let properties = BasicProperties::default()
            .with_delivery_mode(PERSISTENT)
            .with_content_type("application/json".into())
            .with_app_id("message-hub".into());
        match self {
            Self::Work(bundle) => properties.with_type(DELIVERY.into()).with_priority(bundle.priority.get()),
            Self::Burial(burial) => {
                let kind = burial.reason.as_str();
                properties.with_type(kind.into()).with_message_id(burial.id.to_string().into())
            }
        }
    }

    /// The JSON body. Names and ids need no escaping.
    pub(super) fn body(&self) -> String {
        match self {
            Self::Work(bundle) => {
                let ids: Vec<String> = bundle.ids.iter().map(|id| format!(r#""{id}""#)).collect();
                format!(r#"{{"target":"{}","ids":[{}]}}"#, bundle.target, ids.join(","))
            }
            Self::Burial(burial) => {
                let reason = burial.reason.as_str();
                format!(r#"{{"id":"{}","target":"{}","reason":"{reason}"}}"#, burial.id, burial.target)
            }
        }
    }
}

/// Reads a delivery from a work queue, or one returned because there was no queue; `None` if no hub wrote it.
pub(super) fn read(prefix: &Prefix, delivery: &Delivery) -> Option<Bundle> {
    let (Kind::Work, target) = prefix.owner(delivery.routing_key.as_str())? else { return None };
    let properties = &delivery.properties;
    if properties.kind().as_ref().map(|kind| kind.as_str()) != Some(DELIVERY) {
        return None;
    }
    let Body { ids } = serde_json::from_slice(&delivery.data).ok()?;
    let priority = (*properties.priority()).and_then(Priority::new).unwrap_or_default();
    (!ids.is_empty()).then_some(Bundle { target, priority, ids })
}

#[cfg(test)]
mod tests {
    use hub_core::delivery::DeadReason;
    use uuid::Uuid;

    use super::*;

    fn outgoing(id: u128, target: &str, priority: u8) -> Outgoing {
        let id = MessageId(Uuid::from_u128(id));
        let priority = Priority::new(priority).unwrap();
        Outgoing { id, target: target.parse().unwrap(), priority }
    }

    #[test]
    fn a_bundle_is_read_back_and_a_burial_is_not() {
        let prefix: Prefix = "hub".parse().unwrap();
        let sent = |content: &Content| {
            let queue = content.queue(&prefix);
            let mut delivery = Delivery::mock(1, "".into(), queue.into(), false, content.body().into_bytes());
            delivery.properties = content.properties();
            delivery
        };
        let bundle = Bundle::all(vec![outgoing(7, "orders", 9), outgoing(8, "orders", 9)], |_| 2).remove(0);
        let delivery = sent(&Content::Work(bundle.clone()));
        assert_eq!(read(&prefix, &delivery), Some(bundle));
        assert_eq!(delivery.properties.delivery_mode(), &Some(2));
        let body = String::from_utf8(delivery.data).unwrap();
        let id = "00000000-0000-0000-0000-00000000000";
        assert_eq!(body, format!(r#"{{"target":"orders","ids":["{id}7","{id}8"]}}"#));
        let Outgoing { id, target, .. } = outgoing(7, "orders", 9);
        let delivery = sent(&Content::Burial(Burial { id, target, reason: DeadReason::Gone }));
        assert_eq!(read(&prefix, &delivery), None);
        assert_eq!(delivery.routing_key.as_str(), "hub.dlq.orders");
        assert!(String::from_utf8(delivery.data).unwrap().ends_with(r#""reason":"gone"}"#));
    }

    #[test]
    fn only_what_is_alike_travels_together_and_only_so_much() {
        let messages = [(1, "a", 4), (2, "b", 4), (3, "a", 4), (4, "a", 9), (5, "b", 4), (6, "a", 4)];
        let messages = messages.map(|(id, target, priority)| outgoing(id, target, priority)).to_vec();
        let bundles = Bundle::all(messages.clone(), |target| if target.as_str() == "a" { 2 } else { 1 });
        let ids = |bundle: &Bundle| bundle.ids.iter().map(|id| id.0.as_u128()).collect::<Vec<_>>();
        assert_eq!(
            bundles.iter().map(ids).collect::<Vec<_>>(),
            [vec![1, 3], vec![2], vec![4], vec![5], vec![6]]
        );
        let mut back: Vec<Outgoing> = bundles.into_iter().flat_map(Bundle::into_messages).collect();
        back.sort_by_key(|message| message.id);
        assert_eq!(back, messages);
    }
}
