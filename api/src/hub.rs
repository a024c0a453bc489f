//! The state shared by all handlers: the ports, the settings, and a few counters of this process.

use std::future::Future;
use std::sync::Arc;
use std::time::{Duration, Instant};

use hub_core::access::Principal;
use hub_core::control::{self, State};
use hub_core::error::code;
use hub_core::id::{MessageId, RequestId, ServiceName};
use hub_core::message::NewMessage;
use hub_core::port::{
    AcceptMode, AcceptRefusal, Accepted, AuditLog, Backups, BreakerPeers, BreakerView, Clock, ClusterControl,
    Committed, ConsumerQueue, Consumers, CopyBarrier, DirectDelivery, HealthReports, Heartbeats, IdSource,
    MessageStore, MessageWatcher, NodeStats, ProposeError, ReadError, Replicator, SharedCache, Span,
    SpanKind, StoreError, Submitted, Tracer, TransactionNotifier, TransactionStore,
};
use hub_core::registry::Service;
use hub_core::reloadable::Reloadable;
use hub_core::stats::Recorder;
use parking_lot::Mutex;
use prometheus::Registry;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::audit_quota::AuditQuota;
use crate::auth::Access;
use crate::current_stats::CurrentStats;
use crate::dead_letter_limit::DeadLetterLimit;
use crate::held_counts::HeldCounts;
use crate::load::{LoadShedder, ShedClass};
use crate::metrics::Metrics;
use crate::options::Options;
use crate::problem::Problem;
use crate::refusal_metrics::RefusalCollector;
use crate::request_log::RequestLog;
use crate::traffic::Traffic;
use crate::wait_slots::{WaitSlot, WaitSlots};

/// The control group, to which the API proposes commands.
pub type ControlGroup = Arc<dyn Replicator<control::Command, control::Reply>>;

/// The control state that this node has applied: always the newest one, with a notification of each change.
pub type ControlView = watch::Receiver<State>;

/// Whether a service's URL may be called; `Err` holds a readable reason. Checked before the URL is proposed,
/// and again by the connector at every call.
pub type UrlPolicy = Arc<dyn Fn(&str) -> Result<(), String> + Send + Sync>;

/// How long to wait for a port after its deadline, before its outcome counts as unknown.
const PORT_GRACE: Duration = Duration::from_millis(500);

/// [`Hub::cached_stats`] asks the nodes at most this often, however many clients call.
const STATS_TTL: Duration = Duration::from_secs(1);

/// The ports and settings of the API.
pub struct Ports {
    /// Accepts, keeps and shows messages.
    pub store: Arc<dyn MessageStore>,
    /// Shows where messages stand, and extends leases.
    pub consumer_queue: Arc<dyn ConsumerQueue>,
    /// Serves consumers.
    pub consumers: Arc<dyn Consumers>,
    /// Tells when a message has ended.
    pub watcher: Arc<dyn MessageWatcher>,
    /// Holds messages back for transactions, and keeps those that have ended.
    pub transactions: Arc<dyn TransactionStore>,
    /// Stores the operators' actions.
    pub audit: Arc<dyn AuditLog>,
    /// Reports the progress of transactions.
    pub transaction_notifier: Arc<dyn TransactionNotifier>,
    /// Counts rates, and caches messages in a final state.
    pub cache: Arc<dyn SharedCache>,
    /// Takes control commands.
    pub control: ControlGroup,
    /// Tells when the database has a change of the control state.
    pub control_copy: Arc<dyn CopyBarrier>,
    /// Shows the control state.
    pub view: ControlView,
    /// Shows and operates the cluster.
    pub cluster: Arc<dyn ClusterControl>,
    /// Which node checks which instance, and the latest results of this node's own checks.
    pub health: Arc<dyn HealthReports>,
    /// This node's view of its targets.
    pub breakers: Arc<dyn BreakerView>,
    /// Other nodes' views of their targets.
    pub peer_breakers: Arc<dyn BreakerPeers>,
    /// Takes heartbeats.
    pub heartbeats: Arc<dyn Heartbeats>,
    /// Delivers test messages.
    pub direct: Arc<dyn DirectDelivery>,
    /// Counts this node's traffic.
    pub stats: Recorder,
    /// The statistics of all nodes.
    pub node_stats: Arc<dyn NodeStats>,
    /// Takes backups.
    pub backups: Arc<dyn Backups>,
    /// The clock.
    pub clock: Arc<dyn Clock>,
    /// Ids and randomness.
    pub ids: Arc<dyn IdSource>,
    /// Which addresses may be registered.
    pub urls: UrlPolicy,
    /// How callers are authenticated.
    pub access: Access,
    /// Records requests that send messages, if there is a trace collector.
    pub tracer: Option<Arc<dyn Tracer>>,
    /// Where metrics are registered, and what `/metrics` shows.
    pub registry: Registry,
    /// The current limits and switches.
    pub options: Reloadable<Options>,
}

/// The state behind every handler.
pub struct Hub {
    pub(crate) store: Arc<dyn MessageStore>,
    pub(crate) consumer_queue: Arc<dyn ConsumerQueue>,
    pub(crate) consumers: Arc<dyn Consumers>,
    pub(crate) watcher: Arc<dyn MessageWatcher>,
    pub(crate) transactions: Arc<dyn TransactionStore>,
    pub(crate) audit: Arc<dyn AuditLog>,
    pub(crate) transaction_notifier: Arc<dyn TransactionNotifier>,
    pub(crate) cache: Arc<dyn SharedCache>,
    pub(crate) control: ControlGroup,
    control_copy: Arc<dyn CopyBarrier>,
    pub(crate) view: StateWatcher,
    pub(crate) cluster: Arc<dyn ClusterControl>,
    pub(crate) health: Arc<dyn HealthReports>,
    pub(crate) breakers: Arc<dyn BreakerView>,
    pub(crate) peer_breakers: Arc<dyn BreakerPeers>,
    pub(crate) heartbeats: Arc<dyn Heartbeats>,
    pub(crate) direct: Arc<dyn DirectDelivery>,
    pub(crate) stats: Recorder,
    pub(crate) node_stats: Arc<dyn NodeStats>,
    /// What the nodes have last said, and when.
    current_stats: tokio::sync::Mutex<Option<(Instant, Arc<CurrentStats>)>>,
    pub(crate) held_counts: tokio::sync::Mutex<HeldCounts>,
    pub(crate) dead_letter_limit: DeadLetterLimit,
    pub(crate) backups: Arc<dyn Backups>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) ids: Arc<dyn IdSource>,
    pub(crate) urls: UrlPolicy,
    pub(crate) access: Access,
    pub(crate) tracer: Option<Arc<dyn Tracer>>,
    pub(crate) registry: Registry,
    pub(crate) options: Reloadable<Options>,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) request_log: RequestLog,
    pub(crate) watches: WaitSlots,
    pub(crate) long_polls: WaitSlots,
    pub(crate) consumer_audit: AuditQuota,
    shutdown: ShutdownNotice,
    pub(crate) traffic: Traffic,
    pub(crate) load: Arc<LoadShedder>,
}

impl Hub {
    /// Combines the ports and registers the metrics.
    ///
    /// # Errors
    /// When the registry holds metrics of these names already.
    pub fn new(ports: Ports) -> Result<Arc<Self>, prometheus::Error> {
        let metrics = Arc::new(Metrics::register(&ports.registry)?);
        let counters = Arc::clone(&metrics);
        ports.stats.on_denial(move |denial| counters.denied(denial.mode));
        ports.registry.register(Box::new(RefusalCollector::new(ports.stats.clone())?))?;

        Ok(Arc::new(Self {
            load: LoadShedder::new(ports.options.clone(), metrics.in_flight.clone()),
            dead_letter_limit: DeadLetterLimit::register(&ports.registry)?,
            store: ports.store,
            consumer_queue: ports.consumer_queue,
            consumers: ports.consumers,
            watcher: ports.watcher,
            transactions: ports.transactions,
            audit: ports.audit,
            transaction_notifier: ports.transaction_notifier,
            cache: ports.cache,
            control_copy: ports.control_copy,
            control: ports.control,
            view: StateWatcher::new(ports.view),
            cluster: ports.cluster,
            health: ports.health,
            breakers: ports.breakers,
            peer_breakers: ports.peer_breakers,
            heartbeats: ports.heartbeats,
            direct: ports.direct,
            stats: ports.stats,
            node_stats: ports.node_stats,
            backups: ports.backups,
            clock: ports.clock,
            ids: ports.ids,
            urls: ports.urls,
            access: ports.access,
            metrics,
            tracer: ports.tracer,
            registry: ports.registry,
            request_log: RequestLog::new(ports.options.clone()),
            current_stats: tokio::sync::Mutex::default(),
            held_counts: tokio::sync::Mutex::default(),
            watches: WaitSlots::default(),
            long_polls: WaitSlots::default(),
            consumer_audit: AuditQuota::default(),
            shutdown: ShutdownNotice::default(),
            traffic: Traffic::default(),
            options: ports.options,
        }))
    }

    /// The metrics, which the server updates, too.
    #[must_use]
    pub fn metrics(&self) -> Arc<Metrics> {
        Arc::clone(&self.metrics)
    }

    /// Tells clients to leave before the server stops. Pending watches are answered then.
    #[must_use]
    pub fn shutdown(&self) -> ShutdownNotice {
        self.shutdown.clone()
    }

    /// Updates the metric of the outboxes from the reports of all nodes.
    pub async fn sample_outboxes(&self) {
        self.metrics.set_outboxes(&self.read_stats().await.outboxes);
    }

    /// Reads the counters of messages for the overview and the statistics. Call this once a minute.
    ///
    /// # Errors
    /// The store does not answer.
    pub async fn sample_traffic(&self) -> Result<(), StoreError> {
        let backlogs = self.store_call(self.deadline(), self.store.backlogs()).await?;
        self.traffic.record(self.clock.now(), &backlogs);
        self.stats.sample_backlogs(&backlogs);
        Ok(())
    }

    /// Asks all nodes what they know about the present.
    pub(crate) async fn read_stats(&self) -> CurrentStats {
        let now = self.clock.now();
        CurrentStats::read(&*self.node_stats, &self.cluster.status().nodes, now).await
    }

    /// The same, for routes that programs call often.
    pub(crate) async fn cached_stats(&self) -> Arc<CurrentStats> {
        let mut cached = self.current_stats.lock().await;
        if let Some((at, stats)) = &*cached
            && self.clock.instant().saturating_duration_since(*at) < STATS_TTL
        {
            return Arc::clone(stats);
        }

        let stats = Arc::new(self.read_stats().await);
        *cached = Some((self.clock.instant(), Arc::clone(&stats)));
        stats
    }

    /// A slot for a client that waits for changes; refused if none is free.
    pub(crate) fn acquire_watch_slot(&self, caller: &Principal) -> Result<WaitSlot, Problem> {
        if let Some(slot) = self.watches.acquire(caller, self.options.get().watch_limit()) {
            return Ok(slot);
        }
        self.metrics.rejected("watches");
        let detail = "too many clients are waiting on this node";
        Err(Problem::new(code::OVERLOADED, detail).retry_after(Duration::from_secs(1)))
    }

    /// The `max_concurrency` of a registration that names none.
    pub(crate) fn default_max_concurrency(&self) -> u16 {
        self.view.current().default_max_concurrency(self.options.get().default_max_concurrency)
    }

    /// When a request that starts now must be answered.
    pub(crate) fn deadline(&self) -> Instant {
        self.clock.instant() + self.options.get().deadline
    }

    /// The same for operations that wait for something to happen.
    pub(crate) fn long_deadline(&self) -> Instant {
        self.clock.instant() + self.options.get().long_deadline
    }

    /// Refuses a request if the node is too busy for its priority.
    pub(crate) fn shed(&self, class: ShedClass) -> Result<(), Problem> {
        if self.load.admits(class) {
            return Ok(());
        }
        self.metrics.rejected(class.reason());
        let detail = "this node is busy: batches are refused first, then messages of low and normal priority";
        Err(Problem::new(code::OVERLOADED, detail).retry_after(Duration::from_secs(1)))
    }

    /// Proposes a control command.
    pub(crate) async fn propose(
        &self,
        request: RequestId,
        command: control::Command,
        deadline: Instant,
    ) -> Result<Committed<control::Reply>, ProposeError> {
        let proposal = self.control.propose(Submitted { request, command }, deadline);
        self.with_deadline(deadline, proposal)
            .await
            .unwrap_or_else(|| Err(ProposeError::Unknown("deadline".into())))
    }

    /// The control state. If `fresh`, it holds everything that was acknowledged before the call.
    pub(crate) async fn read_control(&self, fresh: bool, deadline: Instant) -> Result<State, ReadError> {
        if fresh {
            let barrier = self.control.read_barrier(deadline);
            self.with_deadline(deadline, barrier).await.unwrap_or(Err(ReadError::NoLeader))?;
        }
        Ok(self.view.current())
    }

    /// The target's registration: from the local view or, if missing there, from a fresh one.
    pub(crate) async fn target(
        &self,
        name: &ServiceName,
        deadline: Instant,
    ) -> Result<Option<Arc<Service>>, ReadError> {
        if let Some(service) = self.view.current().services.get(name) {
            return Ok(Some(Arc::clone(service)));
        }
        Ok(self.read_control(true, deadline).await?.services.get(name).cloned())
    }

    /// Limits a call to the store, although every store keeps deadlines itself.
    pub(crate) async fn store_call<T>(
        &self,
        deadline: Instant,
        call: impl Future<Output = Result<T, StoreError>> + Send,
    ) -> Result<T, StoreError> {
        self.with_deadline(deadline, call)
            .await
            .unwrap_or_else(|| Err(StoreError::Unknown("the store did not answer in time".into())))
    }

    /// Waits until a change of the control state would outlive the loss of all nodes, if a database keeps a
    /// copy.
    pub(crate) async fn await_copy(&self, revision: u64) -> Result<(), Problem> {
        self.with_deadline(self.deadline(), self.control_copy.wait_for(revision)).await.ok_or_else(|| {
            let detail =
                "the cluster has stored it, but the database does not have it yet: repeat the request";
            Problem::new(code::UNKNOWN_OUTCOME, detail).outcome_unknown()
        })
    }

    /// Writes messages of one request to the store.
    pub(crate) async fn accept(
        &self,
        messages: Vec<NewMessage>,
        mode: AcceptMode,
        deadline: Instant,
    ) -> Result<Vec<Result<Accepted, AcceptRefusal>>, StoreError> {
        let commit = self.tracer.as_deref().and_then(|tracer| CommitSpan::begin(tracer, &messages));
        let write = self.stats.store_and_count(&*self.store, messages, mode, deadline);
        let accepted = self.store_call(deadline, write).await;
        if let Some(commit) = commit {
            commit.end(&accepted);
        }
        accepted
    }

    /// Limits a call; `None` if it exceeds its deadline by more than [`PORT_GRACE`].
    pub(crate) async fn with_deadline<T>(
        &self,
        deadline: Instant,
        call: impl Future<Output = T>,
    ) -> Option<T> {
        let limit = tokio::time::Instant::from_std(deadline + PORT_GRACE);
        tokio::time::timeout_at(limit, call).await.ok()
    }
}

/// The span of messages on their way to stable storage.
struct CommitSpan {
    span: Arc<dyn Span>,
    /// The target, if there is only one message.
    target: Option<ServiceName>,
}

impl CommitSpan {
    fn begin(tracer: &dyn Tracer, messages: &[NewMessage]) -> Option<Self> {
        let (first, others) = messages.split_first()?;
        let span = tracer.begin("commit".to_owned(), SpanKind::Internal, first.traceparent.as_deref());
        let count = i64::try_from(messages.len()).unwrap_or(i64::MAX);
        if count > 1 {
            span.set("messaging.batch.message_count", count.into());
        }
        Some(Self { span, target: others.is_empty().then(|| first.target.clone()) })
    }

    fn end(self, accepted: &Result<Vec<Result<Accepted, AcceptRefusal>>, StoreError>) {
        match (accepted.as_deref(), &self.target) {
            (Ok([Ok(accepted)]), Some(target)) => record_message_attributes(&*self.span, target, accepted.id),
            (Ok(_), _) => {}
            (Err(error), _) => self.span.fail(&Problem::from(error.clone()).code().to_string()),
        }
    }
}

/// Adds the message's attributes to a span.
pub(crate) fn record_message_attributes(span: &dyn Span, target: &ServiceName, id: MessageId) {
    span.set("messaging.system", "message-hub".into());
    span.set("messaging.destination.name", target.as_str().into());
    span.set("messaging.message.id", id.to_string().into());
}

/// What can be watched.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WatchTopic {
    /// The registry, with the health that each service shows.
    Services,
    /// Circuit breakers and their default settings.
    Breakers,
}

/// The control state that this node has applied. Cheap to clone.
#[derive(Clone)]
pub(crate) struct StateWatcher {
    state: watch::Receiver<State>,
    last_seen: Arc<Mutex<LastSeen>>,
}

/// The state at the last read. Several changes between two reads may be reported as one later change, but
/// never as none.
struct LastSeen {
    state: State,
    services_at: u64,
    breakers_at: u64,
}

impl StateWatcher {
    /// Creates a view over a channel that always holds the newest state.
    pub(crate) fn new(state: watch::Receiver<State>) -> Self {
        let first = state.borrow().clone();
        let at = first.revision;
        let last_seen = LastSeen { state: first, services_at: at, breakers_at: at };
        Self { state, last_seen: Arc::new(Mutex::new(last_seen)) }
    }

    /// The current state.
    pub(crate) fn current(&self) -> State {
        self.state.borrow().clone()
    }

    /// Reads the current state without a clone. The next state waits for `read`.
    pub(crate) fn with<T>(&self, read: impl FnOnce(&State) -> T) -> T {
        read(&self.state.borrow())
    }

    /// The current state, and a log index at or after the last change of this part. Nodes may give different
    /// indexes for the same change, so a client that switches to another node may see a change twice.
    pub(crate) fn current_with_index(&self, topic: WatchTopic) -> (State, u64) {
        let mut last_seen = self.last_seen.lock();
        let state = self.current();
        if state.revision != last_seen.state.revision {
            let services = last_seen.state.services.ptr_eq(&state.services)
                || last_seen.state.services == state.services;
            let may_have_tripped = !last_seen.state.breakers.ptr_eq(&state.breakers);
            if !services || (may_have_tripped && state.tripped_since(&last_seen.state).next().is_some()) {
                last_seen.services_at = state.revision;
            }
            let breakers = (last_seen.state.breakers.ptr_eq(&state.breakers)
                || last_seen.state.breakers == state.breakers)
                && (services || same_base_settings(&last_seen.state, &state));
            if !breakers || last_seen.state.breaker_defaults != state.breaker_defaults {
                last_seen.breakers_at = state.revision;
            }
            last_seen.state = state.clone();
        }
        let at = match topic {
            WatchTopic::Services => last_seen.services_at,
            WatchTopic::Breakers => last_seen.breakers_at,
        };
        (state, at)
    }

    /// A channel that wakes its receivers at the next state.
    pub(crate) fn subscribe(&self) -> watch::Receiver<State> {
        self.state.clone()
    }
}

/// Whether all breakers have the same base settings as before.
fn same_base_settings(before: &State, now: &State) -> bool {
    now.breakers.keys().all(|service| before.base_breaker_config(service) == now.base_breaker_config(service))
}

/// Asks clients to disconnect before the server stops.
#[derive(Clone, Debug, Default)]
pub struct ShutdownNotice(CancellationToken);

impl ShutdownNotice {
    /// From now on, every HTTP/1 response has `Connection: close`, so that clients open their next connection
    /// elsewhere. Pending watches are answered at once.
    pub fn announce(&self) {
        self.0.cancel();
    }

    /// Cancelled when the stop is announced.
    pub(crate) fn announced(&self) -> CancellationToken {
        self.0.clone()
    }

    /// Whether the stop was announced.
    pub(crate) fn is_announced(&self) -> bool {
        self.0.is_cancelled()
    }
}
