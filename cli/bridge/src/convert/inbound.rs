//! Turns an AMQP message into a message for the hub.

use std::collections::BTreeMap;
use std::time::Duration;

use hub_core::id::ServiceName;
use hub_core::message::{MessageContext, MessageInput};
use hub_core::time::Timestamp;
use hub_storage::rabbitmq::bridge::AmqpMessage;
use message_hub_client::MessageView;
use message_hub_client::batch::MAX_BATCH_BYTES;
use serde::Deserialize;
use serde_json::value::RawValue;
use serde_json::{Value, json};

use super::body::{self, Decoded};
use super::loops::{self, Publisher};
use super::mapping::{Fields, Mapping, Source};
use super::{AmqpCaller, CONTENT_TYPE, ConvertError, TENANT, celery, hash, is_reserved};
use crate::routes::{InboundRoute, ReplyOption};

/// The hub takes only text in these entries of the metadata.
const TEXT_ENTRIES: [&str; 2] = ["correlation_id", "reply_to"];

/// One message of a batch.
#[derive(Debug)]
pub(crate) struct BatchItem {
    /// JSON text.
    pub(crate) message: String,
    /// It has no idempotency key if the message has no id.
    pub(crate) context: MessageContext,
    /// Who waits for the reply.
    pub(crate) caller: Option<AmqpCaller>,
    /// Whether it has a caller, and its route does not say what to do about that.
    pub(crate) drops_reply_to: bool,
    deliver_at: Option<Timestamp>,
    expires_at: Option<Timestamp>,
}

impl BatchItem {
    /// Whether it expires before it can be delivered.
    pub(crate) fn has_expired(&self, now: Timestamp) -> bool {
        self.expires_at.is_some_and(|end| end <= self.deliver_at.map_or(now, |due| due.max(now)))
    }

    /// Whether it differs from the first message of its id only in headers, such as those of a trace.
    pub(crate) fn repeats(&self, first: &MessageView<'_>) -> bool {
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
pub(crate) fn to_hub(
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
    let Decoded { content: body, content_type } = body::decode(message, &route.content_type)?;
    let (map, fields) = (&route.map, Fields { message, body: &body });
    let id = message_id(&fields, route)?;
    let message_type = fields.label(map.message_type.as_ref())?.unwrap_or_else(|| usual_type(message, route));
    let tenant = match fields.label(map.tenant.as_ref())? {
        None => fields.label(Some(&Source::optional_header(TENANT)))?,
        mapped => mapped,
    };
    let mapped_content = map.content.as_ref().map(|source| fields.json(source)).transpose()?;
    let content = mapped_content.as_ref().map_or(&*body, |part| part.as_deref().unwrap_or(RawValue::NULL));

    let ordering_key = fields.label(map.ordering_key.as_ref())?;
    let deliver_at = due_time(&fields, map, ordering_key.is_some())?;
    let (expires_at, ttl_seconds) = expiry(&fields, map)?;

    let origin = (route.shared_exchange.as_ref())
        .map(|exchange| loops::origin_mark(exchange.as_str(), &message_type, content));
    let mut metadata = headers_as_metadata(message, publisher);
    metadata.extend(message.correlation_id.map(|id| ("correlation_id", id.into())));
    metadata.insert(CONTENT_TYPE, content_type.as_str().into());
    metadata.extend(origin.map(|mark| (loops::ORIGIN, mark.into())));

    let header =
        |name: &str| message.headers.get(name).filter(|value| !value.is_empty()).map(ToString::to_string);
    let context = MessageContext {
        idempotency_key: id.as_ref().map(|id| format!("amqp:{}", hash(&[route.queue.as_str(), target, id]))),
        traceparent: header("traceparent"),
        tracestate: header("tracestate"),
        correlation_id: None,
        written_at: ttl_seconds.and(message.received_at),
    };
    let caller = route.reply.get().and_then(|_| AmqpCaller::of(message, id, Some(content_type.clone())));

    let input = MessageInput {
        message_type: Some(message_type),
        content: Some(content.get().into()),
        metadata: Some(json!(metadata).to_string().into()),
        ordering_key,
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

    let ttl = ttl_seconds.map(|seconds| Duration::from_secs(seconds.unsigned_abs()));
    let expires_at = expires_at.or_else(|| Some(message.received_at?.plus(ttl?)));
    let drops_reply_to = message.reply_to.is_some() && matches!(route.reply, ReplyOption::Unset);
    Ok(Some(BatchItem { message: text, context, caller, drops_reply_to, deliver_at, expires_at }))
}

fn due_time(fields: &Fields<'_>, map: &Mapping, is_ordered: bool) -> Result<Option<Timestamp>, ConvertError> {
    if let Some(mapped) = fields.time(map.deliver_at.as_ref())? {
        return Ok(Some(mapped));
    }

    match celery::task_time(fields, celery::ETA)? {
        eta if !is_ordered => Ok(eta),
        Some(eta) if fields.message.received_at.is_none_or(|now| now < eta) => Err(ConvertError::OrderedEta),
        _ => Ok(None),
    }
}

/// The time at which the message expires, or else its seconds to live.
fn expiry(fields: &Fields<'_>, map: &Mapping) -> Result<(Option<Timestamp>, Option<i64>), ConvertError> {
    let mapped = match &map.expires_at {
        // This refuses a message that lacks it, unless the source is optional.
        Some(source) if source.is_expiration() => fields.label(Some(source)).map(|_| None)?,
        source => fields.time(source.as_ref())?,
    };
    let fixed = if mapped.is_some() { mapped } else { celery::task_time(fields, celery::EXPIRES)? };
    Ok((fixed, fields.message.expiration.filter(|_| fixed.is_none()).and_then(ttl_seconds)))
}

fn headers_as_metadata<'a>(message: &AmqpMessage<'a>, publisher: Publisher) -> BTreeMap<&'a str, Value> {
    let texts = message.headers.iter().map(|(name, text)| (*name, Value::from(*text)));
    let others = message.other_headers.iter().map(|(name, value)| match value {
        Value::Null | Value::String(_) => (*name, value.clone()),
        _ if TEXT_ENTRIES.contains(name) => (*name, value.to_string().into()),
        _ => (*name, value.clone()),
    });

    let is_carried =
        |name: &str| !is_reserved(name) && (name != loops::VIA || publisher != Publisher::Copier);
    texts.chain(others).filter(|(name, _)| is_carried(name)).collect()
}

/// The caller of a message that may not convert. It has the request's id if that can be read.
pub(crate) fn caller_of_refused(message: &AmqpMessage<'_>, route: &InboundRoute) -> Option<AmqpCaller> {
    route.reply.get()?;
    let decoded = body::decode(message, &route.content_type).ok();
    let fields =
        Fields { message, body: decoded.as_ref().map_or(RawValue::NULL, |decoded| &decoded.content) };

    let id = message_id(&fields, route).unwrap_or_else(|_| message.id.map(String::from));
    AmqpCaller::of(message, id, None)
}

fn message_id(fields: &Fields<'_>, route: &InboundRoute) -> Result<Option<String>, ConvertError> {
    Ok(fields.label(route.map.id.as_ref())?.or_else(|| fields.message.id.map(String::from)))
}

/// The fields that all messages of a route share.
pub(crate) fn addressed(route: &InboundRoute, sender: Option<&ServiceName>) -> MessageInput {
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
fn ttl_seconds(expiration: &str) -> Option<i64> {
    let seconds = expiration.parse::<u64>().ok()?.div_ceil(1_000).max(1);
    seconds.try_into().ok()
}

#[cfg(test)]
mod tests {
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
            other_headers: [("customer", json!(7))].into(),
            body: b"1",
            ..AmqpMessage::default()
        };
        let mut again = first.clone();
        again.headers.extend([("x-last-death-reason", "expired"), ("hub-error", "earlier")]);
        again.other_headers.extend([("x-delivery-count", json!(2)), ("x-death", json!([{"count": 1}]))]);

        let expected = json!({"target_service": "orders", "message_type": "placed", "content": 1, "ordering_key": "7", "metadata": {"x-request-id": "r", "customer": 7, "content_type": "application/json"}});
        for message in [first, again] {
            assert_eq!(request(json!({"ordering_key_header": "customer"}), &message), expected);
        }
    }

    #[test]
    fn a_route_without_options_follows_the_properties_of_a_message() {
        let noon: Timestamp = NOON.parse().unwrap();
        let message = AmqpMessage {
            routing_key: "q",
            first_routing_key: Some("placed"),
            reply_to: Some("caller"),
            content_type: Some("text/plain"),
            expiration: Some("1000"),
            headers: [("eta", NOON)].into(),
            other_headers: [("urgent", json!(true)), ("correlation_id", json!(7))].into(),
            received_at: Some(noon),
            body: b"12345",
            ..AmqpMessage::default()
        };

        let metadata =
            json!({"eta": NOON, "urgent": true, "correlation_id": "7", "content_type": "text/plain"});
        let expected = json!({"target_service": "orders", "message_type": "q", "content": "12345", "ttl_seconds": 1, "metadata": metadata});
        assert_eq!(request(json!({}), &message), expected);

        let bare = item(json!({}), &message);
        assert_eq!(bare.context.written_at, Some(noon));
        assert!(!bare.has_expired(noon) && bare.has_expired(noon.plus(Duration::from_secs(1))));
        assert!(bare.drops_reply_to && !item(json!({"reply": false}), &message).drops_reply_to);
    }

    #[test]
    fn a_celery_task_keeps_its_times_on_any_route_or_is_refused() {
        let end = "2027-01-31T13:00:00.000Z";
        let task = |received_at: &str| AmqpMessage {
            expiration: Some("5000"),
            headers: [("task", "mail.send"), ("id", "1"), ("eta", NOON), ("expires", end)].into(),
            received_at: received_at.parse().ok(),
            ..AmqpMessage::default()
        };
        let (early, keyed) = (task("2027-01-31T11:00:00Z"), || json!({"ordering_key_header": "id"}));

        let bare = request(json!({}), &early);
        assert_eq!([&bare["deliver_at"], &bare["expires_at"]], [NOON, end]);
        assert_eq!(bare["ttl_seconds"], Value::Null);
        assert!(convert(keyed(), &early).unwrap_err().contains("recipe for Celery"));
        assert_eq!(request(keyed(), &task(NOON))["deliver_at"], Value::Null);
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
            other_headers: [("customer", json!([7]))].into(),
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
