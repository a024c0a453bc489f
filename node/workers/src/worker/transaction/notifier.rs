//! Reports the progress of transactions to waiting clients. One task looks for changes in each new state; a client sleeps
//! until its own transaction has changed.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Instant;

use async_trait::async_trait;
use hub_core::port::{TransactionNotifier, WaitUntil};
use hub_core::transaction::{Transaction, TransactionId};
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::lifecycle::{ShutdownTokens, Worker};
use crate::worker::Registry;

type Waiters = HashMap<TransactionId, Arc<Notify>>;

/// Where clients wait. Cheap to clone.
#[derive(Clone)]
pub struct LocalNotifier {
    state: Registry,
    waiters: Arc<Mutex<Waiters>>,
}

/// A waiting client. The entry is removed with the last client that waits for the same transaction.
struct Waiter<'a> {
    notifier: &'a LocalNotifier,
    id: TransactionId,
    notify: Arc<Notify>,
}

impl LocalNotifier {
    /// Starts with no waiting clients.
    #[must_use]
    pub fn new(state: Registry) -> Self {
        Self { state, waiters: Arc::default() }
    }

    fn subscribe(&self, id: TransactionId) -> Waiter<'_> {
        let notify = Arc::clone(self.waiters.lock().entry(id).or_default());
        Waiter { notifier: self, id, notify }
    }

    /// This node's version, unless it is older than the one the client knows. The status of a transaction only ever advances.
    fn newer(&self, last_seen: &Arc<Transaction>) -> Option<Arc<Transaction>> {
        let state = self.state.borrow();
        let here = state.transactions.get(last_seen.id)?;
        (here.status() >= last_seen.status()).then(|| Arc::clone(here))
    }
}

#[async_trait]
impl Worker for LocalNotifier {
    /// Wakes waiting clients until the state channel closes.
    async fn run(self, _: ShutdownTokens) {
        let mut state = self.state.clone();
        let mut seen = state.borrow_and_update().transactions.clone();
        while state.changed().await.is_ok() {
            let now = state.borrow_and_update().transactions.clone();
            let waiters = self.waiters.lock();
            for (id, _) in now.changes_since(&seen) {
                if let Some(notify) = waiters.get(&id) {
                    notify.notify_waiters();
                }
            }
            drop(waiters);
            seen = now;
        }
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        let mut waiters = self.notifier.waiters.lock();
        // One handle in the map, and this one.
        if Arc::strong_count(&self.notify) <= 2 {
            waiters.remove(&self.id);
        }
    }
}

#[async_trait]
impl TransactionNotifier for LocalNotifier {
    async fn wait(
        &self,
        last_seen: Arc<Transaction>,
        until: WaitUntil,
        deadline: Instant,
    ) -> Arc<Transaction> {
        if until.is_reached(&last_seen) {
            return last_seen;
        }
        let waiter = self.subscribe(last_seen.id);
        let mut newest = last_seen;
        loop {
            let mut notified = std::pin::pin!(waiter.notify.notified());
            // From here on, no change is missed, even if it comes before the wait begins.
            notified.as_mut().enable();
            newest = self.newer(&newest).unwrap_or(newest);
            if until.is_reached(&newest) {
                return newest;
            }
            tokio::select! {
                () = notified => {}
                () = tokio::time::sleep_until(deadline.into()) => return newest,
            }
        }
    }
}
