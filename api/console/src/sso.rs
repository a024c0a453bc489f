//! Signs a person in at an identity provider. A cookie ties the provider's response to the browser that has
//! asked for it.

use std::sync::Arc;

use async_trait::async_trait;
use axum::extract::State;
use axum::http::header::{AUTHORIZATION, ORIGIN, REFRESH, SET_COOKIE};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode};
use axum::response::{AppendHeaders, IntoResponse, Redirect, Response};
use minijinja::context;
use url::{Url, form_urlencoded};

use crate::action::redirect_target;
use crate::api::Problem;
use crate::query::Params;
use crate::request::PageRequest;
use crate::state::{Console, HOME};
use crate::{cookies, sign_in};

/// Where the provider sends the browser back to.
pub const SSO_CALLBACK: &str = "/ui/sso/callback";

/// The `state` follows, so that each tab has a cookie of its own.
const COOKIE_PREFIX: &str = "message-hub-sso-";
/// How long a person may take at the provider.
const ATTEMPT_SECONDS: u32 = 600;
/// A longer address would not fit into the cookie.
const MAX_RETURN_BYTES: usize = 1_000;

/// The secrets of one sign-in.
pub struct SignInAttempt {
    /// The provider repeats it in the callback.
    pub state: String,
    /// The provider repeats it in the ID token.
    pub nonce: String,
    /// Proves that this browser has asked for the code (PKCE).
    pub code_verifier: String,
}

/// The identity provider. Errors are texts for people.
#[async_trait]
pub trait SingleSignOn: Send + Sync + 'static {
    /// The hub's origin as the provider knows it; `None` unless single sign-on is configured.
    fn origin(&self) -> Option<String>;

    /// Where to send the browser.
    async fn begin(&self) -> Result<(Url, SignInAttempt), String>;

    /// Exchanges the provider's code for the token of a session.
    async fn finish(&self, attempt: SignInAttempt, code: String) -> Result<String, String>;
}

pub(crate) async fn start(State(console): State<Arc<Console>>, parts: Parts) -> Response {
    let request = PageRequest::new(&console, &parts);
    let then = redirect_target(request.query().get("then").filter(|then| then.len() <= MAX_RETURN_BYTES));

    redirect_to_provider(&console, then)
        .await
        .unwrap_or_else(|problem| sign_in::failure_page(&request, then, &problem))
}

async fn redirect_to_provider(console: &Console, then: &str) -> Result<Response, Problem> {
    let (provider, origin) = provider(console)?;
    let (url, attempt) = provider.begin().await.map_err(|reason| provider_failure(&reason))?;

    let value = form_urlencoded::Serializer::new(String::new())
        .append_pair("nonce", &attempt.nonce)
        .append_pair("verifier", &attempt.code_verifier)
        .append_pair("then", then)
        .finish();
    let cookie = attempt_cookie(&origin, &attempt.state, &value, ATTEMPT_SECONDS);
    Ok(([(SET_COOKIE, cookie)], Redirect::to(url.as_str())).into_response())
}

pub(crate) async fn callback(State(console): State<Arc<Console>>, parts: Parts) -> Response {
    let request = PageRequest::new(&console, &parts);
    let Some((attempt, then)) = stored_attempt(&request) else {
        let detail = "it has taken too long, is already over, or was begun in another browser: sign in again";
        return sign_in::failure_page(
            &request,
            HOME,
            &Problem::new(StatusCode::BAD_REQUEST, "This sign-in is not valid", detail),
        );
    };

    let removal = attempt_cookie(&console.sso_origin().unwrap_or_default(), &attempt.state, "", 0);
    let response = match open_session(&request, attempt).await {
        // Browsers send no `SameSite=Strict` cookie in a chain of redirects that another site has begun. So a
        // page leads on.
        Ok(session) => (
            session,
            [(REFRESH, format!("0; url={then}"))],
            sign_in::page(&request, StatusCode::OK, context! { then, is_signed_in => true }),
        )
            .into_response(),
        Err(problem) => sign_in::failure_page(&request, &then, &problem),
    };
    (AppendHeaders([(SET_COOKIE, removal)]), response).into_response()
}

/// The attempt with the callback's `state`, and the page to return to.
fn stored_attempt(request: &PageRequest) -> Option<(SignInAttempt, String)> {
    let state = request.query().get("state")?;
    let stored =
        Params::parse(cookies::value(request.headers(), &format!("{COOKIE_PREFIX}{state}"))?.as_bytes());

    let attempt = SignInAttempt {
        state: state.to_owned(),
        nonce: stored.get("nonce")?.to_owned(),
        code_verifier: stored.get("verifier")?.to_owned(),
    };
    Some((attempt, redirect_target(stored.get("then")).to_owned()))
}

/// Returns the session's cookie.
async fn open_session(request: &PageRequest, attempt: SignInAttempt) -> Result<HeaderMap, Problem> {
    let (provider, origin) = provider(request.console())?;
    let query = request.query();
    let Some(code) = query.get("code") else {
        let reason =
            query.get("error_description").or_else(|| query.get("error")).unwrap_or("it gave no reason");
        return Err(Problem::new(StatusCode::FORBIDDEN, "The identity provider has refused", reason));
    };
    let token =
        provider.finish(attempt, code.to_owned()).await.map_err(|reason| provider_failure(&reason))?;

    let header =
        |text: String| HeaderValue::try_from(text).map_err(|error| provider_failure(&error.to_string()));
    let headers = [(AUTHORIZATION, header(format!("Bearer {token}"))?), (ORIGIN, header(origin)?)];
    sign_in::session_cookies(request, Method::POST, headers.into_iter().collect()).await
}

fn provider(console: &Console) -> Result<(&dyn SingleSignOn, String), Problem> {
    let configured = console.settings.sso.as_deref().zip(console.sso_origin());
    configured.ok_or_else(|| {
        Problem::new(StatusCode::NOT_FOUND, "There is no single sign-on", "this node has no settings for it")
    })
}

fn provider_failure(reason: &str) -> Problem {
    tracing::warn!(reason, "a sign-in has failed");
    Problem::new(StatusCode::BAD_GATEWAY, "The sign-in has failed", reason)
}

/// `Lax`, because the callback comes from the provider's site.
fn attempt_cookie(origin: &str, state: &str, value: &str, seconds: u32) -> String {
    let secure = if origin.starts_with("https:") { "; Secure" } else { "" };
    format!(
        "{COOKIE_PREFIX}{state}={value}; Path={SSO_CALLBACK}; Max-Age={seconds}; HttpOnly; SameSite=Lax{secure}"
    )
}
