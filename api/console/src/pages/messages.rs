//! Find messages, and see what became of one.

use futures::try_join;
use hub_types::message::MessageView;
use jiff::{SignedDuration, Timestamp};
use minijinja::{Value, context};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value as Json;
use serde_json::value::RawValue;

use super::list as listed;
use crate::advice::advise;
use crate::api::Problem;
use crate::correction::correction;
use crate::page::Page;
use crate::pretty::pretty;
use crate::query::Params;
use crate::request::PageRequest;
use crate::shell::quoted;

/// The parameters of the API that the page offers, with the flags of the command line.
pub(crate) const FILTER: [(&str, &str); 6] = [
    ("status", "--status"),
    ("target_service", "--target"),
    ("sender_service", "--sender"),
    ("message_type", "--type"),
    ("correlation_id", "--correlation-id"),
    ("ordering_key", "--ordering-key"),
];

/// The list.
pub(crate) async fn list(request: PageRequest) -> Result<Page, Problem> {
    let names = FILTER.map(|(name, _)| name);
    let since = since(request.query());
    let extra: Vec<(&str, &str)> = since.iter().map(|since| ("created_after", since.as_str())).collect();
    let (page, _) =
        listed(&request, ("messages.html", "Messages"), "/api/v1/messages", &names, &extra).await?;
    let flags = FILTER
        .iter()
        .filter_map(|(name, flag)| Some(format!(" {flag} {}", quoted(request.query().get(name)?))));
    let age = request
        .query()
        .get("since")
        .filter(|_| since.is_some())
        .map(|age| format!(" --since {}", quoted(age)));
    let command = format!("message-hub messages list{}", flags.chain(age).collect::<String>());
    Ok(Page { command, ..page })
}

/// The time that `since=1h` means.
pub(crate) fn since(query: &Params) -> Option<String> {
    let hours = match query.get("since")? {
        "1h" => 1,
        "1d" => 24,
        "7d" => 7 * 24,
        _ => return None,
    };
    Some(
        Timestamp::now()
            .checked_sub(SignedDuration::from_hours(hours))
            .ok()?
            .strftime("%Y-%m-%dT%H:%M:00Z")
            .to_string(),
    )
}

/// One message.
pub(crate) async fn detail(request: PageRequest) -> Result<Page, Problem> {
    let id = request.last_segment();
    let api_path = format!("/api/v1/messages/{}", path_segment(&id));
    let response = request.get_response(&api_path).await?;
    let message: MessageView<'_> = response.parse()?;
    let correction = correction(&message).map_err(|error| Problem::unreadable(&error))?;
    let text = |json: &RawValue| Some(pretty(json.get())).filter(|text| text != "{}" && text != "null");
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
            message => Value::from_serialize(&response.body),
            content => text(&message.content),
            metadata => message.metadata.as_deref().and_then(text),
            advice => advise(&message),
            correction,
            audit => Value::from_serialize(&audit["items"]),
            service => Value::from_serialize(service),
            breaker => Value::from_serialize(breaker),
        },
        command: format!("message-hub messages get {}", quoted(&id)),
        api_path,
    })
}

/// Text as one part of a path.
pub(crate) fn path_segment(text: &str) -> String {
    const OTHERS: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');
    utf8_percent_encode(text, OTHERS).to_string()
}
