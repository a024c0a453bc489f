//! Drives sagas on the leader of `control`, and moves those that have ended to the archive.
//! [`hub_core::saga`] decides what to do.

mod ends;
mod metrics;
mod moves;
mod observer;
#[cfg(test)]
mod tests;
mod waits;

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use hub_core::control::{ArchiveRow, Command, SagaCommand, State};
use hub_core::id::SagaId;
use hub_core::port::TransactionStore;
use hub_core::reloadable::Reloadable;
use hub_core::saga::RETENTION;
use hub_core::time::Timestamp;

use self::ends::EndAnnouncer;
use self::metrics::Metrics;
use self::moves::MoveRunner;
use super::driver::{Ports, StepError, retry};
use super::markers::Markers;
use super::watcher::Watcher;
use crate::lifecycle::{ShutdownTokens, Worker};

const ARCHIVE_INTERVAL: Duration = Duration::from_secs(2);
/// Most sagas in one write to the archive.
const ARCHIVE_BATCH: usize = 250;

/// The sagas in the control state that this leader has written to the archive.
#[derive(Default)]
struct Archived {
    ids: HashSet<SagaId>,
    /// The database may have lost them if it has gone back in time since.
    rewound_at: Option<Timestamp>,
}

/// Drives sagas while this node leads.
pub struct SagaDriver {
    ports: Ports,
    archive: Arc<dyn TransactionStore>,
    moves: Arc<MoveRunner>,
    markers: Markers,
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
        markers: Markers,
        registry: &prometheus::Registry,
    ) -> Result<Self, prometheus::Error> {
        let metrics = Metrics::register(registry, &ports)?;
        Ok(Self {
            moves: Arc::new(MoveRunner::new(ports.clone(), watcher, retention, markers.clone())),
            markers,
            ports,
            archive,
            metrics,
        })
    }

    async fn lead(&self) {
        let ends = EndAnnouncer::new(&self.ports);
        let archiving = async {
            let mut archived = Archived::default();
            loop {
                archived = retry("archive sagas", || self.archive_ended(&archived, &ends)).await;
                tokio::time::sleep(ARCHIVE_INTERVAL).await;
            }
        };
        tokio::select! {
            biased;
            () = self.ports.for_each_change(|before, after| self.record_changes(before, after)) => {}
            () = self.ports.for_each_entry(|state| state.sagas.by_message(), |saga| Arc::clone(&self.moves).run(saga)) => {}
            () = self.moves.observer.run() => {}
            () = waits::time_out(&self.ports, &self.markers) => {}
            () = ends.run() => {}
            () = archiving => {}
        }
    }

    /// Archives the sagas that have ended, and forgets the old ones. An external database gets them at once,
    /// so that a failover in the minute before they are forgotten cannot lose their idempotency keys.
    async fn archive_ended(
        &self,
        earlier: &Archived,
        ends: &EndAnnouncer<'_>,
    ) -> Result<Archived, StepError> {
        let state = self.ports.control_state.borrow().clone();
        self.ports.await_copy().await;

        let rewound_at = state.database.rewound_at;
        let now = self.ports.clock.now();
        let forget_until = now.minus(RETENTION);
        let archive_until = if self.markers.is_active() { now } else { forget_until };
        let ended_by = |time| state.sagas.ended().values().filter(move |saga| saga.updated_at <= time);

        let is_archived = |id| earlier.rewound_at == rewound_at && earlier.ids.contains(&id);
        let new: Vec<_> = ended_by(archive_until).filter(|saga| !is_archived(saga.id)).collect();
        for batch in new.chunks(ARCHIVE_BATCH) {
            let rows = batch.iter().map(|saga| ArchiveRow::for_saga(saga)).collect();
            self.archive.write_archive(rows, self.ports.deadline()).await?;
        }

        // Nothing could send the end message of a saga that is forgotten.
        ends.catch_up().await?;

        let old: Vec<_> = ended_by(forget_until).map(|saga| saga.id).collect();
        if !new.is_empty() || !old.is_empty() {
            self.markers.record().await?;
        }
        if self.ports.control_state.borrow().database.rewound_at == rewound_at {
            for batch in old.chunks(ARCHIVE_BATCH) {
                self.ports.propose(Command::Saga(SagaCommand::Forget { ids: batch.to_vec() })).await?;
            }
        }

        Ok(Archived { ids: ended_by(archive_until).map(|saga| saga.id).collect(), rewound_at })
    }

    fn record_changes(&self, before: &State, after: &State) {
        for saga in after.sagas.changed_since(&before.sagas) {
            if saga.ended_at().is_some() {
                hub_failpoint::hit("saga_ended");
                self.metrics.ended(saga);
            } else if let Some(reason) = saga.stuck_reason() {
                let step = saga.step().map(|step| step.name.as_str());
                tracing::warn!(saga = %saga.id, step, reason = reason.into_str(), "a saga is stuck");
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
