//! Tracks which queues can be used, as known to one session.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::FutureExt;
use futures::future::{BoxFuture, WeakShared};
use hub_core::id::ServiceName;
use lapin::Connection;
use parking_lot::Mutex;

use super::broker::Shared;
use super::declarer::{Declarer, QueueDepth};
use super::error::{Error, chain};
use super::queue_name::QueueKind;
use super::queue_probe::probe_queue;

/// How long to wait before a queue that cannot be used is tried again.
const UNUSABLE_RECHECK_INTERVAL: Duration = Duration::from_secs(30);
/// The same for a silent queue, which usually recovers by itself.
const UNAVAILABLE_RECHECK_INTERVAL: Duration = Duration::from_secs(3);

type QueueKey = (QueueKind, ServiceName);

type TopologyCheck = BoxFuture<'static, Result<(), Error>>;

/// A check in progress. All callers share the result.
type SharedCheck = futures::future::Shared<TopologyCheck>;

/// What is known about a queue.
enum QueueState {
    /// It is being checked. The check ends with its last caller, because one that nobody polls would keep the
    /// declarer locked.
    Checking(WeakShared<TopologyCheck>),
    Usable,
    /// It cannot be used until an operator changes something; with the time of the check.
    Unusable(Instant, Error),
}

/// The queues used in this session.
pub(super) struct Topology {
    checker: Arc<QueueChecker>,
    states: Mutex<HashMap<QueueKey, QueueState>>,
}

/// Checks queues.
///
/// A node declares one queue at a time, because RabbitMQ reports a new queue as existing before it runs.
struct QueueChecker {
    shared: Arc<Shared>,
    publishing: Arc<Connection>,
    declarer: tokio::sync::Mutex<Declarer>,
}

impl QueueChecker {
    async fn declare(&self, kind: QueueKind, service: &ServiceName) -> Result<QueueDepth, Error> {
        self.declarer.lock().await.declare(&self.shared.options, kind, service).await
    }

    async fn check(self: Arc<Self>, kind: QueueKind, service: ServiceName) -> Result<(), Error> {
        self.declare(kind, &service).await?;
        match kind {
            QueueKind::Work => probe_queue(&self.publishing, &self.shared.options.prefix, &service).await,
            // No node consumes from it; only people read it.
            QueueKind::DeadLetter => Ok(()),
        }
    }
}

impl Topology {
    /// Creates the topology of a session with these two connections.
    pub(super) fn new(shared: Arc<Shared>, publishing: Arc<Connection>, consuming: Arc<Connection>) -> Self {
        let declarer = tokio::sync::Mutex::new(Declarer::new(consuming));
        Self { checker: Arc::new(QueueChecker { shared, publishing, declarer }), states: Mutex::default() }
    }

    /// Declares the queue and checks that it answers, unless this was already done. A queue that cannot be
    /// used is reported, and tried again only after a backoff.
    pub(super) async fn ensure(&self, kind: QueueKind, service: &ServiceName) -> Result<(), Error> {
        let key = (kind, service.clone());
        let check = {
            let mut states = self.states.lock();
            match states.get(&key) {
                Some(QueueState::Usable) => return Ok(()),
                Some(QueueState::Unusable(since, error)) if self.is_recent(*since, error) => {
                    return Err(error.clone());
                }
                found => {
                    let running =
                        if let Some(QueueState::Checking(check)) = found { check.upgrade() } else { None };
                    running.unwrap_or_else(|| {
                        let check = Arc::clone(&self.checker).check(kind, service.clone()).boxed().shared();
                        states.extend(
                            check.downgrade().map(|check| (key.clone(), QueueState::Checking(check))),
                        );
                        check
                    })
                }
            }
        };
        let found = check.clone().await;
        self.record_check(key, &check, &found);
        found
    }

    fn is_recent(&self, since: Instant, error: &Error) -> bool {
        let rest = if matches!(error, Error::QueueUnavailable { .. }) {
            UNAVAILABLE_RECHECK_INTERVAL
        } else {
            UNUSABLE_RECHECK_INTERVAL
        };
        self.checker.shared.now().saturating_duration_since(since) < rest
    }

    /// Records the result of a check, once for all callers that waited for it, and not if another check has
    /// begun.
    fn record_check(&self, key: QueueKey, check: &SharedCheck, found: &Result<(), Error>) {
        let mut states = self.states.lock();
        let is_it = |one: &WeakShared<TopologyCheck>| one.upgrade().is_some_and(|one| one.ptr_eq(check));
        if !matches!(states.get(&key), Some(QueueState::Checking(current)) if is_it(current)) {
            return;
        }
        match found {
            Ok(()) => {
                let shared = &self.checker.shared;
                if shared.health.record_declaration(shared.options.prefix.queue_name(key.0, &key.1), None) {
                    tracing::info!(service = %key.1, "the queue is usable again");
                }
                states.insert(key, QueueState::Usable);
            }
            Err(error) if error.is_queue_error() => {
                drop(states.insert(key.clone(), self.report_unusable(&key, error.clone())))
            }
            Err(_) => drop(states.remove(&key)),
        }
    }

    fn report_unusable(&self, (kind, service): &QueueKey, error: Error) -> QueueState {
        let shared = &self.checker.shared;
        if shared.health.record_declaration(shared.options.prefix.queue_name(*kind, service), Some(&error)) {
            tracing::error!(%service, error = %chain(&error), "a queue cannot be used; its messages wait");
        }
        QueueState::Unusable(shared.now(), error)
    }

    /// Records that a queue that seemed usable cannot be used.
    pub(super) fn mark_unusable(&self, kind: QueueKind, service: &ServiceName, error: Error) {
        let mut states = self.states.lock();
        let key = (kind, service.clone());
        if matches!(states.get(&key), Some(QueueState::Usable)) {
            let unusable = self.report_unusable(&key, error);
            states.insert(key, unusable);
        }
    }

    /// Like [`Self::ensure`], but checks again even if the queue was usable before.
    pub(super) async fn recheck(&self, kind: QueueKind, service: &ServiceName) -> Result<(), Error> {
        self.invalidate(kind, service);
        self.ensure(kind, service).await
    }

    /// The contents of the queue.
    pub(super) async fn depth(&self, kind: QueueKind, service: &ServiceName) -> Result<QueueDepth, Error> {
        self.ensure(kind, service).await?;
        self.checker.declare(kind, service).await.inspect_err(|_| self.invalidate(kind, service))
    }

    /// Records that the queue may be gone or silent, so that its next user checks it again.
    pub(super) fn invalidate(&self, kind: QueueKind, service: &ServiceName) {
        let mut states = self.states.lock();
        let key = (kind, service.clone());
        if matches!(states.get(&key), Some(QueueState::Usable)) {
            states.remove(&key);
        }
    }
}
