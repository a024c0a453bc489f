//! Tests of the built-in store and of a node's own cache. They need no server.

#![cfg(test)]

mod conformance;
mod faults;
mod golden;
mod lists;
mod local_cache;
mod model;
mod stored;
