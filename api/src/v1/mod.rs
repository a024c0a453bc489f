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

/// Lists the areas of the API once, for both the router and the OpenAPI document.
macro_rules! areas {
    ($($area:ident),+) => {
        /// All calls.
        pub(crate) fn routes() -> Router<Arc<Hub>> {
            Router::new()$(.merge($area::routes(PREFIX)))+
        }

        /// Adds all calls to an OpenAPI document.
        #[cfg(test)]
        pub(crate) fn describe(document: utoipa::openapi::OpenApi) -> utoipa::openapi::OpenApi {
            use utoipa::OpenApi as _;
            document$(.nest(PREFIX, $area::Operations::openapi()))+
        }
    };
}

areas!(message, dead_letter, job, service, circuit_breaker, transaction, audit, cluster, overview, session);

#[cfg(test)]
mod tests;
