//! The watcher: tells callers and sagas that wait for a message when it has ended, or is a dead letter.
//!
//! The store reports the ends that this node writes or applies, so an ordinary reply waits for no timer. One
//! task finds the others by polling for all waiters together.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use hub_core::id::MessageId;
use hub_core::message::Status;
use hub_core::port::{Clock, Consistency, ConsumerQueue, MessageWatcher};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use super::failure_log::log_failure;
use crate::lifecycle::{ShutdownTokens, Worker};

/// A message is polled again after a quarter of the time that it has been waited for, within these bounds.
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(10);
const MAX_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Sagas are many, and may wait for days.
const MAX_SAGA_POLL_INTERVAL: Duration = Duration::from_secs(10);
/// Most messages in one poll.
const MAX_POLLED: usize = 1_000;
/// Time limit for one poll.
const POLL_TIMEOUT: Duration = Duration::from_secs(5);

/// What a waiter waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Until {
    /// The message has ended, or is a dead letter. This node may not have a new message yet, so a missing one
    /// has not ended.
    Ended,
    /// The same, or this node does not have the message.
    EndedOrMissing,
    /// The dead letter was replayed, discarded or deleted. It may be a dead letter again.
    NoDeadLetter,
}

impl Until {
    const ALL: [Self; 3] = [Self::Ended, Self::EndedOrMissing, Self::NoDeadLetter];

    fn is_reached(self, status: Option<Status>) -> bool {
        match self {
            Self::Ended => status.is_some_and(|status| !status.is_open()),
            Self::EndedOrMissing => status.is_none_or(|status| !status.is_open()),
            Self::NoDeadLetter => status != Some(Status::DeadLetter),
        }
    }

    fn poll_interval(self, waited: Duration) -> Duration {
        let max = if self == Self::Ended { MAX_POLL_INTERVAL } else { MAX_SAGA_POLL_INTERVAL };
        (waited / 4).clamp(MIN_POLL_INTERVAL, max)
    }
}

type WatchKey = (MessageId, Until);

/// The messages that callers wait for on this node.
pub struct Watcher {
    clock: Arc<dyn Clock>,
    watched: Mutex<HashMap<WatchKey, WatchEntry>>,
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
    key: WatchKey,
    ended: CancellationToken,
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        let mut watched = self.watcher.watched.lock();
        if let Some(entry) = watched.get_mut(&self.key).filter(|_| !self.ended.is_cancelled()) {
            entry.waiters -= 1;
            if entry.waiters == 0 {
                watched.remove(&self.key);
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
        self.wake(messages.iter().flat_map(|id| Until::ALL.map(|until| (*id, until))));
    }

    pub(super) async fn wait(&self, id: MessageId, until: Until) {
        self.register((id, until)).ended.cancelled().await;
    }

    fn wake(&self, keys: impl Iterator<Item = WatchKey>) {
        let mut watched = self.watched.lock();
        if watched.is_empty() {
            return;
        }
        for entry in keys.filter_map(|key| watched.remove(&key)) {
            entry.ended.cancel();
        }
    }

    fn register(&self, key: WatchKey) -> Waiter<'_> {
        let now = self.clock.instant();
        let mut watched = self.watched.lock();
        let entry = watched.entry(key).or_insert_with(|| WatchEntry {
            since: now,
            next_poll: now + MIN_POLL_INTERVAL,
            waiters: 0,
            ended: CancellationToken::new(),
        });
        entry.waiters += 1;
        self.added.notify_one();
        Waiter { watcher: self, key, ended: entry.ended.clone() }
    }

    /// The messages to poll now, and the time until the next poll. Those that are nearly due come along, so
    /// that long waits share their polls.
    fn take_due(&self) -> (Vec<WatchKey>, Duration) {
        let now = self.clock.instant();
        let mut due = Vec::new();
        let mut idle = Duration::MAX;
        for (&(id, until), entry) in self.watched.lock().iter_mut() {
            let interval = until.poll_interval(now - entry.since);
            if entry.next_poll <= now + interval / 4 {
                entry.next_poll = now + interval;
                due.push((id, until));
            }
            idle = idle.min(entry.next_poll - now);
        }
        (due, idle)
    }
}

#[async_trait]
impl MessageWatcher for Watcher {
    async fn ended(&self, id: MessageId) {
        self.wait(id, Until::Ended).await;
    }
}

/// Polls the store while callers wait.
pub struct Poller {
    watcher: Arc<Watcher>,
    queue: Arc<dyn ConsumerQueue>,
}

impl Poller {
    async fn poll(&self, keys: &[WatchKey]) {
        let ids: Vec<MessageId> = keys.iter().map(|(id, _)| *id).collect();
        let deadline = self.watcher.clock.instant() + POLL_TIMEOUT;
        match self.queue.statuses(&ids, Consistency::Stale, deadline).await {
            Ok(summaries) => {
                let statuses = summaries.into_iter().map(|summary| Some(summary?.status));
                let reached =
                    keys.iter().zip(statuses).filter(|((_, until), status)| until.is_reached(*status));
                self.watcher.wake(reached.map(|(key, _)| *key));
            }
            Err(error) => log_failure!(%error, "the messages that callers wait for could not be read"),
        }
    }
}

#[async_trait]
impl Worker for Poller {
    async fn run(self, _: ShutdownTokens) {
        loop {
            tokio::time::sleep(MIN_POLL_INTERVAL).await;
            let (mut due, idle) = self.watcher.take_due();
            // Neighbouring ids share the pages of the store.
            due.sort_unstable_by_key(|(id, _)| *id);
            for keys in due.chunks(MAX_POLLED) {
                self.poll(keys).await;
            }
            tokio::select! {
                () = tokio::time::sleep(idle.saturating_sub(MIN_POLL_INTERVAL)) => {}
                () = self.watcher.added.notified() => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures::poll;
    use hub_core::backlog::BacklogLimits;
    use hub_core::port::MessageStore;

    use super::*;
    use crate::testing::embedded_store::EmbeddedStore;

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
