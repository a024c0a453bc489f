//! The disk space of each node, as reported by the node itself.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use hub_core::id::NodeId;
use hub_core::membership::headroom::DiskHeadroom;
use parking_lot::Mutex;
use tokio::sync::watch;

/// This node's disk space, and which other nodes are low on it. Cheap to clone.
#[derive(Clone, Debug)]
pub struct HeadroomTracker {
    own: Arc<watch::Sender<DiskHeadroom>>,
    shortfall: Arc<AtomicU64>,
    low: Arc<Mutex<BTreeSet<NodeId>>>,
}

impl HeadroomTracker {
    pub(super) fn new() -> Self {
        Self {
            own: Arc::new(watch::Sender::new(DiskHeadroom::Enough)),
            shortfall: Arc::default(),
            low: Arc::default(),
        }
    }

    /// Sets this node's disk space.
    pub fn set(&self, headroom: DiskHeadroom) {
        self.own.send_if_modified(|current| std::mem::replace(current, headroom) != headroom);
    }

    /// Sets how many bytes this node's disk lacks of the space that should stay free. The groups shorten their logs by as much.
    pub fn set_shortfall(&self, bytes: u64) {
        self.shortfall.store(bytes, Ordering::Relaxed);
    }

    pub(crate) fn shortfall(&self) -> u64 {
        self.shortfall.load(Ordering::Relaxed)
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
