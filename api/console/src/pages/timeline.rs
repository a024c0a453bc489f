//! Everything with one correlation id, in the order in which it happened, and the sagas that have it as
//! their key.

use hub_types::command;
use jiff::Timestamp;
use minijinja::context;
use minijinja::value::Serde;

use super::{is_live, sagas};
use crate::api::Problem;
use crate::page::Page;
use crate::request::PageRequest;

/// The timeline, or only its form if no id is given.
pub(crate) async fn page(request: PageRequest) -> Result<Page, Problem> {
    request.require_filters(&["correlation_id"])?;
    let Some(correlation_id) = request.query().get("correlation_id") else {
        return Ok(Page::plain("timeline.html", "Timeline", context! {}));
    };

    let api_path = format!("/api/v1/timeline?{}", request.query().select(&["correlation_id"], &[]));
    let began = Timestamp::now();
    let timeline = request.get(&api_path).await?;

    let entries = timeline["items"].as_array().map_or(&[][..], Vec::as_slice);
    let mut keyed_sagas = sagas::with_key(&request, correlation_id).await?;
    keyed_sagas.retain(|saga| entries.iter().all(|entry| entry["saga"]["id"] != saga["id"]));

    Ok(Page {
        template: "timeline.html",
        title: format!("Timeline of {correlation_id}"),
        data: context! {
            correlation_id,
            timeline => Serde(timeline),
            keyed_sagas => Serde(keyed_sagas),
            live => is_live(began),
        },
        command: command::render("timeline {}", &[correlation_id.to_owned()]),
        api_path,
    })
}
