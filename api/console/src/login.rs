//! The console's part in `message-hub login`: a loopback redirect as in RFC 8252, for which the hub acts as
//! the authorization server. So the provider needs no second client, and the command line no secret.

use std::sync::Arc;

use askama::Template;
use axum::Json;
use axum::body::Bytes;
use axum::extract::State;
use axum::http::StatusCode;
use axum::http::header::CACHE_CONTROL;
use axum::response::{IntoResponse, Response};
use hub_types::command;
use hub_types::login::{CodeExchange, LoginEndpoint, LoginToken};

use crate::api::Problem;
use crate::link;
use crate::page::{Page, render};
use crate::query::Params;
use crate::request::PageRequest;
use crate::sso::provider;
use crate::state::Console;

/// The length of a SHA-256 in base64.
const CHALLENGE_CHARS: usize = 43;

/// A login that the command line has begun.
pub(crate) struct Login {
    pub(crate) challenge: String,
    /// Where it listens on 127.0.0.1; `None` if it runs on another machine than the browser.
    pub(crate) port: Option<u16>,
}

#[derive(Template)]
#[template(path = "login.html")]
struct ConsentPage<'a> {
    name: &'a str,
    code: &'a str,
    port: Option<u16>,
}

impl Login {
    /// `None` for a sign-in to the console.
    pub(crate) fn from_params(params: &Params) -> Result<Option<Self>, Problem> {
        let Some(challenge) = params.get("challenge") else { return Ok(None) };
        let port = params.get("port").map(str::parse).transpose();

        match port {
            Ok(port) if challenge.len() == CHALLENGE_CHARS => {
                Ok(Some(Self { challenge: challenge.to_owned(), port }))
            }
            _ => Err(Problem::new(
                StatusCode::BAD_REQUEST,
                "This login is not valid",
                "open the whole address that `message-hub login` has printed",
            )),
        }
    }

    /// The page that hands the code over. It needs a click, because anybody can send a person such a link.
    pub(crate) fn consent_page(&self, request: &PageRequest, name: &str, code: &str) -> Response {
        let content = ConsentPage { name, code, port: self.port };
        render(request, StatusCode::OK, None, Page::new("Log in the command line", &content))
    }
}

pub(crate) async fn describe(State(console): State<Arc<Console>>) -> Result<Json<LoginEndpoint>, Problem> {
    let (_, origin) = provider(&console)?;
    Ok(Json(LoginEndpoint { origin }))
}

pub(crate) async fn redeem(State(console): State<Arc<Console>>, body: Bytes) -> Result<Response, Problem> {
    let refusal = |detail: &str| Problem::new(StatusCode::BAD_REQUEST, "This login is not valid", detail);
    let (provider, _) = provider(&console)?;
    let CodeExchange { code, secret } =
        serde_json::from_slice(&body).map_err(|error| refusal(&error.to_string()))?;

    let token = provider.redeem(&code, &secret).map_err(|reason| refusal(&reason))?;
    Ok(([(CACHE_CONTROL, "no-store")], Json(LoginToken { token })).into_response())
}
