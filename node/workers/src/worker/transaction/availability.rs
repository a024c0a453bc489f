//! Finds participants that cannot be asked for their vote at the moment. If the hub asked the others and then waited for such a
//! one, they would keep their locks all that time. So it refuses the transaction before it asks anybody.

use hub_core::breaker::{Gate, Phase};
use hub_core::id::ServiceName;
use hub_core::registry::{Instance, Service};

use super::caller::ParticipantCaller;

/// Why a participant is out of reach until it registers again.
pub(super) const UNREGISTERED: &str = "the service is not registered any more";

impl ParticipantCaller {
    /// Why this participant may get no new work, as shown to operators; `None` if it may.
    pub(super) fn withdrawal_reason(&self, name: &ServiceName) -> Option<&'static str> {
        match self.registry.borrow().services.get(name) {
            None => Some(UNREGISTERED),
            Some(service) => service.paused.then_some("the service is paused"),
        }
    }

    /// Why it makes no sense to begin asking this participant now, as shown to operators; `None` if it does. Once anybody has
    /// been asked, a failing health check or an open breaker no longer counts as a no: the participant may have voted already.
    pub(super) fn unavailable_reason(&self, name: &ServiceName) -> Option<&'static str> {
        let withdrawn = self.withdrawal_reason(name);
        if withdrawn.is_some() {
            return withdrawn;
        }
        let service = self.registry.borrow().services.get(name).cloned()?;
        if !service.instances.values().any(Instance::is_available) {
            Some("the service has no healthy instance")
        } else {
            self.is_breaker_blocking(&service).then_some("the service's circuit breaker is open")
        }
    }

    /// Whether the breaker lets no call through. Once it may be probed, the caller waits for the probe instead.
    fn is_breaker_blocking(&self, service: &Service) -> bool {
        if !matches!(self.breakers.limit(service).gate, Gate::BlockedUntil(_)) {
            return false;
        }
        let state = self.registry.borrow();
        let phase = state.breakers.get(&service.name).map(|record| &record.phase);
        !matches!(phase, Some(Phase::Open { retry_at, .. }) if *retry_at <= self.clock.now())
    }
}
