//! The console: pages for people under `/ui`. It is a client of the HTTP API like any other. Each page shows what the API answers
//! to the person's own token, so nobody sees or changes more here than there.

mod act;
mod advice;
mod api;
mod ask;
mod assets;
mod bulk;
mod cookies;
mod correction;
mod download;
mod filters;
mod page;
mod pages;
mod pretty;
mod query;
mod random;
mod rights;
mod shared;
mod shell;
mod sign_in;
mod templates;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use axum::Router;
use axum::response::Redirect;
use axum::routing::{get, post};

use crate::page::show;
use crate::shared::Console;
pub use crate::shared::{HOME, Settings};

/// All pages. `api` answers their calls.
pub fn pages(api: Router, settings: Settings) -> Router {
    let console = Arc::new(Console { api, templates: templates::load(), settings });
    Router::new()
        .route("/ui", get(show(pages::overview::page)))
        .route("/ui/", get(|| async { Redirect::permanent(HOME) }))
        .route("/ui/find", get(pages::find::find))
        .route("/ui/messages", get(show(pages::messages::list)))
        .route("/ui/messages.csv", get(download::messages))
        .route("/ui/messages/{id}", get(show(pages::messages::one)))
        .route("/ui/dead-letters", get(show(pages::dead_letters::page)))
        .route("/ui/dead-letters.csv", get(download::dead_letters))
        .route("/ui/services", get(show(pages::services::list)))
        .route("/ui/services/{name}", get(show(pages::services::one)))
        .route("/ui/breakers", get(show(pages::breakers::page)))
        .route("/ui/transactions", get(show(pages::transactions::list)))
        .route("/ui/transactions/{id}", get(show(pages::transactions::one)))
        .route("/ui/cluster", get(show(pages::cluster::page)))
        .route("/ui/audit", get(show(pages::audit::page)))
        .route("/ui/audit.csv", get(download::audit))
        // People whose session had ended when they sent a form come back here after they sign in.
        .route("/ui/act", get(|| async { Redirect::to(HOME) }).post(act::act))
        .route("/ui/sign-in", get(sign_in::form).post(sign_in::sign_in))
        .route("/ui/sign-out", post(sign_in::sign_out))
        .route("/ui/assets/{name}", get(assets::serve))
        .route("/ui/{*rest}", get(page::nothing))
        .with_state(console)
}
