//! A node's view of its groups: which node leads, since when there is no leader, and whether this node has
//! caught up.

use std::sync::Arc;
use std::time::{Duration, Instant};

use hub_core::codec::{Command, Reply};
use hub_core::port::{Clock, Group, Leadership, Replicator};
use tokio::sync::watch;

use crate::lifecycle::{OnCancel, OnError, Stage, TaskKind, Tasks};

/// How long one attempt to catch up may take.
const BARRIER_TIMEOUT: Duration = Duration::from_secs(5);
/// The backoff after a failed attempt.
const RETRY_BACKOFF: Duration = Duration::from_millis(100);

/// Without these tasks, the node would go on with a leadership that has ended.
const fn kind(name: &'static str) -> TaskKind {
    TaskKind { name, stage: Stage::Base, on_error: OnError::StopNode, on_cancel: OnCancel::Drop }
}

/// A group's leadership as this node sees it.
#[derive(Clone, Copy, Debug)]
pub struct LeaderView {
    /// The leader and its term.
    pub leadership: Leadership,
    /// Since when no leader is known.
    pub leaderless_since: Option<Instant>,
}

/// A group that this node watches.
#[derive(Clone, Debug)]
pub struct GroupWatch {
    /// Its leadership, and notification of changes.
    pub view: watch::Receiver<LeaderView>,
    /// Whether this node has caught up once since its start. It then holds everything that had been
    /// acknowledged before.
    pub caught_up: watch::Receiver<bool>,
}

impl GroupWatch {
    /// Waits until the node is caught up.
    pub async fn wait_caught_up(&self) {
        let mut caught_up = self.caught_up.clone();
        if caught_up.wait_for(|done| *done).await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}

/// Starts to watch a group.
pub fn watch_group<C: Command, R: Reply>(
    group: Group,
    replicator: &Arc<dyn Replicator<C, R>>,
    clock: &Arc<dyn Clock>,
    tasks: &Tasks,
) -> GroupWatch {
    let (leadership_name, barrier_name) = match group {
        Group::Control => ("control_leadership", "control_catch_up"),
        Group::Messages => ("messages_leadership", "messages_catch_up"),
    };
    let first = replicator.leadership();
    let leaderless_since = first.leader.is_none().then(|| clock.instant());
    let (view, view_rx) = watch::channel(LeaderView { leadership: first, leaderless_since });
    let watched = Arc::clone(replicator);
    let time = Arc::clone(clock);
    tasks.spawn_once(kind(leadership_name), |_| async move {
        let mut last = first;
        loop {
            last = watched.leadership_changed(last).await;
            let since = view.borrow().leaderless_since;
            let leaderless_since = last.leader.is_none().then(|| since.unwrap_or_else(|| time.instant()));
            view.send_replace(LeaderView { leadership: last, leaderless_since });
        }
    });
    let (done, caught_up) = watch::channel(false);
    let watched = Arc::clone(replicator);
    let time = Arc::clone(clock);
    tasks.spawn_once(kind(barrier_name), |_| async move {
        while watched.read_barrier(time.instant() + BARRIER_TIMEOUT).await.is_err() {
            tokio::time::sleep(RETRY_BACKOFF).await;
        }
        done.send_replace(true);
        Ok(())
    });
    GroupWatch { view: view_rx, caught_up }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::Ordering;

    use hub_core::id::NodeId;

    use super::*;
    use crate::clock::HubClock;
    use crate::testing::fake_control::control_group;

    #[tokio::test(start_paused = true)]
    async fn a_node_that_cannot_follow_the_leadership_stops() {
        let clock = Arc::new(HubClock::paused());
        let group = control_group(NodeId(1), &clock);
        group.leadership_panics.store(true, Ordering::SeqCst);
        let clock: Arc<dyn Clock> = clock;
        let tasks = Tasks::new(Arc::clone(&clock), &prometheus::Registry::new()).unwrap();
        let group: Arc<dyn Replicator<_, _>> = group;
        let _followed = watch_group(Group::Control, &group, &clock, &tasks);
        let failure = tokio::time::timeout(Duration::from_secs(30), tasks.failed()).await.unwrap();
        assert_eq!(failure.task, "control_leadership");
    }
}
