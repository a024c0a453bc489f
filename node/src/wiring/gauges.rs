//! The metrics of a node, and of the whole cluster while it leads.

use std::sync::Arc;

use hub_core::port::ClusterControl;
use hub_node_workers::backlog_gauges;
use hub_node_workers::control_port::{ControlPort, GroupHandles, QuorumCollector};
use hub_node_workers::lifecycle::{OnCancel, OnError, Stage, TaskKind};

use crate::context::{NodeContext, metrics_error};
use crate::error::CodedError;
use crate::groups::Groups;
use crate::telemetry::ReadinessCollector;

const TASK: TaskKind = TaskKind {
    name: "backlog_gauges",
    stage: Stage::Base,
    on_error: OnError::StopNode,
    on_cancel: OnCancel::Drop,
};

/// Registers the metrics and keeps them up to date.
///
/// # Errors
/// The metrics are already registered.
pub(super) fn start(
    context: &NodeContext,
    groups: &Groups,
    handles: &GroupHandles,
    cluster: &Arc<ControlPort>,
) -> Result<(), CodedError> {
    let checks =
        ReadinessCollector::new(Arc::clone(cluster) as Arc<dyn ClusterControl>).map_err(metrics_error)?;
    context.registry.register(Box::new(checks)).map_err(metrics_error)?;
    let majorities = QuorumCollector::new(handles.clone()).map_err(metrics_error)?;
    context.registry.register(Box::new(majorities)).map_err(metrics_error)?;
    // The leader of the messages has their newest state. With a database, every node has it.
    let reporter = handles.messages.as_ref().unwrap_or(&handles.control);
    let ports = backlog_gauges::Ports {
        queue: Arc::clone(&groups.messages.consumers),
        store: Arc::clone(&groups.messages.store),
        leadership: reporter.watch.view.clone(),
        control_state: groups.state.clone(),
        clock: context.dyn_clock(),
        metrics: context.registry.clone(),
    };
    let gauges = ports.build().map_err(metrics_error)?;
    context.tasks.spawn_worker(TASK, gauges);
    Ok(())
}
