//! Turns the content of a page into an answer for the browser.

use std::sync::Arc;

use askama::Template;
use axum::extract::State;
use axum::http::header::{
    CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE, ETAG, REFERRER_POLICY, SET_COOKIE,
    X_CONTENT_TYPE_OPTIONS,
};
use axum::http::request::Parts;
use axum::http::{HeaderValue, StatusCode};
use axum::response::{IntoResponse, Redirect, Response};
use futures::future::BoxFuture;
use hub_types::command;

use crate::api::Problem;
use crate::html;
use crate::pages::problem::problem_page;
use crate::request::PageRequest;
use crate::state::{Console, HOME};
use crate::viewer::{self, Viewer};

/// Only the console's own files, and no framing by other pages.
const CSP: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; connect-src 'self'; \
                      form-action 'self'; base-uri 'none'; frame-ancestors 'none'";

pub(crate) struct Page {
    title: String,
    /// HTML.
    content: askama::Result<String>,
    /// The API call that returns the same.
    api_path: Option<String>,
    /// The command that shows the same.
    command: Option<String>,
    /// Replaces the usual notice after a form.
    notice: Option<&'static str>,
}

impl Page {
    pub(crate) fn new(title: impl Into<String>, content: &impl Template) -> Self {
        Self { title: title.into(), content: content.render(), api_path: None, command: None, notice: None }
    }

    pub(crate) fn api_path(self, path: impl Into<String>) -> Self {
        Self { api_path: Some(path.into()), ..self }
    }

    pub(crate) fn command(self, command: impl Into<Option<String>>) -> Self {
        Self { command: command.into(), ..self }
    }

    pub(crate) fn notice(self, notice: Option<&'static str>) -> Self {
        Self { notice, ..self }
    }
}

/// What surrounds the content of every page.
#[derive(Template)]
#[template(path = "layout.html")]
struct Layout<'a> {
    request: &'a PageRequest,
    /// Whoever has not signed in sees no menu.
    viewer: Option<&'a Viewer>,
    title: String,
    content: String,
    api_path: Option<String>,
    command_of_page: Option<String>,
    notice: Option<&'static str>,
}

/// What a page says after a form with this `done`.
fn notice(done: &str) -> &'static str {
    match done {
        "replayed" => "The hub delivers the message again, and this page shows when it has worked.",
        "discarded" => "Discarded.",
        "cancelled" => "The message was cancelled.",
        "cancelling" => "A job cancels the messages. This page shows how many still wait.",
        "resumed" => "Deliveries go on.",
        "paused" => "Deliveries are paused. Messages wait until you resume them.",
        "reset" => "The hub tries again now.",
        "registered" => "The address is saved. The hub uses it now, and this page shows when it has worked.",
        "configured" => "The settings are changed.",
        "sent" => "The message was sent.",
        "began" => "The hub works on it. Dead letters shows how far it is.",
        "stopped" => "The job was stopped.",
        "aborted" => "The saga is aborted.",
        "signalled" => "The saga has the signal.",
        _ => "Done.",
    }
}

/// The handler of a page that `make` builds.
pub(crate) fn handler<F, Made>(
    make: F,
) -> impl Fn(State<Arc<Console>>, Parts) -> BoxFuture<'static, Response> + Clone + Send + Sync + 'static
where
    F: Fn(PageRequest, Viewer) -> Made + Clone + Send + Sync + 'static,
    Made: Future<Output = Result<Page, Problem>> + Send + 'static,
{
    move |State(console), parts| {
        let make = make.clone();
        Box::pin(async move {
            let request = PageRequest::new(&console, &parts);
            let me = match Viewer::of(&request).await {
                Ok(me) => me,
                Err(problem) => return problem_page(&request, &problem).await,
            };
            if request.path().is_empty()
                && let Some(path) = me.fallback_home()
            {
                return Redirect::to(&format!("{HOME}{path}")).into_response();
            }
            match make(request.clone(), me.clone()).await {
                Ok(page) => render(&request, StatusCode::OK, Some(&me), page),
                Err(problem) => problem_page(&request, &problem).await,
            }
        })
    }
}

pub(crate) fn render(
    request: &PageRequest,
    status: StatusCode,
    viewer: Option<&Viewer>,
    page: Page,
) -> Response {
    let Page { title, content, api_path, command, notice: own_notice } = page;
    let notice = own_notice.or_else(|| request.query().get("done").map(notice));
    let written = content.and_then(|content| {
        Layout { request, viewer, title, content, api_path, command_of_page: command, notice }.render()
    });
    let (status, text) = match written {
        Ok(text) => (status, text),
        Err(error) => {
            tracing::error!(%error, page = request.path(), "a console page cannot be rendered");
            let text = "<!doctype html><title>Error</title><p>This page could not be rendered. The node's log says why.";
            (StatusCode::INTERNAL_SERVER_ERROR, text.to_owned())
        }
    };
    let mut response = (status, text).into_response();
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("text/html; charset=utf-8"));
    headers.insert(CONTENT_SECURITY_POLICY, HeaderValue::from_static(CSP));
    headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    headers.insert(REFERRER_POLICY, HeaderValue::from_static("same-origin"));
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    headers.extend(request.form_key().cookie.clone().map(|cookie| (SET_COOKIE, cookie)));
    if status == StatusCode::OK {
        headers.extend(HeaderValue::from_str(&request.etag()).ok().map(|tag| (ETAG, tag)));
    }
    response
}
