//! AMQP messages as plain values, and their conversion from and to the client library's types.

use std::collections::BTreeMap;

use lapin::BasicProperties;
use lapin::types::{AMQPValue, FieldTable, ShortString};
use serde::Deserialize;

const PERSISTENT: u8 = 2;
/// All properties must fit into one frame, which a stack trace in a header may have filled.
const MAX_ERROR_HEADER_BYTES: usize = 32 << 10;
/// RabbitMQ reads these as further routing keys, and closes the channel if they are text.
const ROUTING_HEADERS: [&str; 2] = ["CC", "BCC"];

/// A text that AMQP limits to 255 bytes, such as the name of a queue.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub struct ShortText(pub(super) ShortString);

/// A text exceeds that limit.
#[derive(Debug, thiserror::Error)]
#[error("AMQP allows at most 255 bytes in a {0}")]
pub struct TooLong(&'static str);

impl ShortText {
    /// The text.
    pub fn as_str(&self) -> &str {
        self.0.as_str()
    }
}

impl TryFrom<String> for ShortText {
    type Error = TooLong;

    fn try_from(text: String) -> Result<Self, TooLong> {
        short(&text, "name").map(Self)
    }
}

fn short(text: &str, what: &'static str) -> Result<ShortString, TooLong> {
    ShortString::try_new(text).map_err(|_| TooLong(what))
}

/// What the bridge carries of a message. An empty property counts as missing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AmqpMessage<'a> {
    /// Its routing key.
    pub routing_key: &'a str,
    /// The property `message_id`.
    pub id: Option<&'a str>,
    /// The property `type`.
    pub message_type: Option<&'a str>,
    /// The property `correlation_id`.
    pub correlation_id: Option<&'a str>,
    /// The headers whose values are text.
    pub headers: BTreeMap<&'a str, &'a str>,
    /// The others, each with its value if that is a whole number. They are only read.
    pub other_headers: BTreeMap<&'a str, Option<i64>>,
    /// Its body.
    pub body: &'a [u8],
}

/// A message from a queue. The broker delivers it again unless it is acked.
#[derive(Debug)]
pub struct Delivery(pub(super) lapin::message::Delivery);

impl Delivery {
    /// Whether an earlier consumer has had it.
    pub const fn is_redelivered(&self) -> bool {
        self.0.redelivered
    }

    /// Whether it comes from a stream, which does not remember what a consumer has acked.
    pub fn is_from_stream(&self) -> bool {
        self.0.properties.headers().as_ref().is_some_and(|headers| headers.contains_key("x-stream-offset"))
    }

    /// What it says.
    pub fn message(&self) -> AmqpMessage<'_> {
        let properties = &self.0.properties;
        let [id, message_type, correlation_id] =
            [properties.message_id(), properties.kind(), properties.correlation_id()]
                .map(|text| text.as_ref().map(ShortString::as_str).filter(|text| !text.is_empty()));
        let headers = || properties.headers().iter().flatten();

        AmqpMessage {
            routing_key: self.0.routing_key.as_str(),
            id,
            message_type,
            correlation_id,
            headers: headers().filter_map(|(name, value)| Some((name.as_str(), as_text(value)?))).collect(),
            other_headers: headers()
                .filter(|(_, value)| as_text(value).is_none() && **value != AMQPValue::Void)
                .map(|(name, value)| (name.as_str(), as_number(value)))
                .collect(),
            body: &self.0.data,
        }
    }

    /// A copy for an error queue, with the reason in the header `hub-error`. It has no `expiration`, which
    /// would delete it there, and no `user_id`, which the broker takes only from that user.
    pub fn to_error(&self, queue: &ShortText, reason: &str) -> Publication {
        let old = &self.0.properties;
        let mut headers = old.headers().as_ref().map(|headers| headers.inner().clone()).unwrap_or_default();
        headers.retain(|name, _| !ROUTING_HEADERS.contains(&name.as_str()));
        headers.insert("hub-error".into(), AMQPValue::LongString(reason.into()));
        for value in headers.values_mut() {
            if let Some(text) = as_text(value).filter(|text| text.len() > MAX_ERROR_HEADER_BYTES) {
                let (start, _) = text.split_at(text.floor_char_boundary(MAX_ERROR_HEADER_BYTES));
                *value = AMQPValue::LongString(start.into());
            }
        }

        // The routing key stands in for a missing type, and the copy has another one.
        let kind = old
            .kind()
            .clone()
            .filter(|kind| !kind.as_str().is_empty())
            .unwrap_or_else(|| self.0.routing_key.clone());
        let mut new = BasicProperties::default()
            .with_delivery_mode(PERSISTENT)
            .with_headers(headers.into())
            .with_type(kind);
        new = with(new, BasicProperties::with_message_id, old.message_id().clone());
        new = with(new, BasicProperties::with_correlation_id, old.correlation_id().clone());
        new = with(new, BasicProperties::with_content_type, old.content_type().clone());
        new = with(new, BasicProperties::with_content_encoding, old.content_encoding().clone());
        new = with(new, BasicProperties::with_reply_to, old.reply_to().clone());
        new = with(new, BasicProperties::with_app_id, old.app_id().clone());
        new = with(new, BasicProperties::with_timestamp, *old.timestamp());
        new = with(new, BasicProperties::with_priority, *old.priority());

        Publication {
            exchange: ShortString::default(),
            routing_key: queue.0.clone(),
            properties: new,
            body: self.0.data.clone(),
        }
    }
}

/// A persistent message that is ready to be published.
#[derive(Debug)]
pub struct Publication {
    pub(super) exchange: ShortString,
    pub(super) routing_key: ShortString,
    pub(super) properties: BasicProperties,
    pub(super) body: Vec<u8>,
}

impl Publication {
    /// A message whose body is JSON.
    pub fn json(exchange: &ShortText, message: &AmqpMessage<'_>) -> Result<Self, TooLong> {
        let mut headers = FieldTable::default();
        for (name, value) in message.headers.iter().filter(|(name, _)| !ROUTING_HEADERS.contains(name)) {
            headers.insert(short(name, "header's name")?, AMQPValue::LongString((*value).into()));
        }

        let optional = |text: Option<&str>, what| text.map(|text| short(text, what)).transpose();
        let mut properties = BasicProperties::default()
            .with_delivery_mode(PERSISTENT)
            .with_content_type("application/json".into())
            .with_headers(headers);
        properties = with(properties, BasicProperties::with_message_id, optional(message.id, "message id")?);
        properties = with(properties, BasicProperties::with_type, optional(message.message_type, "type")?);
        properties = with(
            properties,
            BasicProperties::with_correlation_id,
            optional(message.correlation_id, "correlation id")?,
        );

        Ok(Self {
            exchange: exchange.0.clone(),
            routing_key: short(message.routing_key, "routing key")?,
            properties,
            body: message.body.to_vec(),
        })
    }
}

fn with<T>(
    properties: BasicProperties,
    set: fn(BasicProperties, T) -> BasicProperties,
    value: Option<T>,
) -> BasicProperties {
    match value {
        Some(value) => set(properties, value),
        None => properties,
    }
}

fn as_text(value: &AMQPValue) -> Option<&str> {
    match value {
        AMQPValue::LongString(text) => str::from_utf8(text.as_bytes()).ok(),
        AMQPValue::ShortString(text) => Some(text.as_str()),
        AMQPValue::ByteArray(bytes) => str::from_utf8(bytes.as_slice()).ok(),
        _ => None,
    }
}

fn as_number(value: &AMQPValue) -> Option<i64> {
    Some(match *value {
        AMQPValue::ShortShortInt(number) => number.into(),
        AMQPValue::ShortShortUInt(number) => number.into(),
        AMQPValue::ShortInt(number) => number.into(),
        AMQPValue::ShortUInt(number) => number.into(),
        AMQPValue::LongInt(number) => number.into(),
        AMQPValue::LongUInt(number) => number.into(),
        AMQPValue::LongLongInt(number) => number,
        _ => return None,
    })
}
