//! Turns a message of the hub into an AMQP message.

use std::collections::BTreeMap;

use hub_core::time::Timestamp;
use hub_storage::rabbitmq::bridge::{AmqpMessage, DIRECT_REPLY_TO, Publication, ShortText};
use hub_types::pattern::matches_pattern;
use message_hub_client::ReceivedMessage;
use serde::Deserialize;
use serde_json::Value;
use serde_json::value::{RawValue, to_raw_value};

use super::{CONTENT_TYPE, ConvertError, TENANT, body, is_reserved, loops};
use crate::routes::OutboundRoute;

/// The variables of a route's templates.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum MessageField {
    Id,
    Type,
    Content,
    Metadata,
    Sender,
    Tenant,
    OrderingKey,
    CreatedAt,
    ExpiresAt,
}

/// Whether the route acks the message without publishing it: because of its type, or because it came from the
/// route's exchange.
pub(crate) fn is_skipped(message: &ReceivedMessage<'_>, route: &OutboundRoute) -> bool {
    // An ack would tell the saga that the step is done.
    if message.saga.is_some() {
        return false;
    }

    let matches =
        |patterns: &[String]| patterns.iter().any(|pattern| matches_pattern(pattern, &message.message_type));
    if route.types.as_deref().is_some_and(|types| !matches(types)) || matches(&route.skip_types) {
        return true;
    }

    route.shared
        && metadata(message).is_ok_and(|metadata| {
            metadata.get(loops::ORIGIN).and_then(Value::as_str).is_some_and(|mark| {
                mark == loops::origin_mark(route.exchange.as_str(), &message.message_type, &message.content)
            })
        })
}

/// Only templates use `expires_at`.
pub(crate) fn to_amqp(
    message: &ReceivedMessage<'_>,
    expires_at: Option<Timestamp>,
    route: &OutboundRoute,
) -> Result<Publication, ConvertError> {
    if message.saga.is_some() {
        return Err(ConvertError::SagaStep);
    }

    let metadata = metadata(message)?;
    let (mut headers, mut other_headers) = (BTreeMap::new(), BTreeMap::new());
    for (name, value) in metadata.iter().filter(|(name, _)| !is_reserved(name)) {
        if let Some(text) = value.as_str() {
            headers.insert(name.as_str(), text);
        } else if name != loops::VIA {
            other_headers.insert(name.as_str(), value.clone());
        }
    }

    // A template decides the body, whatever the message says about its content.
    let value_of = |field| value_of(message, expires_at, field);
    let rendered = route.body.as_ref().map(|template| template.render(&value_of)).transpose()?;
    let stated_type = headers.remove(CONTENT_TYPE).filter(|_| rendered.is_none());
    let content_type = route.content_type.unless_stated(stated_type)?;
    let body = body::encode(rendered.as_deref().unwrap_or(&message.content), &content_type)?;

    let id = message.id.to_string();
    // Consumers drop repeats by the AMQP id, and a restored saga sends its end message under a new id.
    let amqp_id = message.idempotency_key.map_or_else(|| id.clone(), |key| key.to_string());
    let via = [headers.get(loops::VIA).copied(), message.topic.as_deref(), Some(&message.target_service)];
    let via = via.into_iter().flatten().collect::<Vec<_>>().join(",");
    let echo = route.shared.then(|| loops::echo_mark(&amqp_id, &body));
    for (name, value) in [
        (loops::VIA, Some(via.as_str())),
        (loops::ECHO, echo.as_deref()),
        (TENANT, message.tenant.as_deref()),
        ("hub-sender", Some(&message.sender_service)),
        ("hub-ordering-key", message.ordering_key.as_deref()),
        ("traceparent", message.traceparent.as_deref()),
        ("tracestate", message.tracestate.as_deref()),
    ] {
        headers.extend(value.map(|value| (name, value)));
    }

    for (name, template) in &route.headers {
        other_headers.insert(name.as_str(), serde_json::from_str(template.render(&value_of)?.get())?);
    }

    // A request that no consumer has taken by its timeout leaves the queue, so that its retry does not double
    // it.
    let reply = route.reply.get();
    let expiration = reply.map(|reply| reply.timeout().as_millis().to_string());
    let amqp = AmqpMessage {
        routing_key: route.routing_key.as_ref().map_or(&message.message_type, ShortText::as_str),
        id: Some(&amqp_id),
        message_type: Some(&message.message_type),
        correlation_id: if reply.is_some() { Some(&id) } else { headers.remove("correlation_id") },
        reply_to: reply.map(|_| DIRECT_REPLY_TO),
        expiration: expiration.as_deref(),
        content_type: Some(content_type.as_str()),
        headers,
        other_headers,
        body: &body,
        ..AmqpMessage::default()
    };
    Ok(Publication::new(&route.exchange, &amqp)?)
}

/// Leaves out an entry that no header can hold, such as the number 1e999.
fn metadata(message: &ReceivedMessage<'_>) -> serde_json::Result<BTreeMap<String, Value>> {
    let metadata: BTreeMap<String, &RawValue> = serde_json::from_str(message.metadata.get())?;
    let parse = |(name, value): (String, &RawValue)| Some((name, serde_json::from_str(value.get()).ok()?));
    Ok(metadata.into_iter().filter_map(parse).collect())
}

fn value_of(
    message: &ReceivedMessage<'_>,
    expires_at: Option<Timestamp>,
    field: MessageField,
) -> serde_json::Result<Box<RawValue>> {
    match field {
        MessageField::Id => to_raw_value(&message.id),
        MessageField::Type => to_raw_value(&message.message_type),
        MessageField::Content => to_raw_value(&message.content),
        MessageField::Metadata => to_raw_value(&message.metadata),
        MessageField::Sender => to_raw_value(&message.sender_service),
        MessageField::Tenant => to_raw_value(&message.tenant),
        MessageField::OrderingKey => to_raw_value(&message.ordering_key),
        MessageField::CreatedAt => to_raw_value(&message.created_at),
        MessageField::ExpiresAt => to_raw_value(&expires_at),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn is_skipped_on(mut route: Value, message_type: &str, content: u32, metadata: &Value) -> bool {
        let message = json!({
            "id": "019ab0c4-7d1e-7a3b-8f52-2b1f6f0c9f10", "sender_service": "shop", "target_service": "legacy",
            "message_type": message_type, "content": content, "metadata": metadata, "attempt": 1,
            "created_at": "2027-01-31T12:00:00Z", "lease_until": "2027-01-31T12:00:30Z",
        });
        route["service"] = json!("legacy");
        is_skipped(
            &serde_json::from_str(&message.to_string()).unwrap(),
            &serde_json::from_value(route).unwrap(),
        )
    }

    #[test]
    fn the_end_message_of_a_saga_is_published_under_its_idempotency_key() {
        let key = "7b0f4c1e-52a1-8d3b-9f52-0c9f102b1f6f";
        let message = json!({
            "id": "019ab0c4-7d1e-7a3b-8f52-2b1f6f0c9f10", "idempotency_key": key, "sender_service": "shop",
            "target_service": "legacy", "message_type": "ended", "content": 1, "metadata": {}, "attempt": 1,
            "created_at": "2027-01-31T12:00:00Z", "lease_until": "2027-01-31T12:00:30Z",
        });
        let route = serde_json::from_value(json!({"service": "legacy", "exchange": "e"})).unwrap();

        let published = to_amqp(&serde_json::from_str(&message.to_string()).unwrap(), None, &route).unwrap();

        let published = format!("{published:?}");
        assert!(published.contains(key) && !published.contains("019ab0c4"), "{published}");
    }

    #[test]
    fn a_route_carries_the_types_that_it_lists_and_does_not_skip() {
        let route = json!({"exchange": "e", "types": ["order.*"], "skip_types": ["order.viewed"]});
        let is_skipped = |message_type| is_skipped_on(route.clone(), message_type, 1, &json!({}));

        assert!(!is_skipped("order.paid"));
        assert!(is_skipped("order.viewed"));
        assert!(is_skipped("invoice.sent"));
    }

    #[test]
    fn a_message_is_skipped_only_on_the_way_back_to_its_own_exchange() {
        let content = to_raw_value(&1).unwrap();
        let metadata = json!({loops::ORIGIN: loops::origin_mark("events", "paid", &content)});
        let route = |exchange| json!({"exchange": exchange, "shared": true});

        assert!(is_skipped_on(route("events"), "paid", 1, &metadata));
        assert!(!is_skipped_on(route("audit"), "paid", 1, &metadata));
        // These are new events with the metadata of their cause.
        assert!(!is_skipped_on(route("events"), "shipped", 1, &metadata));
        assert!(!is_skipped_on(route("events"), "paid", 2, &metadata));
    }
}
