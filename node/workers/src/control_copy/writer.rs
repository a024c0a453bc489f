//! Writes the copy while this node leads, and otherwise reads how far the leader has come.

use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use aws_lc_rs::error::Unspecified;
use hub_core::control::{Command, Reply, State};
use hub_core::port::{
    Clock, ControlCopyStore, CopyHeader, CopySource, CopyUpdate, CopyVersion, ReadError, Replicator,
    StoreError,
};
use prometheus::PullingGauge;
use tokio::sync::watch;
use uuid::Uuid;

use super::changes::Changes;
use super::ownership::{Conflict, find_conflict};
use super::{ControlCopy, CopyKey, Progress, Status};
use crate::StateReceiver;
use crate::failure_log::log_failure;
use crate::lifecycle::{ShutdownTokens, Worker};

/// The leader writes at least this often, which shows a restore that the cluster is alive.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);
/// How often another node reads the header while a request waits for the copy.
const POLL_INTERVAL: Duration = Duration::from_millis(5);
const RETRY_BACKOFF: Duration = Duration::from_millis(250);
const CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// For calls that may carry the whole state.
const LONG_TIMEOUT: Duration = Duration::from_secs(120);
/// A write of more records than this gets the long timeout.
const MANY_RECORDS: usize = 1_000;

#[derive(Debug, thiserror::Error)]
enum CopyError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error("another node has written the copy, or the database has lost writes")]
    Changed,
    #[error("the control state could not be encrypted")]
    Encryption(#[from] Unspecified),
    #[error(transparent)]
    Task(#[from] tokio::task::JoinError),
}

/// The ports and settings of the writer.
pub struct Ports {
    pub control_state: StateReceiver,
    /// Names the leader.
    pub control: Arc<dyn Replicator<Command, Reply>>,
    /// The database.
    pub store: Arc<dyn ControlCopyStore>,
    /// Without a key, there is no copy.
    pub key: Option<Arc<CopyKey>>,
    pub generation: u64,
    /// Another cluster whose copy this one may overwrite.
    pub accepted: Option<Uuid>,
    pub clock: Arc<dyn Clock>,
}

/// What the database has.
#[derive(Clone, Copy)]
struct StoredVersion {
    version: Option<CopyVersion>,
    record_count: usize,
}

/// See the module.
pub struct CopyWriter {
    ports: Ports,
    status: watch::Sender<Status>,
    wanted: Arc<watch::Sender<u64>>,
}

impl CopyWriter {
    /// Creates the writer and its handle.
    ///
    /// # Errors
    /// Its metric is registered already.
    pub fn new(
        ports: Ports,
        metrics: &prometheus::Registry,
    ) -> Result<(Self, ControlCopy), prometheus::Error> {
        let progress = Progress::Copied { revision: 0, at: ports.clock.instant() };
        let status = watch::Sender::new(Status { progress, refusal: None });
        let wanted = Arc::new(watch::Sender::new(0));
        let copy = ControlCopy {
            has_key: ports.key.is_some(),
            status: status.subscribe(),
            wanted: Arc::clone(&wanted),
        };

        let (measured, clock) = (copy.clone(), Arc::clone(&ports.clock));
        metrics.register(Box::new(PullingGauge::new(
            "hub_postgres_control_copy_lag_seconds",
            "Time since the copy of the control state in PostgreSQL was last known to be current",
            Box::new(move || measured.lag(clock.instant()).as_secs_f64()),
        )?))?;
        Ok((Self { ports, status, wanted }, copy))
    }

    async fn work(&self) {
        let control = &self.ports.control;
        loop {
            let leadership = control.leadership();
            let term = leadership.ready.then_some(leadership.term);
            let repeat = async {
                loop {
                    if let Err(error) = self.visit(term).await {
                        self.report_failure(&error);
                        tokio::time::sleep(RETRY_BACKOFF).await;
                    }
                }
            };
            tokio::select! {
                () = repeat => {}
                _ = control.leadership_changed(leadership) => {}
            }
        }
    }

    /// Looks at the copy. The leader of `term` then writes it until that fails; others wait.
    async fn visit(&self, term: Option<u64>) -> Result<(), CopyError> {
        let Ports { store, generation, accepted, .. } = &self.ports;
        let header = store.copy_header(self.deadline(CALL_TIMEOUT)).await?;
        let state = self.ports.control_state.borrow().clone();

        // A node that has not caught up with the founding cannot tell whose copy it is.
        let known = header.filter(|_| state.cluster.is_some());
        let conflict = known.and_then(|header| {
            find_conflict(&header, &state, *generation, *accepted)
                .map(|conflict| (conflict, conflict.explain(&header)))
        });

        match (conflict, &self.ports.key, term) {
            (Some((Conflict::NewCluster, explanation)), ..) => self.publish(Progress::Forbidden(explanation)),
            (Some((_, explanation)), ..) => self.publish(Progress::Foreign(explanation)),
            (None, Some(key), Some(term)) if state.cluster.is_some() => {
                self.status.send_modify(|status| self.forget_conflict(status));
                return self.lead(key, term, header).await;
            }
            _ => self.observe(known.filter(|header| self.is_own(header, &state))),
        }

        self.wait_for_next_look(header).await;
        Ok(())
    }

    fn is_own(&self, header: &CopyHeader, state: &State) -> bool {
        Some(header.source.cluster.as_u128()) == state.cluster
            && header.source.generation == self.ports.generation
    }

    fn observe(&self, own: Option<CopyHeader>) {
        let now = self.ports.clock.instant();
        match own {
            Some(CopyHeader { source, age, .. }) => {
                self.publish(Progress::Copied {
                    revision: source.revision,
                    at: now.checked_sub(age).unwrap_or(now),
                });
            }
            None => self.status.send_modify(|status| {
                self.forget_conflict(status);
                status.refusal = None;
            }),
        }
    }

    /// From now on, callers wait for this cluster's first write.
    fn forget_conflict(&self, status: &mut Status) {
        if !matches!(status.progress, Progress::Copied { .. }) {
            status.progress = Progress::Copied { revision: 0, at: self.ports.clock.instant() };
        }
    }

    async fn wait_for_next_look(&self, header: Option<CopyHeader>) {
        let copied = match self.status.borrow().progress {
            Progress::Copied { revision, .. } => revision,
            Progress::Foreign(_) | Progress::Forbidden(_) => u64::MAX,
        };
        // Without a leader at work, a quick look would find nothing new.
        let is_written = header.is_some_and(|header| header.age <= 2 * HEARTBEAT_INTERVAL);
        tokio::time::sleep(if is_written { POLL_INTERVAL } else { RETRY_BACKOFF }).await;

        let mut wanted = self.wanted.subscribe();
        let is_wanted = async { wanted.wait_for(|wanted| *wanted > copied).await.is_ok() };
        let _wanted_or_due = tokio::time::timeout(HEARTBEAT_INTERVAL, is_wanted).await;
    }

    /// Brings the copy up to date, whatever it has, and then writes each change.
    async fn lead(&self, key: &Arc<CopyKey>, term: u64, header: Option<CopyHeader>) -> Result<(), CopyError> {
        let Ports { store, control, clock, .. } = &self.ports;
        let stored = store.copy_record_ids(self.deadline(LONG_TIMEOUT)).await?;
        let mut base =
            StoredVersion { version: header.map(|header| header.version), record_count: stored.len() };

        // The state is then at least as new as the copy, even if this node has been deposed.
        control.read_barrier(self.deadline(CALL_TIMEOUT)).await?;
        let mut control_state = self.ports.control_state.clone();
        let mut state = control_state.borrow_and_update().clone();
        let mut read_at = clock.instant();

        let (all_key, all) = (Arc::clone(key), state.clone());
        let mut changes =
            tokio::task::spawn_blocking(move || Changes::against(&all_key, stored, &all)).await?;
        let mut next_heartbeat = read_at;

        loop {
            if !changes.is_empty() || read_at >= next_heartbeat {
                base = self.write(key, base, term, &state, changes).await?;
                next_heartbeat = read_at + HEARTBEAT_INTERVAL;
            }
            self.publish(Progress::Copied { revision: state.revision, at: read_at });

            let timeout = next_heartbeat.saturating_duration_since(clock.instant());
            if let Ok(Err(_)) = tokio::time::timeout(timeout, control_state.changed()).await {
                return Err(ReadError::Stopped.into());
            }

            let before = std::mem::replace(&mut state, control_state.borrow_and_update().clone());
            read_at = clock.instant();
            changes = Changes::since(key, &before, &state);
        }
    }

    async fn write(
        &self,
        key: &CopyKey,
        base: StoredVersion,
        term: u64,
        state: &State,
        changes: Changes,
    ) -> Result<StoredVersion, CopyError> {
        let (added, removed) = changes.encrypt(key)?;
        let record_count = (base.record_count + added.len()).saturating_sub(removed.len());
        let timeout = if added.len() + removed.len() > MANY_RECORDS { LONG_TIMEOUT } else { CALL_TIMEOUT };

        let root = state.root_record();
        let source = CopySource {
            cluster: Uuid::from_u128(state.cluster.unwrap_or_default()),
            generation: self.ports.generation,
            term,
            revision: state.revision,
        };
        let has_open_work = !state.sagas.open().is_empty() || state.transactions.open() > 0;
        let root = key.encrypt(key.id(&root), &root)?;
        let update =
            CopyUpdate { base: base.version, source, has_open_work, root, record_count, added, removed };

        let version = self.ports.store.update_copy(update, self.deadline(timeout)).await?;
        Ok(StoredVersion { version: Some(version.ok_or(CopyError::Changed)?), record_count })
    }

    fn publish(&self, progress: Progress) {
        self.status.send_replace(Status { progress, refusal: None });
    }

    /// The check of the store reports a database that is away.
    fn report_failure(&self, error: &CopyError) {
        log_failure!(%error, "the control state is not copied to the database; sagas and transactions wait");

        let refusal = match error {
            CopyError::Store(StoreError::Unavailable { reason, retryable: false }) => Some(reason.clone()),
            _ => None,
        };
        self.status.send_modify(|status| status.refusal = refusal);
    }

    fn deadline(&self, timeout: Duration) -> Instant {
        self.ports.clock.instant() + timeout
    }
}

#[async_trait]
impl Worker for CopyWriter {
    async fn run(self, tokens: ShutdownTokens) {
        tokens.soft.run_until_cancelled(self.work()).await;
    }
}
