//! Logs [incidents](hub_core::control::Incident) of services. Only the leader does, so that each incident
//! appears once in a cluster's logs.

use std::time::Duration;

use hub_core::control::{Incident, State, incidents};
use hub_core::id::{NodeId, ServiceName};
use hub_node_workers::control_port::LeaderView;
use hub_node_workers::lifecycle::{OnCancel, OnError, Stage, TaskKind};
use tokio::sync::watch;
use tracing::{info, warn};

use crate::context::NodeContext;

const TASK: TaskKind = TaskKind {
    name: "incidents",
    stage: Stage::Base,
    on_error: OnError::StopNode,
    on_cancel: OnCancel::Drop,
};

/// The delay after a change. Under load, the state changes hundreds of times a second.
const DEBOUNCE: Duration = Duration::from_millis(20);

/// Starts logging.
pub(crate) fn watch(
    context: &NodeContext,
    me: NodeId,
    leadership: watch::Receiver<LeaderView>,
    mut state: watch::Receiver<State>,
) {
    context.tasks.spawn_once(TASK, move |_| async move {
        let mut before = state.borrow_and_update().clone();
        while state.changed().await.is_ok() {
            let now = state.borrow_and_update().clone();
            if leadership.borrow().leadership.leader == Some(me) {
                for (service, incident) in incidents(&before, &now) {
                    log_incident(service, &incident);
                }
            }
            before = now;
            tokio::time::sleep(DEBOUNCE).await;
        }
        Ok(())
    });
}

fn log_incident(service: &ServiceName, incident: &Incident) {
    match incident {
        Incident::Opened { failures, by, reason } => {
            warn!(%service, failures, by = by.as_deref(), reason = reason.as_deref(), "circuit breaker opened: messages wait");
        }
        Incident::Closed => info!(%service, "circuit breaker closed: messages are delivered again"),
        Incident::LostInstances { registered } => {
            warn!(%service, registered, "no instance can take deliveries: messages wait");
        }
        Incident::HasInstances => info!(%service, "an instance can take deliveries again"),
    }
}
