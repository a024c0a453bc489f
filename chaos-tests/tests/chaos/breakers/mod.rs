//! Circuit breakers on three real nodes: targets fail, nodes cannot reach them or lose each other, and little
//! of this reaches the log.

mod bad_input;
mod bad_messages;
mod harness;
mod leaders;
mod log_growth;
mod outage;
mod partition;
mod propagation;
mod quorum;
mod tenants;
mod view;
