//! What every part of a node uses.

use std::sync::{Arc, OnceLock};
use std::time::Instant;

use hub_api::auth::Verifier;
use hub_core::control::State;
use hub_core::error::code;
use hub_core::port::{Clock, IdSource, Tracer};
use hub_core::stats::Recorder;
use hub_node_workers::clock::HubClock;
use hub_node_workers::ids::Ids;
use hub_node_workers::lifecycle::{Stage, Tasks};
use hub_storage::ScheduledLimit;
use prometheus::Registry;
use tokio::sync::watch;
use tracing::warn;

use crate::config::Config;
use crate::error::CodedError;
use crate::serving::ServingGate;
use crate::settings::Settings;
use crate::telemetry;
use crate::tls::NodeTls;

/// Settings, clocks, random numbers, metrics and tasks. Cheap to clone.
#[derive(Clone)]
pub(crate) struct NodeContext {
    /// The settings at the start, for those that need a restart.
    pub config: Arc<Config>,
    /// The current settings, for those that can change while a node runs.
    pub settings: Settings,
    /// Where metrics are registered.
    pub registry: Registry,
    pub clock: Arc<HubClock>,
    /// Ids and random numbers.
    pub ids: Arc<dyn IdSource>,
    /// Counts the traffic.
    pub stats: Recorder,
    pub tasks: Tasks,
    /// Starts the tasks that serve: all that call a service, or write messages or the control state for it.
    pub serving: ServingGate,
    /// The id of the database that stores the messages; set once the database was reached.
    pub database_id: Arc<OnceLock<u128>>,
    /// Verifies tokens; set during the start, unless calls need none.
    pub verifier: Option<Arc<Verifier>>,
    /// Encrypts the ports.
    pub tls: NodeTls,
    /// Records spans, if there is a trace collector; set once the node knows its id.
    pub tracer: Option<Arc<dyn Tracer>>,
}

impl NodeContext {
    /// Uses the clocks of this machine, or those of a test.
    ///
    /// # Errors
    /// The metrics cannot be registered, or a certificate cannot be used.
    pub(crate) fn new(settings: Settings, clock: HubClock) -> Result<Self, CodedError> {
        let registry = Registry::new();
        telemetry::register(&registry).map_err(metrics_error)?;
        registry.register(Box::new(settings.pending_restart())).map_err(metrics_error)?;
        let clock = Arc::new(clock);
        let tasks = Tasks::new(Arc::clone(&clock) as Arc<dyn Clock>, &registry).map_err(metrics_error)?;
        let config = settings.current();
        let tls = NodeTls::open(&config)?;
        tls.watch(&tasks);
        telemetry::register_files(&registry, &settings, Arc::clone(&tls.raft), Arc::clone(&tls.rest))
            .map_err(metrics_error)?;
        let ids = Arc::new(Ids::new());
        let database_id = Arc::default();
        let tracer = None;
        let stats = Recorder::new(Arc::clone(&clock) as Arc<dyn Clock>);
        Ok(Self {
            config,
            settings,
            registry,
            clock,
            ids,
            stats,
            serving: ServingGate::new(tasks.clone()),
            tasks,
            database_id,
            verifier: None,
            tls,
            tracer,
        })
    }

    /// The clocks as a port.
    #[must_use]
    pub(crate) fn dyn_clock(&self) -> Arc<dyn Clock> {
        Arc::clone(&self.clock) as Arc<dyn Clock>
    }

    /// The limit on scheduled messages, which follows the settings and the control state.
    pub(crate) fn scheduled_limit(&self, state: watch::Receiver<State>) -> ScheduledLimit {
        let settings = self.settings.clone();
        ScheduledLimit::new(move || settings.current().messages.scheduled(&state.borrow()))
    }

    /// 128 random bits.
    #[must_use]
    pub(crate) fn random(&self) -> u128 {
        let mut bytes = [0; 16];
        self.ids.fill_secret(&mut bytes);
        u128::from_be_bytes(bytes)
    }

    /// Runs a part of the start. If a task fails meanwhile whose failure stops the node, the start ends at
    /// once: it may be waiting for something that no longer comes.
    ///
    /// # Errors
    /// The part fails, or the task did.
    pub(crate) async fn unless_failed<T>(
        &self,
        part: impl Future<Output = Result<T, CodedError>>,
    ) -> Result<T, CodedError> {
        tokio::select! {
            biased;
            failure = self.tasks.failed() => Err(failure.into()),
            done = part => done,
        }
    }

    /// Ends a stage and logs which of its tasks did not end in time.
    pub(crate) async fn stop_stage(&self, stage: Stage, deadline: Instant) {
        if let Err(running) = self.tasks.stop(stage, deadline).await {
            warn!(?stage, ?running, "tasks did not end in time");
        }
    }
}

/// Converts the error. Registering a metric twice is a bug in the hub.
pub(crate) fn metrics_error(error: prometheus::Error) -> CodedError {
    CodedError::new(code::INTERNAL, "metrics cannot be registered").with_source(error)
}

#[cfg(test)]
mod tests {
    use hub_node_workers::lifecycle::{OnCancel, OnError, TaskKind};

    use super::*;
    use crate::config::{Inputs, load};

    #[tokio::test]
    async fn a_start_that_would_wait_for_ever_ends_with_the_failure_of_a_task() {
        let empty = tempfile::NamedTempFile::new().unwrap();
        let inputs = Inputs { file: Some(empty.path().into()), ..Inputs::default() };
        let settings = Settings::new(load(&inputs).unwrap().config).unwrap();
        let context = NodeContext::new(settings, HubClock::default()).unwrap();
        let kind = TaskKind {
            name: "membership",
            stage: Stage::Base,
            on_error: OnError::StopNode,
            on_cancel: OnCancel::Drop,
        };
        context
            .tasks
            .spawn_once(kind, |_| async { Err(CodedError::new(code::REMOVED, "it is gone").into()) });
        let ended = context.unless_failed(std::future::pending::<Result<(), _>>()).await.unwrap_err();
        assert_eq!((ended.code, &*ended.detail), (code::REMOVED, "membership failed: it is gone"));
    }
}
