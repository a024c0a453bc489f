//! The fan-out: consumes the publications of topics, and stores a copy for each subscriber. It runs on the
//! nodes that deliver.
//!
//! `batch` handles the publications of one topic; this module decides when. `handover` ends the holds of a
//! backfill. After a crash, the leases on the publications expire, and the steps are repeated. The ids of
//! copies are derived, so none is stored twice.

mod batch;
mod handover;
mod metrics;
#[cfg(test)]
mod tests;

use std::collections::{HashSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use hub_core::control::{Command, Reply};
use hub_core::id::{NodeId, ServiceName};
use hub_core::port::{BackfillStore, Clock, ConsumerQueue, MessageStore, Replicator};
use hub_core::reloadable::Reloadable;
use hub_core::stats::Recorder;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::sync::mpsc::unbounded_channel;
use tokio_util::sync::CancellationToken;

use self::batch::BatchRunner;
use self::metrics::Metrics;
use super::failure_log::log_failure;
use super::{StateReceiver, dead_letter_log};
use crate::lifecycle::{ShutdownTokens, Worker};

/// How often the store is asked for publications that it has not reported: delayed ones, and those of other
/// nodes.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Most topics that are fanned out at a time. This bounds the memory, while one large publication holds up no
/// other topic.
const MAX_CONCURRENT_TOPICS: usize = 8;

/// The ports and settings of the fan-out.
pub struct Ports {
    /// This node, for the records of attempts.
    pub node: NodeId,
    /// Leases the publications.
    pub queue: Arc<dyn ConsumerQueue>,
    /// Stores the copies.
    pub store: Arc<dyn MessageStore>,
    /// Releases the last copies that a backfill has held.
    pub backfills: Arc<dyn BackfillStore>,
    /// The control group, for its read barrier.
    pub control: Arc<dyn Replicator<Command, Reply>>,
    pub control_state: StateReceiver,
    /// Whether this node delivers.
    pub is_delivering: Arc<dyn Fn() -> bool + Send + Sync>,
    /// The age at which a copy becomes a dead letter, unless its subscriber says otherwise.
    pub max_age: Reloadable<Duration>,
    pub clock: Arc<dyn Clock>,
    /// Counts the traffic.
    pub stats: Recorder,
}

impl Ports {
    /// Creates the worker.
    ///
    /// # Errors
    /// Its metrics are already registered.
    pub fn build(self, registry: &prometheus::Registry) -> Result<FanOut, prometheus::Error> {
        let due = Arc::new(DueTopics {
            control_state: self.control_state.clone(),
            is_delivering: Arc::clone(&self.is_delivering),
            topics: Mutex::default(),
            added: Notify::new(),
        });
        Ok(FanOut { ports: self, due, metrics: Metrics::register(registry)? })
    }
}

/// The topics that may have due publications, in the order in which they get their turn.
pub struct DueTopics {
    control_state: StateReceiver,
    is_delivering: Arc<dyn Fn() -> bool + Send + Sync>,
    topics: Mutex<VecDeque<ServiceName>>,
    added: Notify,
}

impl DueTopics {
    /// Notes that a target may have a due message. Ignores those that are no topics.
    pub fn on_due(&self, target: &ServiceName) {
        if !(self.is_delivering)() || self.control_state.borrow().topic(target).is_none() {
            return;
        }
        let mut topics = self.topics.lock();
        if !topics.contains(target) {
            topics.push_back(target.clone());
            self.added.notify_one();
        }
    }

    fn next(&self, except: &HashSet<ServiceName>) -> Option<ServiceName> {
        let mut topics = self.topics.lock();
        let at = topics.iter().position(|topic| !except.contains(topic))?;
        topics.remove(at)
    }
}

/// Fans out publications until told to stop.
pub struct FanOut {
    ports: Ports,
    due: Arc<DueTopics>,
    metrics: Metrics,
}

impl FanOut {
    /// The due topics, for the store's listener.
    #[must_use]
    pub fn due_topics(&self) -> Arc<DueTopics> {
        Arc::clone(&self.due)
    }

    /// Runs one batch of each topic at a time. After `drain`, it finishes those that have begun.
    async fn run_batches(&self, runner: BatchRunner<'_>, drain: &CancellationToken) {
        let runner = &runner;
        let mut running = HashSet::new();
        let mut batches = FuturesUnordered::new();
        while !(drain.is_cancelled() && batches.is_empty()) {
            while !drain.is_cancelled()
                && running.len() < MAX_CONCURRENT_TOPICS
                && let Some(topic) = self.due.next(&running)
            {
                running.insert(topic.clone());
                batches.push(async move { (runner.run(&topic).await, topic) });
            }
            tokio::select! {
                Some((may_have_more, topic)) = batches.next() => {
                    running.remove(&topic);
                    if may_have_more {
                        self.due.on_due(&topic);
                    }
                }
                () = self.due.added.notified() => {}
                () = drain.cancelled(), if !drain.is_cancelled() => {}
            }
        }
    }

    async fn poll(&self) {
        let Ports { queue, control_state, is_delivering, .. } = &self.ports;
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            if is_delivering() && control_state.borrow().services.values().any(|service| service.is_topic()) {
                match queue.due_targets().await {
                    Ok(targets) => targets.iter().for_each(|target| self.due.on_due(target)),
                    Err(error) => {
                        log_failure!(%error, "the store could not say which topics have publications")
                    }
                }
            }
        }
    }
}

#[async_trait]
impl Worker for FanOut {
    async fn run(self, tokens: ShutdownTokens) {
        let (dead, dead_letters) = unbounded_channel();
        let runner = BatchRunner { ports: &self.ports, metrics: &self.metrics, dead };
        let work = async {
            tokio::join!(
                self.run_batches(runner, &tokens.soft),
                dead_letter_log::log(dead_letters, tokens.soft.clone())
            )
        };
        tokio::select! {
            _ = work => {}
            () = self.poll() => {}
            () = tokens.hard.cancelled() => {}
        }
    }
}
