//! Service names as labels of metrics. Their number is limited, so that many services cannot fill the memory of the node or of
//! Prometheus.

use std::collections::HashSet;

use hub_core::id::ServiceName;
use parking_lot::Mutex;

/// The label of all others; no service can have this name.
pub const OTHERS: &str = "(others)";

/// The services that have a label of their own: the first that were counted.
#[derive(Debug)]
pub struct Labels {
    known: Mutex<HashSet<ServiceName>>,
    most: usize,
}

impl Labels {
    /// Allows at most this many services with a label of their own.
    #[must_use]
    pub fn new(most: usize) -> Self {
        Self { known: Mutex::default(), most }
    }

    /// The label under which `service` is counted.
    #[must_use]
    pub fn of<'a>(&self, service: &'a ServiceName) -> &'a str {
        let mut known = self.known.lock();
        if !known.contains(service) {
            if known.len() >= self.most {
                return OTHERS;
            }
            known.insert(service.clone());
        }
        service.as_str()
    }

    /// Whether `service` has a label of its own.
    #[must_use]
    pub fn has(&self, service: &ServiceName) -> bool {
        self.known.lock().contains(service)
    }

    /// Takes the label from services for which `holds` is false, so that others can have one. Returns these services.
    pub fn retain(&self, holds: impl Fn(&ServiceName) -> bool) -> Vec<ServiceName> {
        let mut known = self.known.lock();
        known.extract_if(|service| !holds(service)).collect()
    }
}
