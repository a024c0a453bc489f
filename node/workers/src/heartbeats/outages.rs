//! When the last outage of each service ended. Instances recover one after the other, so the time after which
//! a critical one is removed counts from that moment.

use std::collections::HashMap;
use std::time::Duration;

use hub_core::control::State;
use hub_core::id::ServiceName;
use hub_core::registry::Service;
use hub_core::time::Timestamp;

/// What the leader last saw of a service.
#[derive(Clone, Copy, Debug)]
struct OutageState {
    /// [`Service::deregister_grace`]: the more instances look dead, the longer it is.
    grace: Duration,
    outage_ended: Option<Timestamp>,
}

impl OutageState {
    /// A new leader has not seen the last outage. It ended no later than the last recovery of an instance.
    fn first(service: &Service) -> Self {
        let recovered = service
            .instances
            .values()
            .filter(|instance| instance.is_available() && instance.health_since > instance.registered_at);
        let outage_ended = recovered.map(|instance| instance.health_since).max();
        Self { grace: service.deregister_grace(), outage_ended }
    }

    fn next(self, service: &Service, clock: Timestamp) -> Self {
        let grace = service.deregister_grace();
        let outage_ended = if grace < self.grace { Some(clock) } else { self.outage_ended };
        Self { grace, outage_ended }
    }
}

/// The outages of the services that have their critical instances removed.
#[derive(Debug, Default)]
pub(super) struct Outages(HashMap<ServiceName, OutageState>);

impl Outages {
    /// Follows the registry.
    pub(super) fn sync(&mut self, state: &State) {
        let removing =
            state.services.values().filter(|service| service.health_check.deregister_after_s.is_some());
        self.0 =
            removing.map(|service| (service.name.clone(), self.state_of(service, state.clock))).collect();
    }

    /// When the last outage of the service ended, or eased from all instances to most. `clock` is the time of
    /// the state that the service is from, which may be newer than the one last followed.
    pub(super) fn ended(&self, service: &Service, clock: Timestamp) -> Option<Timestamp> {
        self.state_of(service, clock).outage_ended
    }

    fn state_of(&self, service: &Service, clock: Timestamp) -> OutageState {
        self.0
            .get(&service.name)
            .map_or_else(|| OutageState::first(service), |outage| outage.next(service, clock))
    }
}
