//! Why a participant has not followed a decision yet.

use hub_core::control::State;
use hub_core::registry::Instance;
use hub_core::time::Timestamp;
use hub_core::transaction::{Branch, BranchEnd, TransactionId};
use hub_types::command;
use hub_types::message::WaitingFor;

use crate::v1::message::breaker_blocker;

/// Why a branch of the transaction `id` has not followed the decision yet. `retry_at` is the time until which
/// the breaker of its service is open.
pub(super) fn waiting_for(
    id: TransactionId,
    branch: &Branch,
    state: &State,
    retry_at: Option<Timestamp>,
) -> WaitingFor {
    let name = &branch.participant.service;
    if state.restore_hold.is_some() {
        let explanation = "the cluster was restored from a backup and calls no participant yet";
        return WaitingFor::new("cluster_resume", explanation).action(command::cluster_resume());
    }
    if state.transactions_paused() {
        return WaitingFor::new("transactions_resume", "transactions are paused")
            .action(command::transactions_resume());
    }
    let Some(service) = state.services.get(name) else {
        return WaitingFor::new("registration", format!("{name} is not registered"))
            .action(command::services_register(name, command::ADDRESS_PLACEHOLDER));
    };
    let health = command::services_health(name);
    if !service.instances.values().any(Instance::is_available) {
        return WaitingFor::new("instance", format!("no instance of {name} can be called")).action(health);
    }
    if let Some(blocker) = breaker_blocker(name, state, retry_at) {
        return blocker;
    }
    if matches!(branch.end, BranchEnd::Stuck { .. }) {
        let explanation =
            format!("{name} does not follow the decision: repair it, or settle its part by hand");
        return WaitingFor::new("answer", explanation).action(command::transactions_resolve(
            id,
            &branch.participant.id,
            "TEXT",
        ));
    }
    WaitingFor::new("answer", format!("{name} has not confirmed it; the hub calls it until it does"))
        .action(health)
}
