//! The attributes of spans for HTTP calls, named by OpenTelemetry's conventions.

use hub_core::delivery::TransportError;
use hub_core::port::Span;

use super::Call;

/// The first status that is not a success. Redirects are not followed.
const FIRST_ERROR_STATUS: u16 = 300;

/// Notes that a call is about to leave.
pub fn trace_request(span: &dyn Span, call: &Call) {
    span.set("http.request.method", call.method.as_str().into());
    span.set("url.full", call.uri.to_string().into());
    span.set("server.address", call.uri.host().unwrap_or_default().into());
    let default_port = if call.uri.scheme_str() == Some("https") { 443 } else { 80 };
    let port = call.uri.port_u16().unwrap_or(default_port);
    span.set("server.port", i64::from(port).into());
}

/// Notes the status of the response, or the failure.
pub fn trace_response(span: &dyn Span, status: Result<u16, TransportError>) {
    match status {
        Ok(status) => {
            span.set("http.response.status_code", i64::from(status).into());
            if status >= FIRST_ERROR_STATUS {
                span.fail(&status.to_string());
            }
        }
        Err(error) => span.fail(error.into_str()),
    }
}
