//! The tasks of the leader of `control`: it records what operators do to breakers, makes retries due when their service is back,
//! and carries out bulk jobs.

use std::sync::Arc;

use hub_node_workers::control_port::LedGroups;
use hub_node_workers::lifecycle::{OnCancel, OnError, Stage, TaskKind};
use hub_node_workers::worker::hastener::{self, Hastener};
use hub_node_workers::worker::jobs::{self, Jobs};
use hub_node_workers::worker::scribe::{self, Scribe};

use super::base::Base;
use super::groups::Groups;

const fn kind(name: &'static str) -> TaskKind {
    TaskKind { name, stage: Stage::Base, on_error: OnError::StopNode, on_cancel: OnCancel::Drop }
}

/// Starts these tasks. They only work while this node leads.
pub(super) fn start(base: &Base, groups: &Groups, steered: &LedGroups) {
    let leadership = &steered.control.followed.seen;
    let scribe = Scribe::new(scribe::Ports {
        state: groups.state.clone(),
        leadership: leadership.clone(),
        log: Arc::clone(&groups.messages.audit),
        clock: base.time(),
    });
    base.tasks.work(kind("audit"), scribe);
    let hastener = Hastener::new(hastener::Ports {
        state: groups.state.clone(),
        leadership: leadership.clone(),
        store: Arc::clone(&groups.messages.store),
        clock: base.time(),
    });
    base.tasks.work(kind("hastener"), hastener);
    let jobs = Jobs::new(jobs::Ports {
        state: groups.state.clone(),
        leadership: leadership.clone(),
        control: groups.proposals(),
        store: Arc::clone(&groups.messages.store),
        backlog: base.settings.part(|now| now.messages.backlog()),
        max_age: base.settings.part(|now| now.messages.max_age),
        clock: base.time(),
        ids: Arc::clone(&base.ids),
    });
    base.tasks.work(TaskKind { stage: Stage::Work, ..kind("jobs") }, jobs);
}
