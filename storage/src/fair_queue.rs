//! The [`FairQueue`] of a node, shared between the tasks that accept messages and the one that measures the targets' queues.

use std::collections::HashMap;
use std::fmt::Display;

use hub_core::id::ServiceName;
use hub_core::message::{FairQueue, NewMessage, QueueStats};
use hub_core::port::Clock;
use hub_core::time::Timestamp;
use parking_lot::Mutex;
use tokio::sync::Notify;

/// `None` while this node assigns no virtual times.
#[derive(Default)]
pub(crate) struct SharedFairQueue {
    fair_queue: Mutex<Option<FairQueue>>,
    enqueued: Notify,
}

impl SharedFairQueue {
    /// Starts to assign virtual times.
    pub(crate) fn enable(&self, now: Timestamp) {
        self.fair_queue.lock().get_or_insert_with(|| FairQueue::new(now));
    }

    /// Stops assigning virtual times.
    pub(crate) fn disable(&self) {
        *self.fair_queue.lock() = None;
    }

    /// When a message that has to wait from `now` on counts as due, unless it stands at the end of its queue.
    pub(crate) fn assign_virtual_time(&self, message: &NewMessage, now: Timestamp) -> Option<Timestamp> {
        let virtual_time =
            self.fair_queue.lock().as_mut()?.virtual_time(&message.target, &message.sender, now);
        self.enqueued.notify_one();
        virtual_time
    }

    /// Whether the sender of this message has little in the queue, compared with others.
    pub(crate) fn is_light_sender(&self, message: &NewMessage) -> bool {
        self.fair_queue
            .lock()
            .as_ref()
            .is_some_and(|fair_queue| fair_queue.is_light_sender(&message.target, &message.sender))
    }

    /// Waits until a message has joined a queue.
    pub(crate) async fn enqueued(&self) {
        self.enqueued.notified().await;
    }

    /// Measures the queues that messages have joined. `load` finds those of some targets.
    pub(crate) async fn measure<E: Display, F>(&self, clock: &dyn Clock, load: impl Fn(Vec<ServiceName>) -> F)
    where
        F: Future<Output = Result<HashMap<ServiceName, QueueStats>, E>>,
    {
        let changed = self
            .fair_queue
            .lock()
            .as_ref()
            .map(|fair_queue| fair_queue.stale_targets(clock.now()))
            .unwrap_or_default();
        if changed.is_empty() {
            return;
        }
        match load(changed.clone()).await {
            Ok(found) => {
                let now = clock.now();
                if let Some(fair_queue) = self.fair_queue.lock().as_mut() {
                    for target in &changed {
                        fair_queue.update_stats(target, found.get(target).copied(), now);
                    }
                }
            }
            Err(error) => tracing::debug!(%error, "the lines of the targets could not be measured"),
        }
    }
}
