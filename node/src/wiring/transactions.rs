//! The workers of transactions: the driver, which works while this node leads, and the reports to waiting clients.

use std::sync::Arc;

use hub_core::id::NodeId;
use hub_node_workers::lifecycle::{OnCancel, OnError, Stage, TaskKind};
use hub_node_workers::targets::Targets;
use hub_node_workers::worker::transaction::{Gauges, News, Ports};

use super::base::{Base, metrics};
use super::delivery::outbound;
use super::groups::Groups;
use crate::coded::CodedError;

const DRIVER: TaskKind = TaskKind {
    name: "transactions",
    stage: Stage::Work,
    on_error: OnError::StopNode,
    on_cancel: OnCancel::Drop,
};

/// Clients may wait until the interface ends.
const NEWS: TaskKind = TaskKind { name: "transaction_news", stage: Stage::Base, ..DRIVER };

/// Starts the workers. Returns the reports that clients wait for.
///
/// # Errors
/// The client for calls to participants cannot be set up.
pub fn start(base: &Base, node: NodeId, groups: &Groups, targets: &Targets) -> Result<News, CodedError> {
    let ports = Ports {
        node,
        registry: groups.state.clone(),
        control: groups.proposals(),
        store: Arc::clone(&groups.messages.transactions),
        outbound: outbound(base, Arc::new(targets.clone()))?,
        breakers: groups.breakers.clone(),
        clock: base.time(),
        ids: Arc::clone(&base.ids),
        tracer: base.tracer.clone(),
        metrics: base.registry.clone(),
    };
    let driver = ports.build().map_err(metrics)?;
    let gauges = Gauges::new(groups.state.clone(), base.time()).map_err(metrics)?;
    base.registry.register(Box::new(gauges)).map_err(metrics)?;
    base.tasks.work(DRIVER, driver);
    let news = News::new(groups.state.clone());
    let bell = news.clone();
    base.tasks.work(NEWS, bell);
    Ok(news)
}
