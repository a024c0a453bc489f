//! RabbitMQ between the database that stores the messages and the dispatcher of this node.

use std::sync::Arc;

use hub_core::control::State;
use hub_core::error::chain;
use hub_core::id::NodeId;
use hub_core::port::{Check, CheckStatus, DeliveryQueue};
use hub_node_workers::lifecycle::{OnCancel, OnError, Stage, TaskKind};
use hub_storage::rabbitmq::admin::Admin;
use hub_storage::rabbitmq::{Broker, BuildError, Error, Options, Outlet, Ports, Rows, Standing};
use tokio::sync::watch;
use tracing::warn;

use super::base::{Base, metrics};
use crate::broker::{options, refused};
use crate::coded::CodedError;

const KIND: TaskKind = TaskKind {
    name: "rabbitmq",
    stage: Stage::Base,
    on_error: OnError::StopNode,
    on_cancel: OnCancel::Finish,
};

/// Connects to the broker, if one is configured. The store is built with the returned outlet.
///
/// # Errors
/// The broker permanently refuses this hub, with a code.
pub(super) async fn open(
    base: &Base,
    node: NodeId,
    state: &watch::Receiver<State>,
) -> Result<Option<Broker>, CodedError> {
    let Some(options) = options(&base.config)? else { return Ok(None) };
    match look(base, options.clone(), state).await {
        Err(error) if error.is_lasting() => return Err(refused(error)),
        Err(error) => {
            warn!(reason = chain(&error), "waiting for the broker; messages are accepted meanwhile")
        }
        Ok(()) => {}
    }
    let services = state.clone();
    let ports = Ports {
        node,
        clock: base.time(),
        ids: Arc::clone(&base.ids),
        metrics: base.registry.clone(),
        services: Arc::new(move || services.borrow().services.keys().cloned().collect()),
    };
    options.build(ports).map(Some).map_err(|error| match error {
        BuildError::Broker(error) => refused(error),
        BuildError::Metrics(error) => metrics(error),
    })
}

/// Checks that the user has the rights, and that the queues of all known services can be declared. Each call has its own
/// deadline, and the first that times out ends the check: however many queues there are, a wrong one is found while the
/// broker answers.
async fn look(base: &Base, options: Options, state: &watch::Receiver<State>) -> Result<(), Error> {
    let services: Vec<_> = state.borrow().services.keys().cloned().collect();
    let mut admin = Admin::connect(options).await?;
    admin.try_rights(base.ids.request_id()).await?;
    for service in &services {
        admin.set_up(service).await?;
    }
    admin.close().await;
    Ok(())
}

/// The delivery queue over the broker and a store that was built with its outlet.
pub(super) fn attach<S: Rows + DeliveryQueue>(
    base: &Base,
    broker: Broker,
    store: &Arc<S>,
) -> Arc<dyn DeliveryQueue> {
    let (service, queue) = broker.attach(Arc::clone(store) as _, Arc::clone(store) as _);
    let drain = base.tasks.tokens(Stage::Work).soft;
    base.tasks.once(KIND, |tokens| async move {
        Box::pin(service.run(drain, tokens.soft)).await;
        Ok(())
    });
    Arc::new(queue)
}

/// The readiness check of the broker. While it is unavailable, messages are accepted, and delivered once it is back.
pub(super) fn check(outlet: &Outlet) -> Check {
    let (status, detail) = match outlet.standing() {
        Standing::Works => (CheckStatus::Ok, "RabbitMQ answers".to_owned()),
        Standing::Lacks(queues) => (
            CheckStatus::Degraded,
            format!(
                "messages to some services are accepted, and delivered when their queue can be used: {queues}"
            ),
        ),
        Standing::Silent(why) => (
            CheckStatus::Degraded,
            format!("RabbitMQ does not answer: messages are accepted, and delivered when it does ({why})"),
        ),
    };
    Check { name: "broker", status, detail }
}
