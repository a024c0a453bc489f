//! `GET /api/v1/cluster`: the cluster as one node sees it.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// A group as one node sees it.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub struct GroupView {
    /// The leader, as far as the node knows.
    pub leader: Option<u64>,
    /// Its term.
    #[serde(default)]
    pub term: u64,
    /// Last entry in its log.
    #[serde(default)]
    pub last_log_index: Option<u64>,
    /// Last entry applied to its state.
    #[serde(default)]
    pub applied_index: Option<u64>,
    /// The nodes that vote.
    #[serde(default)]
    pub voters: Vec<u64>,
    /// If the node leads: the followers that get a snapshot, or do not catch up.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub catching_up: Vec<CatchUpView>,
}

/// A follower that is behind.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct CatchUpView {
    /// The follower.
    pub node: u64,
    /// The size of the snapshot that it is being sent; 0 if there is none.
    pub snapshot_bytes: u64,
    /// How much of that it has.
    pub sent_bytes: u64,
    /// Why it does not catch up.
    pub error: Option<String>,
}

/// A node as the cluster knows it.
#[derive(Clone, Debug, Deserialize)]
pub struct NodeView {
    /// Its id.
    pub id: u64,
    /// Base URL of its API.
    #[serde(default)]
    pub rest_url: String,
    /// `voter` or `learner`.
    #[serde(default)]
    pub role: String,
    /// Whether it answered recently.
    #[serde(default)]
    pub live: Option<bool>,
    /// Whether it is draining.
    #[serde(default)]
    pub draining: bool,
    /// Its version.
    #[serde(default)]
    pub version: String,
    /// Last entry that it has applied in each group, as reported to the node that answered.
    #[serde(default)]
    pub applied: BTreeMap<String, u64>,
    /// Its setting for encryption between nodes: `off`, `allow` or `require`; `None` if the node that
    /// answered does not know.
    #[serde(default)]
    pub tls: Option<String>,
}

/// `GET /api/v1/cluster`.
#[derive(Clone, Debug, Deserialize)]
pub struct ClusterView {
    /// The node that answered.
    pub node_id: u64,
    /// `control` and `messages`.
    pub groups: BTreeMap<String, GroupView>,
    /// All nodes.
    #[serde(default)]
    pub nodes: Vec<NodeView>,
    /// Which versions the nodes may run; `None` if the node that answered runs 0.1.
    #[serde(default)]
    pub upgrade: Option<UpgradeView>,
    /// Present while a restored cluster calls no services.
    #[serde(default)]
    pub standstill: Option<StandstillView>,
}

/// Which versions the nodes may run, and what remains of an upgrade.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct UpgradeView {
    /// The oldest version that a node may run.
    pub oldest_version: String,
    /// The oldest version that a node may run once the upgrade is finished; the same if there is nothing to
    /// finish.
    pub next_oldest_version: String,
    /// Nodes that run a version older than `next_oldest_version`.
    pub outdated_nodes: Vec<u64>,
}

impl UpgradeView {
    /// Whether there is no upgrade to finish.
    #[must_use]
    pub fn is_finished(&self) -> bool {
        self.oldest_version == self.next_oldest_version
    }
}

/// A restored cluster that has not been resumed yet.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct StandstillView {
    /// When the backup was taken.
    pub backup_at: String,
}

impl ClusterView {
    /// The leader of a group, as far as the node knows.
    #[must_use]
    pub fn leader(&self, group: &str) -> Option<u64> {
        self.groups.get(group).and_then(|group| group.leader)
    }
}
