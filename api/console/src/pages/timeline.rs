//! Everything with one correlation id, in the order in which it happened.

use hub_types::command;
use jiff::Timestamp;
use minijinja::{Value, context};

use super::is_live;
use crate::api::Problem;
use crate::page::Page;
use crate::request::PageRequest;

/// The timeline, or only its form if no id is given.
pub(crate) async fn page(request: PageRequest) -> Result<Page, Problem> {
    let Some(correlation_id) = request.query().get("correlation_id") else {
        return Ok(Page::plain("timeline.html", "Timeline", context! {}));
    };

    let api_path = format!("/api/v1/timeline?{}", request.query().select(&["correlation_id"], &[]));
    let began = Timestamp::now();
    let timeline = request.get(&api_path).await?;

    Ok(Page {
        template: "timeline.html",
        title: format!("Timeline of {correlation_id}"),
        data: context! { correlation_id, timeline => Value::from_serialize(timeline), live => is_live(began) },
        command: command::render("timeline {}", &[correlation_id.to_owned()]),
        api_path,
    })
}
