//! The workers of transactions: the driver, which works while this node leads, and the reports to waiting
//! clients.

use std::sync::Arc;

use hub_core::id::NodeId;
use hub_node_workers::lifecycle::{OnCancel, OnError, Stage, TaskKind};
use hub_node_workers::targets::TargetPolicy;
use hub_node_workers::transaction::{LocalNotifier, Ports, TransactionGauges};

use crate::context::{NodeContext, metrics_error};
use crate::error::CodedError;
use crate::groups::Groups;
use crate::outbound;

const DRIVER_TASK: TaskKind = TaskKind {
    name: "transactions",
    stage: Stage::Work,
    on_error: OnError::StopNode,
    on_cancel: OnCancel::Drop,
};

/// Clients may wait until the interface ends.
const NOTIFIER_TASK: TaskKind = TaskKind { name: "transaction_news", stage: Stage::Base, ..DRIVER_TASK };

/// Starts the workers. Returns the reports that clients wait for.
///
/// # Errors
/// The client for calls to participants cannot be set up.
pub(crate) fn start(
    context: &NodeContext,
    node: NodeId,
    groups: &Groups,
    targets: &TargetPolicy,
) -> Result<LocalNotifier, CodedError> {
    let ports = Ports {
        node,
        control_state: groups.state.clone(),
        control: groups.proposals(),
        store: Arc::clone(&groups.messages.transactions),
        markers: groups.messages.markers.clone(),
        copy: Arc::clone(&groups.messages.control_copy),
        outbound: outbound::client(context, Arc::new(targets.clone()))?,
        breakers: groups.breakers.clone(),
        clock: context.dyn_clock(),
        ids: Arc::clone(&context.ids),
        tracer: context.tracer.clone(),
        metrics: context.registry.clone(),
    };
    let driver = ports.build().map_err(metrics_error)?;
    let gauges = TransactionGauges::new(groups.state.clone(), context.dyn_clock()).map_err(metrics_error)?;
    context.registry.register(Box::new(gauges)).map_err(metrics_error)?;
    context.serving.spawn_worker(DRIVER_TASK, driver);
    let notifier = LocalNotifier::new(groups.state.clone());
    let worker = notifier.clone();
    context.serving.spawn_worker(NOTIFIER_TASK, worker);
    Ok(notifier)
}
