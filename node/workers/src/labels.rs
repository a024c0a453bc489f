//! Service names as labels of metrics. Their number is limited, so that many services cannot fill the memory
//! of the node or of Prometheus.

use std::collections::HashSet;

use hub_core::id::ServiceName;
use parking_lot::Mutex;

/// The label of all others; no service can have this name.
pub const OTHERS: &str = "(others)";

/// The services that have a label of their own: the first that were counted.
#[derive(Debug)]
pub struct Labels {
    labelled: Mutex<HashSet<ServiceName>>,
    capacity: usize,
}

impl Labels {
    /// Allows at most this many services with a label of their own.
    #[must_use]
    pub fn new(capacity: usize) -> Self {
        Self { labelled: Mutex::default(), capacity }
    }

    /// The label under which `service` is counted.
    #[must_use]
    pub fn label<'a>(&self, service: &'a ServiceName) -> &'a str {
        let mut labelled = self.labelled.lock();
        if !labelled.contains(service) {
            if labelled.len() >= self.capacity {
                return OTHERS;
            }
            labelled.insert(service.clone());
        }
        service.as_str()
    }

    /// Whether `service` has a label of its own.
    #[must_use]
    pub fn contains(&self, service: &ServiceName) -> bool {
        self.labelled.lock().contains(service)
    }

    /// Takes the label from services for which `keep` is false, so that others can have one. Returns these
    /// services.
    pub fn retain(&self, keep: impl Fn(&ServiceName) -> bool) -> Vec<ServiceName> {
        let mut labelled = self.labelled.lock();
        labelled.extract_if(|service| !keep(service)).collect()
    }
}
