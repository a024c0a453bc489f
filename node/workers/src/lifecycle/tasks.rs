//! Starts tasks, watches them, and ends them stage by stage.

use std::any::Any;
use std::collections::BTreeMap;
use std::future::Future;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use futures::FutureExt;
use futures::future::BoxFuture;
use hub_core::backoff::Backoff;
use hub_core::error::chain;
use hub_core::port::Clock;
use parking_lot::Mutex;
use prometheus::{IntCounterVec, Registry, register_int_counter_vec_with_registry};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::{Instrument, error, info_span, warn};

use super::kind::{OnCancel, OnError, Stage, TaskKind};

/// Why a task failed.
pub type TaskError = Box<dyn std::error::Error + Send + Sync>;

/// The first delay before a failed task restarts; it doubles each time.
const INITIAL_RESTART_BACKOFF: Duration = Duration::from_millis(100);
const MAX_RESTART_BACKOFF: Duration = Duration::from_secs(10);
/// A task that ran this long restarts as if it had never failed.
const BACKOFF_RESET_AFTER: Duration = Duration::from_secs(60);

/// How long a task with `OnCancel::Finish` may keep running after its hard token is cancelled.
const ABORT_GRACE_PERIOD: Duration = Duration::from_secs(2);

/// Tells a task to end.
#[derive(Clone, Debug)]
pub struct ShutdownTokens {
    /// Accept no new work, finish the current work, then end.
    pub soft: CancellationToken,
    /// End now; the node waits no longer.
    pub hard: CancellationToken,
}

/// What a worker does. It runs once, and handles its own errors.
#[async_trait]
pub trait Worker: Send + 'static {
    /// Works until the tokens tell it to end, or until it is dropped.
    async fn run(self, tokens: ShutdownTokens);
}

/// A task whose failure stops the node.
#[derive(Clone, Debug)]
pub struct TaskFailure {
    pub task: &'static str,
    /// Why it failed.
    pub error: Arc<TaskError>,
}

/// A panic, as an error.
#[derive(Debug, thiserror::Error)]
#[error("task panicked: {0}")]
struct Panicked(String);

/// One run of a task.
type TaskFuture = BoxFuture<'static, Result<(), TaskError>>;

struct StageState {
    soft: CancellationToken,
    tracker: TaskTracker,
}

struct Inner {
    stages: BTreeMap<Stage, StageState>,
    hard: CancellationToken,
    running: Mutex<BTreeMap<(Stage, &'static str), usize>>,
    failure: watch::Sender<Option<TaskFailure>>,
    clock: Arc<dyn Clock>,
    panics: IntCounterVec,
    restarts: IntCounterVec,
}

/// The tasks of the process. Cheap to clone.
#[derive(Clone)]
pub struct Tasks(Arc<Inner>);

impl Tasks {
    /// Creates an empty set of tasks; counts panics and restarts in `registry`.
    ///
    /// # Errors
    /// The metric names are taken.
    pub fn new(clock: Arc<dyn Clock>, registry: &Registry) -> Result<Self, prometheus::Error> {
        let panics = register_int_counter_vec_with_registry!(
            "hub_task_panics_total",
            "Panics caught in background tasks, by task",
            &["task"],
            registry
        )?;
        let restarts = register_int_counter_vec_with_registry!(
            "hub_task_restarts_total",
            "Restarts of background tasks after a failure, by task",
            &["task"],
            registry
        )?;
        let hard = CancellationToken::new();
        let stage = || StageState { soft: hard.child_token(), tracker: TaskTracker::new() };
        Ok(Self(Arc::new(Inner {
            stages: Stage::ALL.into_iter().map(|name| (name, stage())).collect(),
            hard,
            running: Mutex::default(),
            failure: watch::Sender::new(None),
            clock,
            panics,
            restarts,
        })))
    }

    /// The tokens of a stage. The hard one also cancels the soft one.
    #[must_use]
    pub fn tokens(&self, stage: Stage) -> ShutdownTokens {
        let soft = self.0.stages.get(&stage).map(|state| state.soft.clone());
        ShutdownTokens { soft: soft.unwrap_or_else(|| self.0.hard.child_token()), hard: self.0.hard.clone() }
    }

    /// Starts a task that can run only once; its failure is logged, or stops the node.
    pub fn spawn_once<F>(&self, kind: TaskKind, task: impl FnOnce(ShutdownTokens) -> F)
    where
        F: Future<Output = Result<(), TaskError>> + Send + 'static,
    {
        let run = Box::pin(task(self.tokens(kind.stage)));
        let tasks = self.clone();
        self.track(kind, async move {
            if let Err(error) = tasks.run_guarded(kind, run).await {
                tasks.on_failure(kind, error);
            }
        });
    }

    pub fn spawn_worker(&self, kind: TaskKind, worker: impl Worker) {
        self.spawn_once(kind, |tokens| worker.run(tokens).map(Ok));
    }

    /// Starts a task that `make` can create again after a failure. It ends for good when it returns `Ok`.
    pub fn spawn_restarting<F>(
        &self,
        kind: TaskKind,
        mut make: impl FnMut(ShutdownTokens) -> F + Send + 'static,
    ) where
        F: Future<Output = Result<(), TaskError>> + Send + 'static,
    {
        let tasks = self.clone();
        self.track(kind, async move {
            let tokens = tasks.tokens(kind.stage);
            let mut backoff = Backoff::new(INITIAL_RESTART_BACKOFF, MAX_RESTART_BACKOFF);
            loop {
                let started = tasks.0.clock.instant();
                let Err(error) = tasks.run_guarded(kind, Box::pin(make(tokens.clone()))).await else {
                    return;
                };
                tasks.on_failure(kind, error);
                if kind.on_error == OnError::StopNode || tokens.soft.is_cancelled() {
                    return;
                }
                if tasks.0.clock.instant().saturating_duration_since(started) >= BACKOFF_RESET_AFTER {
                    backoff.reset();
                }
                tokio::select! {
                    () = tokens.soft.cancelled() => return,
                    () = tokio::time::sleep(backoff.next_delay()) => {}
                }
                tasks.0.restarts.with_label_values(&[kind.name]).inc();
            }
        });
    }

    /// Waits for a failure that stops the node.
    pub async fn failed(&self) -> TaskFailure {
        let mut watch = self.0.failure.subscribe();
        loop {
            if let Some(failure) = watch.borrow_and_update().clone() {
                return failure;
            }
            if watch.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }

    /// Reports a failure that stops the node and happened outside a task.
    pub fn fail(&self, task: &'static str, error: TaskError) {
        error!(task, error = %chain(&*error), "this node cannot continue");
        let failure = TaskFailure { task, error: Arc::new(error) };
        self.0.failure.send_if_modified(|first| first.is_none().then(|| *first = Some(failure)).is_some());
    }

    /// Ends a stage and waits for its tasks until `deadline`. The error names the tasks that are still
    /// running.
    pub async fn stop(&self, stage: Stage, deadline: Instant) -> Result<(), Vec<&'static str>> {
        let Some(state) = self.0.stages.get(&stage) else { return Ok(()) };
        state.soft.cancel();
        state.tracker.close();
        match tokio::time::timeout_at(deadline.into(), state.tracker.wait()).await {
            Ok(()) => Ok(()),
            Err(_) => {
                let running = self.0.running.lock();
                Err(running.keys().filter(|(of, _)| *of == stage).map(|(_, name)| *name).collect())
            }
        }
    }

    /// Ends everything at once, without waiting.
    pub fn abort(&self) {
        self.0.hard.cancel();
    }

    #[expect(clippy::disallowed_methods, reason = "this is the lifecycle: the one place that starts tasks")]
    fn track(&self, kind: TaskKind, task: impl Future<Output = ()> + Send + 'static) {
        let Some(state) = self.0.stages.get(&kind.stage) else { return };
        let guard = RunningGuard::enter(self.0.clone(), kind);
        let span = info_span!(parent: None, "task", task = kind.name);
        let tracked = state.tracker.track_future(async move {
            let _guard = guard;
            task.await;
        });
        drop(tokio::spawn(tracked.instrument(span)));
    }

    /// One run: cancelled as its kind requires, with a panic turned into an error.
    async fn run_guarded(&self, kind: TaskKind, run: TaskFuture) -> Result<(), TaskError> {
        let tokens = self.tokens(kind.stage);
        let end = async {
            match kind.on_cancel {
                OnCancel::Finish => {
                    tokens.hard.cancelled().await;
                    tokio::time::sleep(ABORT_GRACE_PERIOD).await;
                }
                OnCancel::Drop => tokens.soft.cancelled().await,
            }
        };
        tokio::select! {
            () = end => Ok(()),
            done = AssertUnwindSafe(run).catch_unwind() => done.unwrap_or_else(|panic| {
                self.0.panics.with_label_values(&[kind.name]).inc();
                Err(Panicked(panic_message(&*panic)).into())
            }),
        }
    }

    fn on_failure(&self, kind: TaskKind, error: TaskError) {
        match kind.on_error {
            OnError::Restart => warn!(task = kind.name, error = %chain(&*error), "task failed"),
            OnError::StopNode => self.fail(kind.name, error),
        }
    }
}

/// Counts a task as running for as long as it lives.
struct RunningGuard(Arc<Inner>, TaskKind);

impl RunningGuard {
    fn enter(inner: Arc<Inner>, kind: TaskKind) -> Self {
        let mut running = inner.running.lock();
        *running.entry((kind.stage, kind.name)).or_default() += 1;
        drop(running);
        Self(inner, kind)
    }
}

impl Drop for RunningGuard {
    fn drop(&mut self) {
        let mut running = self.0.running.lock();
        let key = (self.1.stage, self.1.name);
        if let Some(count) = running.get_mut(&key) {
            *count -= 1;
            if *count == 0 {
                running.remove(&key);
            }
        }
    }
}

fn panic_message(panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<&str>().map(|text| (*text).to_owned());
    text.or_else(|| panic.downcast_ref::<String>().cloned()).unwrap_or_else(|| "no message".to_owned())
}
