//! Finds messages.

use askama::Template;
use axum::http::StatusCode;
use hub_types::command;
use hub_types::message::MessagePage;
use jiff::{SignedDuration, Timestamp};

use crate::api::Problem;
use crate::list::{List, Translated};
use crate::page::Page;
use crate::parts::messages;
use crate::query::Params;
use crate::request::PageRequest;
use crate::viewer::Viewer;
use crate::{html, link};

/// The parameters of the API that the page offers.
pub(crate) const FILTER: [&str; 8] = [
    "status",
    "target_service",
    "sender_service",
    "tenant",
    "message_type",
    "correlation_id",
    "ordering_key",
    "history",
];

const STATUSES: [&str; 9] = [
    "pending",
    "delivering",
    "retrying",
    "delivered",
    "dead_letter",
    "held",
    "cancelled",
    "expired",
    "discarded",
];

const AGES: [(&str, &str); 3] =
    [("1h", "in the last hour"), ("1d", "in the last day"), ("7d", "in the last week")];

#[derive(Template)]
#[template(path = "messages.html")]
struct MessageList<'a> {
    me: &'a Viewer,
    list: &'a List,
    found: MessagePage<'a>,
}

pub(crate) async fn list(request: PageRequest, me: Viewer) -> Result<Page, Problem> {
    let (list, found) = List::read(&request, "/api/v1/messages", &FILTER, &[since(request.query())?]).await?;

    let [status, target, sender, tenant, message_type, correlation_id, key, history] =
        FILTER.map(|name| list.asked(name));
    let age = list.asked("since");
    let mut command =
        command::messages_list(status, target, sender, tenant, message_type, correlation_id, key, age);
    if history == "true" {
        command.push_str(" --history");
    }
    Ok(Page::new("Messages", &MessageList { me: &me, list: &list, found })
        .api_path(&list.api_path)
        .command(command))
}

/// The time that `since=1h` means.
pub(crate) fn since(query: &Params) -> Result<Translated, Problem> {
    let hours = match query.get("since") {
        None => None,
        Some("1h") => Some(1),
        Some("1d") => Some(24),
        Some("7d") => Some(7 * 24),
        Some(_) => {
            let detail = "`since` must be 1h, 1d or 7d";
            return Err(Problem::new(StatusCode::BAD_REQUEST, "This filter cannot be used", detail));
        }
    };

    let time = hours.and_then(|hours| Timestamp::now().checked_sub(SignedDuration::from_hours(hours)).ok());
    let value = time.map(|time| time.strftime("%Y-%m-%dT%H:%M:00Z").to_string());
    Ok(Translated { name: "since", api_name: "created_after", value })
}
