//! Tests of the shared cache, both a node's own and Redis with its faults, and of the breaker projection in Redis.

mod breaker_projection;
mod cluster_redirect;
mod conformance;
mod faults;
mod support;
