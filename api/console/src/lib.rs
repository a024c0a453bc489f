//! The console: pages for people under `/ui`. It is a client of the HTTP API like any other. Each page shows
//! what the API answers to the person's own token, so nobody sees or changes more here than there.

mod action;
mod advice;
mod api;
mod assets;
mod button;
mod chart;
mod commands;
mod cookies;
mod export;
mod html;
mod link;
mod list;
mod login;
mod map;
mod page;
mod pages;
mod parts;
mod query;
mod random;
mod rate;
mod request;
mod sign_in;
mod sso;
mod state;
#[cfg(test)]
mod tests;
mod text;
mod time;
mod viewer;

use std::sync::Arc;

use axum::Router;
use axum::response::Redirect;
use axum::routing::{get, post};

use crate::page::handler;
pub use crate::sso::{
    AuthorizationResponse, SSO_CALLBACK, SignInAttempt, SignInError, SignedIn, SingleSignOn,
};
use crate::state::Console;
pub use crate::state::{HOME, Settings};

/// All pages. `api` answers their calls.
pub fn pages(api: Router, settings: Settings) -> Router {
    let console = Arc::new(Console { api, settings });
    Router::new()
        .route("/ui", get(handler(pages::overview::page)))
        .route("/ui/", get(|| async { Redirect::permanent(HOME) }))
        .route("/ui/find", get(pages::search::search))
        .route("/ui/messages", get(handler(pages::messages::list)))
        .route("/ui/messages.csv", get(export::messages))
        .route("/ui/messages/{id}", get(handler(pages::message::page)))
        .route("/ui/timeline", get(handler(pages::timeline::page)))
        .route("/ui/dead-letters", get(handler(pages::dead_letters::page)))
        .route("/ui/dead-letters/preview", get(handler(pages::job_preview::page)))
        .route("/ui/dead-letters.csv", get(export::dead_letters))
        .route("/ui/services", get(handler(pages::services::list)))
        .route("/ui/services/{name}", get(handler(pages::service::page)))
        .route("/ui/topics", get(handler(pages::topics::list)))
        .route("/ui/access", get(handler(pages::access::page)))
        .route("/ui/breakers", get(handler(pages::breakers::page)))
        .route("/ui/transactions", get(handler(pages::transactions::list)))
        .route("/ui/transactions/{id}", get(handler(pages::transactions::detail)))
        .route("/ui/sagas", get(handler(pages::sagas::list)))
        .route("/ui/sagas/{id}", get(handler(pages::saga::page)))
        .route("/ui/schedules", get(handler(pages::schedules::list)))
        .route("/ui/schedules/{name}", get(handler(pages::schedules::detail)))
        .route("/ui/cluster", get(handler(pages::cluster::page)))
        .route("/ui/audit", get(handler(pages::audit::page)))
        .route("/ui/audit.csv", get(export::audit))
        // People who reload the response to a form, or open it from their history, come here.
        .route("/ui/act", get(|| async { Redirect::to(HOME) }).post(action::submit))
        .route("/ui/sign-in", get(sign_in::form).post(sign_in::sign_in))
        .route(hub_types::login::START_PATH, get(sso::start))
        .route(SSO_CALLBACK, get(sso::callback))
        .route(hub_types::login::PATH, get(login::describe).post(login::redeem))
        .route("/ui/session", get(handler(pages::session::page)))
        .route("/ui/sign-out", post(sign_in::sign_out))
        .route("/ui/assets/{name}", get(assets::serve))
        .route("/ui/{*rest}", get(pages::problem::not_found))
        .with_state(console)
}
