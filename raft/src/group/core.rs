//! Opens a replicated group, and holds the state that its parts share.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use hub_core::error::code;
use hub_core::id::NodeId;
use hub_core::port::{CatchUp, Clock, Leadership, PendingSnapshot, ReadError, Stamper, StateMachine};
use hub_core::replica::{Divergence, ReplicaComparison};
use openraft::async_runtime::watch::WatchReceiver;
use parking_lot::Mutex;
use prometheus::Registry;
use tokio::sync::{mpsc, oneshot, watch};

use super::batcher::Batcher;
use super::check_quorum;
use super::fast_failover;
use super::leader_changes::LeaderHistory;
use super::leadership::{self, LeaderContact};
use super::log_purge;
use super::log_regression_guard;
use super::proposal::{ProposalLimiter, QueueItem, ReadableKinds};
use super::read::ReadIndexQueue;
use super::replicas;
use super::vote_hold::VoteHold;
use crate::config::GroupOptions;
use crate::consensus::Consensus;
use crate::failure::{FirstFault, GroupFailure};
use crate::log_store::{LogHandle, LogStore, OpenError};
use crate::metrics::{GroupMetrics, LiveMetrics};
use crate::network::{Network, Transport};
use crate::proto as pb;
use crate::snapshot::{Followers, SnapshotReceiver};
use crate::spawn::Tasks;
use crate::stall::StallDetector;
use crate::state_machine::{Adapter, AdapterParts, AppliedReceiver, Encoded};
use crate::type_config::{LeaderId, LogId, NodeAddr, StoredMembership};

/// State shared by the parts of a group.
pub(crate) struct Core<M: StateMachine> {
    pub(crate) options: GroupOptions,
    pub(crate) raft: Consensus,
    pub(crate) transport: Transport,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) stamper: Option<Arc<dyn Stamper<M::Command>>>,
    pub(crate) metrics: Arc<GroupMetrics>,
    pub(crate) leadership: watch::Receiver<Leadership>,
    pub(crate) applied: AppliedReceiver,
    pub(super) leader_contact: Arc<LeaderContact>,
    pub(super) leader_history: Mutex<LeaderHistory>,
    pub(super) readable_kinds: ReadableKinds,
    pub(super) limiter: Arc<ProposalLimiter>,
    pub(super) queue: mpsc::UnboundedSender<QueueItem<M::Command>>,
    pub(super) reads: ReadIndexQueue,
    pub(crate) tasks: Tasks,
    pub(super) fault: FirstFault,
    pub(super) failure: watch::Sender<Option<GroupFailure>>,
    pub(super) stopping: AtomicBool,
    pub(super) log: LogHandle,
    apply_stalls: Arc<StallDetector>,
    /// The last entry that must be purged even if followers lack it.
    pub(super) force_purge_index: watch::Sender<u64>,
    pub(super) followers: Followers,
    pub(super) snapshots: SnapshotReceiver,
    pub(super) log_closed: Mutex<Option<oneshot::Receiver<()>>>,
    pub(super) vote_hold: Arc<VoteHold>,
    pub(super) replicas: Arc<Mutex<ReplicaComparison>>,
    /// The result of the last comparison.
    pub(super) divergence: watch::Sender<Option<Divergence>>,
}

/// A replicated group over the state machine `M`. Cheap to clone.
pub struct Group<M: StateMachine> {
    pub(crate) core: Arc<Core<M>>,
}

impl<M: StateMachine> Clone for Group<M> {
    fn clone(&self) -> Self {
        Self { core: Arc::clone(&self.core) }
    }
}

async fn open_log(options: &GroupOptions) -> Result<(LogStore, oneshot::Receiver<()>), OpenError> {
    let dir = options.log_dir.clone();
    let log = options.log.clone();
    let opened = tokio::task::spawn_blocking(move || LogStore::open(&dir, &log)).await;
    opened.map_err(|error| OpenError::start(&options.name, error))?
}

impl<M: StateMachine> Group<M> {
    /// Opens the log, applies the entries known to be committed, and takes part in the group. The stamper
    /// runs on the leader just before each entry is proposed.
    ///
    /// # Errors
    /// The data is damaged, the disk fails, or the options are invalid.
    pub async fn open(
        options: GroupOptions,
        machine: M,
        transport: &Transport,
        stamper: Option<Arc<dyn Stamper<M::Command>>>,
        registry: &Registry,
    ) -> Result<Self, OpenError> {
        let name = Arc::clone(&options.name);
        let metrics =
            GroupMetrics::register(registry, &name).map_err(|error| OpenError::start(&name, error))?;
        let metrics = Arc::new(metrics);
        let (log, log_closed) = open_log(&options).await?;
        let last = log.last_log_id();
        let parts = AdapterParts::new(Arc::clone(&metrics), options.snapshot_dir.clone(), log.fault());
        let running = Arc::clone(&parts.running);
        let apply_stalls = Arc::clone(&parts.stalls);
        let members = Arc::clone(&parts.members);
        let replicas = Arc::clone(&parts.replicas);
        let adapter = Adapter::open(Box::new(Encoded(machine)), parts).await;
        let (adapter, applied) =
            adapter.map_err(|source| OpenError::Io { path: options.snapshot_dir.clone(), source })?;
        check_log_coverage(&options, &log, &applied)?;
        let log_handle = log.handle();
        let fault = log.fault();
        let force_purge_index = watch::Sender::new(0);
        let followers = Followers::default();
        let divergence = watch::Sender::new(None);
        let network = Network {
            transport: Arc::clone(&transport.inner),
            group: Arc::clone(&name),
            metrics: Arc::clone(&metrics),
            followers: followers.clone(),
            heartbeat_timeout: options.profile.max_round_trip(),
            force_purge_index: force_purge_index.subscribe(),
            divergence: divergence.subscribe(),
        };
        let raft = build_consensus(&options, network, log, adapter).await?;
        let vote_hold = Arc::new(VoteHold::open(&options.log_dir, last)?);
        for (node, address) in other_members(&members, transport.node()) {
            transport.inner.hint_address(node, &address);
        }
        // If this folder is an old copy, the node must not vote. So it asks before it takes part.
        let responses = log_regression_guard::query_all(&transport.inner, &name).await;
        for response in responses.values() {
            response.apply(&name, &vote_hold, last);
        }
        raft.allow_elections(!vote_hold.is_held());
        running.store(true, Ordering::Release);
        raft.run();
        let (queue, items) = mpsc::unbounded_channel();
        let (leadership_tx, leadership_rx) = watch::channel(Leadership::default());
        let limiter = ProposalLimiter::new(
            options.max_pending,
            options.max_pending_bytes.clone(),
            metrics.waiting.clone(),
        );
        let core = Arc::new(Core {
            raft,
            transport: transport.clone(),
            clock: Arc::clone(&transport.inner.clock),
            stamper,
            leadership: leadership_rx,
            leader_history: Mutex::default(),
            leader_contact: Arc::new(LeaderContact::new(transport.inner.clock.instant())),
            applied,
            readable_kinds: ReadableKinds::default(),
            limiter,
            queue,
            reads: ReadIndexQueue::default(),
            tasks: Tasks::new(),
            fault,
            failure: watch::Sender::new(None),
            stopping: AtomicBool::new(false),
            snapshots: SnapshotReceiver::new(
                options.snapshot_dir.clone(),
                transport.headroom().clone(),
                log_handle.clone(),
            ),
            log: log_handle,
            apply_stalls,
            force_purge_index,
            followers,
            log_closed: Mutex::new(Some(log_closed)),
            vote_hold,
            replicas,
            divergence,
            metrics,
            options,
        });
        core.start(items, leadership_tx, responses.into_keys().collect(), registry);
        Ok(Self { core })
    }

    /// Makes this node the only member of a new group. Does nothing if the group already has members.
    ///
    /// # Errors
    /// The group has failed.
    pub async fn initialize(&self, address: &str) -> Result<(), OpenError> {
        let core = &self.core;
        let fail = |error: &dyn std::fmt::Display| OpenError::start(&core.options.name, error);
        if core.raft.is_initialized().await.map_err(|error| fail(&error))? {
            return Ok(());
        }
        let members: BTreeMap<u64, NodeAddr> =
            [(core.transport.node().0, NodeAddr { addr: address.to_owned() })].into();
        core.raft.initialize(members).await.map_err(|error| fail(&error))
    }

    /// Whether this node's log has never been written to. Asks the consensus layer, because [`Self::status`]
    /// may lag behind at the start.
    ///
    /// # Errors
    /// The group has failed.
    pub async fn is_empty(&self) -> Result<bool, OpenError> {
        let empty = self.core.raft.is_empty().await;
        empty.map_err(|error| OpenError::start(&self.core.options.name, error))
    }

    /// The group's status as known to this node.
    #[must_use]
    pub fn status(&self) -> GroupStatus {
        self.core.status()
    }

    /// Whether this node makes no progress in syncing its log, or in applying it.
    #[must_use]
    pub fn is_stalled(&self) -> bool {
        self.core.apply_stalls.is_stalled()
            || self.core.log.with_stats(|stats| stats.stalls.is_stalled()) == Some(true)
    }

    /// On the leader: the followers that get a snapshot, or that answer and do not catch up.
    #[must_use]
    pub fn catching_up(&self) -> Vec<CatchUp> {
        self.core.followers.catching_up(self.core.clock.instant())
    }

    /// Set while this node's replica differs from another, and no majority agrees with it.
    #[must_use]
    pub fn divergence(&self) -> Option<Divergence> {
        *self.core.divergence.borrow()
    }

    /// The [snapshot](StateMachine::snapshot) of this node's state machine.
    ///
    /// # Errors
    /// The group has ended.
    pub async fn snapshot(&self) -> Result<PendingSnapshot, ReadError> {
        self.core.raft.snapshot().await.map_err(|_| ReadError::Stopped)
    }

    /// Waits until the group fails, and returns the reason. The process must then stop.
    pub async fn failed(&self) -> GroupFailure {
        let mut failure = self.core.failure.subscribe();
        let failed = failure.wait_for(Option::is_some).await.ok().and_then(|failure| failure.clone());
        failed.unwrap_or_else(|| GroupFailure { code: code::INTERNAL, reason: "group is gone".into() })
    }

    /// Makes small syncs of the log cheaper from now on, by writing them to a file of their own. Version 0.1
    /// does not know that file, so call this only once the node cannot go back to it.
    pub async fn split_syncs(&self) {
        let log = self.core.log.clone();
        if let Ok(Err(error)) = tokio::task::spawn_blocking(move || log.split_syncs()).await {
            tracing::warn!(%error, group = %self.core.options.name, "small syncs of the log cannot be made cheaper");
        }
    }

    /// Makes a checkpoint now, so that the log can be purged up to it.
    ///
    /// # Errors
    /// The group has failed.
    pub async fn checkpoint(&self) -> Result<(), OpenError> {
        let started = self.core.raft.checkpoint().await;
        started.map_err(|error| OpenError::start(&self.core.options.name, error))
    }
}

/// Builds the consensus layer without running it. This also applies the entries that are known to be
/// committed.
async fn build_consensus(
    options: &GroupOptions,
    network: Network,
    log: LogStore,
    adapter: Adapter,
) -> Result<Consensus, OpenError> {
    let fault = log.fault();
    let config = options.openraft_config().map_err(|error| OpenError::start(&options.name, error))?;
    let raft = Consensus::build(network.transport.node.0, config, network, log, adapter).await;
    raft.map_err(|error| OpenError::Start {
        group: options.name.to_string(),
        reason: error.to_string(),
        code: fault.code().unwrap_or(code::INTERNAL),
    })
}

/// The other members of the group, with their last known addresses.
fn other_members(members: &Mutex<StoredMembership>, me: NodeId) -> Vec<(NodeId, String)> {
    let members = members.lock();
    let nodes = members.membership().nodes().filter(|(id, _)| **id != me.0);
    nodes.map(|(id, node)| (NodeId(*id), node.addr.clone())).collect()
}

/// Checks that the log reaches back to the last applied entry; otherwise the state could not be brought up to
/// date.
fn check_log_coverage(
    options: &GroupOptions,
    log: &LogStore,
    applied: &AppliedReceiver,
) -> Result<(), OpenError> {
    let applied = applied.borrow().as_ref().map(LogId::index);
    let path = options.log_dir.clone();
    match (log.purged_index(), applied) {
        (Some(purged), applied) if applied.is_none_or(|applied| applied < purged) => {
            let progress = applied.map_or_else(|| "nowhere".to_owned(), |index| format!("to entry {index}"));
            let detail = format!("it reaches {progress}, but the log begins after entry {purged}");
            Err(OpenError::Damaged { what: "state", path, detail })
        }
        // The node's votes and acknowledgements were in that log. Without them, it could vote a second time
        // in the same term.
        (None, Some(applied)) if log.is_unused() => {
            let detail = format!("it is empty, but the state has applied entry {applied}");
            Err(OpenError::Damaged { what: "log", path, detail })
        }
        _ => Ok(()),
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupStatus {
    pub group: Arc<str>,
    /// The leader, and whether it is this node.
    pub leadership: Leadership,
    /// Index of the last entry in this node's log.
    pub last_log_index: u64,
    /// Index of the last entry known to be committed.
    pub committed_index: u64,
    /// Index of the last entry applied on this node.
    pub applied_index: u64,
    /// Index of the last entry purged from this node's log.
    pub purged_index: u64,
    /// Index of the last entry in a durable checkpoint on this node.
    pub snapshot_index: u64,
    pub voters: Vec<NodeId>,
    /// Members that do not vote.
    pub learners: Vec<NodeId>,
    /// On the leader: the last index known to be in each follower's log.
    pub matched: BTreeMap<NodeId, u64>,
}

impl GroupStatus {
    /// Whether the node is a member of the group.
    #[must_use]
    pub fn has_member(&self, node: NodeId) -> bool {
        self.voters.contains(&node) || self.learners.contains(&node)
    }
}

impl<M: StateMachine> Core<M> {
    fn start(
        self: &Arc<Self>,
        items: mpsc::UnboundedReceiver<QueueItem<M::Command>>,
        leadership: watch::Sender<Leadership>,
        responded: BTreeSet<NodeId>,
        registry: &Registry,
    ) {
        let name = &self.options.name;
        self.tasks.spawn(leadership::watch_leadership(Arc::clone(self), leadership));
        self.tasks.spawn(check_quorum::run(Arc::clone(self)));
        self.tasks.spawn(log_regression_guard::run(Arc::clone(self), responded));
        self.tasks.spawn(fast_failover::run(Arc::clone(self)));
        self.tasks.spawn(Batcher::new(Arc::clone(self), items).run());
        self.tasks.spawn(log_purge::run(Arc::clone(self)));
        self.tasks.spawn(replicas::watch_divergence(Arc::clone(self)));
        let core = Arc::downgrade(self);
        let handle = self.log.clone();
        let delay = self.options.log.mark_delay;
        self.tasks.spawn(async move {
            if let Err(error) = handle.run_mark_sync(delay).await
                && let Some(core) = core.upgrade()
            {
                core.fault.record_io(&error);
                core.fail(format!("the log's synced mark cannot be written: {error}"));
            }
        });
        self.log.with_stats(|stats| stats.attach_histogram(&self.metrics.log_sync_seconds));
        let live = LiveMetrics::new(self.raft.metrics(), name);
        if let Err(error) = live.and_then(|live| registry.register(Box::new(live))) {
            tracing::error!(%error, group = %name, "cannot register the group's metrics");
        }
        self.transport.inner.register(name, Arc::clone(self) as Arc<dyn crate::network::GroupEndpoint>);
    }

    /// Reports a fatal failure of the group.
    pub(crate) fn fail(&self, reason: String) {
        if self.stopping.load(Ordering::Acquire) {
            return;
        }
        let code = self.fault.code().unwrap_or(code::INTERNAL);
        tracing::error!(group = %self.options.name, %code, %reason, "group has failed");
        self.failure.send_if_modified(|failure| {
            let first = failure.is_none();
            failure.get_or_insert_with(|| GroupFailure { code, reason: reason.into() });
            first
        });
    }

    /// Whether the group has stopped accepting proposals and reads.
    pub(super) fn is_stopped(&self) -> bool {
        self.stopping.load(Ordering::Acquire) || self.failure.borrow().is_some()
    }

    /// The leader id under which this node leads; `None` if it does not lead.
    pub(crate) fn leading(&self) -> Option<LeaderId> {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        metrics.state.is_leader().then(|| *metrics.vote.leader_id())
    }

    pub(crate) fn status(&self) -> GroupStatus {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let index = |id: &Option<LogId>| id.as_ref().map_or(0, LogId::index);
        // A new voter counts only once the change is committed. Otherwise, somebody could rely on it and
        // remove the last old one.
        let membership = metrics.committed_membership_config.membership();
        let decided = membership.get_joint_config().first();
        let voters: BTreeSet<u64> = decided.cloned().unwrap_or_default();
        let learners = membership.nodes().map(|(id, _)| *id).filter(|id| !voters.contains(id));
        let replication = metrics.replication.iter().flatten();
        GroupStatus {
            group: Arc::clone(&self.options.name),
            leadership: *self.leadership.borrow(),
            last_log_index: metrics.last_log_index.unwrap_or(0),
            committed_index: index(&metrics.local_committed),
            applied_index: index(&metrics.last_applied),
            purged_index: index(&metrics.purged),
            snapshot_index: index(&metrics.snapshot),
            learners: learners.map(NodeId).collect(),
            voters: voters.iter().copied().map(NodeId).collect(),
            matched: replication
                .filter_map(|(node, id)| Some((NodeId(*node), id.as_ref()?.index())))
                .collect(),
        }
    }
}

impl From<&GroupStatus> for pb::GroupStatus {
    fn from(status: &GroupStatus) -> Self {
        Self {
            group: status.group.to_string(),
            leader: status.leadership.leader.map_or(0, |leader| leader.0),
            term: status.leadership.term,
            ready: status.leadership.ready,
            last_log_index: status.last_log_index,
            committed_index: status.committed_index,
            applied_index: status.applied_index,
            purged_index: status.purged_index,
            snapshot_index: status.snapshot_index,
            voters: status.voters.iter().map(|node| node.0).collect(),
            learners: status.learners.iter().map(|node| node.0).collect(),
            replica: None,
        }
    }
}
