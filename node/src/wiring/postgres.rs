//! PostgreSQL as the message store. No Raft group is involved.

use std::sync::Arc;
use std::time::Instant;

use async_trait::async_trait;
use hub_core::control::{Marker, State};
use hub_core::port::{Check, CheckStatus, ControlReader, ReadError, Replicator as _};
use hub_node_workers::control_copy::{self, ControlCopy, CopyWriter};
use hub_node_workers::control_port::log_disk_check;
use hub_node_workers::delivery::Handle;
use hub_node_workers::drainable_queue::DrainableQueue;
use hub_node_workers::driver;
use hub_node_workers::lifecycle::{OnCancel, OnError, Stage, TaskKind};
use hub_node_workers::markers::{MarkerWriter, Markers};
use hub_raft::{ControlGroup, Transport};
use hub_storage::ServerUrl;
use hub_storage::postgres::{self, BrokerPublisher, PgTransactionProjection, Ports};
use hub_storage::rabbitmq::Broker;
use tokio::sync::watch;
use uuid::Uuid;

use super::rabbitmq;
use crate::auth::copy_keys;
use crate::context::{NodeContext, metrics_error};
use crate::database::{Database, coded_error};
use crate::error::CodedError;
use crate::groups::{MessagePlane, Projections};

const fn task(name: &'static str, on_cancel: OnCancel) -> TaskKind {
    TaskKind { name, stage: Stage::Base, on_error: OnError::StopNode, on_cancel }
}

/// Creates the store and starts its tasks.
///
/// # Errors
/// The broker permanently refuses this hub, with a code.
pub(crate) async fn open(
    context: &NodeContext,
    database: Database,
    transport: &Transport,
    control: &ControlGroup,
    state: watch::Receiver<State>,
    slots: &Handle,
) -> Result<MessagePlane, CodedError> {
    let url = database.url().clone();
    let node = transport.node();
    let generation = transport.generation();
    let headroom = transport.headroom().own();
    let database_check = database.readiness();
    let projections = Projections {
        breakers: Arc::new(
            postgres::PgBreakerProjection::new(url.clone(), generation, context.dyn_clock())
                .map_err(coded_error)?,
        ),
        transactions: Arc::new(
            PgTransactionProjection::new(url.clone(), generation, context.dyn_clock())
                .map_err(coded_error)?,
        ),
    };
    let broker = rabbitmq::open(context, node, &state).await?;
    let publisher = broker.as_ref().map(Broker::publisher_handle);
    let ports = Ports {
        node,
        clock: context.dyn_clock(),
        ids: Arc::clone(&context.ids),
        slots: Arc::new(slots.clone()),
        publisher: publisher.clone().map(|publisher| Arc::new(publisher) as Arc<dyn BrokerPublisher>),
        control: Some(Arc::new(LinearizableState { control: control.clone(), state: state.clone() })),
        metrics: postgres::Metrics::register(&context.registry).map_err(metrics_error)?,
    };
    let mut options = options(context, url);
    options.scheduled_limit = context.scheduled_limit(state.clone());
    let (service, store) = options.build(ports).map_err(coded_error)?;
    let clock = Arc::clone(&context.clock);
    context.serving.spawn_once(task("message_store", OnCancel::Finish), |tokens| async move {
        // This starts the deliveries. With a wrong date in their signatures, targets would reject them.
        tokens.soft.run_until_cancelled(clock.settled()).await;
        Box::pin(service.run(tokens.soft)).await;
        Ok(())
    });
    let store = Arc::new(store);
    let copy = start_control_copy(context, control, state.clone(), &store, generation)?;
    let monitor = database.monitor(postgres::Store::clone(&store), copy.clone());
    context.tasks.spawn_once(task("database", OnCancel::Drop), |_| async move { Ok(monitor.await?) });
    let control_copy = Arc::new(copy.clone());
    let markers =
        start_markers(context, control, state.clone(), &store, copy.clone()).map_err(metrics_error)?;
    let queue = match broker {
        Some(broker) => rabbitmq::attach(context, broker, &store),
        None => Arc::clone(&store) as _,
    };
    let queue = Arc::new(DrainableQueue::new(queue, node, state));
    let checked_store = Arc::clone(&store);
    let checks = move || {
        let vacuum = vacuum_check(checked_store.old_snapshot_holder());
        let broker = publisher.as_ref().map(rabbitmq::readiness_check);
        let disk = log_disk_check(*headroom.borrow());
        let flows = flow_index_check(checked_store.has_flow_index());
        [database_check(), copy.check(), vacuum, flows].into_iter().chain(broker).chain([disk]).collect()
    };
    Ok(MessagePlane {
        transactions: Arc::clone(&store) as _,
        backfills: Arc::clone(&store) as _,
        audit: Arc::clone(&store) as _,
        consumers: Arc::clone(&store) as _,
        store,
        queue,
        group: None,
        reader: None,
        store_status: None.into(),
        projections: Some(projections),
        markers,
        control_copy,
        checks: Arc::new(checks),
    })
}

fn vacuum_check(holder: Option<String>) -> Check {
    let (status, detail) = match holder {
        Some(holder) => (
            CheckStatus::Degraded,
            format!(
                "{holder} holds an old snapshot in PostgreSQL, so the tables grow and some messages are up to five \
                 seconds late; let a backup finish, and end anything that was forgotten"
            ),
        ),
        None => (CheckStatus::Ok, "no old snapshot slows this node down".to_owned()),
    };
    Check { name: "vacuum", status, detail }
}

fn flow_index_check(exists: bool) -> Check {
    let (status, detail) = if exists {
        (CheckStatus::Ok, "the index of flows is built")
    } else {
        (
            CheckStatus::Degraded,
            "the index of flows is not built yet, so tenants get no turns, pauses or limits; if that lasts, run \
             `message-hub migrate` as the owner of the tables",
        )
    };
    Check { name: "flow_index", status, detail: detail.to_owned() }
}

fn start_control_copy(
    context: &NodeContext,
    control: &ControlGroup,
    state: watch::Receiver<State>,
    store: &Arc<postgres::Store>,
    generation: u64,
) -> Result<ControlCopy, CodedError> {
    let ports = control_copy::Ports {
        control_state: state,
        control: Arc::new(control.clone()),
        store: Arc::clone(store) as _,
        key: copy_keys(&context.config)?.into_iter().next().map(Arc::new),
        generation,
        accepted: context.config.postgres.accept_database,
        clock: context.dyn_clock(),
    };

    // It outlasts the drivers and the requests that wait for it.
    let (writer, copy) = CopyWriter::new(ports, &context.registry).map_err(metrics_error)?;
    context.serving.spawn_worker(task("control_copy", OnCancel::Drop), writer);
    Ok(copy)
}

fn start_markers(
    context: &NodeContext,
    control: &ControlGroup,
    state: watch::Receiver<State>,
    store: &Arc<postgres::Store>,
    copy: ControlCopy,
) -> Result<Markers, prometheus::Error> {
    let ports = driver::Ports {
        control_state: state,
        control: Arc::new(control.clone()),
        copy: Arc::new(copy),
        store: Arc::clone(store) as _,
        queue: Arc::clone(store) as _,
        max_age: context.settings.select(|config| config.messages.max_age),
        clock: context.dyn_clock(),
        stats: context.stats.clone(),
    };
    let retention = context.settings.select(|config| config.messages.retention);

    let (writer, markers) = MarkerWriter::new(
        ports,
        Arc::clone(store) as _,
        Arc::clone(&context.ids),
        retention,
        &context.registry,
    )?;
    context.serving.spawn_worker(TaskKind { stage: Stage::Work, ..task("markers", OnCancel::Drop) }, writer);
    Ok(markers)
}

/// Reads the control state behind a read barrier.
struct LinearizableState {
    control: ControlGroup,
    state: watch::Receiver<State>,
}

#[async_trait]
impl ControlReader for LinearizableState {
    fn cluster(&self) -> Option<Uuid> {
        self.state.borrow().cluster.map(Uuid::from_u128)
    }

    fn marker(&self) -> Option<Marker> {
        self.state.borrow().database.marker
    }

    async fn read(&self, deadline: Instant) -> Result<State, ReadError> {
        self.control.read_barrier(deadline).await?;
        Ok(self.state.borrow().clone())
    }
}

fn options(context: &NodeContext, url: ServerUrl) -> postgres::Options {
    let mut options = postgres::Options::new(url);
    options.connections = context.config.postgres.connections;
    options.accepted_database = context.config.postgres.accept_database;
    options.backlog = context.settings.select(|config| config.messages.backlog());
    options
}
