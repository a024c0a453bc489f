//! Reports what became of the messages of a batch: in the response, and in the metrics.

use axum::body::Body;
use axum::http::HeaderValue;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use hub_core::error::code;
use hub_types::message::{BatchItem, BatchView};
use serde::Serialize;
use serde_json::value::RawValue;

use crate::hub::Hub;
use crate::problem::{ItemProblems, Problem};
use crate::v1::admission::{AcceptOutcome, Admission, mark_replayed};

pub(super) fn attribute_all<T>(
    admission: &Admission<'_>,
    items: &[&str],
    outcomes: &mut [Result<T, Problem>],
) {
    for (text, outcome) in items.iter().zip(outcomes) {
        if let Err(problem) = outcome {
            admission.attribute(problem, text);
        }
    }
}

fn batch_aborted() -> Problem {
    Problem::new(code::BATCH_REFUSED, "another message of the batch was refused; nothing was stored")
}

/// The problem of an atomic batch, with the problem of each message.
pub(super) fn rejected_batch<T>(hub: &Hub, outcomes: &[Result<T, Problem>]) -> Problem {
    hub.metrics.refused.inc_by(outcomes.len() as u64);
    let bodies: Vec<_> = outcomes
        .iter()
        .map(|outcome| match outcome {
            Ok(_) => batch_aborted(),
            Err(problem) => problem.clone(),
        })
        .collect();
    let results: Vec<_> = bodies.iter().map(|problem| problem.body(None, None)).collect();

    let causes: Vec<_> = bodies.iter().filter(|problem| problem.code() != code::BATCH_REFUSED).collect();
    let problem = match causes.first() {
        Some(first)
            if causes
                .iter()
                .all(|problem| [code::BACKLOG_FULL, code::DEAD_LETTERS_FULL].contains(&problem.code())) =>
        {
            (*first).clone().with_code(code::BATCH_REFUSED)
        }
        _ => {
            Problem::new(code::BATCH_REFUSED, "nothing was stored; `results` has the problem of each message")
        }
    };
    with_results(problem.with_item_problems(causes.into_iter().cloned().collect()), &results)
}

/// The problem of a batch of which some messages, or none, are accepted.
pub(super) fn incomplete_batch(outcomes: &[AcceptOutcome]) -> Problem {
    let causes: Vec<_> = outcomes.iter().filter_map(|outcome| outcome.as_ref().err().cloned()).collect();
    let (accepted, count) = (outcomes.len() - causes.len(), outcomes.len());
    let detail =
        format!("accepted {accepted} of {count} messages; `results` has the id or the problem of each");

    let results: Vec<_> = outcomes.iter().map(batch_item).collect();
    with_results(Problem::new(code::BATCH_INCOMPLETE, detail).with_item_problems(causes), &results)
}

fn with_results(problem: Problem, results: &[impl Serialize]) -> Problem {
    match serde_json::to_string(results).and_then(RawValue::from_string) {
        Ok(results) => problem.results(results),
        Err(_) => problem,
    }
}

fn is_repeat(outcome: &AcceptOutcome) -> bool {
    outcome.as_ref().is_ok_and(|accepted| accepted.replayed)
}

pub(super) fn count_outcomes(hub: &Hub, outcomes: &[AcceptOutcome]) {
    let replayed = outcomes.iter().filter(|outcome| is_repeat(outcome)).count();
    let accepted = outcomes.iter().filter(|outcome| outcome.is_ok()).count();
    hub.metrics.accepted.inc_by((accepted - replayed) as u64);
    hub.metrics.replayed.inc_by(replayed as u64);
    hub.metrics.refused.inc_by((outcomes.len() - accepted) as u64);
}

pub(super) fn batch_response(
    outcomes: Vec<AcceptOutcome>,
    item: impl Fn(&AcceptOutcome) -> BatchItem,
) -> Response {
    let results = outcomes.iter().map(item).collect();
    let Ok(bytes) = serde_json::to_vec(&BatchView { results }) else {
        return Problem::internal().into_response();
    };
    let mut response = Response::new(Body::from(bytes));
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    if !outcomes.is_empty() && outcomes.iter().all(is_repeat) {
        mark_replayed(&mut response);
    }
    response.extensions_mut().insert(ItemProblems(outcomes.into_iter().filter_map(Result::err).collect()));
    response
}

pub(super) fn batch_item(outcome: &AcceptOutcome) -> BatchItem {
    match outcome {
        Ok(accepted) => BatchItem::Accepted(accepted.clone()),
        Err(problem) => BatchItem::Refused(Box::new(problem.body(None, None))),
    }
}
