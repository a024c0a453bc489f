//! The watcher: tells callers that wait for a message when it has ended, or is a dead letter.
//!
//! The store reports the ends that this node writes or applies, so an ordinary reply waits for no timer. One task finds the
//! others by polling for all waiters together.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use hub_core::id::MessageId;
use hub_core::port::{Clock, Consistency, ConsumerQueue, MessageWatcher};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use crate::lifecycle::{ShutdownTokens, Worker};

/// A message is polled again after a quarter of the time that it has been waited for, within these bounds.
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(10);
const MAX_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Time limit for one poll.
const POLL_TIMEOUT: Duration = Duration::from_secs(5);

/// The messages that callers wait for on this node.
pub struct Watcher {
    clock: Arc<dyn Clock>,
    watched: Mutex<HashMap<MessageId, WatchEntry>>,
    added: Notify,
}

struct WatchEntry {
    since: Instant,
    next_poll: Instant,
    waiters: usize,
    /// Cancelled when the message has ended. The entry is then removed.
    ended: CancellationToken,
}

/// A caller that waits, until this is dropped.
struct Waiter<'a> {
    watcher: &'a Watcher,
    id: MessageId,
    ended: CancellationToken,
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        let mut watched = self.watcher.watched.lock();
        if let Some(entry) = watched.get_mut(&self.id).filter(|_| !self.ended.is_cancelled()) {
            entry.waiters -= 1;
            if entry.waiters == 0 {
                watched.remove(&self.id);
            }
        }
    }
}

impl Watcher {
    /// Creates the watcher, and the worker that polls for it.
    #[must_use]
    pub fn new(queue: Arc<dyn ConsumerQueue>, clock: Arc<dyn Clock>) -> (Arc<Self>, Poller) {
        let watcher = Arc::new(Self { clock, watched: Mutex::default(), added: Notify::new() });
        (Arc::clone(&watcher), Poller { watcher, queue })
    }

    /// Wakes those that wait for these messages.
    pub fn on_ended(&self, messages: &[MessageId]) {
        let mut watched = self.watched.lock();
        if watched.is_empty() {
            return;
        }
        for entry in messages.iter().filter_map(|id| watched.remove(id)) {
            entry.ended.cancel();
        }
    }

    fn register(&self, id: MessageId) -> Waiter<'_> {
        let now = self.clock.instant();
        let mut watched = self.watched.lock();
        let entry = watched.entry(id).or_insert_with(|| WatchEntry {
            since: now,
            next_poll: now + MIN_POLL_INTERVAL,
            waiters: 0,
            ended: CancellationToken::new(),
        });
        entry.waiters += 1;
        self.added.notify_one();
        Waiter { watcher: self, id, ended: entry.ended.clone() }
    }

    /// The messages to poll now. Plans their next poll.
    fn take_due(&self) -> Vec<MessageId> {
        let now = self.clock.instant();
        let mut watched = self.watched.lock();
        let due = watched.iter_mut().filter(|(_, entry)| entry.next_poll <= now);
        due.map(|(id, entry)| {
            entry.next_poll = now + ((now - entry.since) / 4).clamp(MIN_POLL_INTERVAL, MAX_POLL_INTERVAL);
            *id
        })
        .collect()
    }
}

#[async_trait]
impl MessageWatcher for Watcher {
    async fn ended(&self, id: MessageId) {
        self.register(id).ended.cancelled().await;
    }
}

/// Polls the store while callers wait.
pub struct Poller {
    watcher: Arc<Watcher>,
    queue: Arc<dyn ConsumerQueue>,
}

impl Poller {
    async fn poll(&self, ids: Vec<MessageId>) {
        let deadline = self.watcher.clock.instant() + POLL_TIMEOUT;
        match self.queue.statuses(&ids, Consistency::Stale, deadline).await {
            // This node may not have a new message yet, so a missing one has not ended.
            Ok(summaries) => {
                let ended = ids
                    .into_iter()
                    .zip(summaries)
                    .filter_map(|(id, summary)| (!summary?.status.is_open()).then_some(id));
                self.watcher.on_ended(&ended.collect::<Vec<_>>());
            }
            Err(error) => tracing::debug!(%error, "the messages that callers wait for could not be read"),
        }
    }
}

#[async_trait]
impl Worker for Poller {
    async fn run(self, _: ShutdownTokens) {
        loop {
            while self.watcher.watched.lock().is_empty() {
                self.watcher.added.notified().await;
            }
            tokio::time::sleep(MIN_POLL_INTERVAL).await;
            let due = self.watcher.take_due();
            if !due.is_empty() {
                self.poll(due).await;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures::poll;
    use hub_core::port::{BacklogLimits, MessageStore};

    use super::*;
    use crate::worker::embedded_store::EmbeddedStore;

    #[tokio::test]
    async fn every_waiter_of_a_message_hears_of_its_end_and_one_that_leaves_is_forgotten() {
        let embedded = EmbeddedStore::open(BacklogLimits::NONE).await;
        let (watcher, _) = Watcher::new(embedded.store.clone(), embedded.clock.clone());
        let [id, other] = ["a", "b"].map(|target| embedded.message(target).id);
        let mut waiters = [id, id, id, other].map(|id| watcher.ended(id));
        for waiter in &mut waiters {
            assert!(poll!(waiter).is_pending());
        }
        let [first, second, leaving, mut unrelated] = waiters;
        drop(leaving);
        watcher.on_ended(&[id]);
        assert!(poll!(first).is_ready() && poll!(second).is_ready());
        assert!(poll!(&mut unrelated).is_pending());
        drop(unrelated);
        assert!(watcher.watched.lock().is_empty());
    }

    #[tokio::test]
    async fn the_poll_finds_an_end_that_the_store_did_not_report_and_waits_for_a_message_that_is_missing() {
        let embedded = EmbeddedStore::open(BacklogLimits::NONE).await;
        let (watcher, poller) = Watcher::new(embedded.store.clone(), embedded.clock.clone());
        let cancelled = embedded.accept(embedded.message("target")).await;
        let mut open = pin!(watcher.ended(embedded.accept(embedded.message("target")).await));
        let mut missing = pin!(watcher.ended(embedded.message("target").id));
        assert!(poll!(&mut open).is_pending() && poll!(&mut missing).is_pending());
        embedded.store.cancel(cancelled, embedded.deadline()).await.unwrap();

        let tokens = ShutdownTokens { soft: CancellationToken::new(), hard: CancellationToken::new() };
        #[expect(clippy::disallowed_methods, reason = "the test is the lifecycle")]
        let polling = tokio::spawn(poller.run(tokens));
        tokio::time::timeout(Duration::from_secs(60), watcher.ended(cancelled)).await.unwrap();
        assert!(poll!(open).is_pending() && poll!(missing).is_pending());
        polling.abort();
    }
}
