//! The messages that wait for a service: how many, whose, and behind which ordering keys.

use askama::Template;
use askama::filters::HtmlSafe;
use axum::http::Method;
use hub_types::command;
use hub_types::service::{BacklogView, BlockedKeyView, WaitingFlow};
use serde_json::json;

use super::ServicePage;
use crate::button::Button;
use crate::viewer::Viewer;
use crate::{html, link, text, time};

const MAX_KEYS: usize = 10;
/// How many messages a second the job for a flow cancels.
const CANCEL_RATE: u32 = 1_000;

#[derive(Template)]
#[template(path = "service/backlog.html")]
pub(super) struct Backlog<'a> {
    page: &'a ServicePage,
    me: &'a Viewer,
    name: &'a str,
    /// `None` if the person may not see them.
    depth: Option<u64>,
    in_flight: Option<u64>,
    dead_letters: Option<u64>,
    delivered: Option<u64>,
}

impl HtmlSafe for Backlog<'_> {}

impl<'a> Backlog<'a> {
    pub(super) fn new(page: &'a ServicePage) -> Self {
        let count = |count: fn(&BacklogView) -> u64| page.backlog.as_ref().map(count);
        Self {
            page,
            me: &page.me,
            name: &page.name,
            depth: count(|backlog| backlog.depth),
            in_flight: count(|backlog| backlog.in_flight),
            dead_letters: count(|backlog| backlog.dead_letters),
            delivered: count(|backlog| backlog.delivered_total),
        }
    }

    /// The list of the service's messages. `filter` is added to its query.
    fn messages_page(&self, filter: &str) -> String {
        format!("/messages?target_service={}{filter}", self.name)
    }

    fn dead_letters_page(&self) -> String {
        format!("/dead-letters?service={}", self.name)
    }

    fn has_paused_tenant(&self) -> bool {
        self.page.flows.iter().flat_map(|flows| &flows.items).any(is_paused)
    }

    fn cancel_button(&self, flow: &WaitingFlow, tenant: &str) -> Button<'_> {
        let (name, sender) = (self.name, &flow.sender_service);
        let filter = json!({"service": name, "sender": sender, "tenant": tenant});
        Button::new(self.me, format!("flow-{sender}/{}", link::query_value(tenant)), "Cancel all")
            .allowed(self.me.may("messages:admin", name))
            .call(Method::POST, "/messages/jobs")
            .body(json!({"action": "cancel", "filter": filter, "rate_per_second": CANCEL_RATE}))
            .command(command::messages_cancel_flow(name, sender, tenant, CANCEL_RATE))
            .tone("danger")
            .confirm(format!(
                "{name} will not get the open messages of the tenant “{tenant}” from {sender}, including those \
                 that are scheduled for later."
            ))
            .then(self.page.here())
            .done("cancelling")
    }

    fn unblock_button(&self, key: &BlockedKeyView) -> Button<'_> {
        let head = key.head;
        let button = |label: &str| {
            Button::new(self.me, format!("key-{head}"), label)
                .allowed(self.me.may("messages:admin", self.name))
                .command(&key.action)
                .then(self.page.here())
        };

        match key.cause.as_str() {
            "dead_letter" => button("Replay").call(Method::POST, format!("/dead-letters/{head}/replay")),
            "retry" => button("Cancel the head")
                .call(Method::DELETE, format!("/messages/{head}"))
                .command(command::messages_cancel(head))
                .tone("danger")
                .confirm("The key goes on without this message."),
            cause => button("End the lease")
                .allowed(self.me.has_for("messages:receive messages:admin", self.name))
                .call(
                    Method::POST,
                    format!("/messages/{head}/{}", if cause == "lease" { "nack" } else { "ack" }),
                )
                .body(json!({"attempt": key.attempt}))
                .confirm("Do this only if its consumer has stopped.")
                .without_reason(),
        }
    }
}

fn is_paused(flow: &WaitingFlow) -> bool {
    flow.waiting_for.as_ref().is_some_and(|wait| wait.reason == "tenant_paused")
}

/// What a key waits for.
fn blocker(key: &BlockedKeyView) -> String {
    match key.cause.as_str() {
        "dead_letter" => "a dead letter".to_owned(),
        "retry" => "a retry".to_owned(),
        _ => format!("the lease of attempt {}", text::count(key.attempt)),
    }
}
