//! Streams of events: who asks for one, and what makes a browser ask again.

use std::time::Duration;

use axum::http::header::{ACCEPT, CACHE_CONTROL};
use axum::http::{HeaderMap, HeaderValue, Method, Uri};
use axum::response::sse::{Event, Sse};
use axum::response::{IntoResponse, Response};

/// When a client should try again if it cannot have its stream now.
const RECONNECT_DELAY: Duration = Duration::from_secs(5);

/// Whether the caller accepts a stream of events.
pub(crate) fn accepts_event_stream(headers: &HeaderMap) -> bool {
    let kinds = headers.get_all(ACCEPT).iter().filter_map(|value| value.to_str().ok());
    kinds
        .flat_map(|kinds| kinds.split(','))
        .any(|kind| kind.split(';').next().is_some_and(|kind| kind.trim() == "text/event-stream"))
}

/// Whether a request is for a stream of events. Some clients accept streams with every request, even where
/// there are none.
pub(crate) fn is_stream_request(method: &Method, uri: &Uri, headers: &HeaderMap) -> bool {
    method == Method::GET && uri.path().ends_with("/watch") && accepts_event_stream(headers)
}

/// An empty stream that asks to come back. Browsers do that; after an error such as 503 they never try again.
pub(crate) fn retry_later_stream() -> Response {
    let pause = Event::default().retry(RECONNECT_DELAY);
    let mut response = Sse::new(futures::stream::iter([Ok::<_, !>(pause)])).into_response();
    response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}
