//! Each node's current view of a target.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::join_all;
use hub_core::control;
use hub_core::id::{InstanceId, NodeId, ServiceName};
use hub_core::outlier::Cooldown;
use hub_core::port::PeerWindow;
use hub_types::breaker::WindowView;

use super::window::window_view;
use crate::hub::Hub;

/// How long to wait for other nodes: the call must answer promptly even while a node is down.
const PEER_TIMEOUT: Duration = Duration::from_millis(500);

/// The windows of all nodes, queried in parallel, sorted by node.
pub(super) async fn windows(hub: &Hub, state: &control::State, service: &ServiceName) -> Vec<WindowView> {
    let windows = query_nodes(hub, state, service).await;
    windows.iter().map(|(node, window)| window_view(*node, window)).collect()
}

async fn query_nodes(hub: &Hub, state: &control::State, service: &ServiceName) -> Vec<(NodeId, PeerWindow)> {
    let me = hub.cluster.node_id();
    let nodes: BTreeSet<NodeId> = state.members.keys().copied().chain([me]).collect();
    let queries = nodes.into_iter().map(|node| async move {
        let window = if node == me {
            hub.breakers.live(service).map_or(PeerWindow::Unused, PeerWindow::Reported)
        } else {
            hub.peer_breakers.window(node, service, PEER_TIMEOUT).await
        };
        (node, window)
    });
    join_all(queries).await
}

/// Which instances of a service are resting: nodes send nothing to them for a while.
#[derive(Debug, Default)]
pub(crate) struct Ejected {
    /// Each instance that rests on some node, with its longest cooldown.
    pub(crate) instances: BTreeMap<InstanceId, Cooldown>,
    /// Set if some nodes send nothing to the whole service: the cooldown that ends first.
    pub(crate) whole: Option<Cooldown>,
}

/// Asks all nodes which instances of the service are resting.
pub(crate) async fn ejected_instances(hub: &Hub, service: &ServiceName) -> Ejected {
    let state = hub.view.current();
    let mut ejected = Ejected::default();
    for (_, window) in query_nodes(hub, &state, service).await {
        let PeerWindow::Reported(live) = window else { continue };
        for (instance, cooldown) in live.cooldowns {
            let longest = ejected.instances.entry(instance).or_insert(cooldown);
            *longest = cooldown.max(*longest);
        }
        ejected.whole = ejected.whole.into_iter().chain(live.cooldown).min();
    }
    ejected
}
