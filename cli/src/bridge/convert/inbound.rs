//! Turns an AMQP message into a message for the hub.

use hub_core::id::ServiceName;
use hub_core::message::{MessageContext, MessageInput};
use hub_core::time::Timestamp;
use hub_storage::rabbitmq::bridge::AmqpMessage;
use message_hub_client::MessageView;
use serde::Deserialize;
use serde_json::json;
use serde_json::value::RawValue;

use super::body::{self, Decoded};
use super::loops::{self, Publisher};
use super::mapping::{Fields, Source};
use super::{AmqpCaller, CONTENT_TYPE, ConvertError, TENANT, hash, is_reserved};
use crate::batch_policy::MAX_BATCH_BYTES;
use crate::bridge::routes::{InboundRoute, ReplyOption};

/// A message with this header is meant to run later. The bridge only warns of it.
const DUE_TIME_HEADER: &str = "eta";

/// One message of a batch.
#[derive(Debug)]
pub(in crate::bridge) struct BatchItem {
    /// JSON text.
    pub(in crate::bridge) message: String,
    /// It has no idempotency key if the message has no id.
    pub(in crate::bridge) context: MessageContext,
    /// Who waits for the reply.
    pub(in crate::bridge) caller: Option<AmqpCaller>,
    pub(in crate::bridge) dropped: Vec<Dropped>,
    deliver_at: Option<Timestamp>,
    expires_at: Option<Timestamp>,
}

/// What a message loses because its route lacks an option.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::bridge) enum Dropped {
    ReplyTo,
    DueTime,
}

impl BatchItem {
    /// Whether it expires before it can be delivered.
    pub(in crate::bridge) fn has_expired(&self, now: Timestamp) -> bool {
        self.expires_at.is_some_and(|end| end <= self.deliver_at.map_or(now, |due| due.max(now)))
    }

    /// Whether it differs from the first message of its id only in headers, such as those of a trace.
    pub(in crate::bridge) fn repeats(&self, first: &MessageView<'_>) -> bool {
        #[derive(Deserialize)]
        struct Essence<'a> {
            message_type: String,
            ordering_key: Option<String>,
            #[serde(borrow)]
            content: &'a RawValue,
        }

        serde_json::from_str::<Essence<'_>>(&self.message).is_ok_and(|own| {
            !first.contents_hidden
                && own.message_type == first.message_type
                && own.ordering_key.as_deref() == first.ordering_key.as_deref()
                && own.content.get() == first.content.get()
        })
    }
}

/// Returns `None` for the echo of a message that the route's target already has.
pub(in crate::bridge) fn to_hub(
    message: &AmqpMessage<'_>,
    route: &InboundRoute,
    sender: Option<&ServiceName>,
) -> Result<Option<BatchItem>, ConvertError> {
    let target = route.target.as_str();
    let publisher = route.shared_exchange.as_ref().map_or(Publisher::Unknown, |_| loops::publisher(message));
    match publisher {
        Publisher::Bridge if loops::has_passed(message, target) => return Ok(None),
        Publisher::Unknown if loops::has_passed(message, target) => {
            return Err(ConvertError::Loop(target.to_owned()));
        }
        _ => {}
    }

    // Each field comes from the route's mapping, or else from its usual place.
    let Decoded { content: body, content_type } = body::decode(message, route.content_type.as_ref())?;
    let (map, fields) = (&route.map, Fields { message, body: &body });
    let id = message_id(&fields, route)?;
    let message_type = fields.label(map.message_type.as_ref())?.unwrap_or_else(|| usual_type(message, route));
    let tenant = match fields.label(map.tenant.as_ref())? {
        None => fields.label(Some(&Source::optional_header(TENANT)))?,
        mapped => mapped,
    };
    let mapped_content = map.content.as_ref().map(|source| fields.json(source)).transpose()?;
    let content = mapped_content.as_ref().map_or(&*body, |part| part.as_deref().unwrap_or(RawValue::NULL));

    let deliver_at = fields.time(map.deliver_at.as_ref())?;
    let (expires_at, ttl_seconds) = match &map.expires_at {
        Some(source) if source.is_expiration() => (None, fields.label(Some(source))?.and_then(ttl_seconds)),
        source => (fields.time(source.as_ref())?, None),
    };

    let origin = (route.shared_exchange.as_ref())
        .map(|exchange| loops::origin_mark(exchange.as_str(), &message_type, content));
    let mut metadata = message.headers.clone();
    metadata.retain(|name, _| !is_reserved(name) && (*name != loops::VIA || publisher != Publisher::Copier));
    metadata.extend(message.correlation_id.map(|id| ("correlation_id", id)));
    metadata.extend(content_type.as_ref().map(|name| (CONTENT_TYPE, name.as_str())));
    metadata.extend(origin.as_deref().map(|mark| (loops::ORIGIN, mark)));

    let header =
        |name: &str| message.headers.get(name).filter(|value| !value.is_empty()).map(ToString::to_string);
    let context = MessageContext {
        idempotency_key: id.as_ref().map(|id| format!("amqp:{}", hash(&[route.queue.as_str(), target, id]))),
        traceparent: header("traceparent"),
        tracestate: header("tracestate"),
        correlation_id: None,
    };
    let caller = route.reply.get().and_then(|_| AmqpCaller::of(message, id, content_type.clone()));

    let input = MessageInput {
        message_type: Some(message_type),
        content: Some(content.get().into()),
        metadata: (!metadata.is_empty()).then(|| json!(metadata).to_string().into()),
        ordering_key: fields.label(map.ordering_key.as_ref())?,
        tenant,
        deliver_at: deliver_at.map(|time| time.to_string()),
        expires_at: expires_at.map(|time| time.to_string()),
        ttl_seconds,
        keep_reply: caller.is_some().then_some(true),
        ..addressed(route, sender)
    };
    let text = serde_json::to_string(&input)?;
    if text.len() > MAX_BATCH_BYTES {
        return Err(ConvertError::TooLarge);
    }

    let dropped = dropped(message, route);
    Ok(Some(BatchItem { message: text, context, caller, dropped, deliver_at, expires_at }))
}

/// The caller of a message that may not convert. It has the request's id if that can be read.
pub(in crate::bridge) fn caller_of_refused(
    message: &AmqpMessage<'_>,
    route: &InboundRoute,
) -> Option<AmqpCaller> {
    route.reply.get()?;
    let decoded = body::decode(message, route.content_type.as_ref()).ok();
    let fields =
        Fields { message, body: decoded.as_ref().map_or(RawValue::NULL, |decoded| &decoded.content) };

    let id = message_id(&fields, route).unwrap_or_else(|_| message.id.map(String::from));
    AmqpCaller::of(message, id, None)
}

fn message_id(fields: &Fields<'_>, route: &InboundRoute) -> Result<Option<String>, ConvertError> {
    Ok(fields.label(route.map.id.as_ref())?.or_else(|| fields.message.id.map(String::from)))
}

/// The fields that all messages of a route share.
pub(in crate::bridge) fn addressed(route: &InboundRoute, sender: Option<&ServiceName>) -> MessageInput {
    MessageInput {
        sender_service: sender.map(ToString::to_string),
        target_service: (!route.is_topic).then(|| route.target.to_string()),
        topic: route.is_topic.then(|| route.target.to_string()),
        ..MessageInput::default()
    }
}

fn usual_type(message: &AmqpMessage<'_>, route: &InboundRoute) -> String {
    match message.message_type.unwrap_or(message.routing_key) {
        "" => route.queue.as_str().to_owned(),
        name => name.to_owned(),
    }
}

/// The broker accepts only a number of milliseconds as an expiration. The hub's shortest time is a second.
fn ttl_seconds(expiration: String) -> Option<i64> {
    let seconds = expiration.parse::<u64>().ok()?.div_ceil(1_000).max(1);
    seconds.try_into().ok()
}

fn dropped(message: &AmqpMessage<'_>, route: &InboundRoute) -> Vec<Dropped> {
    let mut dropped = Vec::new();
    if message.reply_to.is_some() && matches!(route.reply, ReplyOption::Unset) {
        dropped.push(Dropped::ReplyTo);
    }
    if route.map.deliver_at.is_none()
        && message.headers.get(DUE_TIME_HEADER).is_some_and(|time| time.parse::<Timestamp>().is_ok())
    {
        dropped.push(Dropped::DueTime);
    }
    dropped
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    const NOON: &str = "2027-01-31T12:00:00.000Z";

    /// Converts on a route from the queue `q` to the service `orders`, with these further options.
    fn convert(mut options: Value, message: &AmqpMessage<'_>) -> Result<Option<BatchItem>, String> {
        let route = options.as_object_mut().unwrap();
        route.entry("queue").or_insert(json!("q"));
        route.insert("service".to_owned(), json!("orders"));
        to_hub(message, &serde_json::from_value(options).unwrap(), None).map_err(|error| error.to_string())
    }

    fn item(options: Value, message: &AmqpMessage<'_>) -> BatchItem {
        convert(options, message).unwrap().unwrap()
    }

    fn request(options: Value, message: &AmqpMessage<'_>) -> Value {
        serde_json::from_str(&item(options, message).message).unwrap()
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

        let expected = json!({"target_service": "orders", "message_type": "placed", "content": 1, "ordering_key": "7", "metadata": {"x-request-id": "r"}});
        for message in [first, again] {
            assert_eq!(request(json!({"ordering_key_header": "customer"}), &message), expected);
        }
    }

    #[test]
    fn a_route_without_options_ignores_the_other_properties_and_names_what_it_drops() {
        let message = AmqpMessage {
            routing_key: "q",
            first_routing_key: Some("placed"),
            reply_to: Some("caller"),
            content_type: Some("text/plain"),
            content_encoding: Some("gzip"),
            expiration: Some("1000"),
            headers: [("eta", NOON)].into(),
            body: b"12345",
            ..AmqpMessage::default()
        };

        let expected = json!({"target_service": "orders", "message_type": "q", "content": 12345, "metadata": {"eta": NOON}});
        assert_eq!(request(json!({}), &message), expected);
        assert_eq!(item(json!({}), &message).dropped, [Dropped::ReplyTo, Dropped::DueTime]);

        let deliberate = json!({"reply": false, "map": {"deliver_at": {"header": "eta"}}});
        assert_eq!(item(deliberate, &message).dropped, []);
    }

    #[test]
    fn an_id_counts_only_within_its_route() {
        let key = |queue, id| {
            item(json!({"queue": queue}), &AmqpMessage { id, ..AmqpMessage::default() })
                .context
                .idempotency_key
        };

        assert_eq!(key("a", Some("1")), key("a", Some("1")));
        assert_ne!(key("a", Some("1")), key("b", Some("1")));
        assert_eq!(key("a", None), None);
    }

    #[test]
    fn a_mapping_takes_each_field_from_its_source() {
        let map = json!({
            "id": {"pointer": "/id"},
            "type": {"property": "routing_key"},
            "tenant": {"property": "app_id"},
            "deliver_at": {"header": "due"},
            "expires_at": {"property": "expiration"},
            "content": {"pointer": "/data"},
        });
        let message = AmqpMessage {
            routing_key: "q",
            first_routing_key: Some("placed"),
            app_id: Some("acme"),
            expiration: Some("1500"),
            headers: [("due", "2027-01-31T13:00:00.000001+01:00")].into(),
            body: br#"{"id": 7, "data": [1]}"#,
            ..AmqpMessage::default()
        };

        let mut request = request(json!({"map": map}), &message);
        request.as_object_mut().unwrap().remove("metadata");
        assert_eq!(
            request,
            json!({"target_service": "orders", "message_type": "placed", "tenant": "acme", "deliver_at": NOON, "ttl_seconds": 2, "content": [1]})
        );
        assert_eq!(
            item(json!({"map": map}), &message).context.idempotency_key,
            item(json!({}), &AmqpMessage { id: Some("7"), ..AmqpMessage::default() }).context.idempotency_key
        );
    }

    #[test]
    fn a_mapped_field_that_is_missing_or_unusable_refuses_the_message() {
        let message = AmqpMessage {
            headers: [("due", "tomorrow")].into(),
            other_headers: [("customer", None)].into(),
            body: br#"{"id": null, "pattern": {"cmd": "sum"}}"#,
            ..AmqpMessage::default()
        };

        for (map, cause) in [
            (json!({"id": {"pointer": "/id"}}), "/id of the body is missing"),
            (json!({"id": {"property": "correlation_id"}}), "the property correlation_id is missing"),
            (json!({"content": {"pointer": "/data"}}), "/data of the body is missing"),
            (json!({"type": {"pointer": "/pattern"}}), "neither text nor a whole number"),
            (
                json!({"ordering_key": {"header": "customer", "optional": true}}),
                "the header customer is neither",
            ),
            (json!({"deliver_at": {"header": "due"}}), "the header due is not a time"),
        ] {
            let error = convert(json!({"map": map}), &message).unwrap_err();
            assert!(error.contains(cause), "{error}");
        }
        assert!(convert(json!({"map": {"id": {"pointer": "/id", "optional": true}}}), &message).is_ok());
    }

    #[test]
    fn a_message_has_expired_once_it_cannot_be_delivered_in_time() {
        let map = json!({"deliver_at": {"header": "due", "optional": true}, "expires_at": {"header": "end"}});
        let has_expired = |due, now: &str| {
            let message =
                AmqpMessage { headers: [("due", due), ("end", NOON)].into(), ..AmqpMessage::default() };
            item(json!({"map": map}), &message).has_expired(now.parse().unwrap())
        };

        assert!(!has_expired("", "2027-01-31T11:59:59Z"));
        assert!(has_expired("", NOON));
        assert!(!has_expired("2027-01-31T11:59:59.999", "2027-01-31T11:00:00Z"));
        assert!(has_expired(NOON, "2027-01-31T11:00:00Z"));
    }

    #[test]
    fn only_a_message_that_has_passed_the_target_loops() {
        let via = |names| {
            convert(
                json!({}),
                &AmqpMessage { headers: [(loops::VIA, names)].into(), ..AmqpMessage::default() },
            )
        };

        assert!(via("orders,legacy").unwrap_err().contains("would loop"));
        assert!(via("old-orders,legacy").unwrap().unwrap().message.contains("old-orders,legacy"));
    }

    #[test]
    fn a_shared_exchange_skips_an_echo_but_not_an_event_that_has_copied_its_headers() {
        let options = || json!({"shared_exchange": "events"});
        let mark = loops::echo_mark("1", b"5");
        let echo = AmqpMessage {
            id: Some("1"),
            headers: [(loops::VIA, "orders,legacy"), (loops::ECHO, mark.as_str())].into(),
            body: b"5",
            ..AmqpMessage::default()
        };

        assert!(convert(options(), &echo).unwrap().is_none());
        for event in
            [AmqpMessage { id: Some("2"), ..echo.clone() }, AmqpMessage { body: b"6", ..echo.clone() }]
        {
            assert!(!item(options(), &event).message.contains(loops::VIA));
        }
    }
}
