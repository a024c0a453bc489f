//! A node that is being drained, or that is low on disk space, leads no group if another node can.

use std::sync::Arc;
use std::time::Duration;

use futures::future::select_all;
use hub_core::control::State;
use hub_core::id::NodeId;
use hub_core::membership::room::Room;
use hub_core::port::Clock;
use hub_node_workers::control_port::{LedGroups, hand_over};
use hub_node_workers::lifecycle::{OnCancel, OnError, Stage, TaskKind, Tasks};
use hub_raft::Transport;
use tokio::sync::watch;
use tracing::info;

/// Time limit for one hand-over before the state is checked again.
const HAND_OVER: Duration = Duration::from_secs(10);
/// The pause after a hand-over that failed.
const PAUSE: Duration = Duration::from_secs(1);

const KIND: TaskKind =
    TaskKind { name: "drain", stage: Stage::Base, on_error: OnError::Restart, on_cancel: OnCancel::Drop };

/// Whether a node answers.
pub type Live = Arc<dyn Fn(NodeId) -> bool + Send + Sync>;

/// Why a node must not lead.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Bar {
    /// An operator is draining it.
    Drain,
    /// Its disk has no room for new messages.
    Disk,
}

/// What to watch.
#[derive(Clone)]
struct Watched {
    node: NodeId,
    state: watch::Receiver<State>,
    room: watch::Receiver<Room>,
}

impl Watched {
    fn bar(&mut self) -> Option<Bar> {
        let drains =
            self.state.borrow_and_update().members.get(&self.node).is_some_and(|member| member.draining);
        let low = *self.room.borrow_and_update() > Room::Enough;
        if drains { Some(Bar::Drain) } else { low.then_some(Bar::Disk) }
    }

    /// Waits for a change. `false` if there will be no more changes.
    async fn changed(&mut self) -> bool {
        tokio::select! {
            changed = self.state.changed() => changed.is_ok(),
            changed = self.room.changed() => changed.is_ok(),
        }
    }
}

/// Starts watching.
pub fn watch(
    tasks: &Tasks,
    transport: &Transport,
    state: watch::Receiver<State>,
    groups: LedGroups,
    live: Live,
    clock: Arc<dyn Clock>,
) {
    let rooms = transport.rooms().clone();
    let watched = Watched { node: transport.node(), state, room: rooms.own() };
    tasks.restarting(KIND, move |_| {
        let watched = watched.clone();
        let groups = groups.clone();
        let rooms = rooms.clone();
        let live = Arc::clone(&live);
        let clock = Arc::clone(&clock);
        async move {
            // A node that is low on space does not hand over to another one that is.
            let can_lead = |bar, heir| live(heir) && (bar == Bar::Drain || !rooms.is_low(heir));
            keep_out(watched, groups, &can_lead, &*clock).await;
            Ok(())
        }
    });
}

async fn keep_out(
    mut watched: Watched,
    groups: LedGroups,
    can_lead: &(dyn Fn(Bar, NodeId) -> bool + Send + Sync),
    clock: &dyn Clock,
) {
    let node = watched.node;
    let mut leaderships: Vec<_> = groups.iter().map(|led| led.followed.seen.clone()).collect();
    let mut known = None;
    loop {
        let bar = watched.bar();
        match (known, bar) {
            (Some(Bar::Drain), Some(Bar::Drain)) => {}
            (_, Some(Bar::Drain)) => info!("draining: this node hands over its leaderships"),
            (Some(Bar::Drain), _) => info!("the drain has ended"),
            _ => {}
        }
        known = bar;
        let Some(bar) = bar else {
            if watched.changed().await {
                continue;
            }
            return;
        };
        let mut out = true;
        for led in groups.iter() {
            let deadline = clock.instant() + HAND_OVER;
            let heirs = |heir| can_lead(bar, heir);
            out &= hand_over(led.group.as_str(), &*led.steered, node, &heirs, clock, deadline).await;
        }
        let moved = select_all(leaderships.iter_mut().map(|seen| Box::pin(seen.changed())));
        // Waits until something changes, or for a short pause if this node still leads a group.
        tokio::select! {
            alive = watched.changed() => if !alive { return },
            _ = moved => {}
            () = tokio::time::sleep(PAUSE), if !out => {}
        }
    }
}
