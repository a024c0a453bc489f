//! Starts the parts of a node, each after those that it needs, and stops them in order.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::FutureExt;
use futures::future::OptionFuture;
use hub_api::ShutdownNotice;
use hub_api::auth::Access;
use hub_core::control::State;
use hub_core::error::code;
use hub_core::id::NodeId;
use hub_core::port::{Backups, Clock, ClusterControl, Group, Replicator, StateMachine};
use hub_core::stats::NodeReport;
use hub_core::time::{ClockSample, Timestamp};
use hub_node_workers::breaker_state::BreakerStateExporter;
use hub_node_workers::clock::{
    ClockFollower, ClockSampler, DATE_WAIT_TIMEOUT, HubClock, SamplerMetrics, implausible_clock,
    wait_for_date,
};
use hub_node_workers::control_port::{
    ControlPort, ControlPortParts, GroupHandle, GroupHandles, transfer_leadership, watch_group,
};
use hub_node_workers::lifecycle::{OnCancel, OnError, Stage, TaskFailure, TaskKind, Tasks};
use hub_node_workers::targets::{OwnPorts, TargetPolicy};
use hub_outbound::SystemResolver;
use hub_raft::{BreakerRpc, HealthRpc, Peers, ReconcilerOptions, StatsRpc, Transport};
use prometheus::register_int_gauge_with_registry;
use tokio::sync::watch;
use tracing::{info, warn};

use super::cache::Cache;
use super::consumers::{self, ConsumerPorts};
use super::delivery::HealthPorts;
use super::groups::{self, GroupControl};
use super::peers::TransportPeers;
use super::{api, cache, delivery, gauges, leader_tasks, span_export, transactions};
use crate::address::{self, AdvertisedAddrs, Listeners};
use crate::admission::Admission;
use crate::backup::{BackupPorts, BackupSource};
use crate::bootstrap::init::{init_cluster, is_alone};
use crate::bootstrap::quorum;
use crate::cleanup::Cleanup;
use crate::context::{NodeContext, metrics_error};
use crate::data_folder::{DataFolder, Endpoints};
use crate::database::{Database, url_of};
use crate::error::CodedError;
use crate::groups::Groups;
use crate::identity::Identity;
use crate::recover::first_start;
use crate::settings::Settings;
use crate::split_brain::fence::{self, FenceReason};
use crate::startup_server::StartupServer;
use crate::store_kind::StoreKind;
use crate::telemetry::disk_space;
use crate::watchers::leadership::LeadershipWatcher;
use crate::watchers::{incidents, raise, restore_hold, upgrade};
use crate::{VERSION, auth};

/// Time limit for the other nodes to report their clocks at the start.
const CLOCK_SAMPLE_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a starting node tries to learn the newest marker, and the backoff between its tries.
const MARKER_TIMEOUT: Duration = Duration::from_secs(5);
const MARKER_BACKOFF: Duration = Duration::from_millis(50);
/// Time limit for running work when the node stops at once. Most of it is waiting for something that is gone.
const ABORT_TIMEOUT: Duration = Duration::from_secs(1);
/// The part of the drain limit that is reserved for handing over the leaderships: at most a quarter of it.
const TRANSFER_RESERVE: Duration = Duration::from_secs(2);
/// The last stage gets this much time even if the drain limit has passed.
const LAST_STAGE_TIMEOUT: Duration = Duration::from_secs(2);
/// The same without a majority. Tasks that are still running then are waiting for the other nodes.
const LAST_STAGE_TIMEOUT_NO_QUORUM: Duration = Duration::from_millis(500);

const fn task(name: &'static str) -> TaskKind {
    TaskKind { name, stage: Stage::Base, on_error: OnError::StopNode, on_cancel: OnCancel::Drop }
}

/// A running node.
pub struct Node {
    context: NodeContext,
    folder: DataFolder,
    endpoints: Endpoints,
    transport: Transport,
    groups: Groups,
    handles: GroupHandles,
    cluster: Arc<ControlPort>,
    peers: Peers,
    shutdown_notice: ShutdownNotice,
}

impl Node {
    /// Starts a node on this machine's clocks.
    ///
    /// # Errors
    /// As [`Self::start_with`].
    pub async fn start(settings: Settings) -> Result<Self, CodedError> {
        Self::start_with(HubClock::default(), settings).await
    }

    /// Starts a node. When this returns, the node answers requests, and `/readyz` reports when it accepts
    /// traffic.
    ///
    /// # Errors
    /// Why it cannot start, with its code.
    pub async fn start_with(clock: HubClock, settings: Settings) -> Result<Self, CodedError> {
        let context = NodeContext::new(settings, clock)?;
        let mut cleanup = Cleanup::default();
        let started = context.unless_failed(Box::pin(Self::assemble(context.clone(), &mut cleanup))).await;
        if started.is_err() {
            cleanup.run(&context).await;
        }
        started
    }

    /// Starts the parts in order: addresses, identity, groups, clock, membership, and then everything that
    /// uses them. `cleanup` gets a step for each part that would outlive a failed start.
    async fn assemble(mut context: NodeContext, cleanup: &mut Cleanup) -> Result<Self, CodedError> {
        auth::check_token_key(&context.config)?;
        let admission = Admission::new(&context, auth::cluster_key(&context)?);
        let mut folder = open_data_folder(&context)?;
        context.verifier = auth::start_verifier(&context, folder.path()).await?;
        let listeners = address::bind(&context.config).await?;
        let own_ports = listeners.ports();
        let (startup, startup_closed) = StartupServer::open(&context, &listeners)?;
        // The cluster admits only nodes with the same database, so this node must know its own before it
        // asks.
        let database = Database::connect(&context, &folder).await?;
        let mut membership = admission.resolve_identity(&mut folder, &listeners, &startup).await?;
        let identity = membership.identity.clone();
        let database = OptionFuture::from(database.map(|one| one.for_node(&identity))).await.transpose()?;
        let Listeners { rest, extra, raft, advertised } = listeners;
        let endpoints = endpoints(&identity, &advertised);
        context.tracer = span_export::start(&context, endpoints.node_id)?;
        let cluster_id = (identity.cluster.unwrap_or_default(), identity.generation);
        let transport = admission.start_transport(raft, endpoints.node_id, cluster_id, &advertised.raft_addr);
        cleanup.push(shut_down(transport.clone()));
        stop_if_removed(&context, &transport);
        let peers = Peers::new(&transport);
        for (node, address) in &membership.nodes {
            transport.record_verified_address(*node, address);
        }
        folder.create_folders()?;
        let groups = groups::open(&context, &folder, &transport, database, cleanup).await?;
        set_clock(&context, endpoints.node_id, &peers).await;
        membership.check(groups.view.view().members.len())?;
        init_cluster(&groups, &identity, &advertised).await?;
        let identity = first_start::finish(&context, &groups, identity, &folder.identity_writer()).await?;
        let alone = || is_alone(&groups.state.borrow(), &identity);
        wait_for_date(&context.clock, endpoints.node_id, DATE_WAIT_TIMEOUT, alone, |reason| {
            startup.report_waiting(reason)
        })
        .await;
        admission.announce(&groups, &transport, &identity, folder.identity_writer(), &advertised).await?;
        start_reconciler(&context, &transport, &groups, &identity);
        startup.report_waiting("waiting until a majority of the nodes that form the cluster votes");
        quorum::wait_at_start(&context, &groups, &identity).await;
        startup.report_waiting("waiting for the state of the cluster from its leader");
        wait_for_own_admission(groups.state.clone(), endpoints.node_id).await;

        let fenced = fence::watch(&context, &transport, &groups, &identity);
        let cache = cache::start(&context, &identity, &peers)?;
        let (cluster, handles) = control_port(&context, &transport, &groups, &peers, &cache, fenced);
        start_clock_sync(&context, &endpoints, &groups, &peers, &handles)?;
        start_state_watchers(&context, &transport, &groups, &handles, &peers, &cache)?;
        raise::start(&context, &groups, &startup).await;
        wait_for_newest_marker(&context, &groups).await;
        let targets = targets(&context, own_ports, &groups);
        let (health, consumers) =
            start_delivery(&context, &transport, &groups, &handles, &cluster, &cache, &targets)?;
        let notifier = transactions::start(&context, endpoints.node_id, &groups, &targets)?;
        let ports = hub_api::Ports {
            store: Arc::clone(&groups.messages.store),
            consumer_queue: Arc::clone(&groups.messages.consumers),
            consumers: consumers.consumers,
            watcher: consumers.watcher,
            transactions: Arc::clone(&groups.messages.transactions),
            audit: Arc::clone(&groups.messages.audit),
            transaction_notifier: Arc::new(notifier),
            cache: cache.port,
            control: groups.proposals(),
            control_copy: Arc::clone(&groups.messages.control_copy),
            view: groups.state.clone(),
            cluster: Arc::clone(&cluster) as Arc<dyn ClusterControl>,
            health: health.reports,
            breakers: Arc::new(groups.breakers.clone()),
            peer_breakers: Arc::new(BreakerRpc::new(&transport)),
            heartbeats: health.heartbeats,
            direct: health.direct,
            stats: context.stats.clone(),
            node_stats: Arc::new(share_stats(&context, &transport, folder.path())),
            backups: backup_source(&context, &transport, &groups, folder.path()).map_err(metrics_error)?,
            clock: context.dyn_clock(),
            ids: Arc::clone(&context.ids),
            urls: Arc::new(move |url| targets.check_url(url)),
            access: context.verifier.clone().map_or_else(Access::open, Access::Tokens),
            tracer: context.tracer.clone(),
            registry: context.registry.clone(),
            options: api::options(&context, folder.path()),
        };
        // The API takes over the listener once the startup server has sent its last response.
        startup.close();
        let _closed = startup_closed.await;
        let shutdown_notice = api::start(&context, ports, [rest].into_iter().chain(extra).collect())?;
        folder.write_endpoints(&endpoints)?;
        Ok(Self { context, folder, endpoints, transport, groups, handles, cluster, peers, shutdown_notice })
    }

    /// The addresses at which this node can be reached.
    #[must_use]
    pub const fn endpoints(&self) -> &Endpoints {
        &self.endpoints
    }

    /// This node's copy of the control state, and notification of its changes.
    #[must_use]
    pub fn control_state(&self) -> watch::Receiver<State> {
        self.groups.state.clone()
    }

    /// Hub time.
    #[must_use]
    pub fn now(&self) -> Timestamp {
        self.context.clock.now()
    }

    #[must_use]
    pub fn tasks(&self) -> Tasks {
        self.context.tasks.clone()
    }

    /// Waits for a failure that stops the node.
    pub async fn failed(&self) -> TaskFailure {
        self.context.tasks.failed().await
    }

    /// Stops the node within the drain limit: reports that it is not ready, waits briefly, ends its own work,
    /// hands over the leaderships, closes the connections and ends the rest. Stops at once if `graceful` is
    /// unset, as after a failure, or if the majority that the messages need is lost.
    pub async fn stop(self, graceful: bool) {
        self.cluster.mark_stopping();
        self.shutdown_notice.announce();
        let deadline = self.context.clock.instant() + self.context.settings.current().node.drain_limit;
        let last_stage = if !graceful {
            self.abort_work(deadline).await;
            LAST_STAGE_TIMEOUT
        } else if self.drain(deadline).await {
            LAST_STAGE_TIMEOUT.max(deadline.saturating_duration_since(self.context.clock.instant()))
        } else {
            warn!("no majority: nothing can be finished or handed over, so this node stops at once");
            self.abort_work(deadline).await;
            LAST_STAGE_TIMEOUT_NO_QUORUM
        };
        let Self { context, folder, transport, groups, handles, cluster, peers, .. } = self;
        context.stop_stage(Stage::Base, context.clock.instant() + last_stage).await;
        context.tasks.abort();
        // The logs close only when nothing refers to the groups any more.
        drop((handles, cluster, peers));
        groups.shutdown().await;
        transport.shutdown().await;
        folder.remove_endpoints();
        info!("stopped");
    }

    /// Ends running work in order. Returns `false` if that is impossible, because the majority is lost.
    async fn drain(&self, deadline: Instant) -> bool {
        let Self { context, endpoints, handles, peers, .. } = self;
        let in_order = async {
            let settings = context.settings.current();
            // Load balancers need a moment to notice that this node is not ready.
            let delay = settings.node.drain_delay.min(settings.node.drain_limit);
            tokio::time::sleep(delay).await;
            let reserved = TRANSFER_RESERVE.min(settings.node.drain_limit / 4);
            context.stop_stage(Stage::Work, deadline.checked_sub(reserved).unwrap_or(deadline)).await;

            // An unready node takes over only if there is no other.
            let is_ready = |node| !peers.troubles(node).iter().any(|trouble| trouble.failing);
            let may_lead = |node| {
                let live = peers.live();
                live.contains(&node) && (is_ready(node) || !live.into_iter().any(is_ready))
            };
            let transfers = handles.iter().map(|handle| {
                let name = handle.group.into_str();
                transfer_leadership(
                    name,
                    &*handle.admin,
                    endpoints.node_id,
                    &may_lead,
                    &*context.clock,
                    deadline,
                )
            });
            futures::future::join_all(transfers).await;
            context.stop_stage(Stage::Serve, deadline).await;
        };
        tokio::select! {
            () = in_order => true,
            () = handles.wait_quorum_lost() => false,
        }
    }

    /// Ends running work without draining it.
    async fn abort_work(&self, deadline: Instant) {
        let deadline = deadline.min(self.context.clock.instant() + ABORT_TIMEOUT);
        tokio::join!(
            self.context.stop_stage(Stage::Work, deadline),
            self.context.stop_stage(Stage::Serve, deadline)
        );
        self.context.tasks.abort();
    }
}

/// Opens the data folder, if this node may start with it.
fn open_data_folder(context: &NodeContext) -> Result<DataFolder, CodedError> {
    let folder = DataFolder::open(&context.config.node.data)?;
    first_start::ensure_not_interrupted(&folder)?;
    folder.check_store(StoreKind::from_config(&context.config))?;
    Ok(folder)
}

fn endpoints(identity: &Identity, advertised: &AdvertisedAddrs) -> Endpoints {
    Endpoints {
        pid: std::process::id(),
        node_id: identity.node.unwrap_or_default(),
        rest_url: advertised.rest_url.clone(),
        raft_addr: advertised.raft_addr.clone(),
    }
}

/// A new node must not serve from an empty state: it would accept revoked tokens, and apply no access rule.
async fn wait_for_own_admission(mut state: watch::Receiver<State>, node: NodeId) {
    // The channel closes only if the control group has failed, and that stops the node.
    let _closed = state.wait_for(|state| state.last_node >= node).await;
}

/// A node that was down during a failover knows only markers that the old primary has, too. Without a quorum,
/// it serves anyway.
async fn wait_for_newest_marker(context: &NodeContext, groups: &Groups) {
    if groups.state.borrow().database.marker.is_none() {
        return;
    }

    let deadline = context.clock.instant() + MARKER_TIMEOUT;
    while let Err(error) = groups.control.read_barrier(deadline).await {
        if context.clock.instant() >= deadline {
            warn!(%error, "no leader has confirmed that this node's database is the current one");
            return;
        }
        tokio::time::sleep(MARKER_BACKOFF).await;
    }
}

async fn shut_down(transport: Transport) {
    transport.shutdown().await;
}

/// Stops a node that was removed from its cluster.
fn stop_if_removed(context: &NodeContext, transport: &Transport) {
    let transport = transport.clone();
    context.tasks.spawn_once(task("expulsion"), |_| async move {
        let refusal = transport.expelled().await;
        Err(CodedError::new(code::REMOVED, refusal.to_string()).into())
    });
}

/// Sets hub time before the node serves anything. A node whose wall clock is wrong uses the median of the
/// others. The logs must be open: they name the other nodes, and their time shows which of two clocks is
/// slow. No node waits here for a better clock, because the others may need its vote; a node that is alone
/// waits later ([`wait_for_date`]).
async fn set_clock(context: &NodeContext, me: NodeId, peers: &Peers) {
    let mut samples = peers.sample_all_clocks(CLOCK_SAMPLE_TIMEOUT).await;
    let wall = context.clock.wall();
    if let Some(reason) = implausible_clock(wall) {
        warn!("[{}] {reason}", code::CLOCK);
    }
    samples.push(ClockSample::new(me, wall));
    context.clock.reset(&samples, Timestamp::EPOCH);
}

/// Starts the task that adds, promotes and removes members of the groups.
fn start_reconciler(context: &NodeContext, transport: &Transport, groups: &Groups, identity: &Identity) {
    let options = ReconcilerOptions {
        two_nodes: quorum::second_voter_policy(context, groups, identity),
        remove_dead_after: context.settings.select(|config| config.raft.remove_dead_after),
        database_id: Arc::clone(&context.database_id),
    };
    let messages = groups.messages.group.as_ref();
    let reconciler =
        options.build(transport, &groups.control, messages, &groups.view, groups.cluster.clone());
    context.tasks.spawn_once(task("membership"), |_| reconciler.run().map(Ok));
}

/// The cluster as operators see it, and the groups whose leadership can be transferred.
fn control_port(
    context: &NodeContext,
    transport: &Transport,
    groups: &Groups,
    peers: &Peers,
    cache: &Cache,
    fenced: FenceReason,
) -> (Arc<ControlPort>, GroupHandles) {
    let handles = GroupHandles {
        control: group_handle(context, Group::Control, &groups.control, &groups.proposals()),
        messages: groups.messages.group.as_ref().map(|group| {
            group_handle(
                context,
                Group::Messages,
                group,
                &(Arc::new(group.clone()) as Arc<dyn Replicator<_, _>>),
            )
        }),
    };
    let port = Arc::new(ControlPort::new(ControlPortParts {
        node: transport.node(),
        generation: transport.generation(),
        state: groups.state.clone(),
        proposals: groups.proposals(),
        groups: handles.clone(),
        peers: Arc::new(TransportPeers(peers.clone())),
        clock: Arc::clone(&context.clock),
        ids: Arc::clone(&context.ids),
        store: cache.checks(groups.checks(context)),
        store_status: groups.messages.store_status.clone(),
        claimed: fenced,
    }));
    // The port holds the groups, and these hold the transport: a strong reference would keep all of them
    // alive.
    let weak_port = Arc::downgrade(&port);
    transport.set_troubles_source(Arc::new(move || {
        weak_port.upgrade().map(|port| port.readiness().troubles()).unwrap_or_default()
    }));
    (port, handles)
}

fn group_handle<M: StateMachine>(
    context: &NodeContext,
    name: Group,
    group: &hub_raft::Group<M>,
    proposals: &Arc<dyn Replicator<M::Command, M::Reply>>,
) -> GroupHandle {
    GroupHandle {
        group: name,
        admin: Arc::new(GroupControl(group.clone())),
        watch: watch_group(name, proposals, &context.dyn_clock(), &context.tasks),
    }
}

/// Asks the other nodes for their state and compares clocks with them.
fn start_clock_sync(
    context: &NodeContext,
    endpoints: &Endpoints,
    groups: &Groups,
    peers: &Peers,
    handles: &GroupHandles,
) -> Result<(), CodedError> {
    let poller = peers.clone();
    let members = groups.state.clone();
    context.tasks.spawn_once(task("peers"), |_| async move {
        poller.run(move || members.borrow().members.keys().copied().collect()).await;
        Ok(())
    });
    context.tasks.spawn_worker(
        task("time"),
        ClockFollower { state: groups.state.clone(), clock: Arc::clone(&context.clock) },
    );
    let sampler = ClockSampler {
        node: endpoints.node_id,
        clock: Arc::clone(&context.clock),
        peers: Arc::new(TransportPeers(peers.clone())),
        state: groups.state.clone(),
        groups: handles.iter().map(|handle| handle.watch.view.clone()).collect(),
    };
    let metrics = SamplerMetrics::register(&context.registry).map_err(metrics_error)?;
    context.tasks.spawn_once(task("clock"), |_| async move {
        sampler.run(metrics).await;
        Ok(())
    });
    Ok(())
}

/// Starts the tasks that react to changes of the control state. Some of them run only on the leader of the
/// control group.
fn start_state_watchers(
    context: &NodeContext,
    transport: &Transport,
    groups: &Groups,
    handles: &GroupHandles,
    peers: &Peers,
    cache: &Cache,
) -> Result<(), CodedError> {
    let watcher = LeadershipWatcher {
        transport: transport.clone(),
        peers: peers.clone(),
        state: groups.cluster.clone(),
        checks: groups.checks(context),
        clock: context.dyn_clock(),
    };
    watcher.spawn(&context.tasks, handles.clone());

    restore_hold::watch(context, groups.cluster.clone());
    let leadership = handles.control.watch.view.clone();
    incidents::watch(context, transport.node(), leadership, groups.state.clone());
    upgrade::watch(context, groups);
    let exporter =
        BreakerStateExporter::new(&context.registry, groups.state.clone()).map_err(metrics_error)?;
    context.tasks.spawn_worker(task("breaker_state"), exporter);
    leader_tasks::start(context, groups, handles, cache);
    leader_tasks::start_projectors(context, groups, handles, cache);
    Ok(())
}

/// Decides which addresses may be called.
fn targets(context: &NodeContext, own_ports: OwnPorts, groups: &Groups) -> TargetPolicy {
    let allowed = context.settings.select(|config| config.targets.allowed.clone());
    let targets = TargetPolicy::new(allowed, own_ports, groups.state.clone());
    targets.spawn_resolver(&context.tasks, Arc::new(SystemResolver));
    targets
}

/// Starts the workers that call services, exports their metrics, and answers other nodes' questions about
/// services.
fn start_delivery(
    context: &NodeContext,
    transport: &Transport,
    groups: &Groups,
    handles: &GroupHandles,
    cluster: &Arc<ControlPort>,
    cache: &Cache,
    targets: &TargetPolicy,
) -> Result<(HealthPorts, ConsumerPorts), CodedError> {
    let ports = delivery::Ports {
        node: transport.node(),
        state: groups.state.clone(),
        control: groups.proposals(),
        cluster: Arc::clone(cluster) as Arc<dyn ClusterControl>,
        health_peers: Arc::new(HealthRpc::new(transport)),
        store: Arc::clone(&groups.messages.store),
        transactions: Arc::clone(&groups.messages.transactions),
        audit: Arc::clone(&groups.messages.audit),
        leadership: handles.messages.as_ref().map(|handle| handle.watch.view.clone()),
        queue: Arc::clone(&groups.messages.queue),
        targets: targets.clone(),
        permits: cache.permits(context, groups.messages.group.is_some()),
    };
    gauges::start(context, groups, handles, cluster)?;
    let (health, metrics) = delivery::start(context, &groups.delivery, ports)?;
    transport.set_health_handler(Arc::clone(&health.responder));
    transport.set_breaker_handler(Arc::new(groups.breakers.clone()));
    Ok((health, consumers::start(context, transport.node(), groups, cache, metrics)?))
}

/// Offers this node's statistics to the others, and returns the client for those of all nodes.
fn share_stats(context: &NodeContext, transport: &Transport, folder: &Path) -> StatsRpc {
    let recorder = context.stats.clone();
    let folder = folder.to_owned();
    transport.set_stats_source(Arc::new(move |query| NodeReport {
        uptime: recorder.uptime(),
        free_disk_bytes: disk_space(&folder).ok().map(|(free, _)| free),
        traffic: recorder.report(query),
    }));
    StatsRpc::new(transport)
}

/// Takes backups of this node, whose data is in `folder`.
fn backup_source(
    context: &NodeContext,
    transport: &Transport,
    groups: &Groups,
    folder: &Path,
) -> Result<Arc<dyn Backups>, prometheus::Error> {
    let last_backup = register_int_gauge_with_registry!(
        "hub_last_backup_timestamp_seconds",
        "Unix time of the last backup that this node has sent; 0 if it has sent none since its start",
        context.registry
    )?;

    Ok(Arc::new(BackupSource::new(BackupPorts {
        control: groups.control.clone(),
        messages: groups.messages.group.clone().zip(groups.messages.reader.clone()),
        database: context.config.postgres.url.as_ref().map(url_of),
        state: groups.state.clone(),
        folder: folder.to_owned(),
        limit: context.settings.select(|config| config.messages.disk_limit()),
        generation: transport.generation(),
        version: VERSION,
        clock: context.dyn_clock(),
        last_backup,
    })))
}
