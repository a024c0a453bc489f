//! What the drivers of sagas and schedules share. They run on the leader of `control`, with one task for each
//! entry of a table.
//!
//! A task works from the entry as it was when the task began, and ends with a proposal that changes it. Tasks
//! are aborted at any point, so all their steps are idempotent.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use hub_core::backoff::Backoff;
use hub_core::control::{Command, Refusal, Reply, State};
use hub_core::id::{RequestId, ServiceName};
use hub_core::message::NewMessage;
use hub_core::port::{
    AcceptMode, AcceptRefusal, Accepted, Clock, ConsumerQueue, CopyBarrier, MessageStore, ProposeError,
    ReadError, Replicator, StoreError, Submitted,
};
use hub_core::reloadable::Reloadable;
use hub_core::stats::Recorder;
use imbl::OrdMap;
use imbl::ordmap::DiffItem;
use tokio::task::{AbortHandle, JoinSet};
use uuid::Uuid;

use super::StateReceiver;
use super::failure_log::log_failure;

/// Time limit for one call to the store or to the control group.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);
pub(super) const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(2));

/// Why a step has to be repeated.
#[derive(Debug, thiserror::Error)]
pub(super) enum StepError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Propose(#[from] ProposeError),
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error(transparent)]
    Refused(#[from] Refusal),
}

/// The ports and settings of a driver.
#[derive(Clone)]
pub struct Ports {
    pub control_state: StateReceiver,
    /// Proposes commands, and names the leader.
    pub control: Arc<dyn Replicator<Command, Reply>>,
    /// Holds back what the copy of the control state does not have yet.
    pub copy: Arc<dyn CopyBarrier>,
    pub store: Arc<dyn MessageStore>,
    /// Their states.
    pub queue: Arc<dyn ConsumerQueue>,
    /// The age at which a message becomes a dead letter, unless its target says otherwise.
    pub max_age: Reloadable<Duration>,
    pub clock: Arc<dyn Clock>,
    /// Counts the traffic.
    pub stats: Recorder,
}

impl Ports {
    pub(super) fn deadline(&self) -> Instant {
        self.clock.instant() + CALL_TIMEOUT
    }

    pub(super) fn max_age(&self, target: &ServiceName) -> Duration {
        self.control_state.borrow().max_age(target).unwrap_or_else(|| *self.max_age.get())
    }

    /// Waits until the copy of the control state has all that this node has applied. After a restore from
    /// the database, the cluster then knows of what is done next.
    pub(super) async fn await_copy(&self) {
        let revision = self.control_state.borrow().revision;
        self.copy.wait_for(revision).await;
    }

    /// Proposes a command whose repeats have no effect, so that it needs no request id.
    pub(super) async fn propose(&self, command: Command) -> Result<(), StepError> {
        let proposal = Submitted { request: RequestId(Uuid::nil()), command };
        match self.control.propose(proposal, self.deadline()).await?.reply {
            Reply::Refused(refusal) => Err(refusal.into()),
            _ => Ok(()),
        }
    }

    /// Stores a message with a derived id. That succeeds, too, if the store has it already.
    pub(super) async fn send(
        &self,
        message: NewMessage,
        mode: AcceptMode,
        deadline: Instant,
    ) -> Result<Result<Accepted, AcceptRefusal>, StoreError> {
        let result = self.stats.store_and_count(&*self.store, vec![message], mode, deadline).await?.pop();
        result.ok_or_else(|| StoreError::Unknown("the store gave no result".into()))
    }

    /// Runs `work` whenever this node leads and the state is not paused. Returns when the node ends.
    pub(super) async fn while_leading<F: Future>(&self, is_paused: fn(&State) -> bool, work: impl Fn() -> F) {
        let mut control_state = self.control_state.clone();
        while control_state.wait_for(|state| !is_paused(state)).await.is_ok() {
            let leadership = self.control.leadership();
            let lead = async {
                // A deposed leader may not know it yet.
                retry("confirm the leadership", || async {
                    Ok(self.control.read_barrier(self.deadline()).await?)
                })
                .await;
                work().await;
            };
            tokio::select! {
                biased;
                has_ended = async { control_state.wait_for(is_paused).await.is_err() } => if has_ended { return },
                _ = self.control.leadership_changed(leadership) => {}
                () = lead, if leadership.ready => return,
            }
        }
    }

    /// Keeps one task for each entry of a table, and replaces it when the entry changes. Returns when the
    /// node ends.
    pub(super) async fn for_each_entry<K, V, F>(
        &self,
        table: fn(&State) -> &OrdMap<K, Arc<V>>,
        task: impl Fn(Arc<V>) -> F,
    ) where
        K: Ord + Clone,
        V: Eq,
        F: Future<Output = ()> + Send + 'static,
    {
        let mut control_state = self.control_state.clone();
        let mut seen = OrdMap::new();
        let mut tasks = JoinSet::new();
        let mut handles: BTreeMap<K, AbortHandle> = BTreeMap::new();
        loop {
            let current = table(&control_state.borrow_and_update()).clone();
            for change in seen.diff(&current) {
                let outdated = match change {
                    DiffItem::Add(key, entry) | DiffItem::Update { new: (key, entry), .. } => {
                        handles.insert(key.clone(), tasks.spawn(task(Arc::clone(entry))))
                    }
                    DiffItem::Remove(key, _) => handles.remove(key),
                };
                outdated.inspect(AbortHandle::abort);
            }
            seen = current;
            tokio::select! {
                changed = control_state.changed() => if changed.is_err() { return },
                Some(ended) = tasks.join_next() => if let Err(error) = ended && error.is_panic() {
                    std::panic::resume_unwind(error.into_panic());
                },
            }
        }
    }

    /// Calls `on_change` with each new state and the one before it. Returns when the node ends.
    pub(super) async fn for_each_change(&self, on_change: impl Fn(&State, &State)) {
        let mut control_state = self.control_state.clone();
        let mut seen = control_state.borrow_and_update().clone();
        while control_state.changed().await.is_ok() {
            let current = control_state.borrow_and_update().clone();
            on_change(&seen, &current);
            seen = current;
        }
    }
}

/// Repeats a step until it succeeds. The node's checks report a store or a group that is down.
pub(super) async fn retry<T, F: Future<Output = Result<T, StepError>>>(
    step: &str,
    mut attempt: impl FnMut() -> F,
) -> T {
    let mut backoff = RETRY_BACKOFF;
    loop {
        match attempt().await {
            Ok(value) => return value,
            Err(error) => log_failure!(%error, "could not {step}; trying again"),
        }
        tokio::time::sleep(backoff.next_delay()).await;
    }
}
