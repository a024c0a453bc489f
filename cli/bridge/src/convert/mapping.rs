//! Where a route finds the fields of a hub message in an AMQP message.

use std::fmt;

use hub_core::time::Timestamp;
use hub_storage::rabbitmq::bridge::AmqpMessage;
use serde::Deserialize;
use serde_json::Value;
use serde_json::value::{RawValue, to_raw_value};

use super::ConvertError;
use super::pointer::Pointer;

/// A field without a source has its usual one.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields, expecting = "fields such as `id: {header: id}`")]
pub(crate) struct Mapping {
    pub(super) id: Option<Source>,
    #[serde(rename = "type")]
    pub(super) message_type: Option<Source>,
    pub(crate) ordering_key: Option<Source>,
    pub(super) tenant: Option<Source>,
    pub(crate) deliver_at: Option<Source>,
    pub(super) expires_at: Option<Source>,
    pub(super) content: Option<Source>,
}

#[derive(Debug, Deserialize)]
#[serde(try_from = "SourceEntry")]
pub(crate) struct Source {
    location: Location,
    /// Whether a message may lack the value.
    is_optional: bool,
}

#[derive(Debug, PartialEq, Eq)]
enum Location {
    Property(Property),
    Header(String),
    Body(Pointer),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Property {
    MessageId,
    CorrelationId,
    Type,
    AppId,
    Expiration,
    RoutingKey,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "{property: NAME}, {header: NAME} or {pointer: /PATH}")]
struct SourceEntry {
    property: Option<Property>,
    header: Option<String>,
    pointer: Option<Pointer>,
    #[serde(default)]
    optional: bool,
}

impl TryFrom<SourceEntry> for Source {
    type Error = &'static str;

    fn try_from(entry: SourceEntry) -> Result<Self, &'static str> {
        let location = match (entry.property, entry.header, entry.pointer) {
            (None, Some(name), None) if name.is_empty() => {
                return Err("the name of a header cannot be empty");
            }
            (Some(property), None, None) => Location::Property(property),
            (None, Some(name), None) => Location::Header(name),
            (None, None, Some(pointer)) => Location::Body(pointer),
            _ => return Err("needs exactly one of `property`, `header` and `pointer`"),
        };
        Ok(Self { location, is_optional: entry.optional })
    }
}

impl Source {
    pub(crate) fn optional_header(name: &str) -> Self {
        Self { location: Location::Header(name.to_owned()), is_optional: true }
    }

    /// Whether the value is a time to live in milliseconds, rather than a time.
    pub(super) fn is_expiration(&self) -> bool {
        self.location == Location::Property(Property::Expiration)
    }
}

impl fmt::Display for Source {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let property = match &self.location {
            Location::Header(name) => return write!(formatter, "the header {name}"),
            Location::Body(pointer) => return write!(formatter, "{pointer} of the body"),
            Location::Property(Property::MessageId) => "message_id",
            Location::Property(Property::CorrelationId) => "correlation_id",
            Location::Property(Property::Type) => "type",
            Location::Property(Property::AppId) => "app_id",
            Location::Property(Property::Expiration) => "expiration",
            Location::Property(Property::RoutingKey) => "routing_key",
        };
        write!(formatter, "the property {property}")
    }
}

/// An AMQP message with its decoded body. A source that is not optional must have a value.
pub(super) struct Fields<'a> {
    pub(super) message: &'a AmqpMessage<'a>,
    pub(super) body: &'a RawValue,
}

impl Fields<'_> {
    /// Any JSON, including `null`.
    pub(super) fn json(&self, source: &Source) -> Result<Option<Box<RawValue>>, ConvertError> {
        let value = self.find(source)?;
        require(source, value)
    }

    /// Text, or a whole number as text. `null` and empty text count as missing.
    pub(super) fn label(&self, source: Option<&Source>) -> Result<Option<String>, ConvertError> {
        let Some(source) = source else { return Ok(None) };

        let label = match self.find(source)?.as_deref().map(RawValue::get) {
            None | Some("null" | "\"\"") => None,
            Some(number) if number.parse::<i128>().is_ok() => Some(number.to_owned()),
            Some(json) => {
                Some(serde_json::from_str(json).map_err(|_| ConvertError::NotLabel(source.to_string()))?)
            }
        };
        require(source, label)
    }

    /// A time without an offset is in UTC.
    pub(super) fn time(&self, source: Option<&Source>) -> Result<Option<Timestamp>, ConvertError> {
        let parsed = source.zip(self.label(source)?).map(|(source, text)| {
            text.parse()
                .or_else(|_| format!("{text}Z").parse())
                .map_err(|_| ConvertError::NotTime(source.to_string()))
        });
        parsed.transpose()
    }

    /// The value, if there is one, whether the source is optional or not.
    pub(super) fn find(&self, source: &Source) -> Result<Option<Box<RawValue>>, ConvertError> {
        let message = self.message;
        let text = match &source.location {
            Location::Body(pointer) => return Ok(pointer.find(self.body).map(ToOwned::to_owned)),
            Location::Header(name) => match message.other_headers.get(name.as_str()) {
                // These are bytes that are no text.
                Some(Value::String(_)) => return Err(ConvertError::NotLabel(source.to_string())),
                Some(value) => return Ok(Some(to_raw_value(value)?)),
                None => message.headers.get(name.as_str()).copied(),
            },
            Location::Property(Property::MessageId) => message.id,
            Location::Property(Property::CorrelationId) => message.correlation_id,
            Location::Property(Property::Type) => message.message_type,
            Location::Property(Property::AppId) => message.app_id,
            Location::Property(Property::Expiration) => message.expiration,
            Location::Property(Property::RoutingKey) => {
                message.first_routing_key.or(Some(message.routing_key))
            }
        };
        Ok(text.map(to_raw_value).transpose()?)
    }
}

fn require<T>(source: &Source, value: Option<T>) -> Result<Option<T>, ConvertError> {
    if value.is_none() && !source.is_optional {
        return Err(ConvertError::Missing(source.to_string()));
    }
    Ok(value)
}
