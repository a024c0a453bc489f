//! Recognises the messages that come back to where they began.
//!
//! Services often copy the headers or the metadata of a message into the events that it causes. So each mark
//! is a hash that holds for one message only.

use aws_lc_rs::digest::{Context, SHA256};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use hub_storage::rabbitmq::bridge::AmqpMessage;
use serde_json::value::RawValue;

/// The topics and services that a message has passed, separated by commas. In the hub, it is an entry of the
/// metadata.
pub(super) const VIA: &str = "hub-via";
/// The header of a message that the bridge has published to a shared exchange.
pub(super) const ECHO: &str = "hub-echo";
/// The entry of the metadata of a message that came from a shared exchange.
pub(super) const ORIGIN: &str = "hub-origin";

/// Who has published a message, as far as its headers tell.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Publisher {
    Bridge,
    /// A program that has copied the headers of another message.
    Copier,
    Unknown,
}

pub(super) fn publisher(message: &AmqpMessage<'_>) -> Publisher {
    match message.headers.get(ECHO) {
        Some(mark) if *mark == echo_mark(message.id.unwrap_or_default(), message.body) => Publisher::Bridge,
        Some(_) => Publisher::Copier,
        None => Publisher::Unknown,
    }
}

pub(super) fn has_passed(message: &AmqpMessage<'_>, target: &str) -> bool {
    message.headers.get(VIA).is_some_and(|via| via.split(',').any(|name| name == target))
}

pub(super) fn echo_mark(id: &str, body: &[u8]) -> String {
    mark(&[id.as_bytes(), body])
}

pub(super) fn origin_mark(exchange: &str, message_type: &str, content: &RawValue) -> String {
    mark(&[exchange.as_bytes(), message_type.as_bytes(), content.get().as_bytes()])
}

fn mark(parts: &[&[u8]]) -> String {
    let mut context = Context::new(&SHA256);
    for part in parts {
        context.update(&(part.len() as u64).to_be_bytes());
        context.update(part);
    }
    URL_SAFE_NO_PAD.encode(context.finish())
}
