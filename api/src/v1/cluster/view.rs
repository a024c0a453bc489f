//! The cluster as the API shows it.

use std::collections::BTreeMap;

use hub_core::control::Formats;
use hub_core::port::{CatchUp, CheckStatus, ClusterStatus, GroupStatus, NodeStatus, StoreStatus, Trouble};
use hub_core::time::Timestamp;
use hub_types::cluster::RestrictedSubscription;
use serde::Serialize;
use utoipa::ToSchema;
use uuid::Uuid;

use crate::health::CheckView;

/// The cluster, as one node knows it.
#[derive(Debug, Serialize, ToSchema)]
pub struct ClusterView {
    /// The cluster's id; null before it is founded.
    #[schema(value_type = Option<String>, format = "uuid", required = true)]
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
    #[serde(skip_serializing_if = "Option::is_none")]
    pub standstill: Option<StandstillView>,
    /// The built-in store of the answering node; absent with PostgreSQL.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub store: Option<StoreView>,
}

/// The built-in message store of one node.
#[derive(Debug, Serialize, ToSchema)]
pub struct StoreView {
    /// The size of its data.
    pub used_bytes: u64,
    /// The size above which the oldest finished messages are deleted; null without a limit.
    #[schema(required = true)]
    pub limit_bytes: Option<u64>,
    /// It has every message that has finished since then; null if it has no finished message.
    #[schema(value_type = Option<String>, format = DateTime, required = true)]
    pub history_since: Option<Timestamp>,
    /// The time until it fills the disk, at its growth of the last hour; null if it does not.
    #[schema(required = true)]
    pub full_in_seconds: Option<u64>,
    /// How long the idempotency key of a message is remembered.
    pub key_retention_seconds: u64,
}

impl From<StoreStatus> for StoreView {
    fn from(store: StoreStatus) -> Self {
        Self {
            used_bytes: store.used_bytes,
            limit_bytes: store.limit_bytes,
            history_since: store.history_since,
            full_in_seconds: store.full_in.map(|time| time.as_secs()),
            key_retention_seconds: store.key_retention.as_secs(),
        }
    }
}

/// Which versions the nodes may run, and what remains of an upgrade.
#[derive(Debug, Serialize, ToSchema)]
pub struct UpgradeView {
    /// The oldest version that a node may run. It can read everything that is written.
    #[schema(value_type = String, example = "0.6.0")]
    pub oldest_version: &'static str,
    /// The oldest version that a node may run once the upgrade is finished; the same if there is nothing to
    /// finish.
    #[schema(value_type = String, example = "0.7.0")]
    pub next_oldest_version: &'static str,
    /// Nodes that run a version older than `next_oldest_version`. The upgrade can be finished when there are
    /// none.
    pub outdated_nodes: Vec<u64>,
    /// Present while a cluster that began with version 0.1 keeps all dead letters. Finishing the upgrade ends
    /// that, even if the two versions are the same.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub keeps_dead_letters: bool,
    /// Present until the upgrade to 0.7 is finished. From then on, a copy for one of these subscriptions is a
    /// dead letter if the rule of its service does not allow the publisher.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub restricted_subscriptions: Vec<RestrictedSubscription>,
}

impl UpgradeView {
    /// The view of a cluster without an upgrade to finish.
    pub(super) const fn finished(formats: Formats) -> Self {
        let version = formats.min_version();
        Self {
            oldest_version: version,
            next_oldest_version: version,
            outdated_nodes: Vec::new(),
            keeps_dead_letters: false,
            restricted_subscriptions: Vec::new(),
        }
    }

    fn of(status: &ClusterStatus) -> Self {
        let next = Formats::NEWEST.max(status.formats);
        let outdated = status.nodes.iter().filter(|node| Formats::supported_by(&node.version) < next);
        Self {
            oldest_version: status.formats.min_version(),
            next_oldest_version: next.min_version(),
            outdated_nodes: outdated.map(|node| node.id.0).collect(),
            keeps_dead_letters: status.keeps_dead_letters,
            restricted_subscriptions: Vec::new(),
        }
    }
}

/// A restored cluster that has not been resumed yet.
#[derive(Debug, Serialize, ToSchema)]
pub struct StandstillView {
    /// When the backup was taken.
    #[schema(value_type = String, format = "date-time")]
    pub backup_at: Timestamp,
}

/// The replicated groups.
#[derive(Debug, Serialize, ToSchema)]
pub struct GroupsView {
    /// Members, services and settings.
    pub control: GroupView,
    /// The embedded message store; absent where a database keeps the messages.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub messages: Option<GroupView>,
}

/// A replicated group, as one node knows it.
#[derive(Debug, Serialize, ToSchema)]
pub struct GroupView {
    /// The leader; null if unknown.
    #[schema(required = true)]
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
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub catching_up: Vec<CatchUpView>,
}

/// A follower that is behind.
#[derive(Debug, Serialize, ToSchema)]
pub struct CatchUpView {
    /// The follower.
    pub node: u64,
    /// The size of the snapshot that it is being sent; 0 if there is none.
    pub snapshot_bytes: u64,
    /// How much of that it has.
    pub sent_bytes: u64,
    /// Why it does not catch up; null if it does.
    #[schema(required = true)]
    pub error: Option<String>,
}

impl From<CatchUp> for CatchUpView {
    fn from(follower: CatchUp) -> Self {
        let snapshot = follower.snapshot.unwrap_or_default();
        Self {
            node: follower.node.0,
            snapshot_bytes: snapshot.total_bytes,
            sent_bytes: snapshot.sent_bytes,
            error: follower.error,
        }
    }
}

/// A node.
#[derive(Debug, Serialize, ToSchema)]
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
    #[schema(value_type = crate::enums::NodeRole)]
    pub role: &'static str,
    /// Whether it answered recently.
    pub live: bool,
    /// Whether it is draining.
    pub draining: bool,
    /// Last entry that it has applied in each group, as reported to the answering node.
    pub applied: BTreeMap<String, u64>,
    /// Its setting for encryption between nodes, as reported to the answering node: `off` (plaintext only),
    /// `allow` or `require`; null if not reported yet.
    #[schema(value_type = Option<crate::enums::Encryption>, required = true)]
    pub tls: Option<&'static str>,
    /// Its checks that do not succeed, by name, as reported to the answering node. Its own `/health` shows
    /// all checks.
    pub troubles: BTreeMap<String, CheckView>,
}

impl From<ClusterStatus> for ClusterView {
    fn from(status: ClusterStatus) -> Self {
        Self {
            upgrade: UpgradeView::of(&status),
            cluster_id: status.cluster_id.map(Uuid::from_u128),
            generation: status.generation,
            node_id: status.node_id.0,
            groups: GroupsView {
                control: status.control.into(),
                messages: status.messages.map(GroupView::from),
            },
            nodes: status.nodes.into_iter().map(NodeView::from).collect(),
            store: status.store.map(StoreView::from),
            standstill: status.restore_hold.map(|found| StandstillView { backup_at: found.backup_at }),
        }
    }
}

impl From<GroupStatus> for GroupView {
    fn from(group: GroupStatus) -> Self {
        Self {
            leader: group.leader.map(|node| node.0),
            term: group.term,
            ready: group.ready,
            last_log_index: group.last_log_index,
            committed_index: group.committed_index,
            applied_index: group.applied_index,
            purged_index: group.purged_index,
            snapshot_index: group.snapshot_index,
            catching_up: group.catching_up.into_iter().map(CatchUpView::from).collect(),
            voters: group.voters.into_iter().map(|node| node.0).collect(),
            learners: group.learners.into_iter().map(|node| node.0).collect(),
        }
    }
}

impl From<NodeStatus> for NodeView {
    fn from(node: NodeStatus) -> Self {
        Self {
            id: node.id.0,
            rest_url: node.rest_url,
            raft_addr: node.raft_addr,
            version: node.version,
            role: node.role.as_str(),
            live: node.live,
            draining: node.draining,
            applied: node.applied,
            tls: node.tls,
            troubles: node.troubles.into_iter().map(check_view).collect(),
        }
    }
}

/// The name and the result of a check.
fn check_view(trouble: Trouble) -> (String, CheckView) {
    let status = if trouble.failing { CheckStatus::Failing } else { CheckStatus::Degraded };
    (trouble.check, CheckView { status: status.as_str(), detail: trouble.detail })
}

/// Whether a node can be stopped.
#[derive(Debug, Serialize, ToSchema)]
pub struct QuorumView {
    /// Whether the cluster would keep its majority.
    pub safe: bool,
    /// Why.
    pub reason: String,
}

/// Whether a node is draining.
#[derive(Debug, Serialize, ToSchema)]
pub struct DrainView {
    /// The node.
    pub node_id: u64,
    /// Whether it is draining.
    pub draining: bool,
}

/// The result of resuming a cluster.
#[derive(Debug, Serialize, ToSchema)]
pub struct ResumeView {
    /// Whether this call resumed the cluster.
    pub resumed: bool,
    /// True if this call ended the finding `data_loss`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    #[schema(required = false)]
    pub data_loss_acknowledged: bool,
    /// Whether transactions are still paused. To resume them, call `POST /transactions/resume`.
    pub transactions_paused: bool,
}

/// A leadership that was handed over.
#[derive(Debug, Serialize, ToSchema)]
pub struct TransferView {
    /// The group.
    #[schema(value_type = crate::enums::Group)]
    pub group: &'static str,
    /// Its new leader.
    pub leader: u64,
}
