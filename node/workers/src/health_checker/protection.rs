//! Services with so few healthy instances that the others are used as well. Logs when this begins and ends,
//! and counts them.

use std::collections::BTreeSet;

use hub_core::control::State;
use hub_core::id::ServiceName;
use prometheus::{IntGauge, register_int_gauge_with_registry};

/// The services that were in this state at the last check.
pub(super) struct Protection {
    services: BTreeSet<ServiceName>,
    count: IntGauge,
}

impl Protection {
    pub(super) fn register(registry: &prometheus::Registry) -> Result<Self, prometheus::Error> {
        let count = register_int_gauge_with_registry!(
            "hub_services_protected",
            "Services with so few healthy instances that unhealthy ones are used as well",
            registry
        )?;
        Ok(Self { services: BTreeSet::new(), count })
    }

    /// Checks all services again.
    pub(super) fn update(&mut self, state: &State) {
        let found = state.services.values().filter(|service| service.is_protected());
        let now: BTreeSet<ServiceName> = found.map(|service| service.name.clone()).collect();
        for service in now.difference(&self.services) {
            tracing::warn!(%service, "few of its instances look healthy: the others are used as well");
        }
        for service in self.services.difference(&now) {
            tracing::info!(%service, "enough of its instances look healthy again");
        }
        self.count.set(i64::try_from(now.len()).unwrap_or(i64::MAX));
        self.services = now;
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use hub_core::registry::Health;

    use super::*;
    use crate::delivery::tests::service;

    #[test]
    fn protected_mode_is_reported_while_too_few_instances_are_healthy() {
        let registry = prometheus::Registry::new();
        let mut protection = Protection::register(&registry).unwrap();
        let urls = ["http://10.0.0.1", "http://10.0.0.2", "http://10.0.0.3", "http://10.0.0.4"];
        let mut service = service("combat", &urls);
        let name = service.name.clone();
        let ids: Vec<_> = service.instances.keys().cloned().collect();
        let mut counts = Vec::new();
        for critical in 0..=4 {
            for (at, id) in ids.iter().enumerate() {
                let health = if at < critical { Health::Critical } else { Health::Passing };
                service.instances.get_mut(id).unwrap().health = health;
            }
            let mut state = State::default();
            state.services.insert(name.clone(), Arc::new(service.clone()));
            protection.update(&state);
            counts.push((protection.count.get(), service.deliverable().count()));
        }
        // With one of four left, or none, all four are used.
        assert_eq!(counts, [(0, 4), (0, 3), (0, 2), (1, 4), (1, 4)]);
        service.instances.get_mut(&ids[0]).unwrap().maintenance = true;
        assert_eq!(service.deliverable().count(), 3, "but never one under maintenance");
        for id in &ids {
            service.instances.get_mut(id).unwrap().maintenance = true;
        }
        assert!(!service.is_protected() && service.deliverable().next().is_none());
    }
}
