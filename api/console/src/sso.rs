//! Signs a person in at an identity provider. A cookie ties the provider's response to the browser that has
//! asked for it.

use std::sync::Arc;

use async_trait::async_trait;
use axum::extract::State;
use axum::http::header::{AUTHORIZATION, ORIGIN, SET_COOKIE};
use axum::http::request::Parts;
use axum::http::{HeaderValue, Method, StatusCode};
use axum::response::{AppendHeaders, IntoResponse, Redirect, Response};
use url::Url;

use crate::action::redirect_target;
use crate::api::Problem;
use crate::login::Login;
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

/// What the provider sends to the callback.
pub struct AuthorizationResponse {
    /// Who says so (RFC 9207).
    pub iss: Option<String>,
    /// The authorization code, or why there is none.
    pub code: Result<String, String>,
}

/// A person whom the provider has signed in.
pub struct SignedIn {
    /// As the audit log has it.
    pub name: String,
    /// The token of a session.
    pub token: String,
    /// For a login of the command line: the code that it exchanges for such a token.
    pub login_code: Option<String>,
}

/// Why a sign-in gives no session, as a text for people.
pub enum SignInError {
    /// The provider has refused the person.
    Refused(String),
    /// No grant applies to the person.
    NoGrant(String),
    /// The provider cannot be reached, or its response is not valid.
    Failed(String),
}

/// The identity provider. Errors are texts for people.
#[async_trait]
pub trait SingleSignOn: Send + Sync + 'static {
    /// The hub's origin as the provider knows it; `None` unless single sign-on is configured.
    fn origin(&self) -> Option<String>;

    /// Where to send the browser.
    async fn begin(&self) -> Result<(Url, SignInAttempt), String>;

    /// Exchanges the provider's code for a session. With the challenge of a login, there is a code for it,
    /// too.
    async fn finish(
        &self,
        attempt: SignInAttempt,
        response: AuthorizationResponse,
        login_challenge: Option<&str>,
    ) -> Result<SignedIn, SignInError>;

    /// Exchanges the code of a login for the token of its session.
    ///
    /// # Errors
    /// The code is not valid, or belongs to another secret.
    fn redeem(&self, code: &str, secret: &str) -> Result<String, String>;

    /// Whether this token is from the provider, and has expired.
    fn can_renew(&self, token: &str) -> bool;
}

pub(crate) async fn start(State(console): State<Arc<Console>>, parts: Parts) -> Response {
    let request = PageRequest::new(&console, &parts);
    let then = redirect_target(request.query().get("then").filter(|then| then.len() <= MAX_RETURN_BYTES));

    redirect_to_provider(&request, then)
        .await
        .unwrap_or_else(|problem| sign_in::sso_failure_page(&request, request.query(), then, &problem))
}

async fn redirect_to_provider(request: &PageRequest, then: &str) -> Result<Response, Problem> {
    let (provider, origin) = provider(request.console())?;
    Login::from_params(request.query())?;
    let (url, attempt) = provider.begin().await.map_err(|reason| provider_failure(&reason))?;

    let secrets = [("nonce", &*attempt.nonce), ("verifier", &attempt.code_verifier), ("then", then)];
    let value = request.query().select(&["challenge", "port"], &secrets);
    let cookie = attempt_cookie(&origin, &attempt.state, &value, ATTEMPT_SECONDS);
    Ok(([(SET_COOKIE, cookie)], Redirect::to(url.as_str())).into_response())
}

pub(crate) async fn callback(State(console): State<Arc<Console>>, parts: Parts) -> Response {
    let request = PageRequest::new(&console, &parts);
    let Some((attempt, stored)) = stored_attempt(&request) else {
        let detail = "it has taken too long, is already over, or was begun in another browser: sign in again";
        return sign_in::failure_page(
            &request,
            HOME,
            &Problem::new(StatusCode::BAD_REQUEST, "This sign-in is not valid", detail),
        );
    };

    let removal = attempt_cookie(&console.sso_origin().unwrap_or_default(), &attempt.state, "", 0);
    let then = redirect_target(stored.get("then"));
    let response = finish(&request, attempt, &stored, then)
        .await
        .unwrap_or_else(|problem| sign_in::sso_failure_page(&request, &stored, then, &problem));
    (AppendHeaders([(SET_COOKIE, removal)]), response).into_response()
}

/// The attempt with the callback's `state`, and all that its cookie holds.
fn stored_attempt(request: &PageRequest) -> Option<(SignInAttempt, Params)> {
    let state = request.query().get("state")?;
    let stored =
        Params::parse(cookies::value(request.headers(), &format!("{COOKIE_PREFIX}{state}"))?.as_bytes());

    let attempt = SignInAttempt {
        state: state.to_owned(),
        nonce: stored.get("nonce")?.to_owned(),
        code_verifier: stored.get("verifier")?.to_owned(),
    };
    Some((attempt, stored))
}

/// Signs the browser in, and leads it to the page `then`, or to the command line that has begun the sign-in.
async fn finish(
    request: &PageRequest,
    attempt: SignInAttempt,
    stored: &Params,
    then: &str,
) -> Result<Response, Problem> {
    let (provider, origin) = provider(request.console())?;
    let login = Login::from_params(stored)?;
    let challenge = login.as_ref().map(|login| login.challenge.as_str());

    let query = request.query();
    let reason = query.get("error_description").or_else(|| query.get("error")).unwrap_or("it gave no reason");
    let response = AuthorizationResponse {
        iss: query.get("iss").map(str::to_owned),
        code: query.get("code").map(str::to_owned).ok_or_else(|| reason.to_owned()),
    };
    let SignedIn { name, token, login_code } =
        provider.finish(attempt, response, challenge).await.map_err(|error| match error {
            SignInError::Refused(reason) => {
                Problem::new(StatusCode::FORBIDDEN, "The identity provider has refused", &reason)
            }
            SignInError::NoGrant(reason) => {
                Problem::new(StatusCode::FORBIDDEN, "You have no rights on this hub", &reason)
            }
            SignInError::Failed(reason) => provider_failure(&reason),
        })?;

    let header =
        |text: String| HeaderValue::try_from(text).map_err(|error| provider_failure(&error.to_string()));
    let headers = [(AUTHORIZATION, header(format!("Bearer {token}"))?), (ORIGIN, header(origin)?)];
    let session = sign_in::session_cookies(request, Method::POST, headers.into_iter().collect()).await?;

    Ok(match login.zip(login_code) {
        Some((login, code)) => (session, login.consent_page(request, &name, &code)).into_response(),
        None => (session, Redirect::to(then)).into_response(),
    })
}

/// The provider, and the hub's origin as it knows it.
pub(crate) fn provider(console: &Console) -> Result<(&dyn SingleSignOn, String), Problem> {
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
