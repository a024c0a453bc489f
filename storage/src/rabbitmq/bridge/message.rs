//! AMQP messages as plain values, and their conversion from and to the client library's types.

use std::collections::BTreeMap;

use hub_core::time::Timestamp;
use lapin::BasicProperties;
use lapin::types::{AMQPValue, FieldTable, ShortString};
use percent_encoding::{NON_ALPHANUMERIC, percent_encode};
use serde::Deserialize;
use serde_json::Value;

/// The `reply_to` of a request whose reply goes to the channel that has published it.
pub const DIRECT_REPLY_TO: &str = "amq.rabbitmq.reply-to";

/// A header of a stream's messages, and an argument of its consumers.
pub(super) const STREAM_OFFSET: &str = "x-stream-offset";

const PERSISTENT: u8 = 2;
/// All properties must fit into one frame, which a stack trace in a header may have filled.
const MAX_ERROR_HEADER_BYTES: usize = 32 << 10;
/// RabbitMQ reads these as further routing keys, and closes the channel if they are text.
const ROUTING_HEADERS: [&str; 2] = ["CC", "BCC"];
/// What RabbitMQ records about a message's way. It can change from one delivery to the next.
const HISTORY_HEADERS: [&str; 4] = ["x-death", "x-delivery-count", "x-acquired-count", STREAM_OFFSET];
/// The first routing key of a message in an error queue.
const ROUTING_KEY_HEADER: &str = "hub-routing-key";

/// Whether a header is the broker's, and says nothing about the message itself.
pub fn is_broker_header(name: &str) -> bool {
    ROUTING_HEADERS.contains(&name) || HISTORY_HEADERS.contains(&name)
}

/// A text that AMQP limits to 255 bytes, such as the name of a queue.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub struct ShortText(pub(super) ShortString);

/// A text exceeds that limit.
#[derive(Debug, thiserror::Error)]
#[error("AMQP allows at most 255 bytes in a {0}")]
pub struct TooLong(&'static str);

impl ShortText {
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
    pub routing_key: &'a str,
    /// The routing key that it had before it passed a retry queue or an error queue. It is only read.
    pub first_routing_key: Option<&'a str>,
    /// The property `message_id`.
    pub id: Option<&'a str>,
    /// The property `type`.
    pub message_type: Option<&'a str>,
    /// The property `correlation_id`.
    pub correlation_id: Option<&'a str>,
    /// The property `reply_to`.
    pub reply_to: Option<&'a str>,
    /// The property `content_type`.
    pub content_type: Option<&'a str>,
    /// The property `content_encoding`. It is only read.
    pub content_encoding: Option<&'a str>,
    /// The property `expiration`, in milliseconds.
    pub expiration: Option<&'a str>,
    /// The property `app_id`. It is only read.
    pub app_id: Option<&'a str>,
    /// The headers whose values are text.
    pub headers: BTreeMap<&'a str, &'a str>,
    /// The others as JSON, in which bytes that are not UTF-8 are a percent-encoded string.
    pub other_headers: BTreeMap<&'a str, Value>,
    /// When it has arrived from its queue. It is only read.
    pub received_at: Option<Timestamp>,
    pub body: &'a [u8],
}

/// A message from a queue. The broker delivers it again unless it is acked.
#[derive(Debug)]
pub struct Delivery(pub(super) lapin::message::Delivery, pub(super) Option<Timestamp>);

impl Delivery {
    /// Whether an earlier consumer has had it.
    pub const fn is_redelivered(&self) -> bool {
        self.0.redelivered
    }

    /// Whether it has the header that a stream gives its messages. A shovel keeps that header.
    pub fn has_stream_offset(&self) -> bool {
        self.header(STREAM_OFFSET).is_some()
    }

    /// The size of its body.
    pub const fn size(&self) -> usize {
        self.0.data.len()
    }

    /// What it says.
    pub fn message(&self) -> AmqpMessage<'_> {
        let properties = &self.0.properties;
        let headers = || properties.headers().iter().flatten();

        AmqpMessage {
            routing_key: self.0.routing_key.as_str(),
            first_routing_key: self.first_routing_key(),
            id: non_empty(properties.message_id().as_ref()),
            message_type: non_empty(properties.kind().as_ref()),
            correlation_id: non_empty(properties.correlation_id().as_ref()),
            reply_to: non_empty(properties.reply_to().as_ref()),
            content_type: non_empty(properties.content_type().as_ref()),
            content_encoding: non_empty(properties.content_encoding().as_ref()),
            expiration: non_empty(properties.expiration().as_ref()),
            app_id: non_empty(properties.app_id().as_ref()),
            headers: headers().filter_map(|(name, value)| Some((name.as_str(), as_text(value)?))).collect(),
            other_headers: headers()
                .filter(|(_, value)| as_text(value).is_none())
                .map(|(name, value)| (name.as_str(), as_json(value)))
                .collect(),
            received_at: self.1,
            body: &self.0.data,
        }
    }

    fn header(&self, name: &str) -> Option<&AMQPValue> {
        self.0.properties.headers().as_ref()?.inner().get(name)
    }

    /// `x-death` has an entry for each queue that has dead-lettered the message, the oldest last.
    fn first_routing_key(&self) -> Option<&str> {
        let Some(deaths) = self.header("x-death") else { return as_text(self.header(ROUTING_KEY_HEADER)?) };

        let oldest = deaths.as_array()?.as_slice().last()?.as_field_table()?;
        as_text(oldest.inner().get("routing-keys")?.as_array()?.as_slice().first()?)
    }

    /// A copy for an error queue, with the reason in the header `hub-error`. It has no `expiration`, which
    /// would delete it there, and no `user_id`, which the broker takes only from that user.
    pub fn to_error(&self, queue: &ShortText, reason: &str) -> Publication {
        let old = &self.0.properties;
        let mut headers = old.headers().as_ref().map(|headers| headers.inner().clone()).unwrap_or_default();
        headers.retain(|name, _| !ROUTING_HEADERS.contains(&name.as_str()));
        headers.insert("hub-error".into(), AMQPValue::LongString(reason.into()));
        let routing_key = self.first_routing_key().unwrap_or_else(|| self.0.routing_key.as_str());
        headers.insert(ROUTING_KEY_HEADER.into(), AMQPValue::LongString(routing_key.into()));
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
            is_mandatory: true,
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
    /// Whether the broker returns it if no queue takes it.
    pub(super) is_mandatory: bool,
}

impl Publication {
    /// The message's `other_headers` replace its text headers of the same names.
    pub fn new(exchange: &ShortText, message: &AmqpMessage<'_>) -> Result<Self, TooLong> {
        let mut headers = FieldTable::default();
        for (name, value) in message.headers.iter().filter(|(name, _)| !ROUTING_HEADERS.contains(name)) {
            headers.insert(short(name, "header's name")?, AMQPValue::LongString((*value).into()));
        }
        for (name, value) in message.other_headers.iter().filter(|(name, _)| !ROUTING_HEADERS.contains(name))
        {
            headers.insert(short(name, "header's name")?, header_value(value)?);
        }

        let mut properties = BasicProperties::default().with_delivery_mode(PERSISTENT).with_headers(headers);
        let texts: [(fn(_, _) -> _, _, _); 6] = [
            (BasicProperties::with_message_id, message.id, "message id"),
            (BasicProperties::with_type, message.message_type, "type"),
            (BasicProperties::with_correlation_id, message.correlation_id, "correlation id"),
            (BasicProperties::with_reply_to, message.reply_to, "reply_to"),
            (BasicProperties::with_content_type, message.content_type, "content type"),
            (BasicProperties::with_expiration, message.expiration, "expiration"),
        ];
        for (set, text, what) in texts {
            properties = with(properties, set, text.map(|text| short(text, what)).transpose()?);
        }

        Ok(Self {
            exchange: exchange.0.clone(),
            routing_key: short(message.routing_key, "routing key")?,
            properties,
            body: message.body.to_vec(),
            is_mandatory: true,
        })
    }

    /// A reply, whose routing key is the request's `reply_to`. It is not mandatory: its caller may be gone,
    /// and RabbitMQ returns a direct reply even if it has delivered it.
    pub fn reply(message: &AmqpMessage<'_>) -> Result<Self, TooLong> {
        let default_exchange = ShortText(ShortString::default());
        Ok(Self { is_mandatory: false, ..Self::new(&default_exchange, message)? })
    }
}

fn header_value(json: &Value) -> Result<AMQPValue, TooLong> {
    Ok(match json {
        Value::Null => AMQPValue::Void,
        Value::Bool(flag) => AMQPValue::Boolean(*flag),
        Value::Number(number) => match number.as_i64() {
            Some(whole) => AMQPValue::LongLongInt(whole),
            None => AMQPValue::Double(number.as_f64().unwrap_or_default()),
        },
        Value::String(text) => AMQPValue::LongString(text.as_str().into()),
        Value::Array(items) => {
            AMQPValue::FieldArray(items.iter().map(header_value).collect::<Result<Vec<_>, _>>()?.into())
        }
        Value::Object(fields) => {
            let mut table = FieldTable::default();
            for (name, value) in fields {
                table.insert(short(name, "header's name")?, header_value(value)?);
            }
            AMQPValue::FieldTable(table)
        }
    })
}

fn non_empty(property: Option<&ShortString>) -> Option<&str> {
    property.map(ShortString::as_str).filter(|text| !text.is_empty())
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

fn as_json(value: &AMQPValue) -> Value {
    let text = |bytes: &[u8]| match str::from_utf8(bytes) {
        Ok(text) => Value::from(text),
        Err(_) => percent_encode(bytes, NON_ALPHANUMERIC).to_string().into(),
    };

    match value {
        AMQPValue::Void => Value::Null,
        AMQPValue::Boolean(flag) => (*flag).into(),
        AMQPValue::ShortShortInt(number) => (*number).into(),
        AMQPValue::ShortShortUInt(number) => (*number).into(),
        AMQPValue::ShortInt(number) => (*number).into(),
        AMQPValue::ShortUInt(number) => (*number).into(),
        AMQPValue::LongInt(number) => (*number).into(),
        AMQPValue::LongUInt(number) => (*number).into(),
        AMQPValue::LongLongInt(number) => (*number).into(),
        AMQPValue::Timestamp(seconds) => (*seconds).into(),
        AMQPValue::Float(number) => (*number).into(),
        AMQPValue::Double(number) => (*number).into(),
        AMQPValue::DecimalValue(decimal) => {
            (f64::from(decimal.value.cast_signed()) / 10_f64.powi(decimal.scale.into())).into()
        }
        AMQPValue::ShortString(short) => short.as_str().into(),
        AMQPValue::LongString(long) => text(long.as_bytes()),
        AMQPValue::ByteArray(bytes) => text(bytes.as_slice()),
        AMQPValue::FieldArray(items) => items.as_slice().iter().map(as_json).collect(),
        AMQPValue::FieldTable(table) => {
            table.inner().iter().map(|(name, value)| (name.as_str(), as_json(value))).collect()
        }
    }
}
