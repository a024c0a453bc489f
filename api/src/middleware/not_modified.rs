//! Handles `If-None-Match`.

use axum::body::Body;
use axum::extract::Request;
use axum::http::header::{CACHE_CONTROL, CONTENT_LENGTH, CONTENT_TYPE, ETAG, IF_NONE_MATCH};
use axum::http::{HeaderValue, Method, StatusCode};
use axum::response::Response;

use crate::extract::has_current_etag;

/// Marks a response whose `ETag` stays the same while other parts of it change: it is always shown whole.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SkipNotModified;

/// Answers a read with 304 if the caller already has the current version (RFC 9110, section 13.1.2).
pub(super) async fn handle_if_none_match<F: Future<Output = Response>>(
    request: Request,
    handle: impl FnOnce(Request) -> F,
) -> Response {
    let reads = matches!(*request.method(), Method::GET | Method::HEAD);
    let headers = if reads && request.headers().contains_key(IF_NONE_MATCH) {
        request.headers().clone()
    } else {
        Default::default()
    };
    let mut response = handle(request).await;
    let Some(tag) = response.headers().get(ETAG).and_then(|tag| tag.to_str().ok()).filter(|_| reads) else {
        return response;
    };
    let not_modified = response.status() == StatusCode::OK
        && response.extensions().get::<SkipNotModified>().is_none()
        && has_current_etag(&headers, tag);
    // The content depends on the caller, and live figures have no tag, so browsers must not keep it.
    response.headers_mut().entry(CACHE_CONTROL).or_insert(HeaderValue::from_static("no-store"));
    if not_modified {
        *response.status_mut() = StatusCode::NOT_MODIFIED;
        *response.body_mut() = Body::empty();
        response.headers_mut().remove(CONTENT_TYPE);
        response.headers_mut().remove(CONTENT_LENGTH);
    }
    response
}
