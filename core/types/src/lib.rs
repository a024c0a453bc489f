//! The types that the hub shares with its clients: ids, error codes, and the bodies of requests and responses.

pub mod backoff;
pub mod message_input;
