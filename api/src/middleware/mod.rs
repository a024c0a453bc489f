//! The layers around all routes, from outside to inside: CORS, compression, `handle_request` (the limit on
//! requests in flight, tracing, panics, problems, metrics and the log), the checks of the formats and the
//! clock, `If-None-Match`, and wall-clock dates.

mod clock;
mod compression;
mod formats;
mod not_modified;
mod page;

use std::future::poll_fn;
use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::{MatchedPath, Request, State};
use axum::http::header::{ALLOW, CONTENT_TYPE, HOST};
use axum::http::{HeaderName, HeaderValue, Method, StatusCode, Uri, Version};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use futures::FutureExt;
use hub_core::error::code;
use hub_core::time::with_dates;
use tower::util::MapRequestLayer;
use tower_http::cors::{AllowHeaders, Any, CorsLayer};

use self::clock::require_settled_clock;
use self::formats::require_served_formats;
pub(crate) use self::not_modified::SkipNotModified;
use self::not_modified::handle_if_none_match;
pub(crate) use self::page::with_page_context;
use self::page::{PAGE, PageContext, PageRejection};
use crate::hub::Hub;
use crate::long_poll::WaitTime;
use crate::problem::{ItemProblems, PROBLEM_JSON, Problem};
use crate::refusals;
use crate::request_log::CompletedRequest;
use crate::sse::{is_stream_request, retry_later_stream};
use crate::trace::{CallerSlot, PeerAddr, REQUEST_ID, Trace};

/// Puts the layers that every request passes around a router.
pub(crate) fn with_middleware<S: Clone + Send + Sync + 'static>(
    router: Router<S>,
    hub: &Arc<Hub>,
) -> Router<S> {
    // As one layer: each call of `Router::layer` costs every request further allocations.
    let layers = (
        MapRequestLayer::new(compression::allow_identity_encoding),
        compression::layer(),
        from_fn_with_state(Arc::clone(hub), handle_request),
    );
    let router = router.layer(layers);
    match cors(&hub.options.get().cors_origins) {
        Some(cors) => router.layer(cors),
        None => router,
    }
}

/// How long a browser may remember the permissions.
const CORS_MAX_AGE: Duration = Duration::from_secs(3_600);

/// Allows pages of these origins to send any header, and to read every response. They need a token of their
/// own: cookies are never allowed. `None` without origins.
fn cors(origins: &[String]) -> Option<CorsLayer> {
    let origins: Vec<HeaderValue> = origins.iter().filter_map(|origin| origin.parse().ok()).collect();
    (!origins.is_empty()).then(|| {
        CorsLayer::new()
            .allow_origin(origins)
            .allow_methods([Method::GET, Method::POST, Method::PUT, Method::PATCH, Method::DELETE])
            .allow_headers(AllowHeaders::mirror_request())
            .expose_headers(Any)
            .max_age(CORS_MAX_AGE)
    })
}

/// `Hub-Node`: the node that answered.
const HUB_NODE: HeaderName = HeaderName::from_static("hub-node");

/// The label for all paths without a route, so that callers cannot create labels.
const UNMATCHED_ROUTE: &str = "unmatched";

/// Paths for probes and metrics.
const PROBE_PATHS: [&str; 4] = ["/livez", "/readyz", "/health", "/metrics"];

/// Operators need these most when the node is overloaded.
const EMERGENCY_PATHS: [&str; 2] = ["/api/v1/circuit-breakers", "/api/v1/revocations"];

/// What is known about a request before it is handled.
struct RequestContext {
    started: std::time::Instant,
    trace: Trace,
    caller: CallerSlot,
    origin: Option<PeerAddr>,
    route: Option<MatchedPath>,
    method: Method,
    uri: Uri,
    /// Whether it is for a stream of events.
    for_stream: bool,
    /// The page that it is for, if it is a call of the console.
    page: Option<Arc<PageContext>>,
}

impl RequestContext {
    fn is_probe(&self) -> bool {
        PROBE_PATHS.contains(&self.route())
    }

    /// Whether it is answered even if the node is overloaded.
    fn is_never_shed(&self) -> bool {
        self.is_probe() || EMERGENCY_PATHS.iter().any(|path| self.route().starts_with(path))
    }

    fn route(&self) -> &str {
        self.route.as_ref().map_or(UNMATCHED_ROUTE, MatchedPath::as_str)
    }
}

/// Handles one request.
async fn handle_request(State(hub): State<Arc<Hub>>, mut request: Request, next: Next) -> Response {
    let route = request.extensions().get::<MatchedPath>().cloned();
    let method = request.method().clone();
    let path = route.as_ref().map_or(UNMATCHED_ROUTE, MatchedPath::as_str);
    let page = PAGE.try_with(Arc::clone).ok();
    let mut trace = Trace::from_request((hub.tracer.as_deref(), &*hub.ids), request.headers(), &method, path);
    if let Some(id) = page.as_ref().and_then(|page| page.id.clone()) {
        trace.id = id;
    }
    let context = RequestContext {
        started: hub.clock.instant(),
        trace,
        caller: page.as_ref().map(|page| page.caller.clone()).unwrap_or_default(),
        origin: request.extensions().get().copied(),
        route,
        method,
        uri: request.uri().clone(),
        for_stream: is_stream_request(request.method(), request.uri(), request.headers()),
        page,
    };
    request.extensions_mut().insert(context.trace.clone());
    request.extensions_mut().insert(context.caller.clone());
    let in_flight = context.page.is_none().then(|| hub.load.enter());
    let within_limit = in_flight.as_ref().is_none_or(|(_, within_limit)| *within_limit);
    let response = if has_invalid_host(&request) {
        Problem::new(code::BAD_REQUEST, "an HTTP/1.1 request needs one `Host` header").into_response()
    } else if !within_limit && !context.is_never_shed() {
        hub.metrics.rejected("in_flight");
        Problem::new(code::OVERLOADED, "too many requests are in flight on this node")
            .retry_after(Duration::from_secs(1))
            .into_response()
    } else if let Err(problem) = require_served_formats(&hub, context.route()) {
        problem.into_response()
    } else if let Err(problem) = require_settled_clock(&hub, &context.method, context.route()).await {
        problem.into_response()
    } else {
        let handler = handle_if_none_match(request, |request| with_wall_clock_dates(&hub, request, next));
        AssertUnwindSafe(handler).catch_unwind().await.unwrap_or_else(|panic| {
            tracing::error!(
                panic = panic_message(&*panic),
                route = context.route(),
                "a request's handler panicked"
            );
            Problem::internal().into_response()
        })
    };
    finish_response(&hub, &context, response)
}

/// Whether an HTTP/1.1 request does not have exactly one `Host` header. It must be refused (RFC 9112, section
/// 3.2).
fn has_invalid_host(request: &Request) -> bool {
    request.version() == Version::HTTP_11 && request.headers().get_all(HOST).iter().count() != 1
}

fn finish_response(hub: &Hub, context: &RequestContext, mut response: Response) -> Response {
    let problem = response.extensions_mut().remove::<Problem>().or_else(|| framework_problem(&response));
    if let Some(problem) = &problem {
        let rendered = if context.for_stream && problem.is_transient() {
            retry_later_stream()
        } else {
            problem.render(&context.trace.id, context.uri.path())
        };
        let original = std::mem::replace(&mut response, rendered);
        for (name, value) in original.headers() {
            if name.as_str().starts_with("hub-") || name == ALLOW {
                response.headers_mut().insert(name.clone(), value.clone());
            }
        }
    }
    let headers = response.headers_mut();
    headers.insert(HUB_NODE, HeaderValue::from(hub.cluster.node_id().0));
    headers.insert(REQUEST_ID, context.trace.request_id.clone());
    let now = hub.clock.instant();
    let elapsed = now.saturating_duration_since(context.started);
    context.trace.record_response(response.status(), problem.as_ref());
    match (&context.page, &problem) {
        (None, _) => {
            let route = context.route();
            let status = response.status();
            let waited = response.extensions().get().map_or(Duration::ZERO, |WaitTime(waited)| *waited);
            hub.metrics.observe_request(
                route,
                &context.method,
                status,
                elapsed.saturating_sub(waited).as_secs_f64(),
            );
        }
        (Some(page), Some(problem)) => page.record_problem(response.status(), problem.clone()),
        (Some(_), None) => {}
    }

    let refused = response.extensions_mut().remove::<PageRejection>();
    let problem = problem.or_else(|| refused.map(|PageRejection(problem)| problem));
    let items = response.extensions_mut().remove().map_or_else(Vec::new, |ItemProblems(items)| items);

    let completed = CompletedRequest {
        method: &context.method,
        uri: &context.uri,
        trace: &context.trace,
        caller: context.caller.get(),
        origin: context.origin,
        status: response.status(),
        problems: problem.as_ref().map_or(&items, Problem::root_causes),
        elapsed,
        is_minor: context.is_probe() || context.page.is_some(),
    };
    hub.request_log.write(&completed, now);
    // The console shows a refusal to the person who caused it.
    if context.page.is_none() {
        refusals::count(&hub.stats, context.route(), &completed);
    }
    response
}

/// The problem for an error response that the framework made without one.
fn framework_problem(response: &Response) -> Option<Problem> {
    let status = response.status();
    // Pages for people tell what is wrong in their own way.
    let is_error_body =
        |kind: &HeaderValue| kind == PROBLEM_JSON || kind.as_bytes().starts_with(b"text/html");
    let has_explanation = response.headers().get(CONTENT_TYPE).is_some_and(is_error_body);
    if !(status.is_client_error() || status.is_server_error()) || has_explanation {
        return None;
    }
    Some(match status {
        StatusCode::NOT_FOUND => Problem::new(code::NO_ROUTE, "there is nothing at this path"),
        StatusCode::METHOD_NOT_ALLOWED => {
            Problem::new(code::METHOD, "this path does not support the method: see the header Allow")
        }
        StatusCode::PAYLOAD_TOO_LARGE => Problem::new(code::TOO_LARGE, "the body is too large"),
        StatusCode::UNSUPPORTED_MEDIA_TYPE => Problem::new(code::MEDIA_TYPE, "unsupported media type"),
        status if status.is_client_error() => Problem::new(code::BAD_REQUEST, "the request cannot be read"),
        _ => Problem::internal(),
    })
}

fn panic_message(panic: &(dyn std::any::Any + Send)) -> &str {
    let text = panic.downcast_ref::<&str>().copied();
    text.or_else(|| panic.downcast_ref::<String>().map(String::as_str)).unwrap_or("unknown")
}

/// Handles a request with real dates instead of the cluster's time, which is wrong if the cluster was founded
/// with a wrong clock.
async fn with_wall_clock_dates(hub: &Hub, request: Request, next: Next) -> Response {
    let now = hub.clock.moment();
    if now.time == now.date {
        return next.run(request).await;
    }
    let mut handler = pin!(next.run(request));
    poll_fn(|context| with_dates(now, || handler.as_mut().poll(context))).await
}
