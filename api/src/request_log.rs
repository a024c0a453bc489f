//! Logs one line for each request, and fewer while many fail for the same reason.

use std::time::{Duration, Instant};

use axum::http::{Method, StatusCode, Uri};
use hub_core::access::Principal;
use hub_core::error::Code;
use hub_core::log_throttle::LogThrottle;
use hub_core::reloadable::Reloadable;

use crate::options::Options;
use crate::problem::Problem;
use crate::trace::{PeerAddr, Trace};

/// Beyond this many kinds of refusals at a time, all callers share the line of a code.
const MAX_REJECTION_KEYS: usize = 100;

/// Logs the hub's failures as warnings and refused requests as information: the caller, the request and the
/// reason. Repeated refusals are counted and reported every ten seconds, unless every request should have its
/// own line. Successes are logged only on demand, because a line for each message costs more than the
/// message. A fault of the hub itself is always logged.
pub(crate) struct RequestLog {
    options: Reloadable<Options>,
    rejections: LogThrottle<RejectionKey>,
}

/// Groups similar refusals.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct RejectionKey {
    code: Code,
    /// The caller; `None` for all callers if the hub is at fault, and for all that have no rights.
    caller: Option<String>,
}

/// A request that was answered.
pub(crate) struct CompletedRequest<'a> {
    pub(crate) method: &'a Method,
    pub(crate) uri: &'a Uri,
    pub(crate) trace: &'a Trace,
    /// The holder of its token, if the signature is valid.
    pub(crate) caller: Option<&'a Principal>,
    pub(crate) origin: Option<PeerAddr>,
    pub(crate) status: StatusCode,
    /// Its problem, or one for each refused message of a batch.
    pub(crate) problems: &'a [Problem],
    pub(crate) elapsed: Duration,
    /// Whether it is logged only at `debug`: a probe, which comes every second and has its result in the
    /// response, or a call for a page, whose own line says how it went.
    pub(crate) is_minor: bool,
}

impl RequestLog {
    /// While [`Options::log_requests`] is on, every request has its own line.
    pub(crate) fn new(options: Reloadable<Options>) -> Self {
        Self { options, rejections: LogThrottle::default() }
    }

    /// Writes the line of a request that was answered at `now`.
    pub(crate) fn write(&self, request: &CompletedRequest<'_>, now: Instant) {
        let all = self.options.get().log_requests;
        let problem = request.problems.first();
        let code = problem.map(Problem::code);
        let failed = request.status.is_server_error();
        let fault = request.status == StatusCode::INTERNAL_SERVER_ERROR;
        let unsaid = match code {
            Some(code) if !(all || fault || request.is_minor) => {
                let is_by_caller = !failed && self.rejections.kinds() < MAX_REJECTION_KEYS;
                let caller = request.caller.filter(|caller| is_by_caller && caller.has_any_right());
                let caller = caller.map(|caller| caller.subject.clone());
                self.rejections.should_log(RejectionKey { code, caller }, now)
            }
            _ => Some(0),
        };
        macro_rules! line {
            ($level:ident) => {
                tracing::$level!(
                    target: "hub_api::request",
                    method = %request.method,
                    path = request.uri.path(),
                    status = request.status.as_u16(),
                    code = code.map(tracing::field::display),
                    reason = problem.map(Problem::reason),
                    refused = Some(request.problems.len()).filter(|count| *count > 1),
                    caller = request.caller.map(|caller| caller.subject.as_str()),
                    from = request.origin.map(|PeerAddr(from)| tracing::field::display(from)),
                    ms = request.elapsed.as_secs_f64() * 1_000.0,
                    trace_id = &*request.trace.id,
                    request_id = request.trace.request_id.to_str().ok(),
                    unsaid = unsaid.filter(|count| *count > 0),
                    "request"
                )
            };
        }
        if request.is_minor || unsaid.is_none() {
            line!(debug);
        } else if failed {
            line!(warn);
        } else if all || problem.is_some() || request.status.is_client_error() {
            line!(info);
        } else {
            line!(debug);
        }
    }

    /// Logs how many refusals had no line of their own.
    pub(crate) fn log_suppressed(&self, now: Instant) {
        for (RejectionKey { code, caller }, count) in self.rejections.take_suppressed(now) {
            tracing::info!(target: "hub_api::request", %code, caller, count, "more requests were refused in the same way");
        }
    }
}
