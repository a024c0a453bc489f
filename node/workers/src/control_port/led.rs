//! The replicated groups of a node: their leadership, and how to transfer it.

use std::sync::Arc;
use std::time::Duration;

use hub_core::port::Group;

use super::follow::Followed;
use super::steer::Steered;

/// How often to check whether there still is a majority.
const LOOK: Duration = Duration::from_millis(50);

/// One group.
#[derive(Clone)]
pub struct Led {
    /// Its name.
    pub group: Group,
    /// Reads its status and transfers its leadership.
    pub steered: Arc<dyn Steered>,
    /// Its leadership, as this node sees it.
    pub followed: Followed,
}

/// All groups of a node.
#[derive(Clone)]
pub struct LedGroups {
    /// Members, services and settings.
    pub control: Led,
    /// The messages; `None` if a database stores them.
    pub messages: Option<Led>,
}

impl LedGroups {
    /// The existing groups.
    pub fn iter(&self) -> impl Iterator<Item = &Led> {
        std::iter::once(&self.control).chain(&self.messages)
    }

    /// This group, if it exists.
    #[must_use]
    pub fn get(&self, group: Group) -> Option<&Led> {
        self.iter().find(|led| led.group == group)
    }
    /// Waits until the nodes store the messages and have lost their majority, so that no work can finish. With a database,
    /// work can still finish, and this never returns.
    pub async fn stuck(&self) {
        let Some(messages) = &self.messages else { return std::future::pending().await };
        while !messages.steered.has_lost_majority() {
            tokio::time::sleep(LOOK).await;
        }
    }
}
