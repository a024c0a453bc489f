//! Drives sagas on the leader of `control`, and moves those that have ended to the archive. [`hub_core::saga`] decides what to do.

mod metrics;
mod moves;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use hub_core::control::{ArchiveRow, Command, SagaCommand, State};
use hub_core::port::TransactionStore;
use hub_core::reloadable::Reloadable;
use hub_core::saga::RETENTION;

use self::metrics::Metrics;
use self::moves::MoveRunner;
use super::driver::{Ports, StepError, retry};
use super::watcher::Watcher;
use crate::lifecycle::{ShutdownTokens, Worker};

const ARCHIVE_INTERVAL: Duration = Duration::from_secs(2);
/// Most sagas in one write to the archive.
const ARCHIVE_BATCH: usize = 250;

/// Drives sagas while this node leads.
pub struct SagaDriver {
    ports: Ports,
    archive: Arc<dyn TransactionStore>,
    moves: Arc<MoveRunner>,
    metrics: Metrics,
}

impl SagaDriver {
    /// Creates the driver. `retention` is how long the store keeps messages that have ended.
    ///
    /// # Errors
    /// Its metrics are registered already.
    pub fn new(
        ports: Ports,
        archive: Arc<dyn TransactionStore>,
        watcher: Arc<Watcher>,
        retention: Reloadable<Duration>,
        registry: &prometheus::Registry,
    ) -> Result<Self, prometheus::Error> {
        let metrics = Metrics::register(registry, &ports)?;
        Ok(Self {
            moves: Arc::new(MoveRunner::new(ports.clone(), watcher, retention)),
            ports,
            archive,
            metrics,
        })
    }

    async fn lead(&self) {
        let archiving = async {
            loop {
                retry("archive sagas", || self.archive_ended()).await;
                tokio::time::sleep(ARCHIVE_INTERVAL).await;
            }
        };
        tokio::select! {
            biased;
            () = self.ports.for_each_change(|before, after| self.record_changes(before, after)) => {}
            () = self.ports.for_each_entry(|state| state.sagas.open(), |saga| Arc::clone(&self.moves).run(saga)) => {}
            () = archiving => {}
        }
    }

    async fn archive_ended(&self) -> Result<(), StepError> {
        let ended = self.ports.registry.borrow().sagas.ended().clone();
        let before = self.ports.clock.now().minus(RETENTION);
        let old: Vec<_> = ended.values().filter(|saga| saga.updated_at <= before).collect();
        for batch in old.chunks(ARCHIVE_BATCH) {
            let rows = batch.iter().map(|saga| ArchiveRow::for_saga(saga)).collect();
            self.archive.write_archive(rows, self.ports.deadline()).await?;
            let ids = batch.iter().map(|saga| saga.id).collect();
            self.ports.propose(Command::Saga(SagaCommand::Forget { ids })).await?;
        }
        Ok(())
    }

    fn record_changes(&self, before: &State, after: &State) {
        for saga in after.sagas.changed_since(&before.sagas) {
            if saga.ended_at().is_some() {
                hub_failpoint::hit("saga_ended");
                self.metrics.ended(saga);
            } else if let Some(reason) = saga.stuck_reason() {
                let step = saga.step().map(|step| step.name.as_str());
                tracing::warn!(saga = %saga.id, step, reason = reason.as_str(), "a saga is stuck");
            }
        }
    }
}

#[async_trait]
impl Worker for SagaDriver {
    /// Runs until `tokens.soft` is cancelled. The next leader continues with each saga's current move.
    async fn run(self, tokens: ShutdownTokens) {
        tokens
            .soft
            .run_until_cancelled(self.ports.while_leading(State::transactions_paused, || self.lead()))
            .await;
    }
}
