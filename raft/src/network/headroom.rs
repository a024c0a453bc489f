//! The disk space of each node, as reported by the node itself.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use hub_core::history::Volume;
use hub_core::id::NodeId;
use hub_core::membership::headroom::DiskHeadroom;
use parking_lot::Mutex;
use tokio::sync::watch;

/// Below this free space, the logs are not shortened for space: even that writes a record.
const MIN_FREE_FOR_PURGE: u64 = 1 << 20;

/// The space on this node's disk, in bytes.
#[derive(Clone, Copy, Debug)]
pub struct DiskSpace {
    /// What is free.
    pub free: u64,
    /// What should stay free.
    pub reserve: u64,
}

impl DiskSpace {
    /// The bytes that the logs should give up.
    pub(crate) const fn shortfall(self) -> u64 {
        if self.free < MIN_FREE_FOR_PURGE { 0 } else { self.reserve.saturating_sub(self.free) }
    }
}

/// This node's disk space, and which other nodes are low on it. Cheap to clone.
#[derive(Clone, Debug)]
pub struct HeadroomTracker {
    own: Arc<watch::Sender<DiskHeadroom>>,
    space: Arc<Mutex<DiskSpace>>,
    volumes: Arc<Mutex<BTreeMap<NodeId, Volume>>>,
    low: Arc<Mutex<BTreeSet<NodeId>>>,
}

impl HeadroomTracker {
    pub(super) fn new() -> Self {
        Self {
            own: Arc::new(watch::Sender::new(DiskHeadroom::Enough)),
            space: Arc::new(Mutex::new(DiskSpace { free: u64::MAX, reserve: 0 })),
            volumes: Arc::default(),
            low: Arc::default(),
        }
    }

    /// Sets this node's disk space.
    pub fn set(&self, headroom: DiskHeadroom) {
        self.own.send_if_modified(|current| std::mem::replace(current, headroom) != headroom);
    }

    /// Sets the last measurement. The groups shorten their logs by what the disk lacks of its reserve.
    pub fn set_space(&self, space: DiskSpace) {
        *self.space.lock() = space;
    }

    pub(crate) fn space(&self) -> DiskSpace {
        *self.space.lock()
    }

    /// Records the volume of this node or another.
    pub fn record_volume(&self, node: NodeId, volume: Volume) {
        self.volumes.lock().insert(node, volume);
    }

    /// The volume that a node has last reported.
    #[must_use]
    pub fn volume(&self, node: NodeId) -> Option<Volume> {
        self.volumes.lock().get(&node).copied()
    }

    /// This node's disk space; the receiver follows its changes.
    #[must_use]
    pub fn own(&self) -> watch::Receiver<DiskHeadroom> {
        self.own.subscribe()
    }

    /// Whether another node last reported that it has no room for new messages.
    #[must_use]
    pub fn is_low(&self, node: NodeId) -> bool {
        self.low.lock().contains(&node)
    }

    pub(crate) fn record_peer(&self, node: NodeId, low: bool) {
        let mut current = self.low.lock();
        if low {
            current.insert(node);
        } else {
            current.remove(&node);
        }
    }

    pub(crate) fn current(&self) -> DiskHeadroom {
        *self.own.borrow()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_logs_give_up_what_the_disk_lacks_unless_it_is_full() {
        let shortfall = |free| DiskSpace { free, reserve: 256 << 20 }.shortfall();
        assert_eq!(shortfall(300 << 20), 0);
        assert_eq!(shortfall(254 << 20), 2 << 20);
        assert_eq!(shortfall(4_096), 0, "a write to a full disk would stop the node");
    }
}
