//! A node that is being drained, or that is low on disk space, leads no group if another node can.

use std::sync::Arc;
use std::time::Duration;

use futures::future::select_all;
use hub_core::control::State;
use hub_core::id::NodeId;
use hub_core::membership::headroom::DiskHeadroom;
use hub_core::port::Clock;
use hub_node_workers::control_port::{GroupHandles, transfer_leadership};
use hub_node_workers::lifecycle::{OnCancel, OnError, Stage, TaskKind, Tasks};
use hub_raft::Transport;
use tokio::sync::watch;
use tracing::info;

/// Time limit for one hand-over before the state is checked again.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(10);
/// The backoff after a transfer that failed.
const RETRY_BACKOFF: Duration = Duration::from_secs(1);

const TASK: TaskKind =
    TaskKind { name: "drain", stage: Stage::Base, on_error: OnError::Restart, on_cancel: OnCancel::Drop };

/// Whether a node answers.
pub(crate) type IsLive = Arc<dyn Fn(NodeId) -> bool + Send + Sync>;

/// Why a node must not lead.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum StepDownReason {
    /// An operator is draining it.
    Draining,
    /// Its disk has no room for new messages.
    LowDisk,
}

/// What to watch.
#[derive(Clone)]
struct Triggers {
    node: NodeId,
    state: watch::Receiver<State>,
    headroom: watch::Receiver<DiskHeadroom>,
}

impl Triggers {
    fn reason(&mut self) -> Option<StepDownReason> {
        let drains =
            self.state.borrow_and_update().members.get(&self.node).is_some_and(|member| member.draining);
        let low = *self.headroom.borrow_and_update() > DiskHeadroom::Enough;
        if drains { Some(StepDownReason::Draining) } else { low.then_some(StepDownReason::LowDisk) }
    }

    /// Waits for a change. `false` if there will be no more changes.
    async fn changed(&mut self) -> bool {
        tokio::select! {
            changed = self.state.changed() => changed.is_ok(),
            changed = self.headroom.changed() => changed.is_ok(),
        }
    }
}

/// Starts watching.
pub(crate) fn watch(
    tasks: &Tasks,
    transport: &Transport,
    state: watch::Receiver<State>,
    groups: GroupHandles,
    live: IsLive,
    clock: Arc<dyn Clock>,
) {
    let headrooms = transport.headroom().clone();
    let triggers = Triggers { node: transport.node(), state, headroom: headrooms.own() };
    tasks.spawn_restarting(TASK, move |_| {
        let triggers = triggers.clone();
        let groups = groups.clone();
        let headrooms = headrooms.clone();
        let live = Arc::clone(&live);
        let clock = Arc::clone(&clock);
        async move {
            // A node that is low on space does not hand over to another one that is.
            let can_lead = |reason, candidate| {
                live(candidate) && (reason == StepDownReason::Draining || !headrooms.is_low(candidate))
            };
            shed_leadership(triggers, groups, &can_lead, &*clock).await;
            Ok(())
        }
    });
}

async fn shed_leadership(
    mut triggers: Triggers,
    groups: GroupHandles,
    can_lead: &(dyn Fn(StepDownReason, NodeId) -> bool + Send + Sync),
    clock: &dyn Clock,
) {
    let node = triggers.node;
    let mut leaderships: Vec<_> = groups.iter().map(|handle| handle.watch.view.clone()).collect();
    let mut previous = None;
    loop {
        let reason = triggers.reason();
        match (previous, reason) {
            (Some(StepDownReason::Draining), Some(StepDownReason::Draining)) => {}
            (_, Some(StepDownReason::Draining)) => info!("draining: this node hands over its leaderships"),
            (Some(StepDownReason::Draining), _) => info!("the drain has ended"),
            _ => {}
        }
        previous = reason;
        let Some(reason) = reason else {
            if triggers.changed().await {
                continue;
            }
            return;
        };
        let mut transferred = true;
        for handle in groups.iter() {
            let deadline = clock.instant() + TRANSFER_TIMEOUT;
            let is_candidate = |candidate| can_lead(reason, candidate);
            transferred &= transfer_leadership(
                handle.group.as_str(),
                &*handle.admin,
                node,
                &is_candidate,
                clock,
                deadline,
            )
            .await;
        }
        let moved = select_all(leaderships.iter_mut().map(|seen| Box::pin(seen.changed())));
        // Waits until something changes, or for a short pause if this node still leads a group.
        tokio::select! {
            alive = triggers.changed() => if !alive { return },
            _ = moved => {}
            () = tokio::time::sleep(RETRY_BACKOFF), if !transferred => {}
        }
    }
}
