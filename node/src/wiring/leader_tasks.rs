//! The tasks of the leader of `control`: it records what operators do to breakers, makes retries due when their service is back,
//! and carries out bulk jobs.

use std::sync::Arc;

use hub_node_workers::control_port::GroupHandles;
use hub_node_workers::lifecycle::{OnCancel, OnError, Stage, TaskKind};
use hub_node_workers::worker::breaker_audit::{self, BreakerAuditWriter};
use hub_node_workers::worker::jobs::{self, JobScheduler};
use hub_node_workers::worker::rescheduler::{self, RetryRescheduler};

use super::groups::Groups;
use crate::context::NodeContext;

const fn task(name: &'static str) -> TaskKind {
    TaskKind { name, stage: Stage::Base, on_error: OnError::StopNode, on_cancel: OnCancel::Drop }
}

/// Starts these tasks. They only work while this node leads.
pub(super) fn start(context: &NodeContext, groups: &Groups, handles: &GroupHandles) {
    let leadership = &handles.control.watch.view;
    let audit_writer = BreakerAuditWriter::new(breaker_audit::Ports {
        state: groups.state.clone(),
        leadership: leadership.clone(),
        log: Arc::clone(&groups.messages.audit),
        clock: context.dyn_clock(),
    });
    context.tasks.spawn_worker(task("audit"), audit_writer);
    let rescheduler = RetryRescheduler::new(rescheduler::Ports {
        state: groups.state.clone(),
        leadership: leadership.clone(),
        store: Arc::clone(&groups.messages.store),
        clock: context.dyn_clock(),
    });
    context.tasks.spawn_worker(task("hastener"), rescheduler);
    let jobs = JobScheduler::new(jobs::Ports {
        state: groups.state.clone(),
        leadership: leadership.clone(),
        control: groups.proposals(),
        store: Arc::clone(&groups.messages.store),
        backlog: context.settings.select(|config| config.messages.backlog()),
        max_age: context.settings.select(|config| config.messages.max_age),
        clock: context.dyn_clock(),
        ids: Arc::clone(&context.ids),
    });
    context.tasks.spawn_worker(TaskKind { stage: Stage::Work, ..task("jobs") }, jobs);
}
