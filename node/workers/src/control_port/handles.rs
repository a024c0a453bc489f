//! The replicated groups of a node: their leadership, and how to transfer it.

use std::sync::Arc;
use std::time::Duration;

use hub_core::port::Group;

use super::transfer::GroupAdmin;
use super::watcher::GroupWatch;

/// How often to check whether there still is a majority.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Clone)]
pub struct GroupHandle {
    pub group: Group,
    /// Reads its status and transfers its leadership.
    pub admin: Arc<dyn GroupAdmin>,
    /// Its leadership, as this node sees it.
    pub watch: GroupWatch,
}

/// All groups of a node.
#[derive(Clone)]
pub struct GroupHandles {
    /// Members, services and settings.
    pub control: GroupHandle,
    /// The messages; `None` if a database stores them.
    pub messages: Option<GroupHandle>,
}

impl GroupHandles {
    /// The existing groups.
    pub fn iter(&self) -> impl Iterator<Item = &GroupHandle> {
        std::iter::once(&self.control).chain(&self.messages)
    }

    /// This group, if it exists.
    #[must_use]
    pub fn get(&self, group: Group) -> Option<&GroupHandle> {
        self.iter().find(|handle| handle.group == group)
    }
    /// Waits until the nodes store the messages and have lost their majority, so that no work can finish.
    /// With a database, work can still finish, and this never returns.
    pub async fn wait_quorum_lost(&self) {
        let Some(messages) = &self.messages else { return std::future::pending().await };
        while !messages.admin.has_lost_majority() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}
