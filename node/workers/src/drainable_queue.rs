//! The delivery queue of a node that an operator may drain: while it drains, its dispatcher is stopped. (If a
//! group stores the messages, a draining node hands over the leadership, which stops the dispatcher.)

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use async_trait::async_trait;
use hub_core::control::State;
use hub_core::delivery::Settlement;
use hub_core::fairness::TenantKey;
use hub_core::id::{NodeId, ServiceName};
use hub_core::port::{Claimed, DeliveryQueue, FreeSlots, QueueSignal, StoreError};
use hub_core::time::Timestamp;
use tokio::sync::watch;

use crate::control_port::is_draining;

/// A queue that pauses while the node drains.
pub struct DrainableQueue {
    inner: Arc<dyn DeliveryQueue>,
    node: NodeId,
    state: watch::Receiver<State>,
    /// Whether the queue itself has started.
    started: AtomicBool,
    /// Whether the dispatcher was told to pause.
    paused: AtomicBool,
}

impl DrainableQueue {
    /// Wraps `inner`, for `node` as found in the control state.
    #[must_use]
    pub const fn new(inner: Arc<dyn DeliveryQueue>, node: NodeId, state: watch::Receiver<State>) -> Self {
        Self { inner, node, state, started: AtomicBool::new(false), paused: AtomicBool::new(false) }
    }

    /// The signal for the dispatcher when a drain starts or ends; `None` if nothing changes for it.
    fn on_drain_change(&self, drains: bool) -> Option<QueueSignal> {
        let has_changed = self.paused.swap(drains, Ordering::AcqRel) != drains;
        let must_signal = has_changed && self.started.load(Ordering::Acquire);
        must_signal.then_some(if drains { QueueSignal::Stopped } else { QueueSignal::Started })
    }

    /// Passes a signal on to the dispatcher, or drops it. Dropped work is requested again at the next start.
    fn filter_signal(&self, signal: QueueSignal) -> Option<QueueSignal> {
        match &signal {
            QueueSignal::Started => self.started.store(true, Ordering::Release),
            QueueSignal::Stopped => self.started.store(false, Ordering::Release),
            // The dispatcher must return claims that came with a message.
            QueueSignal::Claimed(_) => return Some(signal),
            QueueSignal::Due(_) | QueueSignal::Later(_) => {}
        }
        (!self.paused.load(Ordering::Acquire)).then_some(signal)
    }
}

#[async_trait]
impl DeliveryQueue for DrainableQueue {
    async fn next(&self) -> QueueSignal {
        let mut state = self.state.clone();
        loop {
            let drains = is_draining(&state.borrow_and_update(), self.node);
            if let Some(signal) = self.on_drain_change(drains) {
                return signal;
            }
            let signal = tokio::select! {
                signal = self.inner.next() => self.filter_signal(signal),
                Ok(()) = state.changed() => None,
            };
            if let Some(signal) = signal {
                return signal;
            }
        }
    }

    async fn claim(&self, wants: Vec<FreeSlots>, deadline: Instant) -> Result<Vec<Claimed>, StoreError> {
        self.inner.claim(wants, deadline).await
    }

    async fn claim_untried(
        &self,
        target: &ServiceName,
        paused_tenant: Option<TenantKey>,
        claim_duration: Duration,
        deadline: Instant,
    ) -> Result<Option<Claimed>, StoreError> {
        self.inner.claim_untried(target, paused_tenant, claim_duration, deadline).await
    }

    async fn settle(&self, settlements: Vec<Settlement>, deadline: Instant) -> Result<Vec<bool>, StoreError> {
        self.inner.settle(settlements, deadline).await
    }

    async fn due(&self) -> Result<(Vec<ServiceName>, Option<Timestamp>), StoreError> {
        self.inner.due().await
    }

    fn release_prefetched(&self, target: &ServiceName) {
        self.inner.release_prefetched(target);
    }

    fn waits_for_results(&self) -> bool {
        self.inner.waits_for_results()
    }
}

#[cfg(test)]
mod tests {
    use hub_core::control::Member;
    use tokio::sync::{Mutex, mpsc};

    use super::*;

    /// A queue whose signals the test sends.
    struct FakeQueue(Mutex<mpsc::UnboundedReceiver<QueueSignal>>);

    #[async_trait]
    impl DeliveryQueue for FakeQueue {
        async fn next(&self) -> QueueSignal {
            match self.0.lock().await.recv().await {
                Some(signal) => signal,
                None => std::future::pending().await,
            }
        }
        async fn claim(&self, _: Vec<FreeSlots>, _: Instant) -> Result<Vec<Claimed>, StoreError> {
            Ok(Vec::new())
        }
        async fn claim_untried(
            &self,
            _: &ServiceName,
            _: Option<TenantKey>,
            _: Duration,
            _: Instant,
        ) -> Result<Option<Claimed>, StoreError> {
            Ok(None)
        }
        async fn settle(&self, _: Vec<Settlement>, _: Instant) -> Result<Vec<bool>, StoreError> {
            Ok(Vec::new())
        }
        async fn due(&self) -> Result<(Vec<ServiceName>, Option<Timestamp>), StoreError> {
            Ok((Vec::new(), None))
        }
        fn waits_for_results(&self) -> bool {
            true
        }
    }

    #[test]
    fn it_waits_for_results_if_the_queue_behind_it_does() {
        let told = FakeQueue(Mutex::new(mpsc::unbounded_channel().1));
        let queue = DrainableQueue::new(Arc::new(told), NodeId(1), watch::channel(State::default()).1);
        assert!(queue.waits_for_results());
    }

    async fn next(queue: &DrainableQueue) -> QueueSignal {
        tokio::time::timeout(Duration::from_secs(60), queue.next()).await.expect("a signal in time")
    }

    #[tokio::test(start_paused = true)]
    async fn a_drain_stops_the_dispatcher_and_its_end_starts_it() {
        let member = |draining| Member {
            id: NodeId(1),
            incarnation: 1,
            raft_addr: "127.0.0.1:1".into(),
            rest_url: "http://127.0.0.1:2".into(),
            version: "1".into(),
            draining,
            joined_at: Timestamp::EPOCH,
        };
        let (state, seen) = watch::channel(State::default());
        let drain =
            |draining| state.send_modify(|state| drop(state.members.insert(NodeId(1), member(draining))));
        let (tell, told) = mpsc::unbounded_channel();
        let queue = DrainableQueue::new(Arc::new(FakeQueue(Mutex::new(told))), NodeId(1), seen);
        let target: ServiceName = "combat".parse().unwrap();

        drain(true);
        tell.send(QueueSignal::Started).unwrap();
        tell.send(QueueSignal::Claimed(Vec::new())).unwrap();
        assert_eq!(next(&queue).await, QueueSignal::Claimed(Vec::new()), "a draining node does not start");
        drain(false);
        assert_eq!(next(&queue).await, QueueSignal::Started);
        tell.send(QueueSignal::Due(target.clone())).unwrap();
        assert_eq!(next(&queue).await, QueueSignal::Due(target.clone()));
        drain(true);
        assert_eq!(next(&queue).await, QueueSignal::Stopped);
        tell.send(QueueSignal::Due(target)).unwrap();
        tell.send(QueueSignal::Stopped).unwrap();
        tell.send(QueueSignal::Claimed(Vec::new())).unwrap();
        assert_eq!(next(&queue).await, QueueSignal::Claimed(Vec::new()));
        drain(false);
        tell.send(QueueSignal::Started).unwrap();
        assert_eq!(next(&queue).await, QueueSignal::Started, "the queue itself decides when it starts again");

        state.send_replace(State { last_node: NodeId(1), ..State::default() });
        assert_eq!(next(&queue).await, QueueSignal::Stopped, "a removed node stops, too");
    }
}
