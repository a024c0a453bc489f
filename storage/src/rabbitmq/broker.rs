//! State shared by the parts of the RabbitMQ client, and the handle through which the store publishes.

use std::collections::HashSet;
use std::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant};

use hub_core::id::ServiceName;
use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc};

use super::envelope::{Envelope, MessageBatch, Payload};
use super::flow_control::FlowControl;
use super::health::Health;
use super::metrics::Metrics;
use super::options::{Options, Ports};
use super::prefetch::{AckTag, PrefetchBuffers};
use super::row_store::PUBLISH_GRACE;
use super::signals::Signals;
use crate::postgres::{BrokerPublisher, DeadLetterNotice, Outgoing};

/// An envelope that cannot be published within this time is left to the sweeper of any node.
const PUBLISH_TIMEOUT: Duration = Duration::from_secs(20);
/// Maximum number of dead letters that wait for their queue while the broker cannot be reached.
const MAX_QUEUED_DEAD_LETTERS: usize = 10_000;

/// State shared by the parts of the RabbitMQ client.
pub(super) struct Shared {
    pub(super) options: Options,
    pub(super) ports: Ports,
    pub(super) metrics: Metrics,
    pub(super) flow_control: FlowControl,
    pub(super) health: Health,
    pub(super) buffers: PrefetchBuffers,
    pub(super) signals: Signals,
    /// The targets with messages that the broker should have brought by now.
    pub(super) overdue: Mutex<HashSet<ServiceName>>,
    /// The targets that this node has stopped consuming, because they bypass the broker for now.
    pub(super) bypassing: Mutex<HashSet<ServiceName>>,
    /// Wakes the sweeper: there may be parked rows to publish.
    pub(super) refill: Notify,
    envelopes: mpsc::UnboundedSender<Envelope>,
    dead_letters: mpsc::Sender<Envelope>,
    acks: mpsc::UnboundedSender<AckTag>,
}

/// The channels from which the service receives its work.
pub(super) struct Receivers {
    pub(super) envelopes: mpsc::UnboundedReceiver<Envelope>,
    pub(super) dead_letters: mpsc::Receiver<Envelope>,
    pub(super) acks: mpsc::UnboundedReceiver<AckTag>,
}

impl Shared {
    pub(super) fn now(&self) -> Instant {
        self.ports.clock.instant()
    }

    /// Whether the target gets no queues.
    pub(super) fn is_bypassed(&self, target: &ServiceName) -> bool {
        (self.ports.is_bypassed)(target)
    }

    /// The state of the broker.
    pub(super) fn status(&self) -> BrokerStatus {
        let is_connected = self.metrics.connected.get() == 1;
        if let Some(reason) = self.health.connection_problem(is_connected, self.now()) {
            return BrokerStatus::Disconnected(reason);
        }
        match (is_connected, self.health.queue_problems()) {
            (false, _) => BrokerStatus::Disconnected("it has not been reached yet".to_owned()),
            (true, _) if self.metrics.blocked.get() == 1 => BrokerStatus::Blocked,
            (true, Some(queues)) => BrokerStatus::Degraded(queues),
            (true, None) => BrokerStatus::Healthy,
        }
    }

    /// Publishes messages that flow control has admitted.
    pub(super) fn publish_reserved(&self, messages: Vec<Outgoing>) {
        let deadline = self.now() + PUBLISH_TIMEOUT;
        for batch in MessageBatch::group(messages, |target| self.buffers.max_batch_size(target)) {
            if !self.buffers.is_subscribed(&batch.target) {
                // This node does not consume the queue yet: let the dispatcher ask for it.
                self.signals.notify_due(&batch.target);
            }
            // The service holds the receiver for as long as it runs. After that, the sweepers of other nodes
            // find the rows.
            drop(self.envelopes.send(Envelope { payload: Payload::Work(batch), deadline }));
        }
    }

    /// Publishes messages whose rows this node has reserved for publishing without asking flow control for
    /// each.
    pub(super) fn publish_unreserved(&self, messages: Vec<Outgoing>) {
        for message in &messages {
            self.flow_control.force_reserve(&message.target, 1);
        }
        self.publish_reserved(messages);
    }

    /// Records that rows of the target are parked. Call this only after they are written, or a search for
    /// them may come too early and find none.
    pub(super) fn notify_parked(&self, target: &ServiceName) {
        self.flow_control.mark_parked(target);
        self.refill.notify_one();
    }

    /// Copies dead letters to the dead-letter queues.
    pub(super) fn publish_dead_letters(&self, dead_letters: Vec<DeadLetterNotice>) {
        let deadline = self.now() + Duration::from_secs(3600);
        for notice in dead_letters.into_iter().filter(|notice| !self.is_bypassed(&notice.target)) {
            let envelope = Envelope { payload: Payload::DeadLetter(notice), deadline };
            if self.dead_letters.try_send(envelope).is_err() {
                self.metrics.dead_letters_dropped.inc();
            }
        }
    }

    pub(super) fn acknowledge(&self, tags: impl IntoIterator<Item = AckTag>) {
        for tag in tags {
            // As with envelopes, the service holds the receiver.
            let _ = self.acks.send(tag);
        }
    }

    /// A random time, uniform between half of `time` and all of it.
    pub(super) fn jittered(&self, time: Duration) -> Duration {
        let half = time / 2;
        half + Duration::from_millis(
            self.ports.ids.random_below(u64::try_from(half.as_millis()).unwrap_or(0) + 1),
        )
    }
}

/// The unconnected client of a broker. See [`Options::build`].
pub struct Broker {
    shared: Arc<Shared>,
    receivers: Receivers,
}

impl fmt::Debug for Broker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Broker").field("options", &self.shared.options).finish_non_exhaustive()
    }
}

impl Broker {
    pub(super) fn new(options: Options, ports: Ports, metrics: Metrics) -> Self {
        let (envelopes, envelopes_rx) = mpsc::unbounded_channel();
        let (dead_letters, dead_letters_rx) = mpsc::channel(MAX_QUEUED_DEAD_LETTERS);
        let (acks, acks_rx) = mpsc::unbounded_channel();
        let buffers = PrefetchBuffers::new(options.min_prefetch);
        let shared = Shared {
            flow_control: FlowControl::new(options.window),
            health: Health::default(),
            options,
            ports,
            metrics,
            buffers,
            signals: Signals::default(),
            overdue: Mutex::default(),
            bypassing: Mutex::default(),
            refill: Notify::new(),
            envelopes,
            dead_letters,
            acks,
        };
        let receivers = Receivers { envelopes: envelopes_rx, dead_letters: dead_letters_rx, acks: acks_rx };
        Self { shared: Arc::new(shared), receivers }
    }

    /// The handle through which the store publishes.
    #[must_use]
    pub fn publisher_handle(&self) -> PublisherHandle {
        PublisherHandle(Arc::clone(&self.shared))
    }

    pub(super) fn into_parts(self) -> (Arc<Shared>, Receivers) {
        (self.shared, self.receivers)
    }
}

/// The state of the broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BrokerStatus {
    /// It works.
    Healthy,
    /// It takes nothing, because one of its nodes has a memory or disk alarm.
    Blocked,
    /// Some queues cannot be used; says which, and why.
    Degraded(String),
    /// There is no connection, or none that lasts; says why.
    Disconnected(String),
}

/// The handle through which the store publishes; cheap to clone. Nothing here waits.
#[derive(Clone)]
pub struct PublisherHandle(Arc<Shared>);

impl PublisherHandle {
    /// The state of the broker.
    #[must_use]
    pub fn status(&self) -> BrokerStatus {
        self.0.status()
    }
}

impl BrokerPublisher for PublisherHandle {
    fn reserve(&self, target: &ServiceName) -> Option<Duration> {
        (!self.0.is_bypassed(target) && self.0.flow_control.try_reserve(target)).then_some(PUBLISH_GRACE)
    }

    fn cancel_reservation(&self, target: &ServiceName) {
        self.0.flow_control.cancel(target, 1);
    }

    fn publish(&self, messages: Vec<Outgoing>) {
        self.0.publish_reserved(messages);
    }

    fn publish_dead_letters(&self, dead_letters: Vec<DeadLetterNotice>) {
        self.0.publish_dead_letters(dead_letters);
    }
}
