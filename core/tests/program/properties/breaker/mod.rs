//! Circuit breakers: compares the replicated record with a reference model, and a node's window with a list
//! of calls, and leads a small cluster through an outage.

mod cluster;
mod local;
mod model;
mod record;
mod streak;
mod window;
