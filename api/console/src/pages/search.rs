//! The search field at the top: an id, a correlation id, the key of a saga, a service, or a schedule.

use std::sync::Arc;

use axum::extract::State;
use axum::http::request::Parts;
use axum::response::{IntoResponse, Redirect, Response};

use super::messages::path_segment;
use super::sagas;
use crate::api::Problem;
use crate::page::problem_page;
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
        match request.get_optional(&format!("/api/v1/{kind}/{part}")).await {
            Ok(found) if !found.is_null() => {
                return Redirect::to(&format!("{HOME}/{kind}/{part}")).into_response();
            }
            Ok(_) => {}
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
    if sagas.is_empty() || !request.get_optional(&format!("/api/v1{timeline}")).await?["items"][0].is_null() {
        return Ok(timeline);
    }

    Ok(match &sagas[..] {
        [saga] => format!("/sagas/{}", path_segment(saga["id"].as_str().unwrap_or_default())),
        _ => format!("/sagas?key={part}"),
    })
}
