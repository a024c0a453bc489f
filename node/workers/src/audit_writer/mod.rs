//! The audit writer: on the node that leads `control`, it records operator actions on breakers, and the start
//! and the end of jobs.
//!
//! The replicated records say who changed a breaker, so nothing depends on the process that received the
//! request: if it dies right after the change is in the log, the leader records it, and a new leader goes
//! through all records once. The same change has the same id wherever it is recorded, and is written once.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use hub_core::audit;
use hub_core::breaker::Record;
use hub_core::control::State;
use hub_core::id::ServiceName;
use hub_core::port::{AuditLog, Clock};
use tokio::sync::watch;

use crate::control_port::LeaderView;
use crate::lifecycle::{ShutdownTokens, Worker};

/// How long one write may take.
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);
/// The backoff after a failed write.
const RETRY_BACKOFF: Duration = Duration::from_secs(2);
/// Maximum records in one write.
const MAX_BATCH_SIZE: usize = 500;

/// The ports of the audit writer.
pub struct Ports {
    pub state: watch::Receiver<State>,
    /// The leader of `control`.
    pub leadership: watch::Receiver<LeaderView>,
    /// Where the records are written.
    pub log: Arc<dyn AuditLog>,
    /// The source of time.
    pub clock: Arc<dyn Clock>,
}

/// Writes until cancelled.
pub struct AuditWriter {
    ports: Ports,
    /// The state up to which everything is recorded; `None` if this node did not lead.
    written: Option<State>,
}

impl AuditWriter {
    /// Creates a audit writer that has written nothing yet.
    #[must_use]
    pub const fn new(ports: Ports) -> Self {
        Self { ports, written: None }
    }

    async fn run_loop(&mut self) {
        loop {
            if !self.ports.leadership.borrow_and_update().leadership.ready {
                self.written = None;
                if self.ports.leadership.changed().await.is_err() {
                    return;
                }
                continue;
            }
            let state = self.ports.state.borrow_and_update().clone();
            let records = new_records(self.written.as_ref(), &state);
            if !self.write(records).await {
                tokio::time::sleep(RETRY_BACKOFF).await;
                continue;
            }
            self.written = Some(state);
            let over = tokio::select! {
                changed = self.ports.state.changed() => changed.is_err(),
                changed = self.ports.leadership.changed() => changed.is_err(),
            };
            if over {
                return;
            }
        }
    }

    async fn write(&self, records: Vec<audit::Record>) -> bool {
        for batch in records.chunks(MAX_BATCH_SIZE) {
            let deadline = self.ports.clock.instant() + WRITE_TIMEOUT;
            if let Err(error) = self.ports.log.write(batch.to_vec(), deadline).await {
                tracing::warn!(%error, "operator actions could not be recorded yet");
                return false;
            }
        }
        true
    }
}

#[async_trait]
impl Worker for AuditWriter {
    /// Runs until `tokens.soft` is cancelled. The next leader writes the rest.
    async fn run(mut self, tokens: ShutdownTokens) {
        tokio::select! {
            () = tokens.soft.cancelled() => {}
            () = self.run_loop() => {}
        }
    }
}

/// What has happened between two states; all that the state shows if there is no earlier one.
fn new_records(before: Option<&State>, now: &State) -> Vec<audit::Record> {
    let mut records = breaker_records(before, now);
    if before.is_some_and(|before| before.jobs.all().ptr_eq(now.jobs.all())) {
        return records;
    }

    for job in now.jobs.all().values() {
        let old = before.and_then(|before| before.jobs.get(job.id));
        if old.is_none() {
            records.push(audit::Record::from_job_start(job));
        }
        if old.is_none_or(|old| old.ended_at.is_none()) {
            records.extend(audit::Record::from_job_end(job));
        }
    }
    records
}

fn breaker_records(before: Option<&State>, now: &State) -> Vec<audit::Record> {
    if before.is_some_and(|before| before.breakers.ptr_eq(&now.breakers)) {
        return Vec::new();
    }
    let previous_record = |service: &ServiceName| before.and_then(|before| before.breakers.get(service));
    let mut records = Vec::new();
    for (service, record) in &now.breakers {
        let old = previous_record(service);
        if old.is_none_or(|old| !Arc::ptr_eq(old, record)) {
            records.extend(records_for(service, old, record));
        }
    }
    records
}

fn records_for(service: &ServiceName, old: Option<&Arc<Record>>, new: &Record) -> Vec<audit::Record> {
    // Epochs only rise, even if a name is used again.
    let seen = old.map_or(0, |old| old.epoch);
    let fresh = new.transitions.iter().filter(|transition| transition.epoch > seen);
    fresh.filter_map(|transition| audit::Record::from_breaker_transition(service, transition)).collect()
}

#[cfg(test)]
mod tests;
