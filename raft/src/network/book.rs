//! The addresses of nodes: those in the replicated state, and those announced by the nodes themselves.

use std::collections::HashMap;
use std::sync::Arc;

use hub_core::id::NodeId;
use parking_lot::RwLock;

/// The addresses of one node.
#[derive(Debug, Default)]
struct Entry {
    /// From the replicated state. It may be stale: after a move it changes only once there is a leader.
    written: Option<Arc<str>>,
    /// Announced by the node itself since the replicated address last changed.
    said: Option<Arc<str>>,
}

impl Entry {
    fn address(&self) -> Option<&Arc<str>> {
        self.said.as_ref().or(self.written.as_ref())
    }
}

/// The address book of one node.
#[derive(Debug, Default)]
pub(super) struct Book(RwLock<HashMap<NodeId, Entry>>);

impl Book {
    pub(super) fn address(&self, node: NodeId) -> Option<Arc<str>> {
        let book = self.0.read();
        book.get(&node).and_then(Entry::address).cloned()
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
            entry.written = Some(address.into());
        }
    }

    /// Sets the address from the replicated state. If it has not changed, an address announced by the node takes precedence.
    /// Returns whether the effective address has changed.
    pub(super) fn write(&self, node: NodeId, address: &str) -> bool {
        self.change(node, |entry| {
            if entry.written.as_deref() != Some(address) {
                *entry = Entry { written: Some(address.into()), said: None };
            }
        })
    }

    /// Sets the address announced by the node itself, which has proven its identity. Returns whether the effective address
    /// has changed.
    pub(super) fn say(&self, node: NodeId, address: &str) -> bool {
        self.change(node, |entry| entry.said = Some(address.into()))
    }

    /// Forgets all other nodes.
    pub(super) fn keep(&self, known: impl Fn(NodeId) -> bool) {
        self.0.write().retain(|node, _| known(*node));
    }

    fn change(&self, node: NodeId, change: impl FnOnce(&mut Entry)) -> bool {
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
    fn what_a_node_says_holds_until_the_state_changes() {
        let book = Book::default();
        let node = NodeId(3);
        let at = |address: &str| assert_eq!(book.address(node).as_deref(), Some(address));
        book.hint(node, "old:1");
        assert!(!book.write(node, "old:1"));
        assert!(book.say(node, "new:1"));
        assert!(!book.write(node, "old:1"), "the state does not know yet");
        at("new:1");
        assert!(!book.write(node, "new:1"));
        at("new:1");
        assert!(book.write(node, "newer:1"), "it moved again, and announced that to another node");
        at("newer:1");
        book.hint(node, "old:1");
        at("newer:1");
        assert_eq!(book.all(), [(node, "newer:1".into())]);
        book.keep(|known| known == node);
        at("newer:1");
        book.keep(|known| known != node);
        assert!(book.all().is_empty());
    }
}
