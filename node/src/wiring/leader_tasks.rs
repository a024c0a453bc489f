//! The tasks of the leader of `control`: it records what operators do to breakers, makes retries due when
//! their service is back, carries out bulk jobs, and projects breakers and transactions for programs that
//! query the database or Redis.

use std::sync::Arc;

use hub_node_workers::audit_writer::{self, AuditWriter};
use hub_node_workers::control_port::GroupHandles;
use hub_node_workers::jobs::{self, JobScheduler};
use hub_node_workers::lifecycle::{OnCancel, OnError, Stage, TaskKind, Worker};
use hub_node_workers::projector::{self, BreakerRows, Projection, Projector, TransactionRows};
use hub_node_workers::rescheduler::{self, RetryRescheduler};

use super::cache::Cache;
use crate::context::NodeContext;
use crate::groups::Groups;

const fn task(name: &'static str) -> TaskKind {
    TaskKind { name, stage: Stage::Base, on_error: OnError::StopNode, on_cancel: OnCancel::Drop }
}

/// Starts the audit writer, the rescheduler and the jobs. They only work while this node leads.
pub(super) fn start(context: &NodeContext, groups: &Groups, handles: &GroupHandles, cache: &Cache) {
    let leadership = &handles.control.watch.view;
    let audit_writer = AuditWriter::new(audit_writer::Ports {
        state: groups.state.clone(),
        leadership: leadership.clone(),
        log: Arc::clone(&groups.messages.audit),
        clock: context.dyn_clock(),
    });
    context.serving.spawn_worker(task("audit"), audit_writer);
    let rescheduler = RetryRescheduler::new(rescheduler::Ports {
        state: groups.state.clone(),
        leadership: leadership.clone(),
        store: Arc::clone(&groups.messages.store),
        clock: context.dyn_clock(),
    });
    context.serving.spawn_worker(task("hastener"), rescheduler);
    let jobs = JobScheduler::new(jobs::Ports {
        stats: context.stats.clone(),
        state: groups.state.clone(),
        leadership: leadership.clone(),
        control: groups.proposals(),
        store: Arc::clone(&groups.messages.store),
        backfills: Arc::clone(&groups.messages.backfills),
        cache: Arc::clone(&cache.port),
        backlog: context.settings.select(|config| config.messages.backlog()),
        max_age: context.settings.select(|config| config.messages.max_age),
        clock: context.dyn_clock(),
        ids: Arc::clone(&context.ids),
    });
    context.serving.spawn_worker(TaskKind { stage: Stage::Work, ..task("jobs") }, jobs);
}

/// Starts a projector for each available store.
pub(super) fn start_projectors(
    context: &NodeContext,
    groups: &Groups,
    handles: &GroupHandles,
    cache: &Cache,
) {
    if let Some(projections) = &groups.messages.projections {
        let breakers = BreakerRows(Arc::clone(&projections.breakers));
        start_projector(context, groups, handles, "breaker_copies", "PostgreSQL", breakers);
        let transactions = TransactionRows(Arc::clone(&projections.transactions));
        start_projector(context, groups, handles, "transaction_copies", "PostgreSQL", transactions);
    }
    if let Some(projection) = cache.projection() {
        start_projector(context, groups, handles, "breaker_copies_redis", "Redis", BreakerRows(projection));
    }
}

fn start_projector<P: Projection>(
    context: &NodeContext,
    groups: &Groups,
    handles: &GroupHandles,
    name: &'static str,
    store_name: &'static str,
    projection: P,
) where
    Projector<P>: Worker,
{
    let projector = Projector::new(projector::Ports {
        state: groups.state.clone(),
        leadership: handles.control.watch.view.clone(),
        projection,
        store_name,
        verify_interval: projector::VERIFY_INTERVAL,
        clock: context.dyn_clock(),
    });
    context.serving.spawn_worker(task(name), projector);
}
