//! Decides which responses refuse the work of a service, and whose work that is. Every response passes
//! through here.

use axum::http::Method;
use hub_core::error::{Code, code};
use hub_core::stats::{Recorder, RefusedSender};

use crate::extract::Params;
use crate::problem::Problem;
use crate::request_log::CompletedRequest;
use crate::trace::PeerAddr;

/// The calls that programs make to get work done. Whoever reads something, or gives an operator's command,
/// sees its error.
const WORK_CALLS: &[(Method, &str)] = &[
    (Method::POST, "/api/v1/messages"),
    (Method::POST, "/api/v1/messages/ack"),
    (Method::POST, "/api/v1/messages/batch"),
    (Method::POST, "/api/v1/messages/{id}/ack"),
    (Method::POST, "/api/v1/messages/{id}/confirm"),
    (Method::POST, "/api/v1/messages/{id}/discard"),
    (Method::POST, "/api/v1/messages/{id}/extend"),
    (Method::POST, "/api/v1/messages/{id}/nack"),
    (Method::POST, "/api/v1/messages/{id}/release"),
    (Method::POST, "/api/v1/relay-reports"),
    (Method::POST, "/api/v1/sagas"),
    (Method::POST, "/api/v1/sagas/abort"),
    (Method::POST, "/api/v1/sagas/signal"),
    (Method::POST, "/api/v1/sagas/{id}/abort"),
    (Method::POST, "/api/v1/sagas/{id}/signal"),
    (Method::PUT, "/api/v1/schedules/{name}"),
    (Method::POST, "/api/v1/services/register"),
    (Method::GET, "/api/v1/services/{name}/check-backs"),
    (Method::PUT, "/api/v1/services/{name}/instances/{id}/heartbeat"),
    (Method::POST, "/api/v1/services/{name}/receive"),
    (Method::PUT, "/api/v1/topics/{name}"),
    (Method::PUT, "/api/v1/topics/{name}/subscriptions/{service}"),
    (Method::POST, "/api/v1/transactions"),
    (Method::POST, "/api/v1/transactions/{id}/commit"),
    (Method::POST, "/api/v1/transactions/{id}/messages"),
    (Method::GET, "/api/v1/transactions/{id}/outcome"),
    (Method::POST, "/api/v1/transactions/{id}/participants"),
    (Method::POST, "/api/v1/transactions/{id}/prepare"),
    (Method::POST, "/api/v1/transactions/{id}/renew"),
    (Method::POST, "/api/v1/transactions/{id}/rollback"),
];

/// Correct programs get these, too: they say how a race or a vote has ended.
const EXPECTED_OUTCOMES: &[Code] = &[
    code::NO_MESSAGE,
    code::MESSAGE_CONFLICT,
    code::KEY_IN_PROGRESS,
    code::REVISION,
    code::HEARTBEAT_UNKNOWN,
    code::TRANSACTION_GONE,
    code::TRANSACTION_NOT_ACTIVE,
    code::TRANSACTION_VERSION,
    code::ROLLED_BACK,
    code::COMMITTED,
    code::SAGA_CONFLICT,
    code::SAGA_KEY_HELD,
    code::SIGNAL_LATE,
    code::SIGNAL_CONFLICT,
];

/// Counts the refusals of a request to `route`.
pub(crate) fn count(stats: &Recorder, route: &str, request: &CompletedRequest<'_>) {
    if request.problems.is_empty() || !is_work(route, request) {
        return;
    }

    for problem in request.problems.iter().filter(|problem| is_refusal(problem)) {
        stats.count_refusals(sender(request, problem), problem.code(), 1, &reason(request, problem));
    }
}

fn is_work(route: &str, request: &CompletedRequest<'_>) -> bool {
    // A write that has missed its route was meant as work, unless it comes from a scanner.
    if request.problems.iter().any(is_misrouted) {
        return request.caller.is_some() && !request.method.is_safe();
    }

    let is_dry_run = || Params::from_uri(request.uri).is_ok_and(|mut params| params.flag("dry_run"));
    WORK_CALLS.iter().any(|(method, path)| method == request.method && *path == route) && !is_dry_run()
}

fn is_misrouted(problem: &Problem) -> bool {
    [code::NO_ROUTE, code::METHOD].contains(&problem.code())
}

/// Of the hub's own failures, only overload has no finding of its own.
fn is_refusal(problem: &Problem) -> bool {
    let code = problem.code();
    code == code::OVERLOADED || (problem.status().is_client_error() && !EXPECTED_OUTCOMES.contains(&code))
}

fn sender(request: &CompletedRequest<'_>, problem: &Problem) -> RefusedSender {
    let Some(caller) = request.caller.filter(|caller| caller.has_any_right()) else {
        return RefusedSender::Unknown;
    };

    let service = problem.sender().or(caller.service.as_ref());
    RefusedSender::Named(service.map_or_else(|| caller.subject.clone(), ToString::to_string))
}

/// A detail can quote the request. Without a signed token, that would let anyone write into the overview.
fn reason(request: &CompletedRequest<'_>, problem: &Problem) -> String {
    match (request.caller, request.origin) {
        (Some(_), _) if is_misrouted(problem) => {
            format!("{} {}: {}", request.method, request.uri.path(), problem.summary())
        }
        (Some(_), _) => problem.summary(),
        (None, Some(PeerAddr(from))) => format!("{}, from {from}", problem.title().to_lowercase()),
        (None, None) => problem.title().to_lowercase(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    #[test]
    fn each_counted_call_is_a_route_of_the_api() {
        let document: Value = serde_json::from_str(&crate::document("0.0.0")).unwrap();

        for (method, path) in WORK_CALLS {
            assert!(document["paths"][path][method.as_str().to_lowercase()].is_object(), "{method} {path}");
        }
    }
}
