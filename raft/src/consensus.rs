//! openraft as this crate uses it. Generic and asynchronous functions are compiled again in every crate that
//! calls them, and openraft is large. Behind these plain functions it is compiled here, once for all groups.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{FutureExt, StreamExt};
use hub_core::port::PendingSnapshot;
use openraft::errors::{ClientWriteError, Fatal, InitializeError, RaftError};
use openraft::metrics::{RaftDataMetrics, RaftServerMetrics};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, ClientWriteResult, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::type_config::alias::WatchReceiverOf;
use openraft::{ChangeMembers, Config, ConfigError, Raft, ReadPolicy};

use crate::log_store::LogStore;
use crate::network::Network;
use crate::state_machine::Adapter;
use crate::type_config::{C, EntryBytes, LeaderId, LogId, Metrics, NodeAddr, OnComplete, Snapshot, Vote};

/// What a node knows about the log at one moment.
pub(crate) struct LogState {
    /// The leader id under which it leads, if it does.
    pub(crate) leading: Option<LeaderId>,
    /// The voters according to its log.
    pub(crate) voters: BTreeSet<u64>,
    /// The last entry of its log.
    pub(crate) last_log_id: Option<LogId>,
    /// The last entry that it knows to be committed. Its own log may end earlier.
    pub(crate) committed: Option<LogId>,
}

/// This node's part in one group.
pub(crate) struct Consensus(Raft<C, Adapter>);

impl Consensus {
    /// Applies the entries known to be committed. The node takes part only once it [runs](Self::run).
    pub(crate) fn build(
        node: u64,
        config: Arc<Config>,
        network: Network,
        log: LogStore,
        adapter: Adapter,
    ) -> BoxFuture<'static, Result<Self, RaftError<C, ConfigError>>> {
        async move { Raft::build(node, config, network, log, adapter).await.map(Self) }.boxed()
    }

    /// Starts taking part in the group.
    pub(crate) fn run(&self) {
        self.0.run();
    }

    /// Whether the group has members.
    pub(crate) fn is_initialized(&self) -> BoxFuture<'_, Result<bool, Fatal<C>>> {
        self.0.is_initialized().boxed()
    }

    /// Forms a group of these members.
    pub(crate) fn initialize(
        &self,
        members: BTreeMap<u64, NodeAddr>,
    ) -> BoxFuture<'_, Result<(), RaftError<C, InitializeError<C>>>> {
        self.0.initialize(members).boxed()
    }

    /// Whether the log has never been written to.
    pub(crate) fn is_empty(&self) -> BoxFuture<'_, Result<bool, Fatal<C>>> {
        self.0.with_raft_state(|state| state.log_ids.last().is_none()).boxed()
    }

    /// The last entry of its log.
    pub(crate) fn last_log_id(&self) -> BoxFuture<'_, Result<Option<LogId>, Fatal<C>>> {
        self.0.with_raft_state(|state| state.log_ids.last().copied()).boxed()
    }

    /// What it knows about the log. Unlike the metrics, this never lags.
    pub(crate) fn log_state(&self) -> BoxFuture<'_, Result<LogState, Fatal<C>>> {
        let state = self.0.with_raft_state(|state| LogState {
            leading: state.server_state.is_leader().then(|| *state.vote_ref().leader_id()),
            voters: state.membership_state.effective().voter_ids().collect(),
            last_log_id: state.log_ids.last().copied(),
            committed: state.cluster_committed().max(state.local_committed()).copied(),
        });
        state.boxed()
    }

    /// Sets whether it starts elections.
    pub(crate) fn allow_elections(&self, may: bool) {
        self.0.runtime_config().elect(may);
    }

    /// Sets whether it sends heartbeats at regular intervals while it leads. [`Self::read_index`] always
    /// sends some.
    pub(crate) fn allow_heartbeats(&self, may: bool) {
        self.0.runtime_config().heartbeat(may);
    }

    /// Sets whether the timer runs that sends regular heartbeats.
    pub(crate) fn allow_ticks(&self, may: bool) {
        self.0.runtime_config().tick(may);
    }

    /// Triggers a checkpoint.
    pub(crate) fn checkpoint(&self) -> BoxFuture<'_, Result<(), Fatal<C>>> {
        async move { self.0.trigger().snapshot().await }.boxed()
    }

    /// The state machine's snapshot.
    pub(crate) fn snapshot(&self) -> BoxFuture<'_, Result<PendingSnapshot, Fatal<C>>> {
        self.0
            .with_state_machine(|machine: &mut Adapter| std::future::ready(machine.snapshot()).boxed())
            .boxed()
    }

    /// Deletes entries up to this one, except those that no checkpoint covers yet or that are being sent to a
    /// follower.
    pub(crate) fn purge(&self, upto: u64) -> BoxFuture<'_, Result<(), Fatal<C>>> {
        async move { self.0.trigger().purge_log(upto).await }.boxed()
    }

    pub(crate) fn metrics(&self) -> WatchReceiverOf<C, Metrics> {
        self.0.metrics()
    }

    pub(crate) fn server_metrics(&self) -> WatchReceiverOf<C, RaftServerMetrics<C>> {
        self.0.server_metrics()
    }

    pub(crate) fn data_metrics(&self) -> WatchReceiverOf<C, RaftDataMetrics<C>> {
        self.0.data_metrics()
    }

    /// Appends an entry, but only under this leadership. `end` receives the outcome.
    pub(crate) fn write(
        &self,
        entry: EntryBytes,
        leader: LeaderId,
        end: OnComplete<ClientWriteResult<C>>,
    ) -> BoxFuture<'_, Result<(), Fatal<C>>> {
        async move { self.0.write(entry).with_leader(leader).responder(end).await }.boxed()
    }

    /// The index that must be applied before a read. A quorum confirms that this node leads; `None` if it
    /// does not.
    pub(crate) fn read_index(&self) -> BoxFuture<'_, Option<u64>> {
        async move {
            let linearizer = self.0.get_read_linearizer(ReadPolicy::ReadIndex).await.ok()?;
            Some(linearizer.read_log_id().index())
        }
        .boxed()
    }

    /// Asks another voter to take over.
    pub(crate) fn transfer_leader(&self, to: u64) -> BoxFuture<'_, Result<(), Fatal<C>>> {
        async move { self.0.trigger().transfer_leader(to).await }.boxed()
    }

    /// Ends the lease of the leader `old`, so that this node can elect another at once. Does nothing if this
    /// node's vote is no longer `vote`.
    pub(crate) fn expire_lease(&self, vote: Vote, old: u64) -> BoxFuture<'_, Result<(), Fatal<C>>> {
        // A request to transfer leadership ends the lease. It names another node as the next leader, so it
        // does nothing else here.
        let request = TransferLeaderRequest::new(vote, old, None);
        async move { self.0.handle_transfer_leader(request).await.map(drop) }.boxed()
    }

    /// Asks the other voters whether they would elect this node, and begins an election if a majority would.
    pub(crate) fn campaign(&self) -> BoxFuture<'_, Result<(), Fatal<C>>> {
        async move { self.0.trigger().elect(true).await }.boxed()
    }

    /// Adds a member that does not vote.
    pub(crate) fn add_learner(
        &self,
        node: u64,
        address: NodeAddr,
    ) -> BoxFuture<'_, Result<(), RaftError<C, ClientWriteError<C>>>> {
        async move { self.0.add_learner(node, address, false).await.map(drop) }.boxed()
    }

    /// Changes the membership; replaced voters stay as learners.
    pub(crate) fn change_membership(
        &self,
        change: ChangeMembers<u64, NodeAddr>,
    ) -> BoxFuture<'_, Result<(), RaftError<C, ClientWriteError<C>>>> {
        async move { self.0.change_membership(change, true).await.map(drop) }.boxed()
    }

    /// Appends entries received from the leader.
    pub(crate) fn append(
        &self,
        requests: BoxStream<'static, AppendEntriesRequest<C>>,
    ) -> BoxStream<'static, Result<AppendResult<C>, Fatal<C>>> {
        self.0.stream_append(requests).boxed()
    }

    pub(crate) fn vote(
        &self,
        request: VoteRequest<C>,
    ) -> BoxFuture<'_, Result<VoteResponse<C>, RaftError<C>>> {
        self.0.vote(request).boxed()
    }

    pub(crate) fn pre_vote(
        &self,
        request: VoteRequest<C>,
    ) -> BoxFuture<'_, Result<VoteResponse<C>, RaftError<C>>> {
        self.0.pre_vote(request).boxed()
    }

    /// Handles the leader's request that this node take over.
    pub(crate) fn handle_transfer_leader(
        &self,
        request: TransferLeaderRequest<C>,
    ) -> BoxFuture<'_, Result<TransferLeaderResponse<C>, Fatal<C>>> {
        self.0.handle_transfer_leader(request).boxed()
    }

    /// Replaces the state with a copy of the leader's.
    pub(crate) fn install_snapshot(
        &self,
        vote: Vote,
        snapshot: Snapshot,
    ) -> BoxFuture<'static, Result<SnapshotResponse<C>, Fatal<C>>> {
        let raft = self.0.clone();
        async move {
            if let Some(end) = snapshot.meta.last_log_id {
                truncate_higher_terms(&raft, vote, end).await?;
            }
            raft.install_full_snapshot(vote, snapshot).await
        }
        .boxed()
    }

    /// Stores what the state machine has applied. The error says why not.
    pub(crate) fn close_machine(&self) -> BoxFuture<'_, Result<(), String>> {
        async move {
            let closed = self.0.with_state_machine(|machine: &mut Adapter| machine.close()).await;
            closed.map_err(|error| error.to_string())?.map_err(|error| error.to_string())
        }
        .boxed()
    }

    /// Stops taking part. The error says how the task ended.
    pub(crate) fn shutdown(&self) -> BoxFuture<'_, Result<(), String>> {
        async move { self.0.shutdown().await.map_err(|error| error.to_string()) }.boxed()
    }
}

/// Truncates the entries before the `end` of a snapshot that have a higher term than it. They were never
/// committed. openraft 0.10.2 keeps them if the log ends before the snapshot, and the log then refuses the
/// entries that follow the snapshot. Its commit `da57e448e` makes this function needless.
async fn truncate_higher_terms(raft: &Raft<C, Adapter>, vote: Vote, end: LogId) -> Result<(), Fatal<C>> {
    let first = raft.with_raft_state(move |state| {
        let last = state.log_ids.last()?.index().min(end.index());
        (0..=last).rev().take_while(|index| state.log_ids.get(*index) > Some(end)).last()
    });
    let Some(first) = first.await? else { return Ok(()) };

    // A follower truncates its log where the leader's previous entry differs, and so refuses this request.
    let prev_log_id = Some(LogId::new(*end.committed_leader_id(), first));
    let request = AppendEntriesRequest { vote, prev_log_id, entries: Vec::new(), leader_commit: None };
    let mut responses = raft.stream_append(futures::stream::iter([request])).boxed();
    responses.next().await.transpose().map(drop)
}
