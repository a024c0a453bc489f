//! Addresses, and links that are only text for a person who may not follow them.

use std::fmt::Display;

use askama::Template;
use askama::filters::HtmlSafe;
use hub_types::id::MessageId;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use crate::viewer::Viewer;

/// Text as one part of a path.
pub(crate) fn path_segment(text: &str) -> String {
    const OTHERS: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');
    utf8_percent_encode(text, OTHERS).to_string()
}

/// Text as a value in a query.
pub(crate) fn query_value(text: impl Display) -> String {
    const OTHERS: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'/');
    utf8_percent_encode(&text.to_string(), OTHERS).to_string()
}

/// The list of the open messages with an ordering key.
pub(crate) fn messages_of_key(target: &str, key: &str) -> String {
    format!("/ui/messages?target_service={}&ordering_key={}", query_value(target), query_value(key))
}

#[derive(Template)]
#[template(
    ext = "html",
    source = r#"{% import "parts/macros.html" as parts -%}
        {% call parts::link_to(path) %}{{ name }}{% endcall %}"#
)]
pub(crate) struct ServiceLink<'a> {
    me: &'a Viewer,
    path: String,
    name: String,
}

impl HtmlSafe for ServiceLink<'_> {}

pub(crate) fn service(me: &Viewer, name: impl Display) -> ServiceLink<'_> {
    let name = name.to_string();
    ServiceLink { me, path: format!("/services/{}", path_segment(&name)), name }
}

#[derive(Template)]
#[template(
    ext = "html",
    source = r#"{% if opens %}<a href="/ui/messages/{{ id }}">{{ text }}</a>{% else %}{{ text }}{% endif %}"#
)]
pub(crate) struct MessageLink {
    id: MessageId,
    opens: bool,
    text: String,
}

impl HtmlSafe for MessageLink {}

/// A link to a message from `sender` to `target`.
pub(crate) fn message(me: &Viewer, id: &MessageId, sender: &str, target: &str, text: &str) -> MessageLink {
    MessageLink { id: *id, opens: me.sees_message(sender, target), text: text.to_owned() }
}
