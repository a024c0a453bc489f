//! A request for a page: the person, the page, and the API calls for it.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use axum::http::header::{AUTHORIZATION, HOST};
use axum::http::request::Parts;
use axum::http::uri::PathAndQuery;
use axum::http::{HeaderMap, HeaderValue};
use parking_lot::Mutex;
use percent_encoding::percent_decode_str;
use serde_json::Value;

use crate::api::{ApiRequest, ApiResponse, Problem, call};
use crate::cookies::{self, FormKey};
use crate::query::Params;
use crate::state::{Console, HOME};

/// The person who asks for a page, and the page.
#[derive(Clone)]
pub(crate) struct PageRequest(Arc<Inner>);

struct Inner {
    console: Arc<Console>,
    path_and_query: String,
    query: Params,
    headers: HeaderMap,
    host: HeaderValue,
    form_key: FormKey,
    /// A hash of everything that was read so far, for the page's tag.
    etag_hasher: Mutex<DefaultHasher>,
}

impl PageRequest {
    /// The request.
    pub(crate) fn new(console: &Arc<Console>, parts: &Parts) -> Self {
        let authority = parts.uri.authority().and_then(|host| HeaderValue::from_str(host.as_str()).ok());
        let host = authority.or_else(|| parts.headers.get(HOST).cloned());
        let host = host.unwrap_or(HeaderValue::from_static("localhost"));
        let mut headers = parts.headers.clone();
        // HTTP/2 names the host elsewhere.
        headers.insert(HOST, host.clone());
        Self(Arc::new(Inner {
            console: Arc::clone(console),
            path_and_query: parts.uri.path_and_query().map_or(HOME, PathAndQuery::as_str).to_owned(),
            query: Params::parse(parts.uri.query().unwrap_or_default().as_bytes()),
            headers,
            host,
            form_key: FormKey::from_headers(&parts.headers),
            etag_hasher: Mutex::default(),
        }))
    }

    /// What all pages share.
    pub(crate) fn console(&self) -> &Console {
        &self.0.console
    }

    /// The path below the console's own, such as `/messages`; empty for the first page.
    pub(crate) fn path(&self) -> &str {
        let path = self.0.path_and_query.split('?').next().unwrap_or_default();
        path.strip_prefix(HOME).unwrap_or_default()
    }

    /// The address of this page, without the host.
    pub(crate) fn path_and_query(&self) -> &str {
        &self.0.path_and_query
    }

    /// The last part of the path: the id or name of the thing to show.
    pub(crate) fn last_segment(&self) -> String {
        let last = self.path().rsplit('/').next().unwrap_or_default();
        percent_decode_str(last).decode_utf8_lossy().into_owned()
    }

    /// The query.
    pub(crate) fn query(&self) -> &Params {
        &self.0.query
    }

    /// The request's headers.
    pub(crate) fn headers(&self) -> &HeaderMap {
        &self.0.headers
    }

    /// The key that the page's forms repeat.
    pub(crate) fn form_key(&self) -> &FormKey {
        &self.0.form_key
    }

    /// The address that the browser asked. Behind a proxy the script of the page corrects it.
    pub(crate) fn origin(&self) -> String {
        let proto = self.0.headers.get("x-forwarded-proto").and_then(|value| value.to_str().ok());
        let scheme = if proto == Some("https") { "https" } else { "http" };
        format!("{scheme}://{}", self.0.host.to_str().unwrap_or("localhost"))
    }

    /// Whether the browser has a token, however old.
    pub(crate) fn has_session(&self) -> bool {
        self.token().is_some()
    }

    /// That of the session, or else the one that a sign-in proxy has added.
    fn token(&self) -> Option<&str> {
        cookies::value(&self.0.headers, self.0.console.settings.session_cookie)
            .or_else(|| hub_types::browser::bearer_token(self.0.headers.get(AUTHORIZATION)?.to_str().ok()?))
    }

    /// Calls the API as the person who asks.
    pub(crate) async fn call(&self, request: ApiRequest<'_>) -> Result<ApiResponse, Problem> {
        call(&self.0.console.api, &self.0.host, self.token(), request).await
    }

    /// Reads from the API.
    pub(crate) async fn get_response(&self, path: &str) -> Result<ApiResponse, Problem> {
        let response = self.call(ApiRequest::get(path)).await?;
        response.text.hash(&mut *self.0.etag_hasher.lock());
        Ok(response)
    }

    /// Reads from the API.
    pub(crate) async fn get(&self, path: &str) -> Result<Value, Problem> {
        Ok(self.get_response(path).await?.body)
    }

    /// Reads something that the page can do without: null if the person may not see it, or if it does not
    /// exist.
    pub(crate) async fn get_optional(&self, path: &str) -> Result<Value, Problem> {
        Ok(self.get_optional_response(path).await?.map(|response| response.body).unwrap_or_default())
    }

    /// The same with the whole response.
    pub(crate) async fn get_optional_response(&self, path: &str) -> Result<Option<ApiResponse>, Problem> {
        match self.get_response(path).await {
            Err(problem) if matches!(problem.status.as_u16(), 403 | 404) => Ok(None),
            response => response.map(Some),
        }
    }

    /// Changes when anything that was read for the page does.
    pub(crate) fn etag(&self) -> String {
        let read = self.0.etag_hasher.lock();
        format!("\"{:016x}\"", read.finish())
    }
}
