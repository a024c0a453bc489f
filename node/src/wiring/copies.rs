//! Copies of breakers and transactions for programs that query the database or Redis.

use std::sync::Arc;

use hub_node_workers::control_port::LedGroups;
use hub_node_workers::lifecycle::{OnCancel, OnError, Stage, TaskKind, Work};
use hub_node_workers::worker::copier::{self, Breakers, Copier, Subject, Transactions};

use super::base::Base;
use super::cache::Cache;
use super::groups::Groups;

const DATABASE: &str = "PostgreSQL";

/// Starts a copier for each available store.
pub(super) fn start(base: &Base, groups: &Groups, steered: &LedGroups, cache: &Cache) {
    let copiers = Copiers { base, groups, steered };
    if let Some(copies) = &groups.messages.copies {
        copiers.start("breaker_copies", DATABASE, Breakers(Arc::clone(&copies.breakers)));
        copiers.start("transaction_copies", DATABASE, Transactions(Arc::clone(&copies.transactions)));
    }
    if let Some(copies) = cache.copies() {
        copiers.start("breaker_copies_redis", "Redis", Breakers(copies));
    }
}

struct Copiers<'a> {
    base: &'a Base,
    groups: &'a Groups,
    steered: &'a LedGroups,
}

impl Copiers<'_> {
    fn start<S: Subject>(&self, name: &'static str, place: &'static str, copies: S)
    where
        Copier<S>: Work,
    {
        let copier = Copier::new(copier::Ports {
            state: self.groups.state.clone(),
            leadership: self.steered.control.followed.seen.clone(),
            copies,
            place,
            look_every: copier::LOOK,
            clock: self.base.time(),
        });
        let on_error = OnError::StopNode;
        let on_cancel = OnCancel::Drop;
        let kind = TaskKind { name, stage: Stage::Base, on_error, on_cancel };
        self.base.tasks.work(kind, copier);
    }
}
