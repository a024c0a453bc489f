//! Why a page cannot be shown, or a form was not carried out.

use std::sync::Arc;

use askama::Template;
use axum::extract::State;
use axum::http::StatusCode;
use axum::http::header::REFERER;
use axum::http::request::Parts;
use axum::response::{IntoResponse, Redirect, Response};
use hub_types::command;
use url::Url;
use url::form_urlencoded::{Serializer, byte_serialize};

use crate::api::Problem;
use crate::page::{Page, render};
use crate::query::Params;
use crate::request::PageRequest;
use crate::state::{Console, HOME};
use crate::viewer::Viewer;
use crate::{html, text};

#[derive(Template)]
#[template(path = "problem.html")]
struct ProblemPage<'a> {
    problem: &'a hub_types::problem::Problem,
    /// The form that may be sent again.
    again: Option<&'a Params>,
}

pub(crate) async fn not_found(State(console): State<Arc<Console>>, parts: Parts) -> Response {
    let request = PageRequest::new(&console, &parts);
    let detail = "the address may be mistyped, or the link is older than this version";
    problem_page(&request, &Problem::new(StatusCode::NOT_FOUND, "There is no such page", detail)).await
}

/// Shows a problem. Redirects to the sign-in page if needed.
pub(crate) async fn problem_page(request: &PageRequest, problem: &Problem) -> Response {
    render_problem(request, problem, None).await
}

/// Shows why a form was not carried out, or why nobody knows. If it may work later, the page offers to send
/// the same form again: with the same key, it is carried out only once.
pub(crate) async fn form_problem_page(request: &PageRequest, problem: &Problem, form: &Params) -> Response {
    let is_transient = problem.status.is_server_error() || problem.status == StatusCode::TOO_MANY_REQUESTS;
    render_problem(request, problem, is_transient.then_some(form)).await
}

async fn render_problem(request: &PageRequest, problem: &Problem, again: Option<&Params>) -> Response {
    if problem.status == StatusCode::UNAUTHORIZED {
        let here: String = byte_serialize(return_address(request).as_bytes()).collect();
        let ended = if request.has_session() { "&ended=1" } else { "" };
        return Redirect::to(&format!("{HOME}/sign-in?then={here}{ended}")).into_response();
    }
    // Whoever has not signed in sees the problem without the menu.
    let me = Viewer::of(request).await.ok();
    render(
        request,
        problem.status,
        me.as_ref(),
        Page::new(&problem.body.title, &ProblemPage { problem: &problem.body, again }),
    )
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
