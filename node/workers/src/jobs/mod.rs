//! Bulk jobs: the node that leads `control` carries them out.
//!
//! This file starts and ends that work. `job` works on one job during one term, `next_page` chooses the
//! messages of a page, and `budget` says how many more fit into a target's backlog. `page` splits a page into
//! batches as `pacer` says, and `batch` applies the action to one. `held_copies` releases what has waited for
//! a backfill. The control state says how far each job has come: see [`hub_core::job`].

#[cfg(test)]
mod backfill_tests;
mod batch;
mod budget;
mod held_copies;
mod job;
mod key_order;
mod next_page;
#[cfg(test)]
mod order_tests;
mod pacer;
mod page;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use hub_core::backlog::{BacklogLimits, BacklogSize};
use hub_core::control::{Command, Reply, State};
use hub_core::job::{Action, JobCursor, JobSpec};
use hub_core::job_scan::{ScanPage, scan};
use hub_core::port::{BackfillStore, Clock, IdSource, MessageStore, Replicator, SharedCache, StoreError};
use hub_core::reloadable::Reloadable;
use hub_core::stats::Recorder;
use tokio::sync::{Mutex, watch};

use self::job::{CALL_TIMEOUT, JobRunner};
use crate::control_port::LeaderView;
use crate::lifecycle::{ShutdownTokens, Worker};

/// What jobs need.
pub struct Ports {
    pub state: watch::Receiver<State>,
    /// The leader of the group.
    pub leadership: watch::Receiver<LeaderView>,
    /// Proposes commands.
    pub control: Arc<dyn Replicator<Command, Reply>>,
    pub store: Arc<dyn MessageStore>,
    /// Their part that backfills use.
    pub backfills: Arc<dyn BackfillStore>,
    /// Holds copies of messages, which an erasure removes.
    pub cache: Arc<dyn SharedCache>,
    /// The bounds of each target's backlog.
    pub backlog: Reloadable<BacklogLimits>,
    /// How long a message that is sent again may stay open.
    pub max_age: Reloadable<Duration>,
    /// The source of time.
    pub clock: Arc<dyn Clock>,
    /// Ids of messages that are sent again.
    pub ids: Arc<dyn IdSource>,
    /// Counts the traffic.
    pub stats: Recorder,
}

impl Ports {
    /// The limits on all open messages of a target that has these scheduled ones.
    fn limits_with(&self, scheduled: BacklogSize) -> BacklogLimits {
        let limits = *self.backlog.get();
        if self.store.scheduled_limit().is_some() { limits.plus(scheduled) } else { limits }
    }

    /// Reads the next part of a job's messages.
    async fn scan(&self, spec: &JobSpec, cursor: JobCursor, limit: u32) -> Result<ScanPage, StoreError> {
        let state = self.state.borrow().clone();
        scan(&*self.store, &state, spec, cursor, limit, self.deadline()).await
    }

    fn deadline(&self) -> Instant {
        self.clock.instant() + CALL_TIMEOUT
    }
}

/// Carries out jobs while this node leads.
pub struct JobScheduler {
    ports: Ports,
}

impl JobScheduler {
    /// Creates it without any job in progress.
    #[must_use]
    pub const fn new(ports: Ports) -> Self {
        Self { ports }
    }

    async fn run_loop(&self) {
        let mut leadership = self.ports.leadership.clone();
        loop {
            let now = leadership.borrow_and_update().leadership;
            if now.ready {
                let over = async { leadership.wait_for(|view| view.leadership != now).await.is_err() };
                tokio::select! {
                    () = self.lead(now.term) => return,
                    () = held_copies::release(&self.ports) => return,
                    has_ended = over => if has_ended {
                        return;
                    }
                }
            } else if leadership.changed().await.is_err() {
                return;
            }
        }
    }

    /// Works on all jobs at once. Returns when the node ends.
    async fn lead(&self, term: u64) {
        let mut state = self.ports.state.clone();
        let turn = Mutex::new(());
        let mut busy = BTreeSet::new();
        let mut work = FuturesUnordered::new();
        loop {
            let now = state.borrow_and_update().clone();
            // Restored messages keep their state until an operator has checked them. An erasure changes no
            // state.
            let may_run = |spec: &JobSpec| now.restore_hold.is_none() || spec.action == Action::Erase;
            for job in now.jobs.running().filter(|job| may_run(&job.spec)) {
                let id = job.id;
                if busy.insert(id) {
                    let runner = JobRunner::new(&self.ports, &turn, term, job);
                    work.push(async move {
                        runner.run().await;
                        id
                    });
                }
            }
            tokio::select! {
                Some(id) = work.next(), if !work.is_empty() => {
                    busy.remove(&id);
                }
                changed = state.changed() => if changed.is_err() {
                    return;
                }
            }
        }
    }
}

#[async_trait]
impl Worker for JobScheduler {
    /// Runs until `tokens.soft` is cancelled. The next leader continues with the page that is noted.
    async fn run(self, tokens: ShutdownTokens) {
        tokens.soft.run_until_cancelled(self.run_loop()).await;
    }
}
