//! The worker that delivers: starts the delivery loop and its helpers, and ends them in order.

use std::sync::Arc;

use async_trait::async_trait;
use tokio::sync::mpsc;
use tokio_util::task::TaskTracker;

use super::attempt::{Attempter, Failures};
use super::engine::Engine;
use super::gone::Pauser;
use super::helpers::unless_panicked;
use super::metrics::Metrics;
use super::settler::Settler;
use super::shared::Shared;
use super::{Options, Ports};
use crate::lifecycle::{Tokens, Work};
use crate::worker::dead_letters;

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
}

#[async_trait]
impl Work for Dispatcher {
    /// Runs until `tokens.soft` is cancelled and everything is settled. `tokens.hard` cancels running attempts.
    async fn run(self, tokens: Tokens) {
        let Tokens { soft: drain, hard: abort } = tokens;
        let (settle, ends) = mpsc::unbounded_channel();
        let settler = Settler {
            queue: Arc::clone(&self.ports.queue),
            shared: Arc::clone(&self.shared),
            ids: Arc::clone(&self.ports.ids),
            metrics: Arc::clone(&self.metrics),
            abort: abort.clone(),
            batch: self.options.settle_batch,
            in_flight: self.options.settles_in_flight,
            interval: self.options.settle_interval,
        };
        let pauser = Pauser {
            shared: Arc::clone(&self.shared),
            control: self.ports.control,
            ids: Arc::clone(&self.ports.ids),
            abort: abort.clone(),
        };
        let (gone, news) = Pauser::channel();
        let (dead, given_up) = mpsc::unbounded_channel();
        let attempter = Arc::new(Attempter {
            shared: Arc::clone(&self.shared),
            outbound: self.ports.outbound,
            ids: self.ports.ids,
            node: self.ports.node,
            tracer: self.ports.tracer,
            metrics: Arc::clone(&self.metrics),
            max_retries: self.options.max_retries,
            abort: abort.clone(),
            settle,
            gone,
            dead,
            failures: Failures::default(),
        });
        let tasks = TaskTracker::new();
        let helpers = [
            tasks.spawn(settler.run(ends)),
            tasks.spawn(pauser.run(news)),
            tasks.spawn(dead_letters::log(given_up, drain.clone())),
        ];
        let engine = Engine::new(self.ports.queue, self.ports.permits, attempter, tasks.clone());
        unless_panicked(helpers, engine.run(&drain, &abort)).await;
        // After the last attempt, the settler writes what is left and ends.
        tasks.close();
        tasks.wait().await;
    }
}
