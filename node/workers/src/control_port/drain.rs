//! Which nodes take no new work.

use hub_core::control::State;
use hub_core::id::NodeId;

/// Whether an operator is draining the node, or has removed it. A removal deletes the member with its mark,
/// but the node runs on until it has left the groups. It must not get requests, deliveries or a leadership in
/// that time.
#[must_use]
pub fn is_draining(state: &State, node: NodeId) -> bool {
    match state.members.get(&node) {
        Some(member) => member.draining,
        // A higher id belongs to a node whose admission is not applied here yet.
        None => node <= state.last_node,
    }
}
