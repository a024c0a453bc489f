//! The trace of a request: who sent it, and its identifiers for the log, for problems and for other services.
//! Requests that send messages also have a span for a trace collector.

use std::net::IpAddr;
use std::sync::{Arc, OnceLock};

use axum::http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode};
use hub_core::access::Principal;
use hub_core::port::{IdSource, Span, SpanKind, Tracer};
use hub_core::trace::{TraceContext, from_request_headers};
use percent_encoding::percent_decode;

use crate::problem::Problem;

/// `X-Request-Id`.
pub(crate) const REQUEST_ID: HeaderName = HeaderName::from_static("x-request-id");

const TRACEPARENT: HeaderName = HeaderName::from_static("traceparent");
const TRACESTATE: HeaderName = HeaderName::from_static("tracestate");
const CORRELATION_ID: HeaderName = HeaderName::from_static("hub-correlation-id");

/// The longest request id that is echoed.
const MAX_REQUEST_ID_LEN: usize = 128;

/// The identifiers of one request.
#[derive(Clone, Debug)]
pub(crate) struct Trace {
    /// 32 hexadecimal digits: the sender's trace, or one of our own.
    pub(crate) id: Arc<str>,
    /// The [trace context](hub_core::trace) for work that results from the request: the sender's, or that of
    /// the request's span here.
    pub(crate) parent: Option<Arc<str>>,
    /// For the messages of the request that have none of their own.
    pub(crate) correlation_id: Option<Arc<str>>,
    /// The request's span, if it is traced.
    pub(crate) span: Option<Arc<dyn Span>>,
    /// The `X-Request-Id` of the response: the sender's, or the trace id.
    pub(crate) request_id: HeaderValue,
}

impl Trace {
    /// Reads the headers, and begins the span as a child of the sender's.
    pub(crate) fn from_request(
        (tracer, ids): (Option<&dyn Tracer>, &dyn IdSource),
        headers: &HeaderMap,
        method: &Method,
        route: &str,
    ) -> Self {
        let sent = incoming_context(headers);
        let span = tracer.and_then(|tracer| start_span(tracer, method, route, sent.as_deref()));
        let parent = span.as_ref().map(|span| span.context()).or(sent);
        let id: Arc<str> = match parent.as_deref().and_then(TraceContext::parse) {
            Some(context) => context.trace_id().into(),
            None => {
                let mut text = [0; uuid::fmt::Simple::LENGTH];
                (&*ids.request_id().0.simple().encode_lower(&mut text)).into()
            }
        };
        let given = headers.get(REQUEST_ID).filter(|value| is_valid_request_id(value)).cloned();
        let echo = given.or_else(|| HeaderValue::from_str(&id).ok());
        Self {
            id,
            parent,
            correlation_id: incoming_correlation_id(headers),
            span,
            request_id: echo.unwrap_or_else(|| HeaderValue::from_static("")),
        }
    }

    /// Records the response in the span. A refusal does not count as a failure of the hub.
    pub(crate) fn record_response(&self, status: StatusCode, problem: Option<&Problem>) {
        let Some(span) = &self.span else { return };
        span.set("http.response.status_code", i64::from(status.as_u16()).into());
        let code = problem.map(|problem| problem.code().to_string());
        if status.is_server_error() {
            span.fail(code.as_deref().unwrap_or(status.as_str()));
        } else if let Some(code) = code {
            span.set("hub.code", code.into());
        }
    }
}

/// The sender's trace context, if it is valid. `tracestate` may come in several headers.
fn incoming_context(headers: &HeaderMap) -> Option<Arc<str>> {
    let parent = headers.get(TRACEPARENT)?.to_str().ok()?;
    let lines: Result<Vec<_>, _> = headers.get_all(TRACESTATE).iter().map(HeaderValue::to_str).collect();
    let state = lines.ok().map(|lines| lines.join(","));
    from_request_headers(parent, state.as_deref())
}

fn incoming_correlation_id(headers: &HeaderMap) -> Option<Arc<str>> {
    percent_decode(headers.get(CORRELATION_ID)?.as_bytes()).decode_utf8().ok().map(Arc::from)
}

fn is_valid_request_id(value: &HeaderValue) -> bool {
    (1..=MAX_REQUEST_ID_LEN).contains(&value.len()) && value.as_bytes().iter().all(u8::is_ascii_graphic)
}

/// Routes that send messages or begin transactions.
const TRACED_ROUTES: [&str; 5] = [
    "/api/v1/messages",
    "/api/v1/messages/batch",
    "/api/v1/services/{name}/test",
    "/api/v1/transactions",
    "/api/v1/transactions/{id}/messages",
];

/// Begins the span of a request to one of the [`TRACED_ROUTES`] routes. `parent` is the sender's trace
/// context.
fn start_span(
    tracer: &dyn Tracer,
    method: &Method,
    route: &str,
    parent: Option<&str>,
) -> Option<Arc<dyn Span>> {
    if method != Method::POST || !TRACED_ROUTES.contains(&route) {
        return None;
    }
    let span = tracer.begin(format!("{method} {route}"), SpanKind::Server, parent);
    span.set("http.request.method", method.as_str().into());
    span.set("http.route", route.into());
    Some(span)
}

/// The address that a request came from.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PeerAddr(pub(crate) IpAddr);

/// Who sent a request, for the log: noted as soon as the token is read.
#[derive(Clone, Debug, Default)]
pub(crate) struct CallerSlot(Arc<OnceLock<Arc<Principal>>>);

impl CallerSlot {
    /// Records the principal once the token has been read.
    pub(crate) fn set(&self, principal: Arc<Principal>) {
        self.0.get_or_init(|| principal);
    }

    /// `None` without a token whose signature is valid. The token may have expired, or be revoked.
    pub(crate) fn get(&self) -> Option<&Principal> {
        self.0.get().map(Arc::as_ref)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_trace_of_a_later_version_is_followed() {
        let mut headers = HeaderMap::new();
        let later = "01-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01-more";
        headers.insert(TRACEPARENT, HeaderValue::from_static(later));
        let expected = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";
        assert_eq!(incoming_context(&headers).as_deref(), Some(expected));
    }
}
