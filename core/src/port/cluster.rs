//! The cluster as its operators see and control it: status, readiness, leadership transfer and drain.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use strum::{IntoStaticStr, VariantNames};

use super::ProposeError;
use crate::control::RestoreHold;
use crate::formats::Formats;
use crate::id::NodeId;
use crate::replica::Divergence;
use crate::time::Timestamp;

/// One of the replicated groups of a node. `control` always exists; `messages` only where the nodes
/// themselves keep the messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, IntoStaticStr, VariantNames)]
#[strum(serialize_all = "snake_case", const_into_str)]
pub enum Group {
    /// Members, services and settings.
    Control,
    /// The embedded message store.
    Messages,
}

impl Group {
    pub const ALL: [Self; 2] = [Self::Control, Self::Messages];
}

/// A replicated group, as this node knows it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupStatus {
    /// The leader, if known.
    pub leader: Option<NodeId>,
    pub term: u64,
    /// Whether this node leads and has applied an entry of its own term.
    pub ready: bool,
    /// Index of the last entry in this node's log.
    pub last_log_index: u64,
    /// Index up to which entries are known to be committed.
    pub committed_index: u64,
    /// Index of the last entry that this node applied.
    pub applied_index: u64,
    /// Index up to which this node's log was purged.
    pub purged_index: u64,
    /// Index of the last snapshot, or of the last checkpoint.
    pub snapshot_index: u64,
    /// The nodes that vote, in order.
    pub voters: Vec<NodeId>,
    /// The nodes that only follow, in order.
    pub learners: Vec<NodeId>,
    /// On the leader: the followers that get a snapshot, or that answer and do not catch up.
    pub catching_up: Vec<CatchUp>,
    /// Set while this node's replica differs from another, and no majority agrees with it.
    pub divergence: Option<Divergence>,
}

/// A follower that is behind.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CatchUp {
    /// The follower.
    pub node: NodeId,
    /// The snapshot that it is being sent.
    pub snapshot: Option<SnapshotProgress>,
    /// Why it does not catch up.
    pub error: Option<String>,
}

/// How far the transfer of a snapshot is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SnapshotProgress {
    /// The bytes that the follower has.
    pub sent_bytes: u64,
    /// The size of the snapshot.
    pub total_bytes: u64,
}

/// The built-in message store of one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoreStatus {
    /// The size of the data in its database.
    pub used_bytes: u64,
    /// The size above which finished messages are deleted.
    pub limit_bytes: Option<u64>,
    /// It has every message that has finished since then; `None` if it has no finished message.
    pub history_since: Option<Timestamp>,
    /// Nothing that has finished later was deleted before its retention ended.
    pub trimmed_until: Timestamp,
    /// The size above which a majority would soon refuse messages.
    pub capacity_bytes: u64,
    /// How long its disk lasts at the recent growth; `None` if that does not fill it.
    pub full_in: Option<Duration>,
    /// How long it remembers an idempotency key.
    pub key_retention: Duration,
}

/// A node's role in the group `control`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, IntoStaticStr, VariantNames)]
#[strum(serialize_all = "snake_case", const_into_str)]
pub enum Role {
    Voter,
    /// It only follows, and becomes a voter automatically.
    Learner,
}

/// A node, as this node knows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeStatus {
    pub id: NodeId,
    /// Base URL of its REST interface.
    pub rest_url: String,
    /// `host:port` for other nodes.
    pub raft_addr: String,
    pub version: String,
    /// Its role in `control`.
    pub role: Role,
    /// Whether it answered recently (this node always counts itself as live).
    pub live: bool,
    /// How long ago another node last answered; `None` if it has not answered since this node started.
    pub last_seen_ago: Option<Duration>,
    pub draining: bool,
    /// Index of the last entry that it has applied in each group, as last reported.
    pub applied: BTreeMap<String, u64>,
    /// How it treats encryption between nodes (`off`, `allow` or `require`), as last reported; `None` if not
    /// reported yet.
    pub tls: Option<&'static str>,
    /// What is wrong with another node, as last reported. For this node, ask [`ClusterControl::readiness`].
    pub troubles: Vec<Trouble>,
}

/// The cluster, as this node knows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterStatus {
    /// The cluster's id; `None` before it is founded.
    pub cluster_id: Option<u128>,
    /// Raised by a recovery or a restore; 1 for a new cluster.
    pub generation: u64,
    /// The node that reports all this.
    pub node_id: NodeId,
    pub control: GroupStatus,
    /// The group `messages`; `None` where a database keeps the messages.
    pub messages: Option<GroupStatus>,
    /// All nodes, by id.
    pub nodes: Vec<NodeStatus>,
    /// The formats that the nodes write: each node has to be able to read them.
    pub formats: Formats,
    /// Whether all dead letters are kept until an operator finishes the upgrade.
    pub keeps_dead_letters: bool,
    /// Set while the cluster, after a restore, calls no services.
    pub restore_hold: Option<RestoreHold>,
    /// This node's built-in store, once it is measured.
    pub store: Option<StoreStatus>,
}

impl ClusterStatus {
    /// The groups that exist.
    pub fn groups(&self) -> impl Iterator<Item = (Group, &GroupStatus)> {
        let messages = self.messages.as_ref().map(|status| (Group::Messages, status));
        std::iter::once((Group::Control, &self.control)).chain(messages)
    }
}

/// The result of one check, or of a whole node, from the best to the worst.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, IntoStaticStr, VariantNames)]
#[strum(serialize_all = "snake_case", const_into_str)]
pub enum CheckStatus {
    /// As it should be.
    #[default]
    Ok,
    /// Works, but with limitations.
    Degraded,
    /// Does not work.
    Failing,
}

/// One named check of this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Check {
    /// A stable name: `control`, `messages`, `store`, `disk`, `clock`, `drain`, …
    pub name: &'static str,
    pub status: CheckStatus,
    /// Readable text: what was found, and what to do if the result is not `Ok`.
    pub detail: String,
}

impl Check {
    /// The name of the check of the database.
    pub const STORE: &'static str = "store";
    /// The name of the check of the database's copy of the control state.
    pub const CONTROL_COPY: &'static str = "control_copy";
    /// The name of the check with which a node reports that its writes to disk do not end.
    pub const PROGRESS: &'static str = "progress";
    /// The name of the check with which a node reports that the cluster's formats are too old to serve with.
    pub const FORMATS: &'static str = "formats";
    /// The name of the check with which a node reports that another is too far away.
    pub const DISTANCE: &'static str = "distance";
    /// The name of the check with which a leader reports followers that do not catch up.
    pub const REPLICATION: &'static str = "replication";
    /// The name of the check with which a node reports that its replica differs from the others.
    pub const REPLICAS: &'static str = "replicas";
    /// The name of the check of the certificate that a node presents to other nodes.
    pub const RAFT_CERTIFICATE: &'static str = "raft_certificate";
    /// The name of the check of the certificate that a node presents to clients.
    pub const REST_CERTIFICATE: &'static str = "rest_certificate";
}

/// A check that does not succeed, as a node reports it to others.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Trouble {
    /// The name of the check.
    pub check: String,
    /// Readable text: what was found, and what to do.
    pub detail: String,
    /// Whether it takes the node out of traffic.
    pub failing: bool,
}

/// Whether this node may take traffic, and why.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Readiness {
    /// Every check, in the order in which they are shown. A `Failing` one takes the node out of traffic.
    pub checks: Vec<Check>,
}

impl Readiness {
    /// The worst of the checks.
    #[must_use]
    pub fn status(&self) -> CheckStatus {
        self.checks.iter().map(|check| check.status).max().unwrap_or_default()
    }

    /// The checks that do not succeed.
    #[must_use]
    pub fn troubles(&self) -> Vec<Trouble> {
        let wrong = self.checks.iter().filter(|check| check.status != CheckStatus::Ok);
        let trouble = |check: &Check| Trouble {
            check: check.name.to_owned(),
            detail: check.detail.clone(),
            failing: check.status == CheckStatus::Failing,
        };
        wrong.map(trouble).collect()
    }

    /// Whether the node may take traffic.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        self.status() != CheckStatus::Failing
    }
}

/// Whether a node can be stopped without the cluster losing its majority.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuorumCheck {
    /// Whether it can.
    pub safe: bool,
    /// Why, as readable text: the number of all, live and needed voters.
    pub reason: String,
}

/// Why an operation on the cluster failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ClusterError {
    /// No node of the cluster has this id.
    #[error("no such node")]
    NoNode,
    /// There is no such group.
    #[error("there is no group {}", .0.into_str())]
    NoGroup(Group),
    /// It would cost the cluster its majority, or no other node could take over.
    #[error("{0}")]
    Unsafe(String),
    /// Requested, but not confirmed before the deadline: it may still happen.
    #[error("not finished in time: {0}")]
    Unfinished(String),
    /// The proposal behind it failed.
    #[error(transparent)]
    Propose(#[from] ProposeError),
}

/// What operators can do with the cluster. Any node acts for the whole cluster.
#[async_trait]
pub trait ClusterControl: Send + Sync + 'static {
    /// This node's id. Takes no lock, because every request needs it.
    fn node_id(&self) -> NodeId;

    /// The cluster, as this node knows it.
    fn status(&self) -> ClusterStatus;

    /// Whether this node may take traffic. Fail-static counts as ready, with a `Degraded` check.
    fn readiness(&self) -> Readiness;

    /// Whether `node` can be stopped without losing the majority of any group; `None` if there is no such
    /// node. Asks the other nodes: one that does not answer right now does not count.
    async fn quorum_without(&self, node: NodeId) -> Option<QuorumCheck>;

    /// Transfers the leadership of `group` to `to`, or to the best other voter, and waits until it has moved.
    /// Returns the new leader.
    async fn transfer(
        &self,
        group: Group,
        to: Option<NodeId>,
        deadline: Instant,
    ) -> Result<NodeId, ClusterError>;

    /// Takes `node` out of traffic: it is marked as draining, stops claiming deliveries, hands over its
    /// leaderships and becomes unready, but keeps answering. Returns when it is marked and leads no group.
    async fn drain(&self, node: NodeId, deadline: Instant) -> Result<(), ClusterError>;

    /// Ends a drain: the node takes traffic and deliveries again.
    async fn undrain(&self, node: NodeId, deadline: Instant) -> Result<(), ClusterError>;

    /// Removes `node` for good: it leaves all groups and is not admitted again. A live node that leads hands
    /// over first.
    async fn remove(&self, node: NodeId, deadline: Instant) -> Result<(), ClusterError>;
}
