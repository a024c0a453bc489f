//! The worker that delivers: starts the delivery loop and its helpers, and ends them in order.

use std::future::pending;
use std::panic::resume_unwind;
use std::sync::Arc;

use async_trait::async_trait;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio_util::task::TaskTracker;

use super::attempt::AttemptRunner;
use super::engine::Engine;
use super::failed_instances::FailedInstances;
use super::gone::Pauser;
use super::metrics::Metrics;
use super::settler::Settler;
use super::shared::Shared;
use super::{Options, Ports};
use crate::dead_letter_log;
use crate::lifecycle::{ShutdownTokens, Worker};

/// Delivers messages until told to stop.
pub struct Dispatcher {
    options: Options,
    shared: Arc<Shared>,
    ports: Ports,
    metrics: Arc<Metrics>,
}

impl Dispatcher {
    pub(super) fn new(options: Options, shared: Arc<Shared>, ports: Ports, metrics: Metrics) -> Self {
        Self { options, shared, ports, metrics: Arc::new(metrics) }
    }

    #[must_use]
    pub fn metrics(&self) -> Arc<Metrics> {
        Arc::clone(&self.metrics)
    }
}

#[async_trait]
impl Worker for Dispatcher {
    /// Runs until `tokens.soft` is cancelled and everything is settled. `tokens.hard` cancels running
    /// attempts.
    async fn run(self, tokens: ShutdownTokens) {
        let ShutdownTokens { soft: drain, hard: abort } = tokens;
        let (settle, settle_rx) = mpsc::unbounded_channel();
        let settler = Settler {
            queue: Arc::clone(&self.ports.queue),
            shared: Arc::clone(&self.shared),
            ids: Arc::clone(&self.ports.ids),
            metrics: Arc::clone(&self.metrics),
            abort: abort.clone(),
            max_batch_size: self.options.settle_batch,
            max_in_flight: self.options.settles_in_flight,
            interval: self.options.settle_interval,
        };
        let pauser = Pauser {
            shared: Arc::clone(&self.shared),
            control: self.ports.control,
            ids: Arc::clone(&self.ports.ids),
            abort: abort.clone(),
        };
        let (gone, gone_rx) = Pauser::channel();
        let (dead, dead_rx) = mpsc::unbounded_channel();
        let runner = Arc::new(AttemptRunner {
            shared: Arc::clone(&self.shared),
            outbound: self.ports.outbound,
            ids: self.ports.ids,
            node: self.ports.node,
            tracer: self.ports.tracer,
            stats: self.ports.stats,
            metrics: Arc::clone(&self.metrics),
            max_retries: self.options.max_retries,
            abort: abort.clone(),
            settle,
            gone,
            dead,
            failed_instances: FailedInstances::default(),
        });
        let tasks = TaskTracker::new();
        let helpers = [
            tasks.spawn(settler.run(settle_rx)),
            tasks.spawn(pauser.run(gone_rx)),
            tasks.spawn(dead_letter_log::log(dead_rx, drain.clone())),
        ];
        let engine = Engine::new(self.ports.queue, self.ports.permits, runner, tasks.clone());
        unless_panicked(helpers, engine.run(&drain, &abort)).await;
        // After the last attempt, the settler writes what is left and ends.
        tasks.close();
        tasks.wait().await;
    }
}

/// Does `work`, or panics as soon as a helper does: if nobody wrote the results of attempts, the same
/// messages would be delivered again and again.
async fn unless_panicked<const N: usize>(helpers: [JoinHandle<()>; N], work: impl Future<Output = ()>) {
    let mut helpers: FuturesUnordered<_> = helpers.into_iter().collect();
    let panicked = async {
        while let Some(ended) = helpers.next().await {
            if let Some(panic) = ended.err().and_then(|error| error.try_into_panic().ok()) {
                resume_unwind(panic);
            }
        }
        pending::<()>().await;
    };
    tokio::select! {
        () = work => {}
        () = panicked => {}
    }
}
