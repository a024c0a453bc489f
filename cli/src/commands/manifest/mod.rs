//! Manifests: services, topics, subscriptions, schedules and access rules in a YAML file. `apply` reads one,
//! and `export` writes one.

pub(crate) mod apply;
mod author;
mod entry;
pub(crate) mod export;
mod file;
mod limits;
mod plan;
mod preview;
mod prune;
mod registry;
mod secrets;
#[cfg(test)]
mod tests;

/// The fields of a JSON object.
type Fields = serde_json::Map<String, serde_json::Value>;

/// How many services are checked or registered at a time.
const CONCURRENT_CALLS: usize = 32;
