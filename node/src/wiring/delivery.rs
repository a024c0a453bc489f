//! Starts the workers that call services or look after their messages. Those that make calls share one outgoing client.

use std::sync::Arc;

use hub_core::control::{Command, Reply, State};
use hub_core::error::code;
use hub_core::id::NodeId;
use hub_core::port::{
    AuditLog, ClusterControl, DeliveryQueue, DirectDelivery, HealthAnswers, HealthNeighbours, HealthReports,
    Heartbeats, MessageStore, Replicator, SharedCache, TransactionStore,
};
use hub_node_workers::control_port::Seen;
use hub_node_workers::lifecycle::{OnCancel, OnError, Stage, TaskKind};
use hub_node_workers::targets::Targets;
use hub_node_workers::worker::{breaker, delivery, health_checker, leases, sweeper};
use hub_outbound::{self as outbound, Guard, Outbound, SystemResolver};
use tokio::sync::watch;

use super::base::{Base, metrics};
use crate::coded::CodedError;

const fn kind(name: &'static str) -> TaskKind {
    TaskKind { name, stage: Stage::Work, on_error: OnError::StopNode, on_cancel: OnCancel::Finish }
}

/// The ports of the workers.
pub struct Ports {
    /// This node.
    pub node: NodeId,
    /// The control state.
    pub state: watch::Receiver<State>,
    /// Proposes commands, such as changes of an instance's health.
    pub control: Arc<dyn Replicator<Command, Reply>>,
    /// Which nodes are live.
    pub cluster: Arc<dyn ClusterControl>,
    /// The other nodes, for their knowledge of instances.
    pub neighbours: Arc<dyn HealthNeighbours>,
    /// The messages.
    pub store: Arc<dyn MessageStore>,
    /// The log of operator actions.
    pub audit: Arc<dyn AuditLog>,
    /// Transactions that have ended.
    pub transactions: Arc<dyn TransactionStore>,
    /// Which node leads the messages, if a group stores them.
    pub leadership: Option<watch::Receiver<Seen>>,
    /// Grants this node the messages to deliver.
    pub queue: Arc<dyn DeliveryQueue>,
    /// Which addresses may be called.
    pub targets: Targets,
    /// The cache through which nodes share the rates of targets.
    pub permits: Arc<dyn SharedCache>,
}

/// Creates the delivery slots. Their number follows the settings.
#[must_use]
pub fn handle(base: &Base, state: watch::Receiver<State>, breakers: breaker::Handle) -> delivery::Handle {
    let handle = delivery::Options::default().handle(state, base.time(), breakers);
    let slots = handle.clone();
    base.settings.follow(|now| now.delivery.slots, move |count| slots.resize(*count));
    handle
}

/// The workers' knowledge of instances.
pub struct Health {
    /// The results of health checks.
    pub reports: Arc<dyn HealthReports>,
    /// Accepts heartbeats.
    pub heartbeats: Arc<dyn Heartbeats>,
    /// Answers other nodes' questions about health.
    pub answers: Arc<dyn HealthAnswers>,
    /// Delivers test messages.
    pub direct: Arc<dyn DirectDelivery>,
}

/// Starts the workers. Returns what they know about the instances of services.
///
/// # Errors
/// The outgoing client cannot be set up.
pub fn start(base: &Base, handle: &delivery::Handle, ports: Ports) -> Result<Health, CodedError> {
    let outbound = outbound(base, Arc::new(ports.targets.clone()))?;
    let max_retries = base.settings.part(|now| now.delivery.max_retries);
    let dispatcher = delivery::Options { max_retries, ..Default::default() }
        .build(
            handle,
            delivery::Ports {
                queue: Arc::clone(&ports.queue),
                control: Arc::clone(&ports.control),
                outbound: outbound.clone(),
                permits: ports.permits.clone(),
                ids: Arc::clone(&base.ids),
                node: ports.node,
                tracer: base.tracer.clone(),
                metrics: base.registry.clone(),
            },
        )
        .map_err(|error| CodedError::new(code::INTERNAL, "delivery cannot be set up").because(error))?;
    let health = health(base, &ports, outbound)?;
    let retention = base.settings.part(|now| now.messages.retention);
    let audit_retention = base.settings.part(|now| now.messages.audit_retention);
    let dead_letters = base.settings.part(|now| now.messages.dead_letters());
    let slots = handle.clone();
    let sweeper = sweeper::Options { retention, audit_retention, dead_letters, ..Default::default() }
        .build(sweeper::Ports {
            store: ports.store,
            audit: ports.audit,
            transactions: ports.transactions,
            leadership: ports.leadership,
            owes_results: Arc::new(move || slots.owes_results()),
            registry: ports.state,
            clock: base.time(),
            metrics: base.registry.clone(),
        })
        .map_err(metrics)?;
    base.tasks.work(kind("delivery"), dispatcher);
    base.tasks.work(kind("sweeper"), sweeper);
    Ok(health)
}

/// Starts the health checks and the exchange of their results with other nodes.
fn health(base: &Base, ports: &Ports, outbound: Outbound) -> Result<Health, CodedError> {
    let (keeper, heartbeats) = leases::Ports {
        node: ports.node,
        registry: ports.state.clone(),
        control: Arc::clone(&ports.control),
        neighbours: Arc::clone(&ports.neighbours),
        clock: base.time(),
        ids: Arc::clone(&base.ids),
        metrics: base.registry.clone(),
    }
    .build()
    .map_err(metrics)?;
    let direct = delivery::Direct {
        outbound: outbound.clone(),
        clock: base.time(),
        ids: Arc::clone(&base.ids),
        node: ports.node,
    };
    let concurrency = base.settings.part(|now| now.delivery.health_checks);
    let (checker, reports) = health_checker::Options { concurrency }
        .build(health_checker::Ports {
            registry: ports.state.clone(),
            control: Arc::clone(&ports.control),
            cluster: Arc::clone(&ports.cluster),
            neighbours: Arc::clone(&ports.neighbours),
            leases: heartbeats.clone(),
            outbound: outbound.clone(),
            clock: base.time(),
            ids: Arc::clone(&base.ids),
            metrics: base.registry.clone(),
        })
        .map_err(metrics)?;
    let answers =
        health_checker::Answers::new(ports.state.clone(), outbound, heartbeats.clone(), reports.clone());
    base.tasks.work(kind("health_checks"), checker);
    base.tasks.work(kind("heartbeats"), keeper);
    Ok(Health {
        reports: Arc::new(reports),
        heartbeats: Arc::new(heartbeats),
        answers: Arc::new(answers),
        direct: Arc::new(direct),
    })
}

/// Creates the outgoing client, which calls only addresses that `guard` permits. When the permitted addresses or the connect
/// timeout change, it stops using the existing connections.
///
/// # Errors
/// The certificate authorities cannot be used.
pub fn outbound(base: &Base, guard: Arc<dyn Guard>) -> Result<Outbound, CodedError> {
    let ca_file = base.config.delivery.ca_file.clone();
    let outbound =
        outbound::Options { ca_file, ..Default::default() }.build(guard, Arc::new(SystemResolver)).map_err(
            |error| CodedError::new(code::CONFIG, "the outgoing client cannot be set up").because(error),
        )?;
    let client = outbound.clone();
    base.settings.follow(
        |now| (now.delivery.connect_timeout, now.targets.allowed.clone()),
        move |(timeout, _)| client.renew(u32::try_from(timeout.as_millis()).unwrap_or(u32::MAX)),
    );
    Ok(outbound)
}
