//! What a message keeps on its way between AMQP and the hub.

use std::collections::BTreeMap;

use aws_lc_rs::digest::{SHA256, digest};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use hub_core::id::ServiceName;
use hub_core::message::{MessageContext, MessageInput};
use hub_storage::rabbitmq::bridge::{AmqpMessage, Publication, ShortText};
use message_hub_client::ReceivedMessage;
use serde_json::json;
use serde_json::value::RawValue;

use super::routes::{InboundRoute, OutboundRoute};
use crate::batch_policy::MAX_BATCH_BYTES;

const TENANT: &str = "hub-tenant";
/// The topics and services that a message has passed, separated by commas. In the hub, it is an entry of the
/// metadata.
const VIA: &str = "hub-via";
/// Headers that are no metadata. Those of the broker can change between deliveries, and a repeat must have
/// the same bytes.
const RESERVED_PREFIXES: [&str; 5] = ["hub-", "x-first-death-", "x-last-death-", "traceparent", "tracestate"];

/// One message of a batch.
#[derive(Debug)]
pub(super) struct BatchItem {
    /// JSON text.
    pub(super) message: String,
    pub(super) context: MessageContext,
}

/// The item has no idempotency key if the message has no id. An error says why the hub can never take it.
pub(super) fn to_hub(
    message: &AmqpMessage<'_>,
    route: &InboundRoute,
    sender: Option<&ServiceName>,
) -> Result<BatchItem, String> {
    let header =
        |name: &str| message.headers.get(name).filter(|value| !value.is_empty()).map(ToString::to_string);
    let label = |name: &str| match message.other_headers.get(name) {
        Some(Some(number)) => Ok(Some(number.to_string())),
        Some(None) => Err(format!("the header {name} is neither text nor a whole number")),
        None => Ok(header(name)),
    };
    let target = route.target.as_str();
    if header(VIA).is_some_and(|via| via.split(',').any(|name| name == target)) {
        return Err(format!(
            "the message would loop: it has passed {target} before, as its header {VIA} says"
        ));
    }

    let mut metadata = message.headers.clone();
    metadata.retain(|name, _| !is_reserved(name));
    metadata.extend(message.correlation_id.map(|id| ("correlation_id", id)));

    let input = MessageInput {
        message_type: Some(message.message_type.unwrap_or(message.routing_key))
            .filter(|name| !name.is_empty())
            .or_else(|| Some(route.queue.as_str()))
            .map(String::from),
        content: Some(content(message.body)?.into()),
        metadata: (!metadata.is_empty()).then(|| json!(metadata).to_string().into()),
        ordering_key: route.ordering_key_header.as_deref().map_or(Ok(None), label)?,
        tenant: label(TENANT)?,
        ..addressed(route, sender)
    };
    let context = MessageContext {
        idempotency_key: message.id.map(|id| format!("amqp:{}", hash(&[route.queue.as_str(), target, id]))),
        traceparent: header("traceparent"),
        tracestate: header("tracestate"),
        correlation_id: None,
    };

    let message = serde_json::to_string(&input).map_err(|error| error.to_string())?;
    if message.len() > MAX_BATCH_BYTES {
        return Err(format!("the message has more than {MAX_BATCH_BYTES} bytes"));
    }
    Ok(BatchItem { message, context })
}

/// The fields that all messages of a route share.
pub(super) fn addressed(route: &InboundRoute, sender: Option<&ServiceName>) -> MessageInput {
    MessageInput {
        sender_service: sender.map(ToString::to_string),
        target_service: (!route.is_topic).then(|| route.target.to_string()),
        topic: route.is_topic.then(|| route.target.to_string()),
        ..MessageInput::default()
    }
}

/// An error says why the broker can never take it.
pub(super) fn to_amqp(message: &ReceivedMessage<'_>, route: &OutboundRoute) -> Result<Publication, String> {
    if message.saga.is_some() {
        return Err(
            "a bridge takes no step of a saga: the broker's confirm does not mean that it is done".to_owned()
        );
    }

    let metadata: BTreeMap<String, &RawValue> = serde_json::from_str(message.metadata.get())
        .map_err(|error| format!("the metadata cannot be read: {error}"))?;
    let texts: BTreeMap<&str, String> = metadata
        .iter()
        .filter_map(|(name, value)| Some((name.as_str(), serde_json::from_str(value.get()).ok()?)))
        .collect();
    let mut headers: BTreeMap<_, _> = texts
        .iter()
        .filter(|(name, _)| !is_reserved(name))
        .map(|(name, text)| (*name, text.as_str()))
        .collect();

    let via = [headers.get(VIA).copied(), message.topic.as_deref(), Some(&message.target_service)];
    let via = via.into_iter().flatten().collect::<Vec<_>>().join(",");
    for (name, value) in [
        (VIA, Some(via.as_str())),
        (TENANT, message.tenant.as_deref()),
        ("hub-sender", Some(&message.sender_service)),
        ("hub-ordering-key", message.ordering_key.as_deref()),
        ("traceparent", message.traceparent.as_deref()),
        ("tracestate", message.tracestate.as_deref()),
    ] {
        headers.extend(value.map(|value| (name, value)));
    }

    let id = message.id.to_string();
    let amqp = AmqpMessage {
        routing_key: route.routing_key.as_ref().map_or(&message.message_type, ShortText::as_str),
        id: Some(&id),
        message_type: Some(&message.message_type),
        correlation_id: headers.remove("correlation_id"),
        headers,
        other_headers: BTreeMap::new(),
        body: message.content.get().as_bytes(),
    };
    Publication::json(&route.exchange, &amqp).map_err(|error| error.to_string())
}

/// A short name for these texts together.
pub(super) fn hash(parts: &[&str]) -> String {
    URL_SAFE_NO_PAD.encode(digest(&SHA256, json!(parts).to_string().as_bytes()))
}

fn is_reserved(name: &str) -> bool {
    name != VIA && RESERVED_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
}

fn content(body: &[u8]) -> Result<String, String> {
    let text = str::from_utf8(body).map_err(|_| "the body is neither JSON nor text in UTF-8")?;
    Ok(match serde_json::from_str::<&RawValue>(text.trim_start_matches('\u{feff}')) {
        Ok(json) => json.get().to_owned(),
        Err(_) => json!(text).to_string(),
    })
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    fn convert(queue: &str, message: &AmqpMessage<'_>) -> Result<BatchItem, String> {
        let route = serde_json::from_value(
            json!({"queue": queue, "topic": "orders", "ordering_key_header": "customer"}),
        )
        .unwrap();
        to_hub(message, &route, None)
    }

    #[test]
    fn json_keeps_its_bytes_other_text_becomes_a_string_and_binary_is_refused() {
        assert_eq!(
            content(br#"{"b": 9007199254740993,  "a":1.0}"#).unwrap(),
            r#"{"b": 9007199254740993,  "a":1.0}"#
        );
        assert_eq!(content(b"<a b=\"c\"/>").unwrap(), r#""<a b=\"c\"/>""#);
        assert_eq!(content(b"").unwrap(), r#""""#);
        assert!(content(b"\x1f\x8b").is_err());
    }

    #[test]
    fn the_headers_of_a_redelivery_do_not_change_the_request() {
        let first = AmqpMessage {
            id: Some("1"),
            routing_key: "placed",
            headers: [("x-request-id", "r")].into(),
            other_headers: [("customer", Some(7))].into(),
            body: b"1",
            ..AmqpMessage::default()
        };
        let mut again = first.clone();
        again.headers.extend([("x-last-death-reason", "expired"), ("hub-error", "earlier")]);
        again.other_headers.insert("x-delivery-count", Some(2));

        let expected = json!({"topic": "orders", "message_type": "placed", "content": 1, "ordering_key": "7", "metadata": {"x-request-id": "r"}});
        for message in [first, again] {
            assert_eq!(
                serde_json::from_str::<Value>(&convert("q", &message).unwrap().message).unwrap(),
                expected
            );
        }
    }

    #[test]
    fn an_id_counts_only_within_its_route() {
        let key = |queue, id| {
            convert(queue, &AmqpMessage { id, ..AmqpMessage::default() }).unwrap().context.idempotency_key
        };

        assert_eq!(key("a", Some("1")), key("a", Some("1")));
        assert_ne!(key("a", Some("1")), key("b", Some("1")));
        assert_eq!(key("a", None), None);
    }

    #[test]
    fn only_a_message_that_has_passed_the_target_loops() {
        let via =
            |names| convert("q", &AmqpMessage { headers: [(VIA, names)].into(), ..AmqpMessage::default() });

        assert!(via("orders,legacy").unwrap_err().contains("would loop"));
        assert!(via("old-orders,legacy").unwrap().message.contains("old-orders,legacy"));
    }

    #[test]
    fn an_ordering_key_of_another_type_is_refused() {
        let message = AmqpMessage { other_headers: [("customer", None)].into(), ..AmqpMessage::default() };

        assert!(convert("q", &message).unwrap_err().contains("the header customer"));
    }
}
