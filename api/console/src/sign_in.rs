//! Signs a person in with a token, and out.

use std::sync::Arc;

use askama::Template;
use axum::body::Bytes;
use axum::extract::State;
use axum::http::header::{AUTHORIZATION, ORIGIN, REFRESH, SET_COOKIE};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode};
use axum::response::{IntoResponse, Redirect, Response};
use hub_types::command;
use hub_types::login::START_PATH;

use crate::action::redirect_target;
use crate::api::{ApiRequest, Problem};
use crate::cookies::FormKey;
use crate::page::{Page, render};
use crate::pages::problem::problem_page;
use crate::query::Params;
use crate::request::PageRequest;
use crate::state::{Console, HOME};
use crate::{link, text};

const SESSION: &str = "/api/v1/session";

#[derive(Template)]
#[template(path = "sign_in.html")]
struct SignInPage<'a> {
    form_key: &'a str,
    sso_origin: Option<String>,
    then: &'a str,
    has_ended: bool,
    problem: Option<&'a Problem>,
    /// The query of a login that the command line has begun, or empty.
    login: String,
}

impl<'a> SignInPage<'a> {
    fn new(request: &'a PageRequest, then: &'a str, problem: Option<&'a Problem>) -> Self {
        let (form_key, sso_origin) = (&request.form_key().text, request.console().sso_origin());
        Self { form_key, sso_origin, then, has_ended: false, problem, login: String::new() }
    }

    fn respond(&self, request: &PageRequest) -> Response {
        let status = self.problem.map_or(StatusCode::OK, |problem| problem.status);
        render(request, status, None, Page::new("Sign in", self))
    }
}

/// The page that asks for a token.
pub(crate) async fn form(State(console): State<Arc<Console>>, parts: Parts) -> Response {
    let request = PageRequest::new(&console, &parts);
    let then = request.query().get("then").unwrap_or(HOME);
    let has_ended = request.query().get("ended").is_some();
    let mut response = SignInPage { has_ended, ..SignInPage::new(&request, then, None) }.respond(&request);

    // The provider usually still knows the person. A page leads there, because browsers follow no redirect to
    // another site after a form.
    if has_ended && request.can_renew_session() {
        let start = format!("0; url={START_PATH}?{}", request.query().select(&["then"], &[]));
        response.headers_mut().extend(HeaderValue::try_from(start).ok().map(|start| (REFRESH, start)));
    }
    response
}

pub(crate) fn failure_page(request: &PageRequest, then: &str, problem: &Problem) -> Response {
    SignInPage::new(request, then, Some(problem)).respond(request)
}

/// The same after a sign-in at the provider. If the command line has begun that, another try ends there, too.
pub(crate) fn sso_failure_page(
    request: &PageRequest,
    start: &Params,
    then: &str,
    problem: &Problem,
) -> Response {
    let login = start.select(&["challenge", "port"], &[]);
    SignInPage { login, ..SignInPage::new(request, then, Some(problem)) }.respond(request)
}

/// Puts the token into a cookie.
pub(crate) async fn sign_in(State(console): State<Arc<Console>>, parts: Parts, body: Bytes) -> Response {
    let request = PageRequest::new(&console, &parts);
    let sent = Params::parse(&body);
    let then = sent.get("then").unwrap_or(HOME).to_owned();
    let failed = |problem: &Problem| failure_page(&request, &then, problem);
    if !FormKey::matches(request.headers(), sent.get("form")) {
        let detail = "reload this page, and allow cookies for it";
        return failed(&Problem::new(StatusCode::FORBIDDEN, "The form is too old", detail));
    }
    // People copy tokens together with the text around them.
    let token = sent.get("token").unwrap_or_default();
    let token = token.rsplit(['=', ' ']).next().unwrap_or(token).trim_matches(['"', '\'']);
    match HeaderValue::from_str(&format!("Bearer {token}")) {
        Ok(bearer) => match session(&request, Method::POST, Some(bearer)).await {
            Ok(cookies) => (cookies, Redirect::to(redirect_target(Some(&then)))).into_response(),
            Err(problem) => failed(&problem),
        },
        Err(_) => failed(&Problem::new(
            StatusCode::BAD_REQUEST,
            "This is not a token",
            "a token is one line of letters, digits, dots, - and _",
        )),
    }
}

/// Removes the cookie.
pub(crate) async fn sign_out(State(console): State<Arc<Console>>, parts: Parts, body: Bytes) -> Response {
    let request = PageRequest::new(&console, &parts);
    if !FormKey::matches(request.headers(), Params::parse(&body).get("form")) {
        return Redirect::to(HOME).into_response();
    }
    match session(&request, Method::DELETE, None).await {
        Ok(cookies) => (cookies, Redirect::to("/ui/sign-in")).into_response(),
        Err(problem) => problem_page(&request, &problem).await,
    }
}

/// Asks the API for the session's cookie. The cookie depends on whether the browser uses plain HTTP or HTTPS.
async fn session(
    request: &PageRequest,
    method: Method,
    token: Option<HeaderValue>,
) -> Result<HeaderMap, Problem> {
    let mut headers = HeaderMap::new();
    headers.extend(request.headers().get(ORIGIN).cloned().map(|origin| (ORIGIN, origin)));
    headers.extend(token.map(|token| (AUTHORIZATION, token)));
    session_cookies(request, method, headers).await
}

pub(crate) async fn session_cookies(
    request: &PageRequest,
    method: Method,
    headers: HeaderMap,
) -> Result<HeaderMap, Problem> {
    let response = request.call(ApiRequest { method, path: SESSION, body: None, headers }).await?;
    Ok(response.headers.get_all(SET_COOKIE).iter().map(|cookie| (SET_COOKIE, cookie.clone())).collect())
}
