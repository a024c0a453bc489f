//! The file of a bridge's routes.

use std::collections::HashSet;

use hub_core::id::ServiceName;
use hub_storage::rabbitmq::bridge::ShortText;
use serde::Deserialize;
use serde_json::Value;

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields, expecting = "the lists to_hub and from_hub")]
struct RoutesFile {
    to_hub: Option<Vec<InboundRoute>>,
    from_hub: Option<Vec<OutboundRoute>>,
}

#[derive(Debug)]
pub(super) struct Routes {
    pub(super) to_hub: Vec<InboundRoute>,
    pub(super) from_hub: Vec<OutboundRoute>,
}

/// From a queue to a service or a topic.
#[derive(Debug, Deserialize)]
#[serde(try_from = "InboundEntry")]
pub(super) struct InboundRoute {
    pub(super) queue: ShortText,
    pub(super) target: ServiceName,
    pub(super) is_topic: bool,
    pub(super) ordering_key_header: Option<String>,
    pub(super) error_queue: ShortText,
    /// Of the bridges of a route with ordering keys, only the one that has declared this queue consumes.
    pub(super) lock_queue: ShortText,
    /// Whether the route consumes its queue without checking that it loses no messages.
    pub(super) skip_queue_check: bool,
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
}

/// From a pull service to an exchange.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, expecting = "a route with a service and an exchange")]
pub(super) struct OutboundRoute {
    pub(super) service: ServiceName,
    pub(super) exchange: ShortText,
    /// The type of each message, if `None`.
    pub(super) routing_key: Option<ShortText>,
}

impl TryFrom<InboundEntry> for InboundRoute {
    type Error = String;

    fn try_from(entry: InboundEntry) -> Result<Self, String> {
        let InboundEntry { queue, service, topic, ordering_key_header, error_queue, skip_queue_check } =
            entry;
        let is_topic = topic.is_some();
        let target = service.xor(topic).ok_or("needs either `service` or `topic`")?;

        let beside = |suffix: &str| {
            ShortText::try_from(format!("{}.{suffix}", queue.as_str())).map_err(|error| error.to_string())
        };
        let error_queue = error_queue.map_or_else(|| beside("errors"), Ok)?;
        let lock_queue = beside("lock")?;
        if queue.as_str().is_empty()
            || error_queue.as_str().is_empty()
            || ordering_key_header.as_deref() == Some("")
        {
            return Err("the name of a queue or a header cannot be empty".to_owned());
        }
        Ok(Self { queue, target, is_topic, ordering_key_header, error_queue, lock_queue, skip_queue_check })
    }
}

impl InboundRoute {
    pub(super) fn name(&self) -> String {
        format!("queue {} to {}", self.queue.as_str(), self.target)
    }
}

impl OutboundRoute {
    pub(super) fn name(&self) -> String {
        match self.exchange.as_str() {
            "" => format!("{} to the default exchange", self.service),
            exchange => format!("{} to exchange {exchange}", self.service),
        }
    }
}

impl Routes {
    pub(super) fn parse(json: &str) -> Result<Self, String> {
        // The text may come from YAML, so an error names its field, and no line.
        let value: Value = serde_json::from_str(json).map_err(|error| error.to_string())?;
        let file: RoutesFile = serde_path_to_error::deserialize(value).map_err(|error| error.to_string())?;
        let routes =
            Self { to_hub: file.to_hub.unwrap_or_default(), from_hub: file.from_hub.unwrap_or_default() };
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
        ] {
            let error = Routes::parse(&file.to_string()).unwrap_err();
            assert!(error.contains(cause), "{file}: {error}");
        }
    }
}
