//! The addresses of nodes: those in the replicated state, and those announced by the nodes themselves.

use std::collections::HashMap;
use std::sync::Arc;

use hub_core::id::NodeId;
use parking_lot::RwLock;

#[derive(Debug, Default)]
struct NodeAddresses {
    /// From the replicated state. It may be stale: after a move it changes only once there is a leader.
    replicated: Option<Arc<str>>,
    /// Announced by the node itself since the replicated address last changed.
    announced: Option<Arc<str>>,
}

impl NodeAddresses {
    fn address(&self) -> Option<&Arc<str>> {
        self.announced.as_ref().or(self.replicated.as_ref())
    }
}

#[derive(Debug, Default)]
pub(super) struct AddressBook(RwLock<HashMap<NodeId, NodeAddresses>>);

impl AddressBook {
    pub(super) fn address(&self, node: NodeId) -> Option<Arc<str>> {
        let book = self.0.read();
        book.get(&node).and_then(NodeAddresses::address).cloned()
    }

    /// All nodes with a known address.
    pub(super) fn all(&self) -> Vec<(NodeId, Arc<str>)> {
        let book = self.0.read();
        book.iter().filter_map(|(node, entry)| Some((*node, Arc::clone(entry.address()?)))).collect()
    }

    /// Sets an address that is used only until a better one is known.
    pub(super) fn hint(&self, node: NodeId, address: &str) {
        let mut book = self.0.write();
        let entry = book.entry(node).or_default();
        if entry.address().is_none() && !address.is_empty() {
            entry.replicated = Some(address.into());
        }
    }

    /// Sets the address from the replicated state. If it has not changed, an address announced by the node
    /// takes precedence. Returns whether the effective address has changed.
    pub(super) fn set_replicated(&self, node: NodeId, address: &str) -> bool {
        self.update(node, |entry| {
            if entry.replicated.as_deref() != Some(address) {
                *entry = NodeAddresses { replicated: Some(address.into()), announced: None };
            }
        })
    }

    /// Sets the address announced by the node itself, which has proven its identity. Returns whether the
    /// effective address has changed.
    pub(super) fn set_announced(&self, node: NodeId, address: &str) -> bool {
        self.update(node, |entry| entry.announced = Some(address.into()))
    }

    /// Forgets all other nodes.
    pub(super) fn retain(&self, keep: impl Fn(NodeId) -> bool) {
        self.0.write().retain(|node, _| keep(*node));
    }

    fn update(&self, node: NodeId, change: impl FnOnce(&mut NodeAddresses)) -> bool {
        let mut book = self.0.write();
        let entry = book.entry(node).or_default();
        let before = entry.address().cloned();
        change(entry);
        entry.address() != before.as_ref()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_announced_address_is_used_until_the_replicated_one_changes() {
        let book = AddressBook::default();
        let node = NodeId(3);
        let at = |address: &str| assert_eq!(book.address(node).as_deref(), Some(address));
        book.hint(node, "old:1");
        assert!(!book.set_replicated(node, "old:1"));
        assert!(book.set_announced(node, "new:1"));
        assert!(!book.set_replicated(node, "old:1"), "the state does not know yet");
        at("new:1");
        assert!(!book.set_replicated(node, "new:1"));
        at("new:1");
        assert!(book.set_replicated(node, "newer:1"), "it moved again, and announced that to another node");
        at("newer:1");
        book.hint(node, "old:1");
        at("newer:1");
        assert_eq!(book.all(), [(node, "newer:1".into())]);
        book.retain(|keep| keep == node);
        at("newer:1");
        book.retain(|keep| keep != node);
        assert!(book.all().is_empty());
    }
}
