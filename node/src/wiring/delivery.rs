//! Starts the workers that call services or look after their messages. Those that make calls share one
//! outgoing client.

use std::sync::Arc;

use hub_core::control::{Command, Reply, State};
use hub_core::error::code;
use hub_core::id::NodeId;
use hub_core::port::{
    AuditLog, ClusterControl, DeliveryQueue, DirectDelivery, HealthPeers, HealthReports, HealthResponder,
    Heartbeats, MessageStore, Replicator, SharedCache, TransactionStore,
};
use hub_node_workers::control_port::LeaderView;
use hub_node_workers::lifecycle::{OnCancel, OnError, Stage, TaskKind};
use hub_node_workers::targets::TargetPolicy;
use hub_node_workers::{breaker, delivery, health_checker, heartbeats, sweeper};
use hub_outbound::Outbound;
use tokio::sync::watch;

use crate::context::{NodeContext, metrics_error};
use crate::error::CodedError;
use crate::open_files::ConnectionLimits;
use crate::outbound;

const fn task(name: &'static str) -> TaskKind {
    TaskKind { name, stage: Stage::Work, on_error: OnError::StopNode, on_cancel: OnCancel::Finish }
}

/// The ports of the workers.
pub(crate) struct Ports {
    pub node: NodeId,
    pub state: watch::Receiver<State>,
    /// Proposes commands, such as changes of an instance's health.
    pub control: Arc<dyn Replicator<Command, Reply>>,
    /// Which nodes are live.
    pub cluster: Arc<dyn ClusterControl>,
    /// The other nodes, for their knowledge of instances.
    pub health_peers: Arc<dyn HealthPeers>,
    pub store: Arc<dyn MessageStore>,
    /// The log of operator actions.
    pub audit: Arc<dyn AuditLog>,
    /// Transactions that have ended.
    pub transactions: Arc<dyn TransactionStore>,
    /// Which node leads the messages, if a group stores them.
    pub leadership: Option<watch::Receiver<LeaderView>>,
    /// Grants this node the messages to deliver.
    pub queue: Arc<dyn DeliveryQueue>,
    /// Which addresses may be called.
    pub targets: TargetPolicy,
    /// The cache through which nodes share the rates of targets.
    pub permits: Arc<dyn SharedCache>,
}

/// Creates the delivery slots. Their number follows the settings.
#[must_use]
pub(crate) fn handle(
    context: &NodeContext,
    state: watch::Receiver<State>,
    breakers: breaker::Handle,
) -> delivery::Handle {
    let handle = delivery::Options::default().handle(state, context.dyn_clock(), breakers);
    let slots = handle.clone();
    context.settings.subscribe(
        |config| (ConnectionLimits::of(config).slots, config.delivery.max_bytes.0),
        move |(count, bytes)| slots.resize(*count, *bytes),
    );
    handle
}

/// The workers' knowledge of instances.
pub(crate) struct HealthPorts {
    /// The results of health checks.
    pub reports: Arc<dyn HealthReports>,
    /// Accepts heartbeats.
    pub heartbeats: Arc<dyn Heartbeats>,
    /// Answers other nodes' questions about health.
    pub responder: Arc<dyn HealthResponder>,
    /// Delivers test messages.
    pub direct: Arc<dyn DirectDelivery>,
}

/// Starts the workers. Returns what they know about the instances of services, and the metrics of delivery.
///
/// # Errors
/// The outgoing client cannot be set up.
pub(crate) fn start(
    context: &NodeContext,
    handle: &delivery::Handle,
    ports: Ports,
) -> Result<(HealthPorts, Arc<delivery::Metrics>), CodedError> {
    let outbound = outbound::client(context, Arc::new(ports.targets.clone()))?;
    let max_retries = context.settings.select(|config| config.delivery.max_retries);
    let dispatcher = delivery::Options { max_retries, ..Default::default() }
        .build(
            handle,
            delivery::Ports {
                queue: Arc::clone(&ports.queue),
                control: Arc::clone(&ports.control),
                outbound: outbound.clone(),
                permits: ports.permits.clone(),
                ids: Arc::clone(&context.ids),
                node: ports.node,
                tracer: context.tracer.clone(),
                stats: context.stats.clone(),
                metrics: context.registry.clone(),
            },
        )
        .map_err(|error| CodedError::new(code::INTERNAL, "delivery cannot be set up").with_source(error))?;
    let health = start_health_checks(context, &ports, outbound)?;
    let retention = context.settings.select(|config| config.messages.retention);
    let audit_retention = context.settings.select(|config| config.messages.audit_retention);
    let dead_letter_retention = context.settings.select(|config| config.messages.dead_letter_age_limit());
    let slots = handle.clone();
    let mut sweeper =
        sweeper::Options { retention, audit_retention, dead_letter_retention, ..Default::default() };
    // A sweep of the built-in store is a log entry, which all other writes wait for.
    if context.config.postgres.url.is_some() {
        sweeper.max_limit = 32_000;
    }
    let sweeper = sweeper
        .build(sweeper::Ports {
            store: ports.store,
            audit: ports.audit,
            transactions: ports.transactions,
            leadership: ports.leadership,
            has_pending_results: Arc::new(move || slots.has_pending_results()),
            control_state: ports.state,
            clock: context.dyn_clock(),
            metrics: context.registry.clone(),
        })
        .map_err(metrics_error)?;
    let metrics = dispatcher.metrics();
    context.serving.spawn_worker(task("delivery"), dispatcher);
    context.serving.spawn_worker(task("sweeper"), sweeper);
    Ok((health, metrics))
}

/// Starts the health checks and the exchange of their results with other nodes.
fn start_health_checks(
    context: &NodeContext,
    ports: &Ports,
    outbound: Outbound,
) -> Result<HealthPorts, CodedError> {
    let (heartbeat_monitor, heartbeats) = heartbeats::Ports {
        node: ports.node,
        control_state: ports.state.clone(),
        control: Arc::clone(&ports.control),
        neighbours: Arc::clone(&ports.health_peers),
        clock: context.dyn_clock(),
        ids: Arc::clone(&context.ids),
        metrics: context.registry.clone(),
    }
    .build()
    .map_err(metrics_error)?;
    let direct = delivery::DirectSender {
        outbound: outbound.clone(),
        clock: context.dyn_clock(),
        ids: Arc::clone(&context.ids),
        node: ports.node,
    };
    let concurrency = context.settings.select(|config| config.delivery.health_checks);
    let (checker, reports) = health_checker::Options { concurrency }
        .build(health_checker::Ports {
            control_state: ports.state.clone(),
            control: Arc::clone(&ports.control),
            cluster: Arc::clone(&ports.cluster),
            neighbours: Arc::clone(&ports.health_peers),
            heartbeats: heartbeats.clone(),
            outbound: outbound.clone(),
            clock: context.dyn_clock(),
            ids: Arc::clone(&context.ids),
            metrics: context.registry.clone(),
        })
        .map_err(metrics_error)?;
    let responder = health_checker::LocalHealthResponder::new(
        ports.state.clone(),
        outbound,
        heartbeats.clone(),
        reports.clone(),
    );
    context.serving.spawn_worker(task("health_checks"), checker);
    context.serving.spawn_worker(task("heartbeats"), heartbeat_monitor);
    Ok(HealthPorts {
        reports: Arc::new(reports),
        heartbeats: Arc::new(heartbeats),
        responder: Arc::new(responder),
        direct: Arc::new(direct),
    })
}
