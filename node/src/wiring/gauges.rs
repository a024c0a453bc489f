//! The metrics of a node, and of the whole cluster while it leads.

use std::sync::Arc;

use hub_core::port::ClusterControl;
use hub_node_workers::control_port::{ControlPort, LedGroups, Majorities};
use hub_node_workers::lifecycle::{OnCancel, OnError, Stage, TaskKind};
use hub_node_workers::worker::backlog_gauges;

use super::base::{Base, metrics};
use super::groups::Groups;
use crate::coded::CodedError;
use crate::telemetry::Checks;

const KIND: TaskKind = TaskKind {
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
    base: &Base,
    groups: &Groups,
    led: &LedGroups,
    cluster: &Arc<ControlPort>,
) -> Result<(), CodedError> {
    let checks = Checks::new(Arc::clone(cluster) as Arc<dyn ClusterControl>).map_err(metrics)?;
    base.registry.register(Box::new(checks)).map_err(metrics)?;
    let majorities = Majorities::new(led.clone()).map_err(metrics)?;
    base.registry.register(Box::new(majorities)).map_err(metrics)?;
    // The leader of the messages has their newest state. With a database, every node has it.
    let speaker = led.messages.as_ref().unwrap_or(&led.control);
    let ports = backlog_gauges::Ports {
        store: Arc::clone(&groups.messages.store),
        leadership: speaker.followed.seen.clone(),
        registry: groups.state.clone(),
        clock: base.time(),
        metrics: base.registry.clone(),
    };
    let gauges = ports.build().map_err(metrics)?;
    base.tasks.work(KIND, gauges);
    Ok(())
}
