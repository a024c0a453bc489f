//! RabbitMQ between the database that stores the messages and the dispatcher of this node.

use std::sync::Arc;

use hub_core::control::State;
use hub_core::error::chain;
use hub_core::id::{NodeId, ServiceName};
use hub_core::port::{Check, CheckStatus, DeliveryQueue};
use hub_node_workers::lifecycle::{OnCancel, OnError, Stage, TaskKind};
use hub_storage::rabbitmq::admin::Admin;
use hub_storage::rabbitmq::{
    Broker, BrokerStatus, BuildError, Error, Options, Ports, PublisherHandle, RowStore,
};
use tokio::sync::watch;
use tracing::warn;

use crate::broker::{ALARM, coded_error, options};
use crate::context::{NodeContext, metrics_error};
use crate::error::CodedError;

const TASK: TaskKind = TaskKind {
    name: "rabbitmq",
    stage: Stage::Base,
    on_error: OnError::StopNode,
    on_cancel: OnCancel::Finish,
};

/// Connects to the broker, if one is configured. The store is built with the returned publisher.
///
/// # Errors
/// The broker permanently refuses a new node, with a code.
pub(super) async fn open(
    context: &NodeContext,
    node: NodeId,
    state: &watch::Receiver<State>,
) -> Result<Option<Broker>, CodedError> {
    let Some(options) = options(&context.config)? else { return Ok(None) };

    // At the first start, a refusal is a mistake in the settings. Later, it must not keep a working node
    // down.
    let is_first_start = !state.borrow().members.contains_key(&node);
    match check_broker(context, options.clone(), state).await {
        Err(error) if error.is_permanent() && is_first_start => return Err(coded_error(error)),
        Err(error) => {
            warn!(reason = chain(&error), "waiting for the broker; delivering from PostgreSQL meanwhile")
        }
        Ok(()) => {}
    }
    let services = state.clone();
    let modes = state.clone();
    let ports = Ports {
        node,
        clock: context.dyn_clock(),
        ids: Arc::clone(&context.ids),
        metrics: context.registry.clone(),
        services: Arc::new(move || pushed_services(&services.borrow())),
        is_bypassed: Arc::new(move |target| {
            modes.borrow().services.get(target).is_some_and(|service| !service.is_pushed())
        }),
    };
    options.build(ports).map(Some).map_err(|error| match error {
        BuildError::Broker(error) => coded_error(error),
        BuildError::Metrics(error) => metrics_error(error),
    })
}

fn pushed_services(state: &State) -> Vec<ServiceName> {
    state
        .services
        .values()
        .filter(|service| service.is_pushed())
        .map(|service| service.name.clone())
        .collect()
}

/// Checks that the user has the rights, and that the queues of all known services can be declared. Each call
/// has its own deadline, and the first that times out ends the check: however many queues there are, a wrong
/// one is found while the broker answers.
async fn check_broker(
    context: &NodeContext,
    options: Options,
    state: &watch::Receiver<State>,
) -> Result<(), Error> {
    let services = pushed_services(&state.borrow());
    let mut admin = Admin::connect(options).await?;
    admin.check_permissions(context.ids.request_id()).await?;
    for service in &services {
        admin.declare(service).await?;
    }
    admin.close().await;
    Ok(())
}

/// The delivery queue over the broker and a store that was built with its publisher.
pub(super) fn attach<S: RowStore + DeliveryQueue>(
    context: &NodeContext,
    broker: Broker,
    store: &Arc<S>,
) -> Arc<dyn DeliveryQueue> {
    let (service, queue) = broker.attach(Arc::clone(store) as _, Arc::clone(store) as _);
    let drain = context.tasks.tokens(Stage::Work).soft;
    context.serving.spawn_once(TASK, |tokens| async move {
        Box::pin(service.run(drain, tokens.soft)).await;
        Ok(())
    });
    Arc::new(queue)
}

/// The readiness check of the broker. It never fails, because the node works without it.
pub(super) fn readiness_check(publisher: &PublisherHandle) -> Check {
    let (status, detail) = match publisher.status() {
        BrokerStatus::Healthy => (CheckStatus::Ok, "RabbitMQ answers".to_owned()),
        BrokerStatus::Blocked => (CheckStatus::Degraded, ALARM.to_owned()),
        BrokerStatus::Degraded(queues) => (
            CheckStatus::Degraded,
            format!(
                "some queues of RabbitMQ cannot be used, so their messages are delivered from PostgreSQL: {queues}"
            ),
        ),
        BrokerStatus::Disconnected(why) => (
            CheckStatus::Degraded,
            format!("RabbitMQ does not answer, so messages are delivered from PostgreSQL ({why})"),
        ),
    };
    Check { name: "broker", status, detail }
}
