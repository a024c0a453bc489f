//! The search field at the top: an id, a correlation id, or a service.

use std::sync::Arc;

use axum::extract::State;
use axum::http::request::Parts;
use axum::response::{IntoResponse, Redirect, Response};

use super::messages::path_part;
use crate::ask::Ask;
use crate::page::refused;
use crate::shared::{Console, HOME};

/// Redirects to whatever has the typed id or name.
pub(crate) async fn find(State(console): State<Arc<Console>>, parts: Parts) -> Response {
    let ask = Ask::new(&console, &parts);
    let Some(text) = ask.query().get("q") else {
        return Redirect::to(&format!("{HOME}/messages")).into_response();
    };
    let part = path_part(text);
    let is_id = text.len() >= 32 && text.chars().all(|char| char.is_ascii_hexdigit() || char == '-');
    let kinds = if is_id { &["messages", "transactions", "services"][..] } else { &["services"] };
    for kind in kinds {
        match ask.find(&format!("/api/v1/{kind}/{part}")).await {
            Ok(found) if !found.is_null() => {
                return Redirect::to(&format!("{HOME}/{kind}/{part}")).into_response();
            }
            Ok(_) => {}
            // The text cannot be an id of this kind.
            Err(problem) if problem.status == 400 => {}
            Err(problem) => return refused(&ask, &problem).await,
        }
    }
    Redirect::to(&format!("{HOME}/messages?correlation_id={part}")).into_response()
}
