//! The common start of the API's paths, which both the handlers and the middleware need.

/// The prefix of every path of version 1.
pub(crate) const PREFIX: &str = "/api/v1";
