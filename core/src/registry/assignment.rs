//! Which node checks an instance: the live node with the highest hash for it (rendezvous hashing). When a
//! node joins or leaves, only its own instances move. The next node in the order gives a second opinion.

use std::collections::BTreeSet;

use crate::hash::StableHash;
use crate::id::{InstanceId, NodeId, ServiceName};

/// The node among `live` that checks this instance; `None` when there is none.
#[must_use]
pub fn checker_of(service: &ServiceName, instance: &InstanceId, live: &BTreeSet<NodeId>) -> Option<NodeId> {
    live.iter().copied().max_by_key(weight(service, instance))
}

/// All of `live` in the order in which they would check this instance.
#[must_use]
pub fn checkers_of(service: &ServiceName, instance: &InstanceId, live: &BTreeSet<NodeId>) -> Vec<NodeId> {
    let mut nodes: Vec<NodeId> = live.iter().copied().collect();
    nodes.sort_by_key(weight(service, instance));
    nodes.reverse();
    nodes
}

fn weight(service: &ServiceName, instance: &InstanceId) -> impl Fn(&NodeId) -> (u64, NodeId) + use<> {
    let base = StableHash::default().text(service.as_str()).text(instance.as_str());
    move |node| (base.number(node.0).finish(), *node)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_of_the_order_checks_and_the_rest_follow_when_it_goes() {
        let mut live: BTreeSet<NodeId> = (1..=5).map(NodeId).collect();
        let service = "combat".parse().unwrap();
        let instance = "i-1".parse().unwrap();
        let order = checkers_of(&service, &instance, &live);
        for node in &order {
            assert_eq!(checker_of(&service, &instance, &live), Some(*node));
            live.remove(node);
        }
        assert_eq!(order.len(), 5);
        assert_eq!(checker_of(&service, &instance, &live), None);
    }
}
