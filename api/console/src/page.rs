//! Turns the parts of a page into an answer for the browser.

use std::sync::Arc;

use axum::extract::State;
use axum::http::header::{
    CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE, ETAG, REFERER, REFERRER_POLICY, SET_COOKIE,
    X_CONTENT_TYPE_OPTIONS,
};
use axum::http::request::Parts;
use axum::http::{HeaderValue, StatusCode};
use axum::response::{IntoResponse, Redirect, Response};
use futures::future::BoxFuture;
use minijinja::value::Serde;
use minijinja::{Value, context};
use url::Url;
use url::form_urlencoded::{Serializer, byte_serialize};

use crate::api::Problem;
use crate::permissions;
use crate::query::Params;
use crate::request::PageRequest;
use crate::state::{Console, HOME};

/// Only the console's own files, and no framing by other pages.
const CSP: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; connect-src 'self'; \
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
    pub(crate) api_path: String,
    /// The command that shows the same.
    pub(crate) command: String,
}

impl Page {
    /// A page without an API call or command.
    pub(crate) fn plain(template: &'static str, title: &str, data: Value) -> Self {
        Self { template, title: title.to_owned(), data, api_path: String::new(), command: String::new() }
    }
}

/// The handler of a page that `make` builds.
pub(crate) fn handler<F, Made>(
    make: F,
) -> impl Fn(State<Arc<Console>>, Parts) -> BoxFuture<'static, Response> + Clone + Send + Sync + 'static
where
    F: Fn(PageRequest) -> Made + Clone + Send + Sync + 'static,
    Made: Future<Output = Result<Page, Problem>> + Send + 'static,
{
    move |State(console), parts| {
        let make = make.clone();
        Box::pin(async move {
            let request = PageRequest::new(&console, &parts);
            let me = match request.get("/api/v1/session").await {
                Ok(me) => Value::from(Serde(me)),
                Err(problem) => return problem_page(&request, &problem).await,
            };
            if request.path().is_empty()
                && let Some(path) = permissions::fallback_home(&me)
            {
                return Redirect::to(&format!("{HOME}{path}")).into_response();
            }
            match make(request.clone()).await {
                Ok(page) => render(&request, StatusCode::OK, me, page),
                Err(problem) => problem_page(&request, &problem).await,
            }
        })
    }
}

/// There is no such page.
pub(crate) async fn not_found(State(console): State<Arc<Console>>, parts: Parts) -> Response {
    let request = PageRequest::new(&console, &parts);
    let detail = "the address may be mistyped, or the link is older than this version";
    problem_page(&request, &Problem::new(StatusCode::NOT_FOUND, "There is no such page", detail)).await
}

/// Shows a problem. Redirects to the sign-in page if needed.
pub(crate) async fn problem_page(request: &PageRequest, problem: &Problem) -> Response {
    render_problem(request, problem, Value::UNDEFINED).await
}

/// Shows why a form was not carried out, or why nobody knows. If it may work later, the page offers to send
/// the same form again: with the same key, it is carried out only once.
pub(crate) async fn form_problem_page(request: &PageRequest, problem: &Problem, form: &Params) -> Response {
    let is_transient = problem.status.is_server_error() || problem.status == StatusCode::TOO_MANY_REQUESTS;
    let fields = is_transient.then(|| Value::from(Serde(form.iter().collect::<Vec<_>>())));
    render_problem(request, problem, fields.unwrap_or_default()).await
}

async fn render_problem(request: &PageRequest, problem: &Problem, again: Value) -> Response {
    if problem.status == StatusCode::UNAUTHORIZED {
        let here: String = byte_serialize(return_address(request).as_bytes()).collect();
        let ended = if request.has_session() { "&ended=1" } else { "" };
        return Redirect::to(&format!("{HOME}/sign-in?then={here}{ended}")).into_response();
    }
    // Whoever has not signed in sees the problem without the menu.
    let me = request.get("/api/v1/session").await.map_or(Value::UNDEFINED, |me| Serde(me).into());
    let title = problem.body["title"].as_str().unwrap_or("The hub refused this");
    let data = context! { problem => Serde(&problem.body), again };
    render(request, problem.status, me, Page::plain("problem.html", title, data))
}

/// Where a person goes on after signing in. For a form, that is its page, which says that nothing was done.
fn return_address(request: &PageRequest) -> String {
    if request.path() != "/act" {
        return request.path_and_query().to_owned();
    }

    let referer = request.headers().get(REFERER).and_then(|referer| Url::parse(referer.to_str().ok()?).ok());
    let Some(page) = referer else { return format!("{HOME}?done=signed_out") };
    let kept = page.query_pairs().filter(|(name, _)| name != "done");
    let query = Serializer::new(String::new()).extend_pairs(kept).append_pair("done", "signed_out").finish();
    format!("{}?{query}", page.path())
}

/// Writes a page.
pub(crate) fn render(request: &PageRequest, status: StatusCode, me: Value, page: Page) -> Response {
    let form = request.form_key();
    let console = request.console();
    let menu = permissions::menu(&me);
    let shared = context! {
        me,
        menu,
        title => page.title,
        reads => page.api_path,
        command => page.command,
        origin => request.origin(),
        path => request.path(),
        form => &form.text,
        done => request.query().get("done"),
        sso_origin => console.sso_origin(),
        version => &console.settings.version,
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
    headers.insert(CONTENT_SECURITY_POLICY, HeaderValue::from_static(CSP));
    headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    headers.insert(REFERRER_POLICY, HeaderValue::from_static("same-origin"));
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    headers.extend(form.cookie.clone().map(|cookie| (SET_COOKIE, cookie)));
    if status == StatusCode::OK {
        headers.extend(HeaderValue::from_str(&request.etag()).ok().map(|tag| (ETAG, tag)));
    }
    response
}
