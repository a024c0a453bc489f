//! A request for a page: the person, the page, and the API calls for it.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use axum::http::header::{AUTHORIZATION, HOST};
use axum::http::request::Parts;
use axum::http::uri::PathAndQuery;
use axum::http::{HeaderMap, HeaderValue, StatusCode};
use parking_lot::Mutex;
use percent_encoding::percent_decode_str;
use serde::de::DeserializeOwned;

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
    /// The token in the session's cookie, if that counts for this request.
    session: Option<String>,
    form_key: FormKey,
    /// A hash of everything that was read so far, for the page's tag.
    etag_hasher: Mutex<DefaultHasher>,
}

impl PageRequest {
    pub(crate) fn new(console: &Arc<Console>, parts: &Parts) -> Self {
        let authority = parts.uri.authority().and_then(|host| HeaderValue::from_str(host.as_str()).ok());
        let host = authority.or_else(|| parts.headers.get(HOST).cloned());
        let host = host.unwrap_or(HeaderValue::from_static("localhost"));
        let mut headers = parts.headers.clone();
        // HTTP/2 names the host elsewhere.
        headers.insert(HOST, host.clone());
        let session = cookies::value(&headers, console.settings.session_cookie)
            .filter(|_| cookies::allows_session(&parts.method, &headers));

        Self(Arc::new(Inner {
            console: Arc::clone(console),
            path_and_query: parts.uri.path_and_query().map_or(HOME, PathAndQuery::as_str).to_owned(),
            query: Params::parse(parts.uri.query().unwrap_or_default().as_bytes()),
            session: session.map(str::to_owned),
            form_key: FormKey::from_headers(&headers),
            headers,
            host,
            etag_hasher: Mutex::default(),
        }))
    }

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

    pub(crate) fn query(&self) -> &Params {
        &self.0.query
    }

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
        self.0.session.is_some() || self.proxy_token().is_some()
    }

    /// Whether the session has expired, and single sign-on can begin the next one.
    pub(crate) fn can_renew_session(&self) -> bool {
        let sso = self.0.console.settings.sso.as_ref();
        sso.zip(self.0.session.as_ref()).is_some_and(|(sso, token)| sso.can_renew(token))
    }

    /// The token that a sign-in proxy has added.
    fn proxy_token(&self) -> Option<&str> {
        hub_types::browser::bearer_token(self.0.headers.get(AUTHORIZATION)?.to_str().ok()?)
    }

    /// Calls the API as the person who asks: with the session while that is valid, and otherwise with the
    /// token of a sign-in proxy.
    pub(crate) async fn call(&self, request: ApiRequest<'_>) -> Result<ApiResponse, Problem> {
        let send = |token, request| call(&self.0.console.api, &self.0.host, token, request);
        let (session, proxy) = (self.0.session.as_deref(), self.proxy_token());
        if session.is_none() || proxy.is_none() {
            return send(session.or(proxy), request).await;
        }

        match send(session, request.clone()).await {
            Err(problem) if problem.status == StatusCode::UNAUTHORIZED => send(proxy, request).await,
            response => response,
        }
    }

    /// Refuses a query with other parameters than these, so that no filter is ignored in silence.
    pub(crate) fn require_filters(&self, names: &[&str]) -> Result<(), Problem> {
        // The pages add the first two themselves, and mail programs the others.
        let is_no_filter = |name: &str| ["done", "stop"].contains(&name) || name.starts_with("utm_");
        let refusal =
            |detail: String| Problem::new(StatusCode::BAD_REQUEST, "This filter cannot be used", &detail);

        for (name, _) in self.query().iter().filter(|(name, _)| !is_no_filter(name)) {
            if !names.contains(&name) {
                let known = if names.is_empty() { "none".to_owned() } else { names.join(", ") };
                return Err(refusal(format!("this page has no parameter {name:?}; it has {known}")));
            }
            if self.query().get_all(name).count() > 1 {
                return Err(refusal(format!("the address has {name} more than once")));
            }
        }
        Ok(())
    }

    /// Reads from the API. The response counts for the page's tag.
    pub(crate) async fn get_response(&self, path: &str) -> Result<ApiResponse, Problem> {
        let response = self.call(ApiRequest::get(path)).await?;
        response.text.hash(&mut *self.0.etag_hasher.lock());
        Ok(response)
    }

    pub(crate) async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, Problem> {
        self.get_response(path).await?.parse()
    }

    /// Reads something that the page can do without: `None` if the person may not see it, or if it does not
    /// exist.
    pub(crate) async fn get_optional<T: DeserializeOwned>(&self, path: &str) -> Result<Option<T>, Problem> {
        match self.get(path).await {
            Err(problem) if matches!(problem.status.as_u16(), 403 | 404) => Ok(None),
            view => view.map(Some),
        }
    }

    /// The same if the page needs it; otherwise `None`, without a call.
    pub(crate) async fn get_if<T: DeserializeOwned>(
        &self,
        is_needed: bool,
        path: &str,
    ) -> Result<Option<T>, Problem> {
        if is_needed { self.get_optional(path).await } else { Ok(None) }
    }

    /// Changes when anything that was read for the page does.
    pub(crate) fn etag(&self) -> String {
        let read = self.0.etag_hasher.lock();
        format!("\"{:016x}\"", read.finish())
    }
}
