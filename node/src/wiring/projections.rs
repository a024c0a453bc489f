//! Copies of breakers and transactions for programs that query the database or Redis.

use std::sync::Arc;

use hub_node_workers::control_port::GroupHandles;
use hub_node_workers::lifecycle::{OnCancel, OnError, Stage, TaskKind, Worker};
use hub_node_workers::worker::projector::{self, Breakers, Projection, Projector, Transactions};

use super::cache::Cache;
use super::groups::Groups;
use crate::context::NodeContext;

const DATABASE: &str = "PostgreSQL";

/// Starts a copier for each available store.
pub(super) fn start(context: &NodeContext, groups: &Groups, handles: &GroupHandles, cache: &Cache) {
    let projectors = Projectors { context, groups, handles };
    if let Some(copies) = &groups.messages.projections {
        projectors.start("breaker_copies", DATABASE, Breakers(Arc::clone(&copies.breakers)));
        projectors.start("transaction_copies", DATABASE, Transactions(Arc::clone(&copies.transactions)));
    }
    if let Some(copies) = cache.projection() {
        projectors.start("breaker_copies_redis", "Redis", Breakers(copies));
    }
}

struct Projectors<'a> {
    context: &'a NodeContext,
    groups: &'a Groups,
    handles: &'a GroupHandles,
}

impl Projectors<'_> {
    fn start<S: Projection>(&self, name: &'static str, store_name: &'static str, projection: S)
    where
        Projector<S>: Worker,
    {
        let projector = Projector::new(projector::Ports {
            state: self.groups.state.clone(),
            leadership: self.handles.control.watch.view.clone(),
            projection,
            store_name,
            verify_interval: projector::VERIFY_INTERVAL,
            clock: self.context.dyn_clock(),
        });
        let on_error = OnError::StopNode;
        let on_cancel = OnCancel::Drop;
        let kind = TaskKind { name, stage: Stage::Base, on_error, on_cancel };
        self.context.tasks.spawn_worker(kind, projector);
    }
}
