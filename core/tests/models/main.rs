//! Models of breakers, the cluster, transactions and sagas, which keep a processor busy for a long time. They
//! are a test program of their own, so that the quick tests run without them.

#![cfg(test)]

mod breaker_model;
mod cluster_model;
mod saga_model;
mod transaction_model;
