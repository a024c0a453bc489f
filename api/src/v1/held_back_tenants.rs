//! Which tenants of a service get no message at the moment, and how that is explained.

use hub_core::fairness::{FlowCounts, PausedTenant, TenantKey};
use hub_core::id::ServiceName;
use hub_core::port::StoreError;
use hub_core::registry::{DeliverySettings, Service};
use hub_types::command;
use hub_types::message::WaitingFor;

use crate::hub::Hub;

/// The tenants of one service that are paused, or at their limit.
pub(super) struct HeldBackTenants<'a> {
    service: &'a Service,
    paused: &'a [PausedTenant],
    /// Empty without a limit.
    leases: FlowCounts,
}

impl<'a> HeldBackTenants<'a> {
    /// Asks the store only if the service has a limit.
    pub(super) async fn read(
        hub: &Hub,
        service: &'a Service,
        paused: &'a [PausedTenant],
    ) -> Result<Self, StoreError> {
        let leases = match service.delivery.tenant_concurrency {
            Some(_) => hub.store_call(hub.deadline(), hub.store.count_claims(&service.name)).await?,
            None => FlowCounts::default(),
        };

        // A node keeps its pauses for a while after the service has begun to pull.
        Ok(Self { service, paused: if service.is_pushed() { paused } else { &[] }, leases })
    }

    /// What the due messages of this tenant wait for, if it is held back.
    pub(super) fn explain(&self, tenant: &str) -> Option<WaitingFor> {
        let name = &self.service.name;
        if let Some(pause) = self.paused.iter().find(|pause| *pause.tenant == *tenant) {
            let wait =
                WaitingFor::new("tenant_paused", paused_sentence(name, &format!("the tenant {tenant:?}")));
            return Some(wait.action(command::messages_retrying_of_tenant(name, &pause.tenant)));
        }

        let limit = self.service.delivery.tenant_concurrency?;
        (self.leases.of_tenant(TenantKey::new(tenant)) >= limit.into()).then(|| {
            let explanation =
                format!("the tenant {tenant:?} is at the `tenant_concurrency` of {name}, which is {limit}");
            let doubled = (2 * limit).min(DeliverySettings::MAX_CONCURRENCY);
            WaitingFor::new("tenant_limit", explanation)
                .action(command::services_limit_tenants(name, doubled))
        })
    }
}

/// `who` is one tenant.
pub(super) fn paused_sentence(service: &ServiceName, who: &str) -> String {
    format!(
        "{who} is paused, because {service} keeps failing its messages. The hub tries one at a time, until one succeeds"
    )
}
