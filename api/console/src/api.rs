//! Calls the HTTP API, in this process.

use axum::Router;
use axum::body::Body;
use axum::http::header::{AUTHORIZATION, CONTENT_TYPE, HOST};
use axum::http::{HeaderMap, HeaderValue, Method, Request, StatusCode};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use http_body_util::BodyExt;
use hub_types::problem::Problem as ProblemView;
use serde::de::DeserializeOwned;
use serde_json::json;
use tower::ServiceExt;

/// Why a page cannot be shown, or a form was not carried out.
#[derive(Clone, Debug)]
pub(crate) struct Problem {
    pub(crate) status: StatusCode,
    pub(crate) body: Box<ProblemView>,
}

impl Problem {
    /// A problem that the console itself has found.
    pub(crate) fn new(status: StatusCode, title: &str, detail: &str) -> Self {
        let body = ProblemView {
            title: title.to_owned(),
            detail: Some(detail.to_owned()),
            ..ProblemView::default()
        };
        Self { status, body: Box::new(body) }
    }

    /// The API's response does not have the expected shape.
    pub(crate) fn unreadable(error: &serde_json::Error) -> Self {
        Self::new(StatusCode::BAD_GATEWAY, "The answer cannot be read", &error.to_string())
    }
}

/// For programs. People get [`problem_page`](crate::pages::problem::problem_page).
impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        let body =
            json!({"title": self.body.title, "detail": self.body.detail, "status": self.status.as_u16()});
        (self.status, [(CONTENT_TYPE, "application/problem+json")], body.to_string()).into_response()
    }
}

/// A successful answer.
pub(crate) struct ApiResponse {
    pub(crate) headers: HeaderMap,
    /// Its body as it was sent.
    pub(crate) text: Bytes,
}

impl ApiResponse {
    pub(crate) fn parse<T: DeserializeOwned>(&self) -> Result<T, Problem> {
        serde_json::from_slice(&self.text).map_err(|error| Problem::unreadable(&error))
    }
}

#[derive(Clone)]
pub(crate) struct ApiRequest<'a> {
    pub(crate) method: Method,
    /// Path and query.
    pub(crate) path: &'a str,
    /// The JSON body, if there is one.
    pub(crate) body: Option<String>,
    /// Further headers.
    pub(crate) headers: HeaderMap,
}

impl<'a> ApiRequest<'a> {
    pub(crate) fn get(path: &'a str) -> Self {
        Self { method: Method::GET, path, body: None, headers: HeaderMap::new() }
    }
}

/// Calls the API with the person's token. `host` is the one that the browser asked for.
pub(crate) async fn call(
    api: &Router,
    host: &HeaderValue,
    token: Option<&str>,
    call: ApiRequest<'_>,
) -> Result<ApiResponse, Problem> {
    let request = Request::builder().method(call.method).uri(call.path);
    let body = call.body.map_or_else(Body::empty, Body::from);
    let mut request = request.body(body).map_err(|_| {
        Problem::new(
            StatusCode::BAD_REQUEST,
            "The address is not valid",
            "the path contains invalid characters",
        )
    })?;
    let headers = request.headers_mut();
    headers.extend(call.headers);
    headers.insert(HOST, host.clone());
    headers.entry(CONTENT_TYPE).or_insert(HeaderValue::from_static("application/json"));
    if headers.contains_key(AUTHORIZATION) {
        // The call has a token of its own.
    } else if let Some(token) = token.and_then(|token| HeaderValue::from_str(&format!("Bearer {token}")).ok())
    {
        headers.insert(AUTHORIZATION, token);
    }
    let Ok(response) = api.clone().oneshot(request).await;
    let (parts, body) = response.into_parts();
    let broken = |_| Problem::new(StatusCode::BAD_GATEWAY, "The answer broke off", "try again");
    let text = body.collect().await.map_err(broken)?.to_bytes();
    if parts.status.is_success() {
        Ok(ApiResponse { headers: parts.headers, text })
    } else {
        Err(Problem {
            status: parts.status,
            body: Box::new(ProblemView::parse(parts.status.as_u16(), &text)),
        })
    }
}
