//! Starts the parts of a node, each after those that it needs, and stops them in order.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::FutureExt;
use hub_api::Leaving;
use hub_core::control::State;
use hub_core::error::code;
use hub_core::id::NodeId;
use hub_core::port::{Clock, ClusterControl, Group, Replicator, StateMachine};
use hub_core::time::{Sample, Timestamp};
use hub_node_workers::clock::{
    Follower, HubClock, PATIENCE, Sampler, SamplerMetrics, wait_for_date, wrong_clock,
};
use hub_node_workers::control_port::{ControlPort, Led, LedGroups, Parts, follow, hand_over};
use hub_node_workers::lifecycle::{Failure, OnCancel, OnError, Stage, TaskKind, Tasks};
use hub_node_workers::targets::Targets;
use hub_node_workers::worker::breaker_state::BreakerState;
use hub_outbound::SystemResolver;
use hub_raft::{BreakerCalls, HealthCalls, KeeperOptions, Peers, Transport};
use tokio::sync::watch;
use tracing::{info, warn};

use super::address::{self, Bound, Place};
use super::admission::{Admission, Nodes};
use super::base::{Base, metrics};
use super::cache::Cache;
use super::claim::Claim;
use super::delivery::Health;
use super::drain::{self, Live};
use super::groups::{self, Groups, Steering};
use super::neighbours::Known;
use super::startup_port::StartupPort;
use super::undo::Undo;
use super::{
    access, api, backup, cache, claim, copies, delivery, gauges, incidents, led, postgres, recovery, spans,
    standstill, transactions, upgrade, votes,
};
use crate::coded::CodedError;
use crate::data_folder::{DataFolder, Endpoints};
use crate::identity::Identity;
use crate::settings::Settings;
use crate::store_kind::StoreKind;

/// Time limit for the other nodes to report their clocks at the start.
const WALL_CLOCKS: Duration = Duration::from_secs(1);
/// Time limit for running work when the node stops at once. Most of it is waiting for something that is gone.
const STOP_AT_ONCE: Duration = Duration::from_secs(1);
/// The part of the drain limit that is reserved for handing over the leaderships: at most a quarter of it.
const HAND_OVER: Duration = Duration::from_secs(2);
/// The last stage gets this much time even if the drain limit has passed.
const LAST_STAGE: Duration = Duration::from_secs(2);
/// The same without a majority. Tasks that are still running then are waiting for the other nodes.
const LAST_STAGE_ALONE: Duration = Duration::from_millis(500);

const fn kind(name: &'static str) -> TaskKind {
    TaskKind { name, stage: Stage::Base, on_error: OnError::StopNode, on_cancel: OnCancel::Drop }
}

/// A running node.
pub struct Node {
    base: Base,
    folder: DataFolder,
    endpoints: Endpoints,
    transport: Transport,
    groups: Groups,
    steered: LedGroups,
    cluster: Arc<ControlPort>,
    live: Live,
    leaving: Leaving,
}

impl Node {
    /// Starts a node on this machine's clocks.
    ///
    /// # Errors
    /// As [`Self::start_with`].
    pub async fn start(settings: Settings) -> Result<Self, CodedError> {
        Self::start_with(HubClock::default(), settings).await
    }

    /// Starts a node. When this returns, the node answers requests, and `/readyz` reports when it accepts traffic.
    ///
    /// # Errors
    /// Why it cannot start, with its code.
    pub async fn start_with(clock: HubClock, settings: Settings) -> Result<Self, CodedError> {
        let base = Base::new(settings, clock)?;
        let mut undo = Undo::default();
        let started = base.unless_failed(Box::pin(Self::assemble(base.clone(), &mut undo))).await;
        if started.is_err() {
            undo.run(&base).await;
        }
        started
    }

    /// Starts the parts in order: addresses, identity, clock, groups, membership, and then everything that uses them. `undo`
    /// gets a step for each part that would outlive a failed start.
    async fn assemble(mut base: Base, undo: &mut Undo) -> Result<Self, CodedError> {
        let access = access::access(&base).await?;
        let admission = Admission::new(&base, access::cluster_key(&base)?);
        let mut folder = data_folder(&base)?;
        let bound = address::bind(&base.config).await?;
        let own_ports = bound.ports();
        let (startup, startup_closed) = StartupPort::open(&base, &bound.rest)?;
        // The cluster admits only nodes with the same database, so this node must know its own before it asks.
        let database = postgres::look(&base, &folder).await?;
        let mut known = admission.identity(&mut folder, &bound, &startup).await?;
        let identity = known.identity.clone();
        let Bound { rest, raft, place } = bound;
        let endpoints = endpoints(&identity, &place);
        base.tracer = spans::start(&base, endpoints.node_id)?;
        let cluster_id = (identity.cluster.unwrap_or_default(), identity.generation);
        let transport = admission.serve(raft, endpoints.node_id, cluster_id, &place.raft_addr);
        undo.push(shut_down(transport.clone()));
        stop_if_removed(&base, &transport);
        let peers = Peers::new(&transport);
        set_clock(&base, &transport, &peers, std::mem::take(&mut known.nodes)).await;
        folder.make_folders()?;
        let groups = groups::open(&base, &folder, &transport, database, undo).await?;
        known.check(groups.view.view().members.len())?;
        found_cluster(&groups, &identity, &place).await?;
        let identity = recovery::finish(&base, &groups, identity, &folder.register()).await?;
        let alone = || is_alone(&groups.state.borrow(), &identity);
        wait_for_date(&base.clock, endpoints.node_id, PATIENCE, alone, |reason| startup.say(reason)).await;
        admission.announce(&groups, &transport, &identity, folder.register(), &place).await?;
        keep_members(&base, &transport, &groups, &identity);
        startup.say("waiting until a majority of the nodes that form the cluster votes");
        votes::wait_for_majority(&base, &groups, &identity).await;

        let claimed = claim::watch(&base, &transport, &groups, &identity);
        let cache = cache::start(&base, &identity, &peers)?;
        let (cluster, steered) = control(&base, &transport, &groups, &peers, &cache, claimed);
        keep_time(&base, &endpoints, &groups, &peers, &steered)?;
        let live = live(&peers);
        follow_state(&base, &transport, &groups, &steered, &live, &cache)?;
        let targets = targets(&base, own_ports, &groups);
        let health = deliver(&base, &transport, &groups, &steered, &cluster, &cache, &targets)?;
        let parts = api::Parts {
            backups: backup::source(&base, &transport, &groups, folder.path()),
            store: Arc::clone(&groups.messages.store),
            transactions: Arc::clone(&groups.messages.transactions),
            audit: Arc::clone(&groups.messages.audit),
            news: Arc::new(transactions::start(&base, endpoints.node_id, &groups, &targets)?),
            cache: cache.port,
            control: groups.proposals(),
            state: groups.state.clone(),
            cluster: Arc::clone(&cluster) as Arc<dyn ClusterControl>,
            instances: health,
            breakers: Arc::new(groups.breakers.clone()),
            neighbours: Arc::new(BreakerCalls::new(&transport)),
            targets,
            access,
        };
        // The API takes over the listener once the startup port has sent its last answer.
        startup.close();
        let _closed = startup_closed.await;
        let leaving = api::start(&base, parts, rest)?;
        folder.announce(&endpoints)?;
        Ok(Self { base, folder, endpoints, transport, groups, steered, cluster, live, leaving })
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
        self.base.clock.now()
    }

    /// The background tasks.
    #[must_use]
    pub fn tasks(&self) -> Tasks {
        self.base.tasks.clone()
    }

    /// Waits for a failure that stops the node.
    pub async fn failed(&self) -> Failure {
        self.base.tasks.failed().await
    }

    /// Stops the node within the drain limit: reports that it is not ready, waits briefly, ends its own work, hands over the
    /// leaderships, closes the connections and ends the rest. Stops at once if `orderly` is unset, as after a failure, or if
    /// the majority that the messages need is lost.
    pub async fn stop(self, orderly: bool) {
        self.cluster.stop_taking();
        self.leaving.announce();
        let deadline = self.base.clock.instant() + self.base.settings.now().node.drain_limit;
        let last_stage = if !orderly {
            self.stop_work_at_once(deadline).await;
            LAST_STAGE
        } else if self.drain(deadline).await {
            LAST_STAGE.max(deadline.saturating_duration_since(self.base.clock.instant()))
        } else {
            warn!("no majority: nothing can be finished or handed over, so this node stops at once");
            self.stop_work_at_once(deadline).await;
            LAST_STAGE_ALONE
        };
        let Self { base, folder, transport, groups, steered, cluster, live, .. } = self;
        base.stop(Stage::Base, base.clock.instant() + last_stage).await;
        base.tasks.abort();
        // The logs close only when nothing refers to the groups any more.
        drop((steered, cluster, live));
        groups.shutdown().await;
        transport.shutdown().await;
        folder.withdraw();
        info!("stopped");
    }

    /// Ends running work in order. Returns `false` if that is impossible, because the majority is lost.
    async fn drain(&self, deadline: Instant) -> bool {
        let Self { base, endpoints, steered, live, .. } = self;
        let in_order = async {
            let settings = base.settings.now();
            // Load balancers need a moment to notice that this node is not ready.
            let delay = settings.node.drain_delay.min(settings.node.drain_limit);
            tokio::time::sleep(delay).await;
            let reserved = HAND_OVER.min(settings.node.drain_limit / 4);
            base.stop(Stage::Work, deadline.checked_sub(reserved).unwrap_or(deadline)).await;
            let hand_overs = steered.iter().map(|led| {
                let name = led.group.as_str();
                hand_over(name, &*led.steered, endpoints.node_id, &**live, &*base.clock, deadline)
            });
            futures::future::join_all(hand_overs).await;
            base.stop(Stage::Serve, deadline).await;
        };
        tokio::select! {
            () = in_order => true,
            () = steered.stuck() => false,
        }
    }

    /// Ends running work without draining it.
    async fn stop_work_at_once(&self, deadline: Instant) {
        let deadline = deadline.min(self.base.clock.instant() + STOP_AT_ONCE);
        tokio::join!(self.base.stop(Stage::Work, deadline), self.base.stop(Stage::Serve, deadline));
        self.base.tasks.abort();
    }
}

/// Opens the data folder, if this node may start with it.
fn data_folder(base: &Base) -> Result<DataFolder, CodedError> {
    let folder = DataFolder::open(&base.config.node.data)?;
    recovery::check(&folder)?;
    folder.check_store(StoreKind::of(&base.config))?;
    Ok(folder)
}

fn endpoints(identity: &Identity, place: &Place) -> Endpoints {
    Endpoints {
        pid: std::process::id(),
        node_id: identity.node.unwrap_or_default(),
        rest_url: place.rest_url.clone(),
        raft_addr: place.raft_addr.clone(),
    }
}

async fn shut_down(transport: Transport) {
    transport.shutdown().await;
}

/// Stops a node that was removed from its cluster.
fn stop_if_removed(base: &Base, transport: &Transport) {
    let transport = transport.clone();
    base.tasks.once(kind("expulsion"), |_| async move {
        let refusal = transport.expelled().await;
        Err(CodedError::new(code::REMOVED, refusal.to_string()).into())
    });
}

/// Sets hub time before anything takes a timestamp. A node whose wall clock is wrong uses the median of the others. No node waits
/// here for a better clock, because the others may need its vote; a node that is alone waits later ([`wait_for_date`]).
async fn set_clock(base: &Base, transport: &Transport, peers: &Peers, nodes: Nodes) {
    let me = transport.node();
    let others: Vec<NodeId> = nodes.iter().map(|(node, _)| *node).filter(|node| *node != me).collect();
    for (node, address) in &nodes {
        transport.met(*node, address);
    }
    let mut samples = peers.walls_of(others, WALL_CLOCKS).await;
    let wall = base.clock.wall();
    if let Some(reason) = wrong_clock(wall) {
        warn!("[{}] {reason}", code::CLOCK);
    }
    samples.push(Sample { node: me, wall });
    base.clock.begin(&samples, Timestamp::EPOCH);
}

/// Creates the groups on the first node of a cluster, with itself as the only member. This happens only once: a second time
/// would create another cluster.
async fn found_cluster(groups: &Groups, identity: &Identity, place: &Place) -> Result<(), CodedError> {
    if identity.established {
        return check_logs(groups).await;
    }
    if !identity.founder {
        return Ok(());
    }
    groups.control.initialize(&place.raft_addr).await?;
    if let Some(messages) = &groups.messages.group {
        messages.initialize(&place.raft_addr).await?;
    }
    Ok(())
}

/// Refuses a log that is empty although this node took part in its group: the node's votes are lost as well, and it might cast
/// them again for another leader.
async fn check_logs(groups: &Groups) -> Result<(), CodedError> {
    let mut empty = groups.control.is_empty().await?.then_some("control");
    if let Some(messages) = &groups.messages.group
        && messages.is_empty().await?
    {
        empty = Some("messages");
    }
    let Some(name) = empty else { return Ok(()) };
    let detail = format!("the log of {name} is empty, but this node took part in it before");
    Err(CodedError::new(code::DAMAGED, detail))
}

/// Whether this node is its whole cluster. A node that has just joined may not have heard of the other members yet.
fn is_alone(state: &State, identity: &Identity) -> bool {
    if state.members.is_empty() {
        return identity.founder;
    }
    state.members.keys().all(|node| Some(*node) == identity.node)
}

/// Starts the task that adds, promotes and removes members of the groups.
fn keep_members(base: &Base, transport: &Transport, groups: &Groups, identity: &Identity) {
    let options = KeeperOptions {
        two_nodes: votes::second_vote(base, groups, identity),
        remove_dead_after: base.settings.part(|now| now.raft.remove_dead_after),
        database_id: Arc::clone(&base.database_id),
    };
    let messages = groups.messages.group.as_ref();
    let keeper = options.build(transport, &groups.control, messages, &groups.view, groups.cluster.clone());
    base.tasks.once(kind("membership"), |_| keeper.run().map(Ok));
}

/// The cluster as operators see it, and the groups whose leadership can be transferred.
fn control(
    base: &Base,
    transport: &Transport,
    groups: &Groups,
    peers: &Peers,
    cache: &Cache,
    claimed: Claim,
) -> (Arc<ControlPort>, LedGroups) {
    let led = LedGroups {
        control: led_group(base, Group::Control, &groups.control, &groups.proposals()),
        messages: groups.messages.group.as_ref().map(|group| {
            led_group(base, Group::Messages, group, &(Arc::new(group.clone()) as Arc<dyn Replicator<_, _>>))
        }),
    };
    let port = Arc::new(ControlPort::new(Parts {
        node: transport.node(),
        generation: transport.generation(),
        state: groups.state.clone(),
        proposals: groups.proposals(),
        groups: led.clone(),
        peers: Arc::new(Known(peers.clone())),
        clock: Arc::clone(&base.clock),
        ids: Arc::clone(&base.ids),
        store: cache.checks(groups.checks(base)),
        claimed,
    }));
    // The port holds the groups, and these hold the transport: a strong reference would keep all of them alive.
    let weak_port = Arc::downgrade(&port);
    transport.tell_troubles(Arc::new(move || {
        weak_port.upgrade().map(|port| port.readiness().troubles()).unwrap_or_default()
    }));
    (port, led)
}

fn led_group<M: StateMachine>(
    base: &Base,
    name: Group,
    group: &hub_raft::Group<M>,
    proposals: &Arc<dyn Replicator<M::Command, M::Reply>>,
) -> Led {
    Led {
        group: name,
        steered: Arc::new(Steering(group.clone())),
        followed: follow(name, proposals, &base.time(), &base.tasks),
    }
}

/// Asks the other nodes for their state and compares clocks with them.
fn keep_time(
    base: &Base,
    endpoints: &Endpoints,
    groups: &Groups,
    peers: &Peers,
    steered: &LedGroups,
) -> Result<(), CodedError> {
    let asker = peers.clone();
    let members = groups.state.clone();
    base.tasks.once(kind("peers"), |_| async move {
        asker.run(move || members.borrow().members.keys().copied().collect()).await;
        Ok(())
    });
    base.tasks.work(kind("time"), Follower { state: groups.state.clone(), clock: Arc::clone(&base.clock) });
    let state = groups.state.clone();
    let sampler = Sampler {
        node: endpoints.node_id,
        clock: Arc::clone(&base.clock),
        peers: Arc::new(Known(peers.clone())),
        floor: Box::new(move || state.borrow().clock),
        groups: steered.iter().map(|led| led.followed.seen.clone()).collect(),
    };
    let metrics = SamplerMetrics::register(&base.registry).map_err(metrics)?;
    base.tasks.once(kind("clock"), |_| async move {
        sampler.run(metrics).await;
        Ok(())
    });
    Ok(())
}

/// Tells whether a node answered recently.
fn live(peers: &Peers) -> Live {
    let peers = peers.clone();
    Arc::new(move |node| peers.live().contains(&node))
}

/// Starts the tasks that react to changes of the control state. Some of them run only on the leader of the control group.
fn follow_state(
    base: &Base,
    transport: &Transport,
    groups: &Groups,
    steered: &LedGroups,
    live: &Live,
    cache: &Cache,
) -> Result<(), CodedError> {
    let led = steered.clone();
    let state = groups.cluster.clone();
    drain::watch(&base.tasks, transport, state, led, Arc::clone(live), base.time());
    standstill::tell(base, groups.cluster.clone());
    let leadership = steered.control.followed.seen.clone();
    incidents::log(base, transport.node(), leadership, groups.state.clone());
    upgrade::follow(base, groups);
    let shown = BreakerState::new(&base.registry, groups.state.clone()).map_err(metrics)?;
    base.tasks.work(kind("breaker_state"), shown);
    led::start(base, groups, steered);
    copies::start(base, groups, steered, cache);
    Ok(())
}

/// Decides which addresses may be called.
fn targets(base: &Base, own_ports: [u16; 2], groups: &Groups) -> Targets {
    let allowed = base.settings.part(|now| now.targets.allowed.clone());
    let targets = Targets::new(allowed, own_ports, groups.state.clone());
    targets.follow_names(&base.tasks, Arc::new(SystemResolver));
    targets
}

/// Starts the workers that call services, exports their metrics, and answers other nodes' questions about services.
fn deliver(
    base: &Base,
    transport: &Transport,
    groups: &Groups,
    steered: &LedGroups,
    cluster: &Arc<ControlPort>,
    cache: &Cache,
    targets: &Targets,
) -> Result<Health, CodedError> {
    let ports = delivery::Ports {
        node: transport.node(),
        state: groups.state.clone(),
        control: groups.proposals(),
        cluster: Arc::clone(cluster) as Arc<dyn ClusterControl>,
        neighbours: Arc::new(HealthCalls::new(transport)),
        store: Arc::clone(&groups.messages.store),
        transactions: Arc::clone(&groups.messages.transactions),
        audit: Arc::clone(&groups.messages.audit),
        leadership: steered.messages.as_ref().map(|led| led.followed.seen.clone()),
        queue: Arc::clone(&groups.messages.queue),
        targets: targets.clone(),
        permits: cache.permits(base, groups.messages.group.is_some()),
    };
    gauges::start(base, groups, steered, cluster)?;
    let health = delivery::start(base, &groups.delivery, ports)?;
    transport.answer_health(Arc::clone(&health.answers));
    transport.answer_breakers(Arc::new(groups.breakers.clone()));
    Ok(health)
}

#[cfg(test)]
mod tests {
    use hub_core::control::Member;

    use super::*;

    #[test]
    fn a_node_is_alone_until_it_knows_another_member() {
        let member = |id| Member {
            id,
            incarnation: 1,
            raft_addr: "127.0.0.1:1".into(),
            rest_url: "http://127.0.0.1:2".into(),
            version: "1".into(),
            draining: false,
            joined_at: Timestamp::EPOCH,
        };
        let fresh = Identity::joiner(1, StoreKind::Embedded);
        let founder = fresh.founding(7);
        let joiner = fresh.admitted(7, NodeId(2), 1);
        let mut state = State::default();
        assert!(is_alone(&state, &founder) && !is_alone(&state, &joiner));
        state.members.insert(NodeId(1), member(NodeId(1)));
        assert!(is_alone(&state, &founder) && !is_alone(&state, &joiner));
        state.members.insert(NodeId(2), member(NodeId(2)));
        assert!(!is_alone(&state, &founder) && !is_alone(&state, &joiner));
        state.members.remove(&NodeId(1));
        assert!(is_alone(&state, &joiner), "only this one is left");
    }
}
