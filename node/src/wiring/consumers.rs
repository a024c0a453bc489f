//! Starts the workers that act on messages without calling a service: those for consumers, for callers that
//! wait, and for topics, sagas and schedules.

use std::sync::Arc;

use hub_core::id::{MessageId, NodeId, ServiceName};
use hub_core::port::{Consumers, MessageWatcher, StoreListener};
use hub_node_workers::consumers::{self, WaitingConsumers};
use hub_node_workers::fan_out::{self, DueTopics};
use hub_node_workers::lifecycle::{OnCancel, OnError, Stage, TaskKind};
use hub_node_workers::sagas::SagaDriver;
use hub_node_workers::schedules::{RunLimiter, ScheduleDriver};
use hub_node_workers::watcher::Watcher;
use hub_node_workers::{delivery, driver};

use super::cache::{Cache, rates};
use crate::context::{NodeContext, metrics_error};
use crate::error::CodedError;
use crate::groups::Groups;

/// A task that serves requests, and so outlives the REST interface.
const fn task(name: &'static str) -> TaskKind {
    TaskKind { name, stage: Stage::Base, on_error: OnError::StopNode, on_cancel: OnCancel::Drop }
}

const FAN_OUT_TASK: TaskKind =
    TaskKind { stage: Stage::Work, on_cancel: OnCancel::Finish, ..task("fan_out") };

/// What the API needs of these workers.
pub(crate) struct ConsumerPorts {
    /// Serves consumers.
    pub consumers: Arc<dyn Consumers>,
    /// Tells when a message has ended.
    pub watcher: Arc<dyn MessageWatcher>,
}

/// Passes the store's hints on. The store keeps it, so nothing here may refer to the store.
struct Listener {
    consumers: Arc<WaitingConsumers>,
    topics: Arc<DueTopics>,
    watcher: Arc<Watcher>,
}

impl StoreListener for Listener {
    fn on_due(&self, target: &ServiceName) {
        self.consumers.on_due(target);
        self.topics.on_due(target);
    }

    fn on_ended(&self, messages: &[MessageId]) {
        self.watcher.on_ended(messages);
    }
}

/// Starts the workers. Consumers' attempts count in `metrics`.
///
/// # Errors
/// The metrics cannot be registered.
pub(super) fn start(
    context: &NodeContext,
    node: NodeId,
    groups: &Groups,
    cache: &Cache,
    metrics: Arc<delivery::Metrics>,
) -> Result<ConsumerPorts, CodedError> {
    let queue = &groups.messages.consumers;
    let (watcher, poller) = Watcher::new(Arc::clone(queue), context.dyn_clock());
    let (consumers, consumer_worker) = consumers::Ports {
        queue: Arc::clone(queue),
        control_state: groups.state.clone(),
        control: groups.proposals(),
        max_retries: context.settings.select(|config| config.delivery.max_retries),
        clock: context.dyn_clock(),
        stats: context.stats.clone(),
        ids: Arc::clone(&context.ids),
        metrics,
    }
    .build(&context.registry)
    .map_err(metrics_error)?;
    let delivery = groups.delivery.clone();
    let fan_out = fan_out::Ports {
        node,
        queue: Arc::clone(queue),
        store: Arc::clone(&groups.messages.store),
        backfills: Arc::clone(&groups.messages.backfills),
        control: groups.proposals(),
        control_state: groups.state.clone(),
        is_delivering: Arc::new(move || delivery.is_delivering()),
        max_age: context.settings.select(|config| config.messages.max_age),
        clock: context.dyn_clock(),
        stats: context.stats.clone(),
    }
    .build(&context.registry)
    .map_err(metrics_error)?;

    let listener = Listener {
        consumers: consumers.waiting(),
        topics: fan_out.due_topics(),
        watcher: Arc::clone(&watcher),
    };
    queue.listen(Arc::new(listener));
    context.serving.spawn_worker(task("watcher"), poller);
    context.serving.spawn_worker(task("consumers"), consumer_worker);
    context.serving.spawn_worker(FAN_OUT_TASK, fan_out);
    start_drivers(context, groups, cache, Arc::clone(&watcher)).map_err(metrics_error)?;
    Ok(ConsumerPorts { consumers, watcher })
}

/// Starts the drivers of sagas and schedules. They only work while this node leads.
fn start_drivers(
    context: &NodeContext,
    groups: &Groups,
    cache: &Cache,
    watcher: Arc<Watcher>,
) -> Result<(), prometheus::Error> {
    let ports = driver::Ports {
        control_state: groups.state.clone(),
        control: groups.proposals(),
        copy: Arc::clone(&groups.messages.control_copy),
        store: Arc::clone(&groups.messages.store),
        queue: Arc::clone(&groups.messages.consumers),
        max_age: context.settings.select(|config| config.messages.max_age),
        clock: context.dyn_clock(),
        stats: context.stats.clone(),
    };
    let archive = Arc::clone(&groups.messages.transactions);
    let retention = context.settings.select(|config| config.messages.retention);
    let markers = groups.messages.markers.clone();
    let sagas = SagaDriver::new(ports.clone(), archive, watcher, retention, markers, &context.registry)?;
    let limiter =
        RunLimiter::new(Arc::clone(&cache.port), context.settings.select(|config| rates(&config.limits)));
    let schedules = ScheduleDriver::new(ports, limiter, &context.registry)?;
    context.serving.spawn_worker(TaskKind { stage: Stage::Work, ..task("sagas") }, sagas);
    context.serving.spawn_worker(TaskKind { stage: Stage::Work, ..task("schedules") }, schedules);
    Ok(())
}
