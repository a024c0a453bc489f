//! Version 1 of the API, under `/api/v1`.

mod access;
mod admission;
pub mod audit;
mod backlogs;
mod circuit_breaker;
pub mod cluster;
pub(crate) mod consumer;
pub(crate) mod control;
pub mod dead_letter;
mod erasure;
mod held_back_tenants;
pub mod job;
mod label;
mod limited_by;
pub mod message;
mod name_use;
mod note;
pub mod overview;
mod owners;
mod ownership;
mod page;
mod request_hash;
mod revocation;
mod saga;
mod schedule;
mod search;
mod service;
pub(crate) mod session;
mod signing_secret;
pub(crate) mod stats;
mod target_reason;
mod timeline;
mod topic;
mod transaction;
mod transaction_lookup;
pub(crate) mod watch;

use std::sync::Arc;

use utoipa_axum::router::OpenApiRouter;

use crate::hub::Hub;

/// All calls, with their descriptions.
pub(crate) fn routes() -> OpenApiRouter<Arc<Hub>> {
    OpenApiRouter::new()
        .merge(message::routes())
        .merge(timeline::routes())
        .merge(consumer::routes())
        .merge(dead_letter::routes())
        .merge(job::routes())
        .merge(erasure::routes())
        .merge(service::routes())
        .merge(topic::routes())
        .merge(circuit_breaker::routes())
        .merge(transaction::routes())
        .merge(saga::routes())
        .merge(schedule::routes())
        .merge(access::routes())
        .merge(revocation::routes())
        .merge(audit::routes())
        .merge(cluster::routes())
        .merge(overview::routes())
        .merge(stats::routes())
        .merge(session::routes())
}

#[cfg(test)]
pub(crate) mod tests;
