//! Version 1 of the API, under `/api/v1`.

pub mod audit;
pub mod circuit_breaker;
pub mod cluster;
pub(crate) mod control;
pub mod dead_letter;
pub mod job;
pub mod message;
pub mod overview;
mod page;
mod prefix;
pub mod service;
pub(crate) mod session;
pub mod transaction;
pub(crate) mod watch;

use std::sync::Arc;

use axum::Router;

pub(crate) use prefix::PREFIX;

use crate::hub::Hub;

/// All calls.
///
/// An inline function is compiled in the crate that calls it. So the calls for operators are compiled with the wiring of a node,
/// which `--release` does not optimise.
#[inline]
pub(crate) fn routes() -> Router<Arc<Hub>> {
    routes_for_services()
        .merge(dead_letter::routes(PREFIX))
        .merge(job::routes(PREFIX))
        .merge(circuit_breaker::routes(PREFIX))
        .merge(audit::routes(PREFIX))
        .merge(cluster::routes(PREFIX))
        .merge(overview::routes(PREFIX))
        .merge(session::routes(PREFIX))
}

/// The calls that services make all the time.
#[inline(never)]
fn routes_for_services() -> Router<Arc<Hub>> {
    message::routes(PREFIX).merge(service::routes(PREFIX)).merge(transaction::routes(PREFIX))
}

#[cfg(test)]
mod tests;
