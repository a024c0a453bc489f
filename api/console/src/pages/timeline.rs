//! Everything with one correlation id, in the order in which it happened, and the sagas that have it as
//! their key.

use askama::Template;
use hub_types::command;
use hub_types::message::{MessageStatus, MessageView};
use hub_types::saga::SagaItem;
use hub_types::timeline::{TimelineEntry, TimelineView};

use super::{saga, sagas};
use crate::api::Problem;
use crate::list::is_live;
use crate::page::Page;
use crate::request::PageRequest;
use crate::viewer::Viewer;
use crate::{html, link, text, time};

#[derive(Template)]
#[template(path = "timeline_form.html")]
struct TimelineForm;

#[derive(Template)]
#[template(path = "timeline.html")]
struct TimelinePage<'a> {
    me: &'a Viewer,
    correlation_id: &'a str,
    timeline: TimelineView<'a>,
    /// Those that the timeline does not have, newest first.
    keyed_sagas: Vec<SagaItem>,
    is_live: bool,
}

/// The timeline, or only its form if no id is given.
pub(crate) async fn page(request: PageRequest, me: Viewer) -> Result<Page, Problem> {
    request.require_filters(&["correlation_id"])?;
    let Some(correlation_id) = request.query().get("correlation_id") else {
        return Ok(Page::new("Timeline", &TimelineForm));
    };

    let api_path = format!("/api/v1/timeline?{}", request.query().select(&["correlation_id"], &[]));
    let began = time::now();
    let timeline: TimelineView<'static> = request.get(&api_path).await?;

    let mut keyed_sagas = sagas::with_key(&request, correlation_id).await?;
    keyed_sagas
        .retain(|keyed| timeline.items.iter().flat_map(|entry| &entry.saga).all(|saga| saga.id != keyed.id));

    let content = TimelinePage { me: &me, correlation_id, timeline, keyed_sagas, is_live: is_live(began) };
    Ok(Page::new(format!("Timeline of {correlation_id}"), &content)
        .api_path(api_path)
        .command(command::render("timeline {}", &[correlation_id.to_owned()])))
}

fn status<'a>(entry: &'a TimelineEntry<'_>) -> &'a str {
    match entry {
        TimelineEntry { message: Some(message), .. } => message.status.as_str(),
        TimelineEntry { saga: Some(saga), .. } => &saga.status,
        TimelineEntry { transaction: Some(transaction), .. } => &transaction.status,
        _ => "",
    }
}

fn tone(status: &str) -> &'static str {
    match status {
        "delivered" | "completed" | "committed" => "good",
        "dead_letter" | "stuck" | "compensated" | "aborted" => "bad",
        "cancelled" | "expired" | "discarded" => "",
        _ => "next",
    }
}

/// What else is known about the message of an entry.
fn notes(entry: &TimelineEntry<'_>, message: &MessageView<'_>) -> Vec<String> {
    let is_delivered = message.status == MessageStatus::Delivered;
    let retries = message.retry_count;
    let notes = [
        message
            .saga
            .as_ref()
            .map(|saga| format!("{} of the step {}", text::sentence(saga.phase.into_str()), saga.step)),
        entry.transaction_id.map(|id| format!("In the transaction {}", text::short_id(id))),
        message
            .processed_at
            .filter(|_| is_delivered)
            .map(|end| format!("after {}", text::elapsed(&message.created_at, &end))),
        (retries > 0).then(|| format!("{retries} {}", text::plural(retries, "retry", "retries"))),
        text::filled(&message.error_message).filter(|_| !is_delivered).map(str::to_owned),
        text::filled(&message.target_reason).map(str::to_owned),
    ];
    notes.into_iter().flatten().collect()
}
