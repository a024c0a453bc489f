//! Turns the parts of a page into an answer for the browser.

use std::sync::Arc;

use axum::extract::State;
use axum::http::header::{
    CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE, ETAG, REFERRER_POLICY, SET_COOKIE,
    X_CONTENT_TYPE_OPTIONS,
};
use axum::http::request::Parts;
use axum::http::{HeaderValue, StatusCode};
use axum::response::{IntoResponse, Redirect, Response};
use futures::future::BoxFuture;
use minijinja::{Value, context};
use url::form_urlencoded::byte_serialize;

use crate::api::Problem;
use crate::ask::Ask;
use crate::query::Pairs;
use crate::rights;
use crate::shared::{Console, HOME};

/// Only the console's own files, and no framing by other pages.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; connect-src 'self'; \
                      form-action 'self'; base-uri 'none'; frame-ancestors 'none'";

/// The parts of a page.
pub(crate) struct Page {
    /// The template's name.
    pub(crate) template: &'static str,
    /// The title.
    pub(crate) title: String,
    /// The data for the template.
    pub(crate) data: Value,
    /// The API call that returns the same.
    pub(crate) reads: String,
    /// The command that shows the same.
    pub(crate) command: String,
}

impl Page {
    /// A page without an API call or command.
    pub(crate) fn plain(template: &'static str, title: &str, data: Value) -> Self {
        Self { template, title: title.to_owned(), data, reads: String::new(), command: String::new() }
    }
}

/// The handler of a page that `make` builds.
pub(crate) fn show<F, Made>(
    make: F,
) -> impl Fn(State<Arc<Console>>, Parts) -> BoxFuture<'static, Response> + Clone + Send + Sync + 'static
where
    F: Fn(Ask) -> Made + Clone + Send + Sync + 'static,
    Made: Future<Output = Result<Page, Problem>> + Send + 'static,
{
    move |State(console), parts| {
        let make = make.clone();
        Box::pin(async move {
            let ask = Ask::new(&console, &parts);
            let me = match ask.get("/api/v1/session").await {
                Ok(me) => Value::from_serialize(me),
                Err(problem) => return refused(&ask, &problem).await,
            };
            if ask.path().is_empty()
                && let Some(path) = rights::instead_of_overview(&me)
            {
                return Redirect::to(&format!("{HOME}{path}")).into_response();
            }
            match make(ask.clone()).await {
                Ok(page) => answer(&ask, StatusCode::OK, me, page),
                Err(problem) => refused(&ask, &problem).await,
            }
        })
    }
}

/// There is no such page.
pub(crate) async fn nothing(State(console): State<Arc<Console>>, parts: Parts) -> Response {
    let ask = Ask::new(&console, &parts);
    let detail = "the address may be mistyped, or the link is older than this version";
    refused(&ask, &Problem::new(StatusCode::NOT_FOUND, "There is no such page", detail)).await
}

/// Shows a problem. Redirects to the sign-in page if needed.
pub(crate) async fn refused(ask: &Ask, problem: &Problem) -> Response {
    explained(ask, problem, Value::UNDEFINED).await
}

/// Shows why a form was not carried out, or why nobody knows. If it may work later, the page offers to send the same form again:
/// with the same key, it is carried out only once.
pub(crate) async fn unsent(ask: &Ask, problem: &Problem, form: &Pairs) -> Response {
    let may_pass = problem.status.is_server_error() || problem.status == StatusCode::TOO_MANY_REQUESTS;
    let fields = may_pass.then(|| Value::from_serialize(form.iter().collect::<Vec<_>>()));
    explained(ask, problem, fields.unwrap_or_default()).await
}

async fn explained(ask: &Ask, problem: &Problem, again: Value) -> Response {
    if problem.status == StatusCode::UNAUTHORIZED {
        let here: String = byte_serialize(ask.here().as_bytes()).collect();
        let ended = if ask.has_session() { "&ended=1" } else { "" };
        return Redirect::to(&format!("{HOME}/sign-in?then={here}{ended}")).into_response();
    }
    // Whoever has not signed in sees the problem without the menu.
    let me = ask.get("/api/v1/session").await.map_or(Value::UNDEFINED, Value::from_serialize);
    let title = problem.body["title"].as_str().unwrap_or("The hub refused this");
    let data = context! { problem => Value::from_serialize(&problem.body), again };
    answer(ask, problem.status, me, Page::plain("problem.html", title, data))
}

/// Writes a page.
pub(crate) fn answer(ask: &Ask, status: StatusCode, me: Value, page: Page) -> Response {
    let form = ask.form();
    let console = ask.console();
    let menu = rights::menu(&me);
    let shared = context! {
        me,
        menu,
        title => page.title,
        reads => page.reads,
        command => page.command,
        origin => ask.origin(),
        path => ask.path(),
        form => form.text,
        done => ask.query().get("done"),
        version => console.settings.version,
    };
    let written = console
        .templates
        .get_template(page.template)
        .and_then(|template| template.render(context! { ..shared, ..page.data }));
    let (status, text) = match written {
        Ok(text) => (status, text),
        Err(error) => {
            tracing::error!(%error, template = page.template, "a console page cannot be rendered");
            let text = "<!doctype html><title>Error</title><p>This page could not be rendered. The node's log says why.";
            (StatusCode::INTERNAL_SERVER_ERROR, text.to_owned())
        }
    };
    let mut response = (status, text).into_response();
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("text/html; charset=utf-8"));
    headers.insert(CONTENT_SECURITY_POLICY, HeaderValue::from_static(POLICY));
    headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    headers.insert(REFERRER_POLICY, HeaderValue::from_static("same-origin"));
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    headers.extend(form.cookie.clone().map(|cookie| (SET_COOKIE, cookie)));
    if status == StatusCode::OK {
        headers.extend(HeaderValue::from_str(&ask.tag()).ok().map(|tag| (ETAG, tag)));
    }
    response
}
