//! Reports nodes that are too far away for the timeouts of `raft.profile`. Their only other sign is a cluster
//! without a leader.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use hub_core::control::State;
use hub_core::id::NodeId;
use hub_core::port::{Check, CheckStatus};
use hub_node_workers::lifecycle::{OnCancel, OnError, Stage, TaskKind, Tasks};
use hub_raft::{Peers, Profile, Transport};
use tokio::sync::watch;
use tracing::warn;

const PROBE_INTERVAL: Duration = Duration::from_secs(1);
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
/// Load delays some round trips. Distance delays this many in a row.
const SLOW_PROBES: u32 = 8;

const TASK: TaskKind =
    TaskKind { name: "distance", stage: Stage::Base, on_error: OnError::StopNode, on_cancel: OnCancel::Drop };

/// Starts probing. The receiver holds a check while a node is too far away.
pub(crate) fn watch(
    tasks: &Tasks,
    transport: &Transport,
    state: watch::Receiver<State>,
    profile: Profile,
) -> watch::Receiver<Option<Check>> {
    let (report, receiver) = watch::channel(None);
    let me = transport.node();
    let peers = Peers::new(transport);

    tasks.spawn_once(TASK, move |_| async move {
        let mut streaks = BTreeMap::new();
        loop {
            tokio::time::sleep(PROBE_INTERVAL).await;

            let others: Vec<_> = state.borrow().members.keys().copied().filter(|node| *node != me).collect();
            let trips = join_all(others.iter().map(|node| peers.round_trip(*node, PROBE_TIMEOUT))).await;
            let slow =
                others.into_iter().zip(trips).filter(|(_, trip)| *trip > Some(profile.max_round_trip()));
            streaks =
                slow.map(|(node, _)| (node, streaks.get(&node).map_or(1, |streak| streak + 1))).collect();

            let distant = streaks.iter().find(|(_, streak)| **streak >= SLOW_PROBES);
            let check = distant.map(|(node, _)| too_distant(*node, profile));
            // A node that never gets a leader may not begin to serve its checks.
            if report.send_replace(check.clone()).is_none()
                && let Some(check) = check
            {
                warn!("{}", check.detail);
            }
        }
    });
    receiver
}

fn too_distant(node: NodeId, profile: Profile) -> Check {
    let limit = profile.max_round_trip().as_millis();
    let cure = match profile {
        Profile::Default | Profile::Fast => {
            "if the nodes are far apart, set raft.profile = \"wan\" on all of them"
        }
        Profile::Wan => "no raft.profile allows more, so check the network",
    };
    let detail = format!(
        "round trips to node {node} take more than {limit} ms, which is too long for elections: {cure}"
    );
    Check { name: Check::DISTANCE, status: CheckStatus::Degraded, detail }
}
