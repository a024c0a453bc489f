//! Messages whose copy on this node is damaged. They are found by reads, and repaired in the background.

use std::collections::BTreeSet;
use std::sync::Arc;

use hub_core::id::MessageId;
use parking_lot::Mutex;
use tokio::sync::Notify;

/// The damaged messages that have not been repaired yet. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(super) struct DamagedMessages(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    ids: Mutex<BTreeSet<MessageId>>,
    reported: Notify,
}

impl DamagedMessages {
    /// Records a copy that does not match its checksum. Logged once for each message.
    pub(super) fn report(&self, id: MessageId, why: &dyn std::error::Error) {
        if self.0.ids.lock().insert(id) {
            tracing::error!(%id, %why, "this node's copy of a message is damaged");
            self.0.reported.notify_one();
        }
    }

    /// Records that the message has been repaired.
    pub(super) fn mark_repaired(&self, id: MessageId) {
        self.0.ids.lock().remove(&id);
    }

    pub(super) fn all(&self) -> Vec<MessageId> {
        self.0.ids.lock().iter().copied().collect()
    }

    pub(super) fn contains(&self, id: MessageId) -> bool {
        self.0.ids.lock().contains(&id)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.ids.lock().is_empty()
    }

    /// Waits until there are damaged messages, and returns them.
    pub(super) async fn wait_for_any(&self) -> Vec<MessageId> {
        loop {
            let ids = self.all();
            if !ids.is_empty() {
                return ids;
            }
            self.0.reported.notified().await;
        }
    }
}
