//! Models of breakers, the cluster and transactions, which keep a processor busy for a long time. They are a test program
//! of their own because `.ci/clippy` optimises this one.

#![cfg(test)]

mod breaker_model;
mod cluster_model;
mod transaction_model;
