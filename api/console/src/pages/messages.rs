//! Find messages, and see what became of one.

use axum::http::StatusCode;
use futures::try_join;
use hub_types::command;
use hub_types::message::{AttemptView, MessageView};
use jiff::{SignedDuration, Timestamp};
use minijinja::context;
use minijinja::value::Serde;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value as Json;

use super::{Translated, list as listed};
use crate::advice::advise;
use crate::api::Problem;
use crate::correction::correction;
use crate::page::Page;
use crate::query::Params;
use crate::request::PageRequest;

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

/// The list.
pub(crate) async fn list(request: PageRequest) -> Result<Page, Problem> {
    let since = [since(request.query())?];
    let (page, _) =
        listed(&request, ("messages.html", "Messages"), "/api/v1/messages", &FILTER, &since).await?;
    let [status, target, sender, tenant, message_type, correlation_id, key, history] =
        FILTER.map(|name| request.query().text(name));
    let age = request.query().text("since");
    let mut command =
        command::messages_list(status, target, sender, tenant, message_type, correlation_id, key, age);
    if history == "true" {
        command.push_str(" --history");
    }
    Ok(Page { command, ..page })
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

/// One message.
pub(crate) async fn detail(request: PageRequest) -> Result<Page, Problem> {
    let id = request.last_segment();
    let api_path = format!("/api/v1/messages/{}", path_segment(&id));
    let response = request.get_response(&api_path).await?;
    let message: MessageView<'_> = response.parse()?;
    let correction = correction(&message).map_err(|error| Problem::unreadable(&error))?;

    let target = &message.target_service;
    let service = format!("/api/v1/services/{}", path_segment(target));
    let audit = format!("/api/v1/audit?target={}", path_segment(&id));
    let breaker = format!("/api/v1/circuit-breakers/{}", path_segment(target));
    let breaker = async {
        // Only for these does the page offer to change the breaker.
        match message.waiting_for.as_ref().map(|wait| &*wait.reason) {
            Some("circuit_breaker" | "retry_after" | "retry" | "hub_fault") => {
                request.get_optional(&breaker).await
            }
            _ => Ok(Json::Null),
        }
    };
    let (service, audit, breaker) =
        try_join!(request.get_optional(&service), request.get_optional(&audit), breaker)?;
    Ok(Page {
        template: "message.html",
        title: format!("Message {id}"),
        data: context! {
            message => Serde(&response.body),
            attempt_runs => Serde(attempt_runs(message.attempts.as_deref().unwrap_or_default())),
            advice => Serde(advise(&message)),
            correction => Serde(correction),
            audit => Serde(&audit["items"]),
            service => Serde(service),
            breaker => Serde(breaker),
        },
        command: command::messages_get(message.id),
        api_path,
    })
}

/// The attempts, with those together that follow each other and ended alike.
fn attempt_runs(attempts: &[AttemptView]) -> Vec<&[AttemptView]> {
    let is_alike = |one: &AttemptView, next: &AttemptView| {
        (&one.outcome, one.http_status, &one.error_class, &one.response)
            == (&next.outcome, next.http_status, &next.error_class, &next.response)
    };
    attempts.chunk_by(is_alike).collect()
}

/// Text as one part of a path.
pub(crate) fn path_segment(text: &str) -> String {
    const OTHERS: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');
    utf8_percent_encode(text, OTHERS).to_string()
}
