//! Tables of messages.

use askama::Template;
use askama::filters::HtmlSafe;
use hub_types::message::{MessageStatus, MessageView};
use hub_types::raw_json::compact;

use crate::viewer::Viewer;
use crate::{html, link, text, time};

const MAX_CONTENT_CHARS: usize = 80;

#[derive(Template)]
#[template(path = "parts/messages.html")]
pub(crate) struct MessageTable<'a> {
    me: &'a Viewer,
    items: &'a [MessageView<'a>],
}

impl HtmlSafe for MessageTable<'_> {}

pub(crate) const fn table<'a>(me: &'a Viewer, items: &'a [MessageView<'a>]) -> MessageTable<'a> {
    MessageTable { me, items }
}

/// The attempts that count against the retries of a message. Each retry follows a failed attempt.
fn attempts(message: &MessageView<'_>) -> u32 {
    let has_last_attempt = matches!(message.status, MessageStatus::Delivering | MessageStatus::Delivered)
        || matches!(message.reason.as_deref(), Some("rejected" | "exhausted" | "gone"))
        || (message.status == MessageStatus::Discarded && message.error_message.is_some());
    message.retry_count + u32::from(has_last_attempt)
}

/// The cell that names a message.
#[derive(Template)]
#[template(path = "parts/message_cell.html")]
pub(crate) struct MessageCell<'a> {
    message: &'a MessageView<'a>,
}

impl HtmlSafe for MessageCell<'_> {}

impl MessageCell<'_> {
    fn content(&self) -> String {
        text::shorten(&compact(self.message.content.get()), MAX_CONTENT_CHARS)
    }
}

pub(crate) const fn cell<'a>(message: &'a MessageView<'a>) -> MessageCell<'a> {
    MessageCell { message }
}
