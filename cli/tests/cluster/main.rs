//! Clusters of real nodes in one process, on loopback ports.

mod access;
mod backup;
mod breaker_windows;
mod breakers;
mod cache;
mod commands;
mod contract;
mod database;
mod doctor;
mod encryption;
mod erasure;
mod every_field;
mod files;
mod health;
mod jwks;
mod lone;
mod manifests;
mod operator_tools;
mod patterns;
mod proxy;
mod quorum_loss;
mod recovery;
mod repairs;
mod sagas;
#[path = "../../../api/tests/interface/schema.rs"]
mod schema;
mod settings;
mod sign_in;
mod startup_errors;
mod store_copy;
mod store_import;
mod support;
mod three_nodes;
mod tls;
mod tracing;
mod typed_client;
