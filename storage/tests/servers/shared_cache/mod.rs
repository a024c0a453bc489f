//! Tests of the shared cache and the breaker projection in Redis, and of its faults.

mod breaker_projection;
mod cluster_redirect;
mod conformance;
mod faults;
mod slot_migration;
mod support;
