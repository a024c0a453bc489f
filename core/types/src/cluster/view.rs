//! The cluster as the API shows it.
//!
//! The commands of an upgrade read these from nodes of the last release, so a new field needs a default.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;
use uuid::Uuid;

use crate::enums::Group;
use crate::id::ServiceName;
use crate::time::Timestamp;

/// The cluster, as one node knows it.
#[skip_serializing_none]
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ClusterView {
    /// The cluster's id; null before it is founded.
    #[serialize_always]
    #[cfg_attr(feature = "openapi", schema(value_type = Option<String>, format = "uuid", required = true))]
    pub cluster_id: Option<Uuid>,
    /// Raised by a recovery or a restore.
    pub generation: u64,
    /// The node that answers.
    pub node_id: u64,
    /// The replicated groups.
    pub groups: GroupsView,
    /// All nodes.
    pub nodes: Vec<NodeView>,
    /// Which versions the nodes may run.
    pub upgrade: UpgradeView,
    /// Present while a restored cluster calls no services. To end that, call `POST /cluster/resume`.
    pub standstill: Option<StandstillView>,
    /// The built-in store of the answering node; absent with PostgreSQL.
    pub store: Option<StoreView>,
}

/// The built-in message store of one node.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct StoreView {
    /// The size of its data.
    pub used_bytes: u64,
    /// The size above which the oldest finished messages are deleted; null without a limit.
    #[cfg_attr(feature = "openapi", schema(required = true))]
    pub limit_bytes: Option<u64>,
    /// It has every message that has finished since then; null if it has no finished message.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<String>, format = DateTime, required = true))]
    pub history_since: Option<Timestamp>,
    /// The time until it fills the disk, at its growth of the last hour; null if it does not.
    #[cfg_attr(feature = "openapi", schema(required = true))]
    pub full_in_seconds: Option<u64>,
    /// How long the idempotency key of a message is remembered.
    pub key_retention_seconds: u64,
}

/// Which versions the nodes may run, and what remains of an upgrade.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct UpgradeView {
    /// The oldest version that a node may run. It can read everything that is written.
    #[cfg_attr(feature = "openapi", schema(example = "0.6.0"))]
    pub oldest_version: String,
    /// The oldest version that a node may run once the upgrade is finished; the same if there is nothing to
    /// finish.
    #[cfg_attr(feature = "openapi", schema(example = "0.7.0"))]
    pub next_oldest_version: String,
    /// Nodes that run a version older than `next_oldest_version`. The upgrade can be finished when there are
    /// none.
    pub outdated_nodes: Vec<u64>,
    /// Present while a cluster that began with version 0.1 keeps all dead letters. Finishing the upgrade ends
    /// that, even if the two versions are the same.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub keeps_dead_letters: bool,
    /// Present until the upgrade to 0.7 is finished. From then on, a copy for one of these subscriptions is a
    /// dead letter if the rule of its service does not allow the publisher.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub restricted_subscriptions: Vec<RestrictedSubscription>,
}

impl UpgradeView {
    /// Whether there is no upgrade to finish.
    #[must_use]
    pub fn is_finished(&self) -> bool {
        self.oldest_version == self.next_oldest_version
    }
}

/// A subscription whose service has an enforced rule for senders, while its topic has none.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct RestrictedSubscription {
    /// The topic.
    #[cfg_attr(feature = "openapi", schema(value_type = String))]
    pub topic: ServiceName,
    /// The subscriber.
    #[cfg_attr(feature = "openapi", schema(value_type = String))]
    pub service: ServiceName,
}

impl fmt::Display for RestrictedSubscription {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} subscribes to {}", self.service, self.topic)
    }
}

/// A restored cluster that has not been resumed yet.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct StandstillView {
    /// When the backup was taken.
    #[cfg_attr(feature = "openapi", schema(value_type = String, format = "date-time"))]
    pub backup_at: Timestamp,
}

/// The replicated groups.
#[skip_serializing_none]
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct GroupsView {
    /// Members, services and settings.
    pub control: GroupView,
    /// The embedded message store; absent where a database keeps the messages.
    pub messages: Option<GroupView>,
}

impl GroupsView {
    /// A group, if the cluster has it.
    #[must_use]
    pub const fn get(&self, group: Group) -> Option<&GroupView> {
        match group {
            Group::Control => Some(&self.control),
            Group::Messages => self.messages.as_ref(),
        }
    }

    /// The groups that the cluster has.
    pub fn iter(&self) -> impl Iterator<Item = (Group, &GroupView)> {
        [Group::Control, Group::Messages].into_iter().filter_map(|group| Some((group, self.get(group)?)))
    }
}

/// A replicated group, as one node knows it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct GroupView {
    /// The leader; null if unknown.
    #[cfg_attr(feature = "openapi", schema(required = true))]
    pub leader: Option<u64>,
    /// The current term.
    pub term: u64,
    /// Whether the answering node leads the group and is up to date.
    pub ready: bool,
    /// Last entry in its log.
    pub last_log_index: u64,
    /// Last entry known to be committed.
    pub committed_index: u64,
    /// Last entry that the node has applied.
    pub applied_index: u64,
    /// Last entry that was purged from the log.
    pub purged_index: u64,
    /// Last entry covered by a snapshot or checkpoint.
    pub snapshot_index: u64,
    /// The nodes that vote.
    pub voters: Vec<u64>,
    /// The nodes that replicate but do not vote.
    pub learners: Vec<u64>,
    /// If the answering node leads: the followers that get a snapshot, or do not catch up. Absent if there
    /// are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub catching_up: Vec<CatchUpView>,
}

/// A follower that is behind.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct CatchUpView {
    /// The follower.
    pub node: u64,
    /// The size of the snapshot that it is being sent; 0 if there is none.
    pub snapshot_bytes: u64,
    /// How much of that it has.
    pub sent_bytes: u64,
    /// Why it does not catch up; null if it does.
    #[cfg_attr(feature = "openapi", schema(required = true))]
    pub error: Option<String>,
}

/// A node.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct NodeView {
    /// Its id.
    pub id: u64,
    /// Base URL of its API.
    pub rest_url: String,
    /// `host:port` for other nodes.
    pub raft_addr: String,
    /// Its software version.
    pub version: String,
    /// `voter` or `learner`.
    #[cfg_attr(feature = "openapi", schema(value_type = NodeRole))]
    pub role: String,
    /// Whether it answered recently.
    pub live: bool,
    /// Whether it is draining.
    pub draining: bool,
    /// Last entry that it has applied in each group, as reported to the answering node.
    pub applied: BTreeMap<String, u64>,
    /// Its setting for encryption between nodes, as reported to the answering node: `off` (plaintext only),
    /// `allow` or `require`; null if not reported yet.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<Encryption>, required = true))]
    pub tls: Option<String>,
    /// Its checks that do not succeed, by name, as reported to the answering node. Its own `/health` shows
    /// all checks.
    pub troubles: BTreeMap<String, CheckView>,
}

/// The role of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, strum::Display)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum NodeRole {
    /// It counts towards the majority.
    Voter,
    /// It replicates, but does not vote.
    Learner,
}

/// How a node treats encryption between nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, strum::Display)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum Encryption {
    /// Plaintext only.
    Off,
    /// Both plaintext and TLS.
    Allow,
    /// TLS only.
    Require,
}

/// One check.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema), schema(as = Check))]
pub struct CheckView {
    /// `ok`, `degraded` or `failing`.
    #[cfg_attr(feature = "openapi", schema(value_type = CheckStatus))]
    pub status: String,
    /// Details of the result.
    pub detail: String,
}

/// The result of a check.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, strum::Display)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum CheckStatus {
    /// As it should be.
    Ok,
    /// Works, but with limitations.
    Degraded,
    /// Does not work.
    Failing,
}

/// Whether a node can be stopped.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct QuorumView {
    /// Whether the cluster would keep its majority.
    pub safe: bool,
    /// Why.
    pub reason: String,
}

/// Whether a node is draining.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct DrainView {
    /// The node.
    pub node_id: u64,
    /// Whether it is draining.
    pub draining: bool,
}

/// The result of resuming a cluster.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ResumeView {
    /// Whether this call resumed the cluster.
    pub resumed: bool,
    /// True if this call ended the finding `data_loss`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[cfg_attr(feature = "openapi", schema(required = false))]
    pub data_loss_acknowledged: bool,
    /// Whether transactions are still paused. To resume them, call `POST /transactions/resume`.
    pub transactions_paused: bool,
}

/// A leadership that was handed over.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct TransferView {
    /// The group.
    #[cfg_attr(feature = "openapi", schema(value_type = Group))]
    pub group: String,
    /// Its new leader.
    pub leader: u64,
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn cluster_of_0_6() -> Value {
        json!({
            "cluster_id": "019ab0c4-7d1e-7a3b-8f52-2b1f6f0c9f10", "generation": 1, "node_id": 1,
            "groups": {"control": {
                "leader": null, "term": 2, "ready": false, "last_log_index": 9, "committed_index": 8,
                "applied_index": 7, "purged_index": 0, "snapshot_index": 0, "voters": [1], "learners": [],
            }},
            "nodes": [{
                "id": 1, "rest_url": "http://a:8200", "raft_addr": "a:8201", "version": "0.6.0",
                "role": "voter", "live": true, "draining": false, "applied": {"control": 7}, "tls": null,
                "troubles": {"disk": {"status": "degraded", "detail": "low"}},
            }],
            "upgrade": {"oldest_version": "0.6.0", "next_oldest_version": "0.6.0", "outdated_nodes": []},
        })
    }

    #[test]
    fn the_view_of_the_last_release_is_written_as_it_was_read() {
        let view: ClusterView = serde_json::from_value(cluster_of_0_6()).unwrap();
        assert_eq!(json!(view), cluster_of_0_6());
    }

    #[test]
    fn an_unknown_word_is_kept() {
        let mut cluster = cluster_of_0_6();
        cluster["nodes"][0]["role"] = json!("witness");

        let view: ClusterView = serde_json::from_value(cluster).unwrap();
        assert_eq!(view.nodes[0].role, "witness");
    }
}
