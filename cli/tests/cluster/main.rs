//! Real nodes with the built-in store, on loopback ports: in this process, or as processes of their own.

#![cfg(test)]

mod access;
mod backup;
mod bench;
mod commands;
mod contract;
mod dead_letters;
mod dev;
mod doctor;
mod encryption;
mod erasure;
mod every_field;
mod files;
mod health;
mod json_output;
mod jwks;
mod lone;
mod manifests;
mod operator_tools;
mod patterns;
mod probes;
mod process;
mod quorum_loss;
mod recovery;
mod registration_fields;
mod repairs;
mod replicas;
mod sagas;
#[path = "../../../api/tests/interface/schema.rs"]
mod schema;
mod setting_owners;
mod settings;
mod sign_in;
mod startup_errors;
mod store;
#[path = "../support/mod.rs"]
mod support;
mod three_nodes;
mod tls;
mod tracing;
mod typed_client;
