//! The router: every call, the document that describes them, and the pages for people, within the layers of
//! `middleware`.

use std::sync::{Arc, LazyLock};

use axum::Router;
use axum::body::{Body, HttpBody as _};
use axum::extract::{DefaultBodyLimit, Request, State};
use axum::http::header::{CACHE_CONTROL, CONTENT_LENGTH, CONTENT_TYPE, ETAG};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue, StatusCode, Uri};
use axum::middleware::{Next, from_fn, from_fn_with_state};
use axum::response::{IntoResponse, Redirect, Response};
use axum::routing::get;
use bytes::Bytes;
use hub_core::error::code;

use crate::extract::{Caller, fingerprint, read_body};
use crate::hub::Hub;
use crate::middleware::{with_middleware, with_page_context};
use crate::problem::Problem;
use crate::{health, swagger, v1};

/// What `openapi.json` has in the place of the version.
pub(crate) const VERSION_PLACEHOLDER: &str = "0.0.0";

/// Where the pages for people begin.
const CONSOLE_PREFIX: &str = "/ui";

/// How much larger a form can be than the content of the message that it corrects. It holds the content
/// twice, once with line breaks and indentation, and URL encoding triples many characters.
const FORM_SIZE_FACTOR: usize = 10;

/// The allowance for the other fields of a form, in bytes.
const FORM_OVERHEAD_BYTES: usize = 256 << 10;
/// Holds the longest token.
const SIGN_IN_FORM_BYTES: usize = 64 << 10;

/// The router for the whole API.
pub fn router(hub: Arc<Hub>) -> Router {
    let version = hub.options.get().version.clone();
    let served = Arc::new(LazyLock::new(move || OpenApiDocument::new(&version)));
    let serve = |State(hub): State<Arc<Hub>>, parts: Parts| async move { served.respond(&hub, &parts).await };
    let router = Router::from(v1::routes().merge(health::routes()))
        .route("/", get(home))
        .route("/openapi.json", get(serve))
        .merge(swagger::routes().layer(from_fn_with_state(Arc::clone(&hub), require_open_docs)))
        .fallback(not_found)
        .method_not_allowed_fallback(|_caller: Result<Caller, Problem>| async {
            StatusCode::METHOD_NOT_ALLOWED
        });
    with_middleware(router, &hub).with_state(hub)
}

/// The OpenAPI document (version 3.1) of this version of the hub, as JSON.
#[must_use]
pub fn document(version: &str) -> String {
    let field = |version| format!(r#""version": {}"#, serde_json::Value::from(version));
    include_str!("../openapi.json").replacen(&field(VERSION_PLACEHOLDER), &field(version), 1)
}

/// The whole API with pages for people, which `pages` makes. They call the API that it gets.
pub(crate) fn with_pages(hub: &Arc<Hub>, api: Router, pages: impl FnOnce(Router) -> Router) -> Router {
    let pages = pages(api.clone())
        // `read_form` has limits of its own.
        .layer(DefaultBodyLimit::disable())
        .layer(from_fn_with_state(Arc::clone(hub), read_form))
        .layer(from_fn(with_page_context));
    api.merge(with_middleware(pages, hub))
}

/// Reads a form before its page is made, in the same way as the API reads its bodies: it must arrive in time,
/// and there must be memory for it. Only people who have signed in may send a large one.
async fn read_form(State(hub): State<Arc<Hub>>, request: Request, next: Next) -> Result<Response, Problem> {
    if request.body().is_end_stream() {
        return Ok(next.run(request).await);
    }
    let (parts, body) = request.into_parts();
    // The API accepts only JSON. Here, the type does not matter.
    let mut headers = HeaderMap::new();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    headers.extend(parts.headers.get(CONTENT_LENGTH).cloned().map(|length| (CONTENT_LENGTH, length)));
    let form = if Caller::authenticate(&parts, &hub).await.and_then(|caller| caller.require_grant()).is_ok() {
        let content = hub.options.get().limits.max_content_bytes;
        let limit = content.saturating_mul(FORM_SIZE_FACTOR).saturating_add(FORM_OVERHEAD_BYTES);
        read_body(&hub, &headers, body, limit, false).await?
    } else {
        read_body(&hub, &headers, body, SIGN_IN_FORM_BYTES, true).await?
    };
    // The memory stays reserved until there is a response.
    let request = Request::from_parts(parts, Body::from(form.bytes.clone()));
    Ok(next.run(request).await)
}

/// People who open the bare address want the console, or else the document.
async fn home(State(hub): State<Arc<Hub>>) -> Response {
    let options = hub.options.get();
    match (options.pages, options.open_docs) {
        (true, _) => Redirect::temporary(CONSOLE_PREFIX).into_response(),
        (false, true) => Redirect::temporary("/docs/").into_response(),
        (false, false) => StatusCode::NOT_FOUND.into_response(),
    }
}

/// The problem for a path without a route. Like a wrong method, it needs no token, but the refusal is counted
/// for its holder.
async fn not_found(_caller: Result<Caller, Problem>, uri: Uri) -> Problem {
    let slash = uri.path().len() > 1 && uri.path().ends_with('/');
    let hint = if slash { ": leave out the slash at its end" } else { "" };
    Problem::new(code::NO_ROUTE, format!("nothing is served under this path{hint}"))
}

/// The page loads the document without a token, so it is available only while the document is open.
async fn require_open_docs(State(hub): State<Arc<Hub>>, request: Request, next: Next) -> Response {
    if hub.options.get().open_docs { next.run(request).await } else { StatusCode::NOT_FOUND.into_response() }
}

/// The description of all calls, as it is served.
struct OpenApiDocument {
    text: Bytes,
    etag: String,
}

impl OpenApiDocument {
    fn new(version: &str) -> Self {
        let text = Bytes::from(document(version));
        let etag = format!("\"{:x}\"", u128::from_be_bytes(fingerprint(&text).0));
        Self { text, etag }
    }

    async fn respond(&self, hub: &Hub, parts: &Parts) -> Result<Response, Problem> {
        if !hub.options.get().open_docs {
            Caller::authenticate(parts, hub).await?.require_grant()?;
        }
        let headers = [
            (CONTENT_TYPE, "application/json".to_owned()),
            (CACHE_CONTROL, "private, no-cache".to_owned()),
            (ETAG, self.etag.clone()),
        ];
        Ok((headers, self.text.clone()).into_response())
    }
}
