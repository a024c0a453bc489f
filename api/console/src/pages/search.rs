//! The search field at the top: an id, a correlation id, the key of a saga, a service, or a schedule.

use std::sync::Arc;

use axum::extract::State;
use axum::http::request::Parts;
use axum::response::{IntoResponse, Redirect, Response};
use hub_types::timeline::TimelineView;
use serde::de::IgnoredAny;

use super::problem::problem_page;
use super::sagas;
use crate::api::Problem;
use crate::link::path_segment;
use crate::request::PageRequest;
use crate::state::{Console, HOME};

/// Redirects to whatever has the typed id or name.
pub(crate) async fn search(State(console): State<Arc<Console>>, parts: Parts) -> Response {
    let request = PageRequest::new(&console, &parts);
    let Some(text) = request.query().get("q") else {
        return Redirect::to(&format!("{HOME}/messages")).into_response();
    };
    let part = path_segment(text);
    let is_id = text.len() >= 32 && text.chars().all(|char| char.is_ascii_hexdigit() || char == '-');
    let kinds = if is_id {
        &["messages", "transactions", "sagas", "services"][..]
    } else {
        &["services", "schedules"]
    };
    for kind in kinds {
        match request.get_optional::<IgnoredAny>(&format!("/api/v1/{kind}/{part}")).await {
            Ok(Some(_)) => {
                return Redirect::to(&format!("{HOME}/{kind}/{part}")).into_response();
            }
            Ok(None) => {}
            // The text cannot be an id of this kind.
            Err(problem) if problem.status == 400 => {}
            Err(problem) => return problem_page(&request, &problem).await,
        }
    }
    match page_of_key(&request, text).await {
        Ok(path) => Redirect::to(&format!("{HOME}{path}")).into_response(),
        Err(problem) => problem_page(&request, &problem).await,
    }
}

/// The page for a saga's key or a correlation id. An order number is often both, and the timeline shows both.
async fn page_of_key(request: &PageRequest, text: &str) -> Result<String, Problem> {
    let part = path_segment(text);
    let timeline = format!("/timeline?correlation_id={part}");

    let sagas = sagas::with_key(request, text).await?;
    let entries: Option<TimelineView<'_>> =
        request.get_if(!sagas.is_empty(), &format!("/api/v1{timeline}")).await?;
    if sagas.is_empty() || entries.is_some_and(|entries| !entries.items.is_empty()) {
        return Ok(timeline);
    }

    Ok(match &sagas[..] {
        [saga] => format!("/sagas/{}", saga.id),
        _ => format!("/sagas?key={part}"),
    })
}
