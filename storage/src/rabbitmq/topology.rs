//! Tracks which queues can be used, as known to one session.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::FutureExt;
use futures::future::{BoxFuture, Shared as Together, WeakShared};
use hub_core::id::ServiceName;
use lapin::Connection;
use parking_lot::Mutex;

use super::broker::Shared;
use super::declarer::{Declarer, Depth};
use super::error::{Error, chain};
use super::name::Kind;
use super::proof::prove;

/// How long to wait before a queue that cannot be used is tried again.
const AGAIN: Duration = Duration::from_secs(30);
/// The same for a silent queue, which usually recovers by itself.
const SOON: Duration = Duration::from_secs(3);

/// A queue.
type Key = (Kind, ServiceName);

type Check = BoxFuture<'static, Result<(), Error>>;

/// A check in progress. All callers share the result.
type Asked = Together<Check>;

/// What is known about a queue.
enum Known {
    /// It is being checked. The check ends with its last caller, because one that nobody polls would keep the declarer locked.
    Asked(WeakShared<Check>),
    Usable,
    /// It cannot be used until an operator changes something; with the time of the check.
    Unusable(Instant, Error),
}

/// The queues used in this session.
pub(super) struct Topology {
    asker: Arc<Asker>,
    known: Mutex<HashMap<Key, Known>>,
}

/// Checks queues.
///
/// A node declares one queue at a time, because RabbitMQ reports a new queue as existing before it runs.
struct Asker {
    shared: Arc<Shared>,
    publishing: Arc<Connection>,
    declarer: tokio::sync::Mutex<Declarer>,
}

impl Asker {
    async fn declare(&self, kind: Kind, service: &ServiceName) -> Result<Depth, Error> {
        self.declarer.lock().await.declare(&self.shared.options, kind, service).await
    }

    async fn ask(self: Arc<Self>, kind: Kind, service: ServiceName) -> Result<(), Error> {
        self.declare(kind, &service).await?;
        match kind {
            Kind::Work => prove(&self.publishing, &self.shared.options.prefix, &service).await,
            // No node consumes from it; only people read it.
            Kind::Dead => Ok(()),
        }
    }
}

impl Topology {
    /// Creates the topology of a session with these two connections.
    pub(super) fn new(shared: Arc<Shared>, publishing: Arc<Connection>, consuming: Arc<Connection>) -> Self {
        let declarer = tokio::sync::Mutex::new(Declarer::new(consuming));
        Self { asker: Arc::new(Asker { shared, publishing, declarer }), known: Mutex::default() }
    }

    /// Declares the queue and checks that it answers, unless this was already done. A queue that cannot be used is reported,
    /// and tried again only after a pause.
    pub(super) async fn ensure(&self, kind: Kind, service: &ServiceName) -> Result<(), Error> {
        let key = (kind, service.clone());
        let asked = {
            let mut known = self.known.lock();
            match known.get(&key) {
                Some(Known::Usable) => return Ok(()),
                Some(Known::Unusable(since, error)) if self.is_recent(*since, error) => {
                    return Err(error.clone());
                }
                found => {
                    let running = if let Some(Known::Asked(asked)) = found { asked.upgrade() } else { None };
                    running.unwrap_or_else(|| {
                        let asked = Arc::clone(&self.asker).ask(kind, service.clone()).boxed().shared();
                        known.extend(asked.downgrade().map(|asked| (key.clone(), Known::Asked(asked))));
                        asked
                    })
                }
            }
        };
        let found = asked.clone().await;
        self.note(key, &asked, &found);
        found
    }

    fn is_recent(&self, since: Instant, error: &Error) -> bool {
        let rest = if matches!(error, Error::Silent { .. }) { SOON } else { AGAIN };
        self.asker.shared.now().saturating_duration_since(since) < rest
    }

    /// Records the result of a check, once for all callers that waited for it, and not if another check has begun.
    fn note(&self, key: Key, asked: &Asked, found: &Result<(), Error>) {
        let mut known = self.known.lock();
        let is_it = |one: &WeakShared<Check>| one.upgrade().is_some_and(|one| one.ptr_eq(asked));
        if !matches!(known.get(&key), Some(Known::Asked(current)) if is_it(current)) {
            return;
        }
        match found {
            Ok(()) => {
                let shared = &self.asker.shared;
                if shared.health.declared(shared.options.prefix.queue(key.0, &key.1), None) {
                    tracing::info!(service = %key.1, "the queue is usable again");
                }
                known.insert(key, Known::Usable);
            }
            Err(error) if error.is_of_queue() => {
                drop(known.insert(key.clone(), self.unusable(&key, error.clone())))
            }
            Err(_) => drop(known.remove(&key)),
        }
    }

    fn unusable(&self, (kind, service): &Key, error: Error) -> Known {
        let shared = &self.asker.shared;
        if shared.health.declared(shared.options.prefix.queue(*kind, service), Some(&error)) {
            tracing::error!(%service, error = %chain(&error), "a queue cannot be used; its messages wait");
        }
        Known::Unusable(shared.now(), error)
    }

    /// Records that a queue that seemed usable cannot be used.
    pub(super) fn blame(&self, kind: Kind, service: &ServiceName, error: Error) {
        let mut known = self.known.lock();
        let key = (kind, service.clone());
        if matches!(known.get(&key), Some(Known::Usable)) {
            let unusable = self.unusable(&key, error);
            known.insert(key, unusable);
        }
    }

    /// Like [`Self::ensure`], but checks again even if the queue was usable before.
    pub(super) async fn ensure_now(&self, kind: Kind, service: &ServiceName) -> Result<(), Error> {
        self.doubt(kind, service);
        self.ensure(kind, service).await
    }

    /// The contents of the queue.
    pub(super) async fn depth(&self, kind: Kind, service: &ServiceName) -> Result<Depth, Error> {
        self.ensure(kind, service).await?;
        self.asker.declare(kind, service).await.inspect_err(|_| self.doubt(kind, service))
    }

    /// Records that the queue may be gone or silent, so that its next user checks it again.
    pub(super) fn doubt(&self, kind: Kind, service: &ServiceName) {
        let mut known = self.known.lock();
        let key = (kind, service.clone());
        if matches!(known.get(&key), Some(Known::Usable)) {
            known.remove(&key);
        }
    }
}
