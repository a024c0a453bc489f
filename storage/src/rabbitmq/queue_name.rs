//! Converts between services and queue names: `{prefix}.{service}` and `{prefix}.dlq.{service}`.

use std::fmt;

use hub_core::id::ServiceName;
use serde::{Deserialize, Deserializer, Serialize};

/// Marks the names of dead-letter queues.
const DEAD_LETTER_MARKER: &str = "dlq.";
/// Prefixed to a service's name that would look like a dead-letter queue. Service names cannot contain it.
const ESCAPE: char = '=';

/// The first part of the names of all queues of one hub: 1 to 64 characters `[A-Za-z0-9_-]`. It has no dot,
/// so two hubs with different prefixes never share a queue.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(transparent)]
pub struct Prefix(String);

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("must be 1 to 64 characters of a-z, A-Z, 0-9, '_' and '-'")]
pub struct PrefixError;

impl std::str::FromStr for Prefix {
    type Err = PrefixError;

    fn from_str(text: &str) -> Result<Self, PrefixError> {
        let fits = (1..=64).contains(&text.len());
        let plain = text.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'-'));
        if fits && plain { Ok(Self(text.to_owned())) } else { Err(PrefixError) }
    }
}

impl<'de> Deserialize<'de> for Prefix {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(serde::de::Error::custom)
    }
}

impl fmt::Display for Prefix {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl Default for Prefix {
    fn default() -> Self {
        Self("message-hub".to_owned())
    }
}

/// The kind of a service's queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum QueueKind {
    /// Messages to deliver.
    Work,
    /// Copies of dead letters.
    DeadLetter,
}

impl Prefix {
    /// The name of a service's queue. It is unique for each service and kind.
    #[must_use]
    pub fn queue_name(&self, kind: QueueKind, service: &ServiceName) -> String {
        match kind {
            QueueKind::DeadLetter => format!("{self}.{DEAD_LETTER_MARKER}{service}"),
            QueueKind::Work if service.as_str().starts_with(DEAD_LETTER_MARKER) => {
                format!("{self}.{ESCAPE}{service}")
            }
            QueueKind::Work => format!("{self}.{service}"),
        }
    }

    /// The kind and service of a queue; `None` if it does not belong to this hub.
    #[must_use]
    pub fn parse_queue_name(&self, queue: &str) -> Option<(QueueKind, ServiceName)> {
        let name = queue.strip_prefix(&self.0)?.strip_prefix('.')?;
        if let Some(service) = name.strip_prefix(DEAD_LETTER_MARKER) {
            return Some((QueueKind::DeadLetter, service.parse().ok()?));
        }
        let service =
            name.strip_prefix(ESCAPE).filter(|rest| rest.starts_with(DEAD_LETTER_MARKER)).unwrap_or(name);
        Some((QueueKind::Work, service.parse().ok()?))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn no_two_queues_share_a_name() {
        let prefix: Prefix = "hub".parse().unwrap();
        let services = ["a", "dlq.a", "dlq.dlq.a", "dlq", "dlq.", "a.dlq", "a.b", "dlq-a"];
        let mut names = BTreeSet::new();
        for service in services {
            let service: ServiceName = service.parse().unwrap();
            for kind in [QueueKind::Work, QueueKind::DeadLetter] {
                let queue = prefix.queue_name(kind, &service);
                assert_eq!(prefix.parse_queue_name(&queue), Some((kind, service.clone())), "{queue}");
                assert!(names.insert(queue));
            }
        }
        assert_eq!(prefix.queue_name(QueueKind::Work, &"orders".parse().unwrap()), "hub.orders");
        assert_eq!(prefix.queue_name(QueueKind::DeadLetter, &"orders".parse().unwrap()), "hub.dlq.orders");
    }

    #[test]
    fn the_name_of_a_foreign_queue_maps_to_no_service() {
        let prefix: Prefix = "hub".parse().unwrap();
        for queue in ["hub", "hub.", "hubs.a", "other.a", "hub.=", "hub.=a", "hub.dlq."] {
            assert_eq!(prefix.parse_queue_name(queue), None, "{queue}");
        }
    }

    #[test]
    fn a_prefix_is_one_plain_word() {
        for bad in ["", "a.b", "a b", "ü", &"x".repeat(65)] {
            assert_eq!(bad.parse::<Prefix>(), Err(PrefixError), "{bad}");
        }
        assert!("Shop-1_hub".parse::<Prefix>().is_ok());
    }
}
