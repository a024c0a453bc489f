//! The file of a bridge's routes.

use std::collections::{BTreeMap, HashSet};
use std::fmt;
use std::marker::PhantomData;

use hub_core::id::ServiceName;
use hub_storage::rabbitmq::bridge::ShortText;
use serde::de::value::MapAccessDeserializer;
use serde::de::{self, MapAccess, Visitor};
use serde::{Deserialize, Deserializer};

use crate::convert::{ContentType, Mapping, MessageField, ReplyMapping, ReplyTemplates, Source, Template};

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields, expecting = "the lists to_hub and from_hub")]
struct RoutesFile {
    to_hub: Option<Vec<InboundRoute>>,
    from_hub: Option<Vec<CheckedOutboundRoute>>,
}

/// Routes that fit together.
#[derive(Debug, Deserialize)]
#[serde(try_from = "RoutesFile")]
pub struct Routes {
    pub(crate) to_hub: Vec<InboundRoute>,
    pub(crate) from_hub: Vec<OutboundRoute>,
}

/// From a queue to a service or a topic.
#[derive(Debug, Deserialize)]
#[serde(try_from = "InboundEntry")]
pub(crate) struct InboundRoute {
    pub(crate) queue: ShortText,
    pub(crate) target: ServiceName,
    pub(crate) is_topic: bool,
    pub(crate) error_queue: ShortText,
    /// Of the bridges of a route with ordering keys, only the one that has declared this queue consumes.
    pub(crate) lock_queue: ShortText,
    /// Whether the route consumes its queue without checking that it loses no messages.
    pub(crate) skip_queue_check: bool,
    /// That of a body that states none.
    pub(crate) content_type: ContentType,
    pub(crate) map: Mapping,
    pub(crate) reply: ReplyOption<ReplyTemplates>,
    /// The exchange that fills the queue, if a route from the hub also publishes to it.
    pub(crate) shared_exchange: Option<ShortText>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "a route with a queue, and a service or a topic")]
struct InboundEntry {
    queue: ShortText,
    service: Option<ServiceName>,
    topic: Option<ServiceName>,
    ordering_key_header: Option<String>,
    error_queue: Option<ShortText>,
    #[serde(default)]
    skip_queue_check: bool,
    #[serde(default)]
    content_type: ContentType,
    #[serde(default)]
    map: Mapping,
    #[serde(default)]
    reply: ReplyOption<ReplyTemplates>,
    shared_exchange: Option<ShortText>,
}

/// From a pull service to an exchange.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, expecting = "a route with a service and an exchange")]
pub(crate) struct OutboundRoute {
    pub(crate) service: ServiceName,
    pub(crate) exchange: ShortText,
    /// The type of each message, if `None`.
    pub(crate) routing_key: Option<ShortText>,
    /// Patterns of the types that the route carries; all, if `None`.
    pub(crate) types: Option<Vec<String>>,
    #[serde(default)]
    pub(crate) skip_types: Vec<String>,
    /// That of a message whose metadata states none.
    #[serde(default)]
    pub(crate) content_type: ContentType,
    #[serde(default)]
    pub(crate) headers: BTreeMap<String, Template<MessageField>>,
    pub(crate) body: Option<Template<MessageField>>,
    #[serde(default)]
    pub(crate) reply: ReplyOption<ReplyMapping>,
    /// Whether a route to the hub also takes the messages of the exchange.
    #[serde(default)]
    pub(crate) shared: bool,
}

/// An outbound route whose options fit together.
#[derive(Debug, Deserialize)]
#[serde(try_from = "OutboundRoute")]
struct CheckedOutboundRoute(OutboundRoute);

/// `true`, `false`, or the settings `T`.
#[derive(Debug, Default)]
pub(crate) enum ReplyOption<T> {
    #[default]
    Unset,
    Off,
    On(T),
}

impl<T> ReplyOption<T> {
    pub(crate) const fn get(&self) -> Option<&T> {
        match self {
            Self::On(settings) => Some(settings),
            Self::Unset | Self::Off => None,
        }
    }
}

// An untagged enum would hide what is wrong within the settings.
impl<'de, T: Deserialize<'de> + Default> Deserialize<'de> for ReplyOption<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct ReplyVisitor<T>(PhantomData<T>);

        impl<'de, T: Deserialize<'de> + Default> Visitor<'de> for ReplyVisitor<T> {
            type Value = ReplyOption<T>;

            fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
                formatter.write_str("true, false, or the settings of replies")
            }

            fn visit_bool<E: de::Error>(self, is_on: bool) -> Result<Self::Value, E> {
                Ok(if is_on { ReplyOption::On(T::default()) } else { ReplyOption::Off })
            }

            fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<Self::Value, A::Error> {
                T::deserialize(MapAccessDeserializer::new(map)).map(ReplyOption::On)
            }
        }

        deserializer.deserialize_any(ReplyVisitor(PhantomData))
    }
}

impl TryFrom<InboundEntry> for InboundRoute {
    type Error = String;

    fn try_from(entry: InboundEntry) -> Result<Self, String> {
        let InboundEntry { queue, skip_queue_check, content_type, mut map, reply, shared_exchange, .. } =
            entry;
        let is_topic = entry.topic.is_some();
        let target = entry.service.xor(entry.topic).ok_or("needs either `service` or `topic`")?;
        if is_topic && reply.get().is_some() {
            return Err("a topic has no reply: `reply` needs a `service`".to_owned());
        }

        let beside = |suffix: &str| {
            ShortText::try_from(format!("{}.{suffix}", queue.as_str())).map_err(|error| error.to_string())
        };
        let error_queue = entry.error_queue.map_or_else(|| beside("errors"), Ok)?;
        let lock_queue = beside("lock")?;
        if queue.as_str().is_empty()
            || error_queue.as_str().is_empty()
            || entry.ordering_key_header.as_deref() == Some("")
        {
            return Err("the name of a queue or a header cannot be empty".to_owned());
        }

        if let Some(header) = entry.ordering_key_header
            && map.ordering_key.replace(Source::optional_header(&header)).is_some()
        {
            return Err("has both `ordering_key_header` and `map.ordering_key`".to_owned());
        }
        if map.ordering_key.is_some() && map.deliver_at.is_some() {
            return Err("a message with an ordering key cannot have a `deliver_at`".to_owned());
        }

        Ok(Self {
            queue,
            target,
            is_topic,
            error_queue,
            lock_queue,
            skip_queue_check,
            content_type,
            map,
            reply,
            shared_exchange,
        })
    }
}

impl TryFrom<OutboundRoute> for CheckedOutboundRoute {
    type Error = &'static str;

    fn try_from(route: OutboundRoute) -> Result<Self, &'static str> {
        if route.types.as_ref().is_some_and(Vec::is_empty) {
            return Err("with an empty list of `types`, the route would skip every message");
        }
        // RabbitMQ's wildcard would match nothing here, so the route would ack all messages unpublished.
        if route.types.iter().flatten().chain(&route.skip_types).any(|pattern| pattern.contains('#')) {
            return Err("a pattern of types has no #: * stands for any characters, including dots");
        }
        if route.body.is_some() && !route.content_type.is_json() {
            return Err("the template `body` is JSON, so `content_type` must be a type of JSON");
        }
        if route.headers.keys().any(|name| ShortText::try_from(name.clone()).is_err()) {
            return Err("AMQP allows at most 255 bytes in the name of a header");
        }
        Ok(Self(route))
    }
}

impl InboundRoute {
    pub(crate) fn name(&self) -> String {
        format!("queue {} to {}", self.queue.as_str(), self.target)
    }

    pub(crate) const fn is_ordered(&self) -> bool {
        self.map.ordering_key.is_some()
    }
}

impl OutboundRoute {
    pub(crate) fn name(&self) -> String {
        match self.exchange.as_str() {
            "" => format!("{} to the default exchange", self.service),
            exchange => format!("{} to exchange {exchange}", self.service),
        }
    }

    /// Whether one of its templates has this variable.
    pub(crate) fn uses(&self, field: MessageField) -> bool {
        self.headers.values().chain(&self.body).any(|template| template.uses(field))
    }
}

impl Routes {
    pub(crate) fn have_replies(&self) -> bool {
        self.to_hub.iter().any(|route| route.reply.get().is_some())
            || self.from_hub.iter().any(|route| route.reply.get().is_some())
    }

    pub(crate) fn names(&self) -> Vec<String> {
        self.to_hub
            .iter()
            .map(InboundRoute::name)
            .chain(self.from_hub.iter().map(OutboundRoute::name))
            .collect()
    }
}

impl TryFrom<RoutesFile> for Routes {
    type Error = String;

    fn try_from(file: RoutesFile) -> Result<Self, String> {
        let from_hub = file.from_hub.into_iter().flatten().map(|route| route.0).collect();
        let routes = Self { to_hub: file.to_hub.unwrap_or_default(), from_hub };
        if routes.to_hub.is_empty() && routes.from_hub.is_empty() {
            return Err("has no route: list them under `to_hub` and `from_hub`".to_owned());
        }

        let mut queues = HashSet::new();
        if let Some(route) = routes.to_hub.iter().find(|route| !queues.insert(route.queue.as_str())) {
            return Err(format!(
                "two routes would each get a part of the queue {}: send it to a topic",
                route.queue.as_str()
            ));
        }
        if let Some(route) = routes.to_hub.iter().find(|route| queues.contains(route.error_queue.as_str())) {
            return Err(format!(
                "the error queue {} is also the queue of a route",
                route.error_queue.as_str()
            ));
        }

        let mut services = HashSet::new();
        if let Some(route) = routes.from_hub.iter().find(|route| !services.insert(&route.service)) {
            return Err(format!("two routes would each get a part of the messages of {}", route.service));
        }

        let shared: HashSet<_> =
            routes.to_hub.iter().filter_map(|route| Some(route.shared_exchange.as_ref()?.as_str())).collect();
        if let Some(route) =
            routes.from_hub.iter().find(|route| !route.shared && shared.contains(route.exchange.as_str()))
        {
            return Err(format!(
                "the route {} needs `shared: true`, because another has its exchange as `shared_exchange`",
                route.name()
            ));
        }
        Ok(routes)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn routes_that_cannot_work_are_refused_with_the_cause() {
        let inbound = json!({"queue": "q", "topic": "t"});
        let outbound = json!({"service": "s", "exchange": "e"});

        for (file, cause) in [
            (json!({"to_hub": null}), "has no route"),
            (json!({"to_hub": [inbound, {"queue": "r"}]}), "to_hub[1]: needs either"),
            (json!({"to_hub": [{"queue": "q", "topic": "t", "service": "s"}]}), "needs either"),
            (json!({"to_hub": [{"queue": "q".repeat(256), "topic": "t"}]}), "to_hub[0].queue: AMQP allows"),
            (json!({"to_hub": [{"queue": "", "topic": "t"}]}), "cannot be empty"),
            (json!({"to_hub": [{"queue": "q", "topic": "t", "error_queue": "q"}]}), "is also the queue"),
            (json!({"to_hub": [inbound, inbound]}), "a part of the queue q"),
            (json!({"from_hub": [outbound, outbound]}), "a part of the messages of s"),
            (json!({"from_hub": [{"service": "s", "queue": "q"}]}), "unknown field `queue`"),
            (
                json!({"to_hub": [{"queue": "q", "topic": "t", "shared_exchange": "e"}], "from_hub": [outbound]}),
                "needs `shared: true`",
            ),
        ] {
            let error = serde_path_to_error::deserialize::<_, Routes>(&file).unwrap_err().to_string();
            assert!(error.contains(cause), "{file}: {error}");
        }
    }

    #[test]
    fn options_that_cannot_work_are_refused_with_the_cause() {
        let header = json!({"header": "h"});

        for (list, mut route, cause) in [
            ("to_hub", json!({"reply": true}), "a topic has no reply"),
            ("to_hub", json!({"reply": {"body": "$error"}}), "reply.body: unknown variable `error`"),
            ("to_hub", json!({"content_type": "json"}), "content_type: the content type"),
            ("to_hub", json!({"map": {"id": "header"}}), "expected {property: NAME}"),
            ("to_hub", json!({"map": {"id": {"pointer": "data.id"}}}), "not a JSON pointer"),
            ("to_hub", json!({"map": {"id": {"header": "h", "pointer": "/a"}}}), "exactly one"),
            ("to_hub", json!({"map": {"ordering_key": header}, "ordering_key_header": "h"}), "has both"),
            ("to_hub", json!({"map": {"ordering_key": header, "deliver_at": header}}), "cannot have"),
            ("from_hub", json!({"types": []}), "would skip every message"),
            ("from_hub", json!({"types": ["order.#"]}), "has no #"),
            ("from_hub", json!({"body": "$content", "content_type": "text/plain"}), "must be a type of JSON"),
            ("from_hub", json!({"reply": {"timeout_seconds": 0}}), "reply.timeout_seconds"),
        ] {
            let required = if list == "to_hub" { ["queue", "topic"] } else { ["service", "exchange"] };
            for field in required {
                route[field] = json!("name");
            }

            let error = serde_path_to_error::deserialize::<_, Routes>(json!({list: [route]})).unwrap_err();
            assert!(error.to_string().contains(cause), "{route}: {error}");
        }
    }
}
